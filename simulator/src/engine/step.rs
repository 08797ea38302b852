//! Dispatches one event, feeds the membership state machine, and records what it reports.

use std::mem;

use gristmill_core::membership::internal::{InternalEvent, InternalInput};
use gristmill_core::membership::{Event, Input, Phase};
use gristmill_core::{MemberStatus, Outbox};

use super::Simulation;
use super::event::SimulationEvent;
use super::placement::TopologyChange;
use crate::model::bug::Bug;
use crate::model::history::{End, ProcessId};
use crate::model::process::Process;

impl Simulation {
    pub(super) fn step(&mut self, event: SimulationEvent) {
        if let Some(process) = event.process() {
            let Process { host, runs, .. } = self.processes[process.0];
            if !runs {
                self.missed(event);
                return;
            }
            let stalled_until = self.hosts[host.0].stalled_until;
            if stalled_until > self.now {
                self.push(stalled_until, event);
                return;
            }
        }
        match event {
            SimulationEvent::Message { from, to, message } => {
                let from = self.processes[from.0].id;
                self.feed(to, Input::Received { from, message });
            }
            SimulationEvent::Timer { process, epoch } => self.feed(process, Input::Timer(epoch)),
            SimulationEvent::Gossip { process, step } => self.gossip_step(process, step),
            SimulationEvent::Placement { process, step } => self.placement_step(process, step),
            SimulationEvent::Storage { process, step } => self.storage_step(process, step),
            SimulationEvent::Roster { process, outcome } => {
                self.feed(process, InternalInput::OperationCompleted(outcome))
            }
            SimulationEvent::SendFailed { process, member, failure } => {
                self.feed(process, Input::SendFailed { member, failure });
            }
            SimulationEvent::Join { request, joiner, .. } => {
                let host = self.joins.get(&request).map(|(_, host)| *host);
                if let Some(process) = host.and_then(|host| self.process_on(host)) {
                    self.feed(process, Input::JoinRequested { request, joiner });
                }
            }
            SimulationEvent::Answer { request, answer } => {
                if let Some((asker, host)) = self.joins.remove(&request)
                    && self.processes[asker.0].runs
                {
                    let address = self.hosts[host.0].address.clone();
                    self.feed(asker, Input::JoinAnswered { address, answer });
                }
            }
            SimulationEvent::Fault { number, begins } => self.fault(number, begins),
            SimulationEvent::Reconnect { from, to } => self.not_delivered(from, to),
            SimulationEvent::Start(host) => self.start(host),
            SimulationEvent::Drained(process) => {
                self.release_storage(process);
                self.feed(process, Input::Drained);
            }
        }
    }

    /// Handles an event whose process has already stopped.
    fn missed(&mut self, event: SimulationEvent) {
        match event {
            SimulationEvent::Message { from, to, .. } => self.not_delivered(from, to),
            SimulationEvent::Join { request, .. } => {
                if let Some((asker, host)) = self.joins.get(&request).copied()
                    && !self.hosts[host.0].crashed
                {
                    self.refuse_join(self.now, request, host, self.processes[asker.0].host);
                }
            }
            SimulationEvent::Gossip { process, step } => self.gossip_lost(process, step),
            _ => {}
        }
    }

    pub(super) fn feed(&mut self, id: ProcessId, input: impl Into<InternalInput>) {
        let mut out = Outbox::new();
        let process = &mut self.processes[id.0];
        process.node.handle(process.clock.at(self.now), input.into(), &mut out);
        let stopped = process.node.machine().phase() == Phase::Stopped;
        let digest = process.node.machine().digest().get();
        self.mix(id.0 as u64 ^ digest);

        let mut end = None;
        let mut change = None;
        for event in out.drain_events() {
            match event {
                InternalEvent::ClustersMerged => change = Some(TopologyChange::Merge),
                InternalEvent::Public(Event::TopologyChanged) => change = Some(TopologyChange::Ordinary),
                InternalEvent::Public(event) => {
                    self.observe(id, &event, &mut end);
                    let mut checker = mem::take(&mut self.checker);
                    checker.observe(&self.view(), id, &event);
                    self.checker = checker;
                }
            }
        }
        for effect in out.drain_effects() {
            self.perform(id, effect);
        }
        if self.config.strict {
            let mut checker = mem::take(&mut self.checker);
            checker.check_view(&self.view(), id);
            self.checker = checker;
        }

        if stopped {
            // A machine that stops without an event either never joined, or was fenced earlier and kept running.
            let joined = self.history.lives[id.0].joined;
            let end = end.unwrap_or(if joined { End::Fenced } else { End::NotJoined });
            if end != End::Fenced || self.config.bug != Some(Bug::NeverFences) {
                self.stopped(id, end);
            }
        } else if let Some(change) = change {
            self.refresh_gossip(id);
            self.refresh_placement(id, change);
            self.start_ownership(id);
        }
    }

    fn observe(&mut self, id: ProcessId, event: &Event, end: &mut Option<End>) {
        match event {
            Event::StatusChanged { member, from, to, .. } => {
                let Some(subject) = self.process_of(member.id).filter(|subject| *subject != id) else { return };
                let known = (id, self.now);
                let life = &mut self.history.lives[subject.0];
                match to {
                    MemberStatus::Dead | MemberStatus::Removed if *from != Some(MemberStatus::Dead) => {
                        life.gone_at.push(known);
                    }
                    MemberStatus::Up if *from != Some(MemberStatus::Suspect) => life.up_at.push(known),
                    _ => {}
                }
                if *to == MemberStatus::Dead {
                    life.dead.get_or_insert(self.now);
                }
                self.log(|all| format!("{} sees {} as {to}", all.name(id), all.name(subject)));
            }
            Event::SuspicionRefuted { member } if *member == self.processes[id.0].id => {
                self.history.refutations += 1;
            }
            Event::EvictionsHalted { .. } => self.history.halted += 1,
            Event::Joined => {
                self.history.lives[id.0].joined = true;
                self.log(|all| format!("{} has joined", all.name(id)));
            }
            Event::Fenced(fence) => {
                let process = &self.processes[id.0];
                self.hosts[process.host.0].cut_off = Some((process.id, fence.members.clone()));
                *end = Some(End::Fenced);
            }
            Event::Evicted { .. } => *end = Some(End::Evicted),
            Event::Left => *end = Some(End::Left),
            _ => {}
        }
    }
}
