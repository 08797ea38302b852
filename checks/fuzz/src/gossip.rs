//! Checks that no message sequence breaks the gossip invariants, changes the node's own values, or makes it send a
//! message that peers would decode differently. The input is a sequence of steps.

use std::num::NonZeroUsize;

use gristmill_core::alarm::TimerEpoch;
use gristmill_core::gossip::{
    Config, Delta, DeltaId, Effect, Event, Gossip, GossipEntry, GossipValue, Input, Sequence, StateDigest,
};
use gristmill_core::{Outbox, RequestId, Timestamp};
use gristmill_messages::MemberId;
use gristmill_messages::cluster::{GossipRequest, GossipResponse};
use prost::Message;

use crate::script::{Step, read, step, steps};

const ME: MemberId = MemberId::new(1);

const REQUEST: u8 = 0;
const ANSWER: u8 = 1;
const WAIT: u8 = 2;
const SET: u8 = 3;
const REMOVE: u8 = 4;
/// The step's number is a bit set of members.
const MEMBERS: u8 = 5;

pub fn run(input: &[u8]) {
    // A low limit, so that short inputs produce truncated deltas.
    let config = Config { max_entries_per_message: NonZeroUsize::new(3).expect("not zero"), ..Config::test() };
    let mut node = Node { gossip: Gossip::new(config, ME, 1), now: Timestamp::ZERO, timer: None };
    node.handle(Input::Start);
    for Step { action, number, bytes } in steps(input) {
        if let Some(input) = node.input(action % 7, number, bytes) {
            node.handle(input);
        }
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let entry = |member, key: &str, sequence, has_value: bool| {
        let value = has_value.then(|| GossipValue::of(&key.to_owned()));
        GossipEntry { member: id(member), key: key.into(), sequence: Sequence::new(sequence), value }
    };
    let seed = |full_state_wanted| {
        let request = |entries| {
            let from = id(2);
            let id = DeltaId::new(1);
            let digest = StateDigest::new(1);
            step(REQUEST, 0, &GossipRequest::from(Delta { from, id, digest, full_state_wanted, entries }))
        };
        let ack = |delta_id| GossipResponse { state: None, state_digest: 1, delta_id, full_state_wanted };
        let steps = [
            step(MEMBERS, 0b1110, &()),
            step(SET, 0, &()),
            request(vec![entry(2, "a", 1, true), entry(2, "b", 2, true), entry(2, &"c".repeat(250), 3, true)]),
            step(WAIT, 0, &()),
            [(2, 1), (3, 1), (2, 2), (3, 2)].map(|(from, delta)| step(ANSWER, from, &ack(delta))).concat(),
            request(Vec::new()),
            request(vec![entry(1, "0", 9, false), entry(2, "a", 4, false), entry(3, "a", 1, true)]),
            step(MEMBERS, 0b1_1010, &()),
            step(WAIT, 0, &()),
        ];
        steps.concat()
    };
    [false, true].map(seed).into()
}

struct Node {
    gossip: Gossip,
    now: Timestamp,
    timer: Option<(Timestamp, TimerEpoch)>,
}

impl Node {
    fn input(&mut self, action: u8, number: u8, bytes: &[u8]) -> Option<Input> {
        let peer = id(number % 8);
        let key = (number % 8).to_string().into();
        Some(match action {
            REQUEST => Input::Requested { request: RequestId::new(1), delta: read::<GossipRequest, _>(bytes)? },
            ANSWER => Input::Answered { from: peer, ack: (&GossipResponse::decode(bytes).ok()?).into() },
            WAIT => {
                let (due, epoch) = self.timer.take().expect("rounds never end");
                self.now = due;
                Input::Timer(epoch)
            }
            SET => Input::Set { key, value: GossipValue::of(&bytes.to_vec()) },
            REMOVE => Input::Remove { key },
            MEMBERS => Input::MembersChanged { members: (0..8).filter(|at| number & (1 << at) != 0).map(id).collect() },
            _ => Input::Failed { to: peer, delta: DeltaId::new((number / 8).into()) },
        })
    }

    fn handle(&mut self, input: Input) {
        let is_own = matches!(input, Input::Set { .. } | Input::Remove { .. });
        let mut unanswered = i32::from(matches!(input, Input::Requested { .. }));
        let mut out = Outbox::new();
        // The state machine checks its own invariants: both build profiles enable debug assertions.
        self.gossip.handle(self.now, input, &mut out);
        for effect in out.drain_effects() {
            match effect {
                Effect::SetTimer(timer) => self.timer = Some((self.now + timer.after, timer.epoch)),
                Effect::Answer { .. } => unanswered -= 1,
                Effect::Send { mut delta, .. } => {
                    delta.entries.sort_by_key(|entry| (entry.member, entry.key.clone()));
                    assert_eq!(GossipRequest::from(delta.clone()).try_into(), Ok(delta));
                }
            }
        }
        assert_eq!(unanswered, 0, "each request has one answer");
        for event in out.drain_events() {
            if let Event::Updated { member, .. } | Event::Removed { member, .. } = event {
                assert_eq!(member == ME, is_own, "only the node writes its own values");
            }
        }
    }
}

fn id(number: u8) -> MemberId {
    MemberId::new(number.into())
}
