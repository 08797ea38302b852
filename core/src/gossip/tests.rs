mod repair;
mod spreading;
mod values;

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use alloc::{format, vec};
use core::num::NonZeroUsize;
use core::time::Duration;

use gristmill_messages::cluster;
use prost::Message;

use super::*;
use crate::alarm::TimerEpoch;

const ME: MemberId = MemberId::new(1);
const PEER: MemberId = MemberId::new(2);
const THIRD: MemberId = MemberId::new(3);
const STRANGER: MemberId = MemberId::new(9);

fn text(text: &str) -> GossipValue {
    GossipValue { type_name: "test.Text".into(), data: text.to_string().into() }
}

fn entry(member: MemberId, key: &str, sequence: u64, value: impl Into<Option<&'static str>>) -> GossipEntry {
    GossipEntry { member, key: key.into(), sequence: Sequence::new(sequence), value: value.into().map(text) }
}

fn updated(member: MemberId, key: &str, sequence: u64, value: &str) -> Event {
    Event::Updated { member, key: key.into(), value: text(value), sequence: Sequence::new(sequence) }
}

fn removed(member: MemberId, key: &str, sequence: u64) -> Event {
    Event::Removed { member, key: key.into(), sequence: Sequence::new(sequence) }
}

/// The digest of exactly these entries.
fn digest(entries: &[GossipEntry]) -> StateDigest {
    entries.iter().fold(StateDigest::default(), |digest, entry| digest.plus(entry.stable_hash()))
}

fn delta(from: MemberId, entries: Vec<GossipEntry>) -> Delta {
    Delta { from, id: DeltaId::new(1), digest: StateDigest::new(77), full_state_wanted: false, entries }
}

fn ack(id: DeltaId) -> DeltaAck {
    DeltaAck { id, digest: StateDigest::new(77), full_state_wanted: false }
}

fn keys(delta: &Delta) -> Vec<&str> {
    delta.entries.iter().map(|entry| entry.key.as_str()).collect()
}

fn tiny(entries: usize) -> Config {
    Config { max_entries_per_message: NonZeroUsize::new(entries).unwrap(), ..Config::lan() }
}

struct GossipNode {
    gossip: Gossip,
    now: u64,
    epoch: TimerEpoch,
}

impl GossipNode {
    fn with(config: Config, members: &[MemberId]) -> Self {
        let mut node = Self { gossip: Gossip::new(config, ME, 7), now: 0, epoch: TimerEpoch::default() };
        node.handle(Input::Start);
        node.members(members);
        node
    }

    fn new(members: &[MemberId]) -> Self {
        Self::with(Config::lan(), members)
    }

    /// Effects without timers, and events.
    fn handle(&mut self, input: Input) -> (Vec<Effect>, Vec<Event>) {
        let mut out = Outbox::new();
        self.gossip.handle(Timestamp::from_millis(self.now), input, &mut out);
        let events = out.drain_events().collect();
        let mut effects: Vec<_> = out.drain_effects().collect();
        effects.retain(|effect| match effect {
            Effect::SetTimer(timer) => {
                self.epoch = timer.epoch;
                false
            }
            Effect::Send { .. } | Effect::Answer { .. } => true,
        });
        (effects, events)
    }

    fn members(&mut self, members: &[MemberId]) -> Vec<Event> {
        self.handle(Input::MembersChanged { members: members.to_vec() }).1
    }

    fn set(&mut self, key: &str, value: &str) -> Vec<Event> {
        self.handle(Input::Set { key: key.into(), value: text(value) }).1
    }

    fn remove(&mut self, key: &str) -> Vec<Event> {
        self.handle(Input::Remove { key: key.into() }).1
    }

    fn round(&mut self) -> Vec<(MemberId, Delta)> {
        self.now += 300;
        let (effects, events) = self.handle(Input::Timer(self.epoch));
        assert_eq!(events, []);
        sent(effects)
    }

    /// The delta that the next round sends to the only peer.
    fn next(&mut self) -> Delta {
        self.round().remove(0).1
    }

    fn receive(&mut self, delta: Delta) -> (Result<DeltaAck, DeltaRefusal>, Vec<Delta>, Vec<Event>) {
        let (mut effects, events) = self.handle(Input::Requested { request: RequestId::new(5), delta });
        let Effect::Answer { answer, .. } = effects.remove(0) else { panic!("no answer") };
        (answer, sent(effects).into_iter().map(|(_, delta)| delta).collect(), events)
    }

    /// The events of an accepted delta.
    fn learn(&mut self, from: MemberId, entries: Vec<GossipEntry>) -> Vec<Event> {
        let (answer, _, events) = self.receive(delta(from, entries));
        answer.unwrap();
        events
    }

    /// The effects of an acknowledgement from the only peer.
    fn answer(&mut self, ack: DeltaAck) -> Vec<Delta> {
        let (effects, events) = self.handle(Input::Answered { from: PEER, ack });
        assert_eq!(events, []);
        sent(effects).into_iter().map(|(_, delta)| delta).collect()
    }

    fn texts(&self, key: &str) -> Vec<(MemberId, String)> {
        let read = |value: &GossipValue| String::from_utf8(value.data.to_vec()).unwrap();
        self.gossip.get(key).map(|(member, value)| (member, read(value))).collect()
    }
}

fn sent(effects: Vec<Effect>) -> Vec<(MemberId, Delta)> {
    let sent = |effect| match effect {
        Effect::Send { to, delta } => (to, delta),
        other => panic!("{other:?}"),
    };
    effects.into_iter().map(sent).collect()
}
