//! Messages and join requests between processes.

use std::time::Duration;

use gristmill_core::RequestId;
use gristmill_core::membership::internal::InternalEffect;
use gristmill_core::membership::{ContactFailure, Effect, Input, JoinAnswer, Message, Record, SendFailure};
use gristmill_messages::MemberId;

use super::{Firewall, Step, World};
use crate::model::host::Host;

/// How long a join request waits for its answer.
const JOIN_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) type JoinResult = Result<JoinAnswer, ContactFailure>;

#[derive(Debug)]
pub(super) struct Packet {
    from: usize,
    pub(super) to: Host,
    content: Content,
}

#[derive(Debug)]
enum Content {
    Message(MemberId, Message),
    Join(RequestId, Record),
}

impl World {
    pub(super) fn perform(&mut self, from: usize, effect: InternalEffect) {
        let here = self.processes[from].host;
        let (address, content) = match effect {
            InternalEffect::StartOperation(operation) => {
                self.submit(from, operation);
                return;
            }
            InternalEffect::Public(Effect::SetTimer(timer)) => {
                let after = self.hosts[here.0].clock.real(timer.after);
                self.after(after, Step::Feed(from, Input::Timer(timer.epoch)));
                return;
            }
            InternalEffect::Public(Effect::AnswerJoin { request, answer }) => {
                let Some((joiner, _)) = self.joins.get(&request) else { return };
                self.reply(here, *joiner, Step::AnswerJoin(*joiner, request, Ok(answer)));
                return;
            }
            InternalEffect::Public(Effect::Send { to, address, message }) => (address, Content::Message(to, message)),
            InternalEffect::Public(Effect::Join { address, joiner }) => {
                let request = RequestId::new(self.next_serial());
                self.joins.insert(request, (from, address.clone()));
                let silence = Err(ContactFailure::Unreachable("no answer".into()));
                self.after(JOIN_TIMEOUT, Step::AnswerJoin(from, request, silence));
                (address, Content::Join(request, joiner))
            }
        };
        let Some(to) = self.hosts.iter().position(|host| host.address == address).map(Host) else { return };
        if let [Some(after), _] = self.network.transmit(&mut self.rng, here, to) {
            self.after(after, Step::Arrive(Packet { from, to, content }));
        }
    }

    pub(super) fn arrive(&mut self, Packet { from, to, content }: Packet) {
        let sender = self.processes[from].machine.me().id();
        let there = self.processes[from].host;
        if self.hosts[to.0].has_crashed {
            return;
        }
        let receiver = self.hosts[to.0].process.filter(|_| !self.is_firewalled(there, to));
        match (content, receiver) {
            (Content::Message(member, message), Some(receiver)) if member.bits() == receiver as u128 => {
                self.feed(receiver, Input::Received { from: sender, message });
            }
            (Content::Message(member, _), other) => {
                let superseded = |by: usize| SendFailure::Superseded { by: MemberId::new(by as u128) };
                let failure = other.map_or(SendFailure::Refused, superseded);
                self.reply(to, from, Step::Feed(from, Input::SendFailed { member, failure }));
            }
            (Content::Join(request, joiner), Some(receiver)) => {
                self.processes[receiver].heard_of.entry(sender).or_insert(self.now);
                self.feed(receiver, Input::JoinRequested { request, joiner });
            }
            (Content::Join(request, _), None) => {
                self.reply(to, from, Step::AnswerJoin(from, request, Err(ContactFailure::Absent("refused".into()))));
            }
        }
    }

    /// Delivers a step to a process, unless the network loses it.
    fn reply(&mut self, from: Host, to: usize, step: Step) {
        if let [Some(after), _] = self.network.transmit(&mut self.rng, from, self.processes[to].host) {
            self.after(after, step);
        }
    }

    pub(in crate::witness) fn connects(&self, one: Host, other: Host) -> bool {
        !self.network.is_cut(one, other) && !self.network.is_cut(other, one)
    }

    fn is_firewalled(&self, one: Host, other: Host) -> bool {
        self.firewalls
            .iter()
            .any(|Firewall { side, until }| self.now < *until && side.contains(&one) != side.contains(&other))
    }
}
