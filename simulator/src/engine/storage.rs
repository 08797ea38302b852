//! Simulates a storage backend: each process drives its ownership as a node does, and grains keep their state there.
//!
//! An activation loads its state at its first turn. Most turns only read it, because a write would reveal that it is
//! stale. The turn that is running when an activation is told to stop may still write.
//!
//! In every third seed, the processes keep memory. In half of those, the grains stand for memory that moves. A
//! precaution spares them, and the same rules apply.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::Outbox;
use gristmill_core::membership::{Downing, Phase};
use gristmill_core::ownership::{Config, DiscardScope, Effect, Environment, Event, Input, Ownership};
use gristmill_core::placement::{DeactivationReason, activations};
use gristmill_messages::{ActivationId, ClusterIdentity};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::Simulation;
use super::event::{SimulationEvent, StorageStep};
use crate::check::staleness::violated_rule;
use crate::check::witnessed::may_discard_memory;
use crate::model::history::ProcessId;
use crate::model::process::ownership::OwnershipState;
use crate::model::storage::{Storage, Turn};

/// The storage backend, and what the activations have loaded from it.
#[derive(Debug)]
pub(super) struct Backend {
    pub(super) storage: Storage,
    pub(super) rng: Xoshiro256PlusPlus,
    states: BTreeMap<(ProcessId, ActivationId), GrainState>,
    discards: usize,
}

impl Backend {
    /// The time until the result of an operation arrives.
    pub(super) fn latency(&mut self) -> Duration {
        self.rng.random_range(Duration::from_micros(200)..Duration::from_millis(10))
    }
}

#[derive(Debug)]
struct GrainState {
    identity: Arc<ClusterIdentity>,
    loaded: Option<LoadedState>,
}

#[derive(Debug)]
struct LoadedState {
    /// The version in memory.
    version: usize,
    /// The generation of the owners when the state was loaded.
    generation: u64,
}

impl Simulation {
    /// How often a process has discarded its activations, while it had some.
    #[must_use]
    pub fn discards(&self) -> usize {
        self.backend.as_ref().map_or(0, |backend| backend.discards)
    }

    pub(super) fn start_storage(&mut self) {
        let rng = Xoshiro256PlusPlus::seed_from_u64(self.config.seed ^ 0x7374_6f72_6167_6500);
        self.backend.get_or_insert(Backend { storage: Storage::default(), rng, states: BTreeMap::new(), discards: 0 });
        let running: Vec<_> = self.running_processes().map(|(id, _)| id).collect();
        for id in running {
            self.declare_memory(id);
            self.start_ownership(id);
        }
    }

    /// Tells the membership what the ownership is told too. A node has one setting for both.
    pub(super) fn declare_memory(&mut self, id: ProcessId) {
        if self.backend.is_some() && self.view().keeps_memory() {
            self.processes[id.0].node.machine_mut().keep_memory();
        }
    }

    /// Starts to acquire the ownership, if the process has just joined.
    pub(super) fn start_ownership(&mut self, id: ProcessId) {
        let poll_interval = self.poll_interval();
        let keeps_memory = self.view().keeps_memory();
        let Some(backend) = &mut self.backend else { return };
        let process = &mut self.processes[id.0];
        if process.ownership_state.is_some() || process.node.machine().phase() != Phase::Up {
            return;
        }

        let allows_split_brain = self.config.membership.downing == Downing::Off;
        let config = Config {
            cluster: "shop".into(),
            me: process.id,
            process: None,
            poll_interval,
            allows_split_brain,
            keeps_memory,
        };
        let machine = Ownership::new(config, process.clock.at(self.now), backend.rng.random());
        process.ownership_state =
            Some(OwnershipState { machine, operation: 0, is_released: false, conflict_at: None, bug: self.config.bug });
        self.push(self.now, SimulationEvent::Storage { process: id, step: StorageStep::Tick });
    }

    /// Removes a process that has drained from the owners.
    pub(super) fn release_storage(&mut self, id: ProcessId) {
        let reaches_storage = self.reaches_storage(id);
        let Some(backend) = &mut self.backend else { return };
        let process = &mut self.processes[id.0];
        let Some(state) = &mut process.ownership_state else { return };
        state.is_released = true;
        if reaches_storage {
            let version = backend.storage.record.version;
            let mut owners = backend.storage.record.owners.clone();
            owners.members.retain(|owner| owner.id != process.id.to_string());
            backend.storage.replace_record(version, owners);
        }
    }

    pub(super) fn storage_step(&mut self, id: ProcessId, step: StorageStep) {
        let process = &self.processes[id.0];
        let Some(state) = process.ownership_state.as_ref().filter(|state| !state.is_released) else { return };
        match step {
            StorageStep::Tick => {
                let needs_generation = state.machine.needs_generation();
                let next = self.now + process.clock.real(self.poll_interval());
                self.push(next, SimulationEvent::Storage { process: id, step: StorageStep::Tick });
                self.feed_ownership(id, Input::Tick);
                if needs_generation {
                    self.feed_ownership(id, Input::Inherited(self.generation_of_peers(id)));
                }
            }
            StorageStep::Done(operation, input) if operation == state.operation => self.feed_ownership(id, input),
            StorageStep::Done(..) => {}
        }
    }

    fn feed_ownership(&mut self, id: ProcessId, input: Input) {
        let may_be_dead = !self.holds_membership_lease(id);
        let process = &mut self.processes[id.0];
        let Some(state) = &mut process.ownership_state else { return };
        let Some(placement) = &process.placement_state else { return };

        let now = process.clock.at(self.now);
        let topology = placement.rendezvous.topology();
        let mut out = Outbox::new();
        let is_isolated = process.node.machine().is_isolated();
        let has_witness = process.node.machine().is_witness_in_charge();
        let environment = Environment { now, topology, may_be_dead, is_isolated, has_witness, has_no_orphans: false };
        state.handle(environment, input, &mut out);

        for effect in out.drain_effects() {
            if effect == Effect::Discard(DiscardScope::All) && !may_discard_memory(&self.view(), id) {
                let name = self.name(id);
                self.checker.report(self.now, "S5", format!("{name} discards the memory that moves"));
            }
            match effect {
                Effect::Read => self.operate(id, |storage| Input::Read(storage.record.clone())),
                Effect::Write(version, owners) => {
                    self.log(|all| format!("{} writes {owners:?}", all.name(id)));
                    self.operate(id, |storage| {
                        if storage.replace_record(version, owners) { Input::Written } else { Input::Outdated }
                    });
                }
                Effect::Discard(DiscardScope::Precaution) if self.has_movable_grains() => {}
                Effect::Discard(_) => self.discard(id),
            }
        }
        if out.drain_events().any(|event| matches!(event, Event::Refused(_))) {
            let host = self.processes[id.0].host;
            self.log(|all| format!("{} finds the storage in use", all.name(id)));
            self.kill(host);
            self.push(self.now + self.config.membership.probe_interval * 5, SimulationEvent::Start(host));
        }
    }

    /// What a running member of the topology reports. It arrives at once, even across a partition.
    fn generation_of_peers(&self, id: ProcessId) -> Option<u64> {
        let topology = self.processes[id.0].placement_state.as_ref()?.rendezvous.topology();
        let mut peers = self.running_processes().filter(|(_, peer)| topology.member(peer.id).is_some());
        peers.find_map(|(_, peer)| peer.ownership_state.as_ref()?.machine.standing().generation())
    }

    const fn has_movable_grains(&self) -> bool {
        self.config.seed % 6 == 5
    }

    /// Applies an operation immediately, and delivers its result after a delay.
    fn operate(&mut self, id: ProcessId, operation: impl FnOnce(&mut Storage) -> Input) {
        let reaches_storage = self.reaches_storage(id);
        let Some(backend) = &mut self.backend else { return };
        let Some(state) = &mut self.processes[id.0].ownership_state else { return };
        state.operation += 1;
        let result = if reaches_storage { operation(&mut backend.storage) } else { Input::Failed };
        let at = self.now + backend.latency();
        let step = StorageStep::Done(state.operation, result);
        self.push(at, SimulationEvent::Storage { process: id, step });
    }

    pub(super) fn count_discard(&mut self, id: ProcessId, activations: usize) {
        self.log(|all| format!("{} discards {activations} activations", all.name(id)));
        if activations > 0
            && let Some(backend) = &mut self.backend
        {
            backend.discards += 1;
        }
    }

    pub(super) fn may_activate(&self, id: ProcessId) -> bool {
        let state = self.processes[id.0].ownership_state.as_ref();
        self.backend.is_none() || state.is_some_and(|state| !state.machine.is_starting())
    }

    pub(super) fn open_state(&mut self, id: ProcessId, activation: ActivationId, identity: &Arc<ClusterIdentity>) {
        if let Some(backend) = &mut self.backend {
            backend.states.insert((id, activation), GrainState { identity: Arc::clone(identity), loaded: None });
        }
    }

    pub(super) fn close_state(&mut self, id: ProcessId, activation: ActivationId) {
        if let Some(backend) = &mut self.backend {
            backend.states.remove(&(id, activation));
        }
    }

    /// Runs a turn and checks the rules for stale activations. Returns whether the grain has replied.
    pub(super) fn run_turn(&mut self, id: ProcessId, activation: ActivationId) -> bool {
        let process = &self.processes[id.0];
        let Some(ownership) = &process.ownership_state else { return true };
        if !ownership.holds_lease(process.clock.at(self.now)) || !self.holds_membership_lease(id) {
            return false;
        }
        let reaches_storage = self.reaches_storage(id);
        let Some(Backend { storage, rng, states, .. }) = &mut self.backend else { return true };
        let Some(GrainState { identity, loaded }) = states.get_mut(&(id, activation)) else { return true };
        let is_first = loaded.is_none();
        if is_first && !reaches_storage {
            return false;
        }
        let stored = LoadedState { version: storage.version(identity), generation: storage.record.owners.generation };
        let LoadedState { version, generation } = loaded.get_or_insert(stored);

        if reaches_storage && rng.random_ratio(1, if is_first { 2 } else { 32 }) {
            let is_saved = storage.save(identity, version, id, self.now, Turn::New);
            if !is_saved {
                let stop = activations::Input::Deactivate(activation, DeactivationReason::Stopped);
                self.schedule_placement(id, Duration::ZERO, stop);
            }
            return is_saved;
        }

        let missed = storage.write_after(identity, *version);
        let identity = Arc::clone(identity);
        let generation = *generation;
        if let Some(write) = missed
            && let Some(rule) = violated_rule(&self.view(), id, generation, write)
        {
            let name = self.name(id);
            let writer = self.name(write.by);
            let what = format!("{identity} replies on {name} without the write of {writer} at {:?}", write.at);
            self.checker.report(self.now, rule, what);
        }
        true
    }

    /// Ends the last turn of an activation.
    pub(super) fn finish_turn(&mut self, id: ProcessId, activation: ActivationId) {
        // Such a turn changes only the memory that ends with it.
        if self.has_movable_grains() {
            return;
        }
        let reaches_storage = self.reaches_storage(id);
        let Some(Backend { storage, rng, states, .. }) = &mut self.backend else { return };
        if let Some(GrainState { identity, loaded: Some(LoadedState { version, .. }) }) =
            states.get_mut(&(id, activation))
            && reaches_storage
            && rng.random()
        {
            storage.save(identity, version, id, self.now, Turn::Last);
        }
    }

    fn poll_interval(&self) -> Duration {
        self.config.membership.probe_interval / 2
    }

    pub(super) fn reaches_storage(&self, id: ProcessId) -> bool {
        self.view().reaches_storage_since(self.processes[id.0].host) <= self.now
    }

    fn holds_membership_lease(&self, id: ProcessId) -> bool {
        let process = &self.processes[id.0];
        process.node.machine().lease().is_some_and(|end| process.clock.at(self.now) < end)
    }
}
