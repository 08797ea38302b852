//! Simulates topology, gossip and consensus, driving each process's gossip as a node does.
//!
//! A delta is a request, and fails if no response arrives in time. Gossip has its own random number generator, so
//! enabling it does not change the membership history.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::gossip::{self, DeltaId, Effect, Gossip, GossipValue, HEARTBEAT, Input, TOPOLOGY};
use gristmill_core::membership::Stage;
use gristmill_core::{Outbox, RequestId, Timestamp};
use gristmill_messages::{MemberId, cluster};
use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use super::Simulation;
use super::event::{GossipStep, SimulationEvent};
use crate::model::bug::Bug;
use crate::model::history::ProcessId;
use crate::model::process::Process;
use crate::model::process::gossip::{GossipState, KEYS, topology_value};

/// The sender of a delta, which waits for the response until the deadline.
#[derive(Clone, Copy)]
struct Asker {
    process: ProcessId,
    delta: DeltaId,
    deadline: Timestamp,
}

impl Simulation {
    /// Gossips at the probe interval: the order of events matters, not their rate.
    pub(crate) fn gossip_config(interval: Duration) -> gossip::Config {
        gossip::Config {
            interval,
            request_timeout: interval / 2,
            full_state_interval: interval * 2,
            ..gossip::Config::test()
        }
    }

    pub(super) fn new_gossip_state(&mut self, me: MemberId) -> Option<GossipState> {
        self.config.gossip_until?;
        let config = Self::gossip_config(self.config.membership.probe_interval);
        Some(GossipState {
            me,
            gossip: Gossip::new(config, me, self.gossip_rng.random()),
            topology: Arc::default(),
            agreed: [TOPOLOGY, KEYS[3]].map(|key| (key, None)),
            bug: self.config.bug,
            known: BTreeSet::new(),
            written: 0,
        })
    }

    pub(super) fn start_gossip(&mut self, id: ProcessId) {
        self.feed_gossip(id, Input::Start, None);
        self.write_value(id);
    }

    pub(super) fn stop_gossip(&mut self, id: ProcessId) {
        self.feed_gossip(id, Input::Stop, None);
    }

    /// Applies a membership change, which may change the topology.
    pub(super) fn refresh_gossip(&mut self, id: ProcessId) {
        let process = &mut self.processes[id.0];
        let Some(gossip_state) = &mut process.gossip_state else { return };
        let machine = process.node.machine();
        let now = process.clock.at(self.now);
        let Some(mut updated) = machine.topology_after(&gossip_state.topology, now) else { return };
        gossip_state.topology = Arc::clone(&updated.topology);
        if self.config.bug == Some(Bug::TakesTheDeadForLeft) {
            updated.left.append(&mut updated.dead);
        }
        let members =
            updated.topology.members().iter().map(|member| member.id).filter(|id| *id != process.id).collect();
        let value = topology_value(updated.topology.hash());

        // Check the member that left, because the observer may have forgotten it.
        let stage = |id| self.process_of(id).map(|id| self.processes[id.0].node.machine().me().stage());
        let has_announced = updated.left.iter().all(|member| stage(member.id) >= Some(Stage::Leaving));
        if let Err(what) = self.checker.values.topology_updated(id, &updated, has_announced) {
            let name = self.name(id);
            self.checker.report(self.now, "G4", format!("{name} has a new topology, but {what}: {updated:?}"));
        }

        self.feed_gossip(id, Input::MembersChanged { members }, None);
        self.feed_gossip(id, Input::Set { key: TOPOLOGY.into(), value }, None);
    }

    pub(super) fn gossip_step(&mut self, id: ProcessId, step: GossipStep) {
        match step {
            GossipStep::Timer(epoch) => self.feed_gossip(id, Input::Timer(epoch), None),
            GossipStep::Write => self.write_value(id),
            GossipStep::Delta { from, delta, deadline } => {
                // The response comes within this step, so any request id works.
                let request = RequestId::new(0);
                let asker = Asker { process: from, delta: delta.id, deadline };
                self.feed_gossip(id, Input::Requested { request, delta }, Some(asker));
            }
            GossipStep::Answer { from, id: delta, answer, deadline } => {
                let from = self.processes[from.0].id;
                let input = match answer {
                    Some(ack) if self.now <= deadline => Input::Answered { from, ack },
                    _ => Input::Failed { to: from, delta },
                };
                self.feed_gossip(id, input, None);
            }
        }
    }

    /// Fails a delta whose target has stopped or is unreachable.
    pub(super) fn gossip_lost(&mut self, to: ProcessId, step: GossipStep) {
        if let GossipStep::Delta { from, delta, deadline } = step {
            let step = GossipStep::Answer { from: to, id: delta.id, answer: None, deadline };
            self.push(deadline, SimulationEvent::Gossip { process: from, step });
        }
    }

    /// Writes a random value. A process's first write is its heartbeat.
    fn write_value(&mut self, id: ProcessId) {
        let Some(until) = self.config.gossip_until else { return };
        let Some(gossip_state) = &mut self.processes[id.0].gossip_state else { return };
        gossip_state.written += 1;

        let input = random_write(&mut self.gossip_rng, gossip_state.written);
        let pause = (self.config.membership.probe_interval * 4).mul_f64(self.gossip_rng.random_range(0.1..1.9));

        self.feed_gossip(id, input, None);
        if self.now + pause <= until {
            self.push(self.now + pause, SimulationEvent::Gossip { process: id, step: GossipStep::Write });
        }
    }

    /// Feeds one input to a process's gossip.
    fn feed_gossip(&mut self, id: ProcessId, input: Input, asker: Option<Asker>) {
        let process = &mut self.processes[id.0];
        let here = process.host;
        let clock = process.clock;
        let Some(gossip_state) = &mut process.gossip_state else { return };

        let stops = input == Input::Stop;
        let writes = matches!(input, Input::Set { .. } | Input::Remove { .. });
        let mut out = Outbox::new();
        let events = gossip_state.handle(clock.at(self.now), input, &mut out);
        if let Err((rule, what)) = self.checker.values.check(id, gossip_state, &events, writes, stops) {
            let what = format!("{}.{} {what}", here, id.0);
            self.checker.report(self.now, rule, what);
        }

        let digest = gossip_state.gossip.digest().get();
        self.mix(digest ^ id.0 as u64);
        for effect in out.drain_effects() {
            self.perform_gossip(id, effect, asker);
        }
    }

    fn perform_gossip(&mut self, id: ProcessId, effect: Effect, asker: Option<Asker>) {
        let Process { host: here, clock, .. } = self.processes[id.0];
        match effect {
            Effect::Send { to, delta } => {
                let Some(target) = self.process_of(to) else { return };
                let deadline = self.now + self.config.membership.probe_interval / 2;
                let there = self.processes[target.0].host;
                let copies = self.network.transmit(&mut self.gossip_rng, here, there);
                if copies == [None, None] {
                    self.gossip_lost(target, GossipStep::Delta { from: id, delta, deadline });
                    return;
                }
                for after in copies.into_iter().flatten() {
                    let step = GossipStep::Delta { from: id, delta: delta.clone(), deadline };
                    self.push(self.now + after, SimulationEvent::Gossip { process: target, step });
                }
            }
            Effect::Answer { answer, .. } => {
                let Some(Asker { process: asker, delta, deadline }) = asker else { return };
                let there = self.processes[asker.0].host;
                let at = match self.network.transmit(&mut self.gossip_rng, here, there) {
                    [Some(after), _] => self.now + after,
                    _ => deadline.max(self.now) + Duration::from_nanos(1),
                };
                let step = GossipStep::Answer { from: id, id: delta, answer: answer.ok(), deadline };
                self.push(at, SimulationEvent::Gossip { process: asker, step });
            }
            Effect::SetTimer(timer) => {
                let step = GossipStep::Timer(timer.epoch);
                self.push(self.now + clock.real(timer.after), SimulationEvent::Gossip { process: id, step });
            }
        }
    }

    /// Checks that every topology lists exactly the running processes, and that all hold the same values. Always
    /// succeeds without gossip.
    pub(crate) fn values_agreed(&self) -> Result<(), String> {
        let members: BTreeSet<_> = self.running_processes().map(|(_, process)| process.id).collect();
        let mut first = None;
        for (id, process) in self.running_processes() {
            let Some(gossip_state) = &process.gossip_state else { return Ok(()) };
            if members.len() == 1 && process.node.machine().is_isolated() {
                return Ok(());
            }
            let differs = |what| format!("{} {what}", self.name(id));
            self.checker.values.check_quiescent(id, gossip_state, &members).map_err(differs)?;
            let all = (gossip_state.topology.hash(), gossip_state.gossip.digest());
            if *first.get_or_insert(all) != all {
                return Err(differs(format!("holds {all:?}, but another process holds {first:?}")));
            }
        }
        Ok(())
    }
}

/// A process's write with this number, counted from 1.
fn random_write(rng: &mut Xoshiro256PlusPlus, written: u64) -> Input {
    let text = |text: String| GossipValue { type_name: "simulation.Text".into(), data: text.into() };
    let choice = if written == 1 { 0 } else { rng.random_range(0..6) };
    let (key, value) = match choice {
        0 => {
            let actor_count = [("grain".into(), rng.random_range(0..9))].into();
            let actor_statistics = Some(cluster::ActorStatistics { actor_count });
            (HEARTBEAT, Some(GossipValue::of(&cluster::MemberHeartbeat { actor_statistics })))
        }
        1 => (HEARTBEAT, None),
        2 => (KEYS[2], Some(text(written.to_string()))),
        3 => (KEYS[3], Some(text(rng.random_range(0..2).to_string()))),
        4 => (KEYS[4], Some(text(written.to_string()))),
        _ => (KEYS[4], None),
    };
    let key = key.into();
    match value {
        Some(value) => Input::Set { key, value },
        None => Input::Remove { key },
    }
}
