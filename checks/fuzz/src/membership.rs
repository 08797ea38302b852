//! Checks that no message sequence breaks the membership invariants, or makes the node send a message that peers
//! reject.
//!
//! Input: a byte for how the node starts, then steps.

use std::sync::Arc;
use std::time::Duration;

use gristmill_core::alarm::TimerEpoch;
use gristmill_core::membership::{
    BUCKETS, Body, Config, Downing, Effect, Input, JoinAnswer, Membership, Message, PingOutcome, ProbeSequence, Record,
    SendFailure, Stage, TableDigest, Verdict,
};
use gristmill_core::topology::Topology;
use gristmill_core::{Address, Member, Outbox, RequestId, Timestamp};
use gristmill_messages::membership::{JoinRequest, JoinResponse, MembershipMessage};
use gristmill_messages::{Incarnation, MemberId};

use crate::script::{Step, read, step, steps};

const MESSAGE: u8 = 0;
/// A message with the node's own digest, which a fuzzer is unlikely to guess.
const AGREEING: u8 = 1;
const JOIN: u8 = 2;
const ANSWER: u8 = 3;
const WAIT: u8 = 4;
const FAIL: u8 = 5;
const LEAVE: u8 = 6;

pub fn run(input: &[u8]) {
    let Some((start, script)) = input.split_first() else { return };
    let mut config = Config::test();
    if start & 4 != 0 {
        config.downing = Downing::Off;
    }
    if start & 8 != 0 {
        config.max_members = 5;
        config.max_quarantined = 2;
    }

    let mut node = Node { membership: Membership::new(config, member(1), 1), now: Timestamp::ZERO, timer: None };
    node.handle(match start % 4 {
        1 => Input::Start { seeds: vec![address(2)] },
        2 => Input::Return { through: vec![address(2)], was: id(0), members: vec![id(0), id(2), id(3)] },
        _ => Input::Start { seeds: Vec::new() },
    });
    for Step { action, number, bytes } in steps(script) {
        node.step(action % 8, number, bytes);
    }
    drop(node.membership.topology_after(&Topology::default(), node.now));
}

pub fn seeds() -> Vec<Vec<u8>> {
    let record = |number, stage| Record::new(member(number), Incarnation::new(1), stage);
    let up = |number| record(number, Stage::Up);
    let message = |action, from, records: &[Record], body| {
        let updates = records.iter().cloned().map(Arc::new).collect();
        step(action, from, &MembershipMessage::from(&Message { updates, digest: TableDigest::new(1), body }))
    };

    let sequence = ProbeSequence::new(1);
    let target = id(3);
    let wait = step(WAIT, 12, &());
    // Number 0 answers a poll.
    let poll = Body::PingAck { sequence: ProbeSequence::new(0) };
    let greetings = [2, 3, 4].map(|from| message(AGREEING, from, &[up(from)], poll.clone())).concat();
    let middles = [
        message(MESSAGE, 2, &[up(1).claimed(Verdict::Suspect, id(2))], Body::Ping { sequence }),
        message(MESSAGE, 2, &[up(3).claimed(Verdict::Suspect, id(2))], Body::PingAck { sequence }),
        message(MESSAGE, 2, &[up(3).claimed(Verdict::Dead, id(2))], Body::Gossip),
        message(MESSAGE, 2, &[record(2, Stage::Leaving)], Body::PingRequest { sequence, target, refused: true }),
        message(MESSAGE, 2, &[], Body::PingReport { sequence, target, outcome: PingOutcome::Refused }),
        message(MESSAGE, 2, &[], Body::Compare { buckets: vec![TableDigest::new(0); BUCKETS] }),
        message(MESSAGE, 2, &[record(4, Stage::Removed)], Body::Sync { complete: u64::MAX }),
        step(JOIN, 5, &JoinRequest::from(&record(5, Stage::Joining))),
        step(FAIL, 8 + 3, &()),
        step(LEAVE, 0, &()),
    ];
    let mut seeds = middles.map(|middle| [&[0][..], &greetings, &wait, &middle, &wait, &wait].concat()).to_vec();

    for answer in [
        JoinAnswer::Accepted { records: [2, 3, 4].map(up).map(Arc::new).into() },
        JoinAnswer::CutOff { was: id(2), view: 1 },
        JoinAnswer::Blocked { reason: "dead".into(), retry_after: Duration::from_secs(1) },
    ] {
        let answer = step(ANSWER, 2, &JoinResponse::from(&answer));
        seeds.extend([1, 2].map(|start| [&[start][..], &answer, &greetings, &wait].concat()));
    }
    seeds
}

struct Node {
    membership: Membership,
    now: Timestamp,
    timer: Option<(Timestamp, TimerEpoch)>,
}

impl Node {
    /// Returns `None` if the message is invalid, or no timer is left.
    fn step(&mut self, action: u8, number: u8, bytes: &[u8]) -> Option<()> {
        let from = id(number % 8);
        match action {
            MESSAGE | AGREEING => {
                let mut message = read::<MembershipMessage, Message>(bytes)?;
                if action == AGREEING {
                    message.digest = self.membership.digest();
                }
                self.handle(Input::Received { from, message });
            }
            JOIN => {
                let joiner = read::<JoinRequest, _>(bytes)?;
                self.handle(Input::JoinRequested { request: RequestId::new(1), joiner });
            }
            ANSWER => {
                let answer = Ok(read::<JoinResponse, _>(bytes)?);
                self.handle(Input::JoinAnswered { address: address(number % 8), answer });
            }
            WAIT => {
                // The upper bits pause the process, for up to 40 minutes.
                self.now = self.now + Duration::from_secs(u64::from(number / 32).pow(4));
                for _ in 0..number % 32 {
                    let (due, epoch) = self.timer.take()?;
                    self.now = self.now.max(due);
                    self.handle(Input::Timer(epoch));
                }
            }
            FAIL => {
                let superseded = SendFailure::Superseded { by: id(number / 32) };
                let failures = [SendFailure::Unreachable, SendFailure::Refused, SendFailure::Blocked, superseded];
                self.handle(Input::SendFailed { member: from, failure: failures[usize::from(number / 8 % 4)] });
            }
            LEAVE => self.handle(Input::Leave),
            _ => self.handle(Input::Drained),
        }
        Some(())
    }

    fn handle(&mut self, input: Input) {
        let mut out = Outbox::new();
        // The state machine checks its own invariants: both build profiles enable debug assertions.
        self.membership.handle(self.now, input, &mut out);
        for effect in out.drain_effects() {
            match effect {
                Effect::SetTimer(timer) => self.timer = Some((self.now + timer.after, timer.epoch)),
                Effect::Send { message, .. } => assert_eq!(MembershipMessage::from(&message).try_into(), Ok(message)),
                Effect::Join { joiner, .. } => assert!(Record::try_from(JoinRequest::from(&joiner)).is_ok()),
                Effect::AnswerJoin { answer, .. } => assert!(JoinAnswer::try_from(JoinResponse::from(&answer)).is_ok()),
            }
        }
    }
}

fn id(number: u8) -> MemberId {
    MemberId::new(number.into())
}

fn address(number: u8) -> Address {
    format!("host:1{number}").into()
}

fn member(number: u8) -> Member {
    Member::new(id(number), address(number), ["greeter".into()])
}
