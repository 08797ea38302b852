//! Starts, stops and restarts processes.

use std::sync::Arc;
use std::time::Duration;

use gristmill_core::membership::witness;
use gristmill_core::membership::{Effect, Input, JoinAnswer, Phase, Record, Stage};
use gristmill_core::{Address, Member, Outbox, Timestamp};
use gristmill_messages::{Incarnation, MemberId};
use rand::RngExt;

use super::Simulation;
use super::event::SimulationEvent;
use super::placement::TopologyChange;
use crate::model::history::{End, Life, ProcessId};
use crate::model::host::Host;
use crate::model::process::Process;
use crate::model::process::membership::Node;

impl Simulation {
    /// Starts the initial processes as members of a converged cluster.
    pub(super) fn form(&mut self) {
        let ids: Vec<_> = (0..self.config.hosts).map(|host| self.new_process(Host(host))).collect();
        let up = |process: &Process| {
            let member = process.node.machine().me().member().clone();
            Record::new(member, Incarnation::default().next(), Stage::Up).into()
        };
        let records: Vec<_> = self.processes.iter().map(up).collect();
        for id in ids {
            let mut others = records.clone();
            others.remove(id.0);
            self.assume_joined(id, others);
            self.start_gossip(id);
            self.refresh_gossip(id);
            self.refresh_placement(id, TopologyChange::Ordinary);
            self.start_placement(id);
            self.assume_confirmed(id);
        }
    }

    /// Makes a process a settled member that knows the `others`, without sending a message.
    fn assume_joined(&mut self, id: ProcessId, others: Vec<Arc<Record>>) {
        // Staggered over the first interval, so that probes are not synchronized.
        let begin = Timestamp::new(self.rng.random_range(Duration::ZERO..self.config.membership.probe_interval));
        let seeds = self.seeds();
        let process = &mut self.processes[id.0];
        let start = process.clock.at(begin);

        let mut out = Outbox::new();
        let machine = process.node.machine_mut();
        machine.handle(start, Input::Start { seeds: Vec::new() }, &mut out);
        let answer = Ok(JoinAnswer::Accepted { records: others });
        machine.handle(start, Input::JoinAnswered { address: "".into(), answer }, &mut out);
        machine.handle(start, Input::Discovered { addresses: seeds }, &mut out);
        machine.assume_settled();

        let timers = out.drain_effects().filter(|effect| matches!(effect, Effect::SetTimer(_)));
        if let Some(Effect::SetTimer(timer)) = timers.last() {
            let at = begin + process.clock.real(timer.after);
            self.push(at, SimulationEvent::Timer { process: id, epoch: timer.epoch });
        }
        self.history.lives[id.0].joined = true;
    }

    fn new_process(&mut self, host: Host) -> ProcessId {
        let process = ProcessId(self.processes.len());
        let id = MemberId::new(u128::from(self.rng.random::<u64>()) << 64 | process.0 as u128);
        let kinds = ["grain"].into_iter().chain(self.view().has_witness().then_some(witness::KIND));
        let state = &mut self.hosts[host.0];
        let member = Member::new(id, state.address.clone(), kinds.map(Into::into));
        let node = Node::new(&self.config.membership, member, self.rng.random(), self.config.bug);
        state.process = Some(process);
        state.crashed = false;
        let clock = state.clock;
        let gossip_state = self.new_gossip_state(id);
        let placement_state = self.new_placement_state(id, clock);
        self.processes.push(Process {
            host,
            id,
            node,
            runs: true,
            gossip_state,
            placement_state,
            ownership_state: None,
            clock,
        });
        self.history.lives.push(Life::default());
        self.declare_memory(process);
        self.log(|all| format!("{} starts", all.name(process)));
        process
    }

    pub(super) fn start(&mut self, host: Host) {
        if self.process_on(host).is_some() {
            return;
        }
        let is_any_up = self.running().any(|(_, machine)| machine.phase() == Phase::Up);
        let state = &self.hosts[host.0];
        let input = match &state.cut_off {
            // The roster replaces the seeds.
            _ if self.view().has_witness() => Input::Start { seeds: Vec::new() },
            // If no member is left and a rejoin has already failed, an operator bootstraps the cluster.
            Some((was, members)) if is_any_up || !state.has_failed_to_join => {
                let through = self.hosts.iter().map(|state| state.address.clone()).collect();
                Input::Return { through, was: *was, members: members.clone() }
            }
            _ => Input::Start { seeds: self.seeds() },
        };
        let process = self.new_process(host);
        self.start_gossip(process);
        self.start_placement(process);
        self.feed(process, input);
    }

    fn seeds(&self) -> Vec<Address> {
        self.hosts.iter().take(self.config.seeds).map(|host| host.address.clone()).collect()
    }

    pub(super) fn ended(&mut self, id: ProcessId, end: End) {
        self.grains_lost(id);
        let process = &mut self.processes[id.0];
        process.runs = false;
        self.hosts[process.host.0].process = None;
        self.history.lives[id.0].ended = Some((self.now, end));
        self.log(|all| format!("{} stops: {end:?}", all.name(id)));
    }

    /// Handles a stopped membership machine. The process restarts unless it left gracefully.
    pub(super) fn stopped(&mut self, id: ProcessId, end: End) {
        self.halt_placement(id, end);
        if self.view().has_witness() {
            self.stopped_with_witness(id, end);
        }
        self.ended(id, end);
        let Process { host, id, .. } = self.processes[id.0];
        if end != End::Left {
            let state = &mut self.hosts[host.0];
            state.has_failed_to_join = end == End::NotJoined;
            if end == End::Evicted {
                state.cut_off = Some((id, Vec::new()));
            }
            self.push(self.now + self.config.membership.probe_interval * 5, SimulationEvent::Start(host));
        }
    }
}
