//! Performs the effects of the membership state machine: messages, join requests and timers.

use std::time::Duration;

use gristmill_core::membership::internal::InternalEffect;
use gristmill_core::membership::{ContactFailure, Effect, Message, Record, SendFailure};
use gristmill_core::{Address, RequestId, Timestamp};
use gristmill_messages::{MemberId, membership as wire};
use prost::Message as _;

use super::Simulation;
use super::event::SimulationEvent;
use crate::model::history::ProcessId;
use crate::model::host::{Host, HostState};
use crate::model::process::Process;

impl Simulation {
    pub(super) fn perform(&mut self, id: ProcessId, effect: InternalEffect) {
        let Process { host: here, clock, .. } = self.processes[id.0];
        match effect {
            InternalEffect::StartOperation(operation) => self.operate_on_roster(id, operation),
            InternalEffect::Public(Effect::Send { to, message, .. }) => self.send(id, to, message),
            InternalEffect::Public(Effect::SetTimer(timer)) => {
                let at = self.now + clock.real(timer.after);
                self.push(at, SimulationEvent::Timer { process: id, epoch: timer.epoch });
            }
            InternalEffect::Public(Effect::Join { address, joiner }) => self.join(id, &address, joiner),
            InternalEffect::Public(Effect::AnswerJoin { request, answer }) => {
                let Some((asker, _)) = self.joins.get(&request) else { return };
                let asker = self.processes[asker.0].host;
                if let [Some(after), _] = self.network.transmit(&mut self.network_rng, here, asker) {
                    self.push(self.now + after, SimulationEvent::Answer { request, answer: Ok(answer) });
                }
            }
        }
    }

    fn send(&mut self, from: ProcessId, to: MemberId, message: Message) {
        let Some(target) = self.process_of(to) else { return };
        self.history.messages += 1;
        if !self.config.strict {
            self.history.bytes += wire::MembershipMessage::from(&message).encoded_len() as u64;
        }
        let here = self.processes[from.0].host;
        let there = self.processes[target.0].host;
        if self.network.is_cut(here, there) {
            self.send_failed(from, to, SendFailure::Unreachable);
            return;
        }
        for after in self.network.transmit(&mut self.network_rng, here, there).into_iter().flatten() {
            let message = message.clone();
            self.push(self.now + after, SimulationEvent::Message { from, to: target, message });
        }
    }

    /// Reports to the sender that the target process has stopped.
    pub(super) fn not_delivered(&mut self, from: ProcessId, to: ProcessId) {
        let here = self.processes[from.0].host;
        let there = self.processes[to.0].host;
        let state = &self.hosts[there.0];
        let failure = match state.process {
            _ if state.crashed || self.network.is_cut(there, here) => SendFailure::Unreachable,
            Some(process) => SendFailure::Superseded { by: self.processes[process.0].id },
            None => SendFailure::Refused,
        };
        self.send_failed(from, self.processes[to.0].id, failure);
    }

    fn send_failed(&mut self, process: ProcessId, member: MemberId, failure: SendFailure) {
        let after = match failure {
            // The connection attempt times out.
            SendFailure::Unreachable => self.config.membership.probe_interval * 3,
            _ => self.latency(),
        };
        self.push(self.now + after, SimulationEvent::SendFailed { process, member, failure });
    }

    pub(super) fn latency(&mut self) -> Duration {
        self.network.latency(&mut self.network_rng)
    }

    fn join(&mut self, asker: ProcessId, address: &Address, joiner: Record) {
        let Some(host) = self.hosts.iter().position(|state| state.address == *address).map(Host) else { return };
        self.requests += 1;
        let request = RequestId::new(self.requests);
        self.joins.insert(request, (asker, host));
        let here = self.processes[asker.0].host;
        let silent = Err(ContactFailure::Unreachable("no answer".into()));
        let limit = self.now + self.config.membership.probe_interval * 2;
        self.push(limit, SimulationEvent::Answer { request, answer: silent });
        if let [Some(after), _] = self.network.transmit(&mut self.network_rng, here, host) {
            let at = self.now + after;
            match &self.hosts[host.0] {
                HostState { process: Some(process), .. } => {
                    self.push(at, SimulationEvent::Join { to: *process, request, joiner });
                }
                HostState { crashed: true, .. } => {}
                _ => self.refuse_join(at, request, host, here),
            }
        }
    }

    pub(super) fn refuse_join(&mut self, at: Timestamp, request: RequestId, from: Host, to: Host) {
        if !self.network.is_cut(from, to) {
            let refused = Err(ContactFailure::Absent("connection refused".into()));
            let at = at + self.latency();
            self.push(at, SimulationEvent::Answer { request, answer: refused });
        }
    }
}
