//! Simulates grain placement on top of membership, driving each process's activations as a node does.
//!
//! Each process continuously calls identities at their owner in its own topology. Grains take random times to activate
//! and to drain. Messages that a node sends over connections are datagrams here; the next call or confirmation request
//! makes up for a lost one.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::membership::{Membership, Phase};
use gristmill_core::placement::activations::internal::{
    ActivationsOut, InternalEffect, InternalEvent, InternalInput, MergeStart,
};
use gristmill_core::placement::activations::{Activations, Config, Effect, Event, Input};
use gristmill_core::placement::{Confirmation, DeactivationReason, Location, Rendezvous, Unresolved};
use gristmill_core::{Member, Outbox, RequestId, Timestamp};
use gristmill_messages::cluster::{TopologyConfirmation, TopologyConfirmationRequest};
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, MemberId, TopologyHash};
use prost::Message;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::Simulation;
use super::event::{PlacementStep, SimulationEvent};
use crate::model::bug::Bug;
use crate::model::history::{End, ProcessId};
use crate::model::host::Clock;
use crate::model::process::Process;
use crate::model::process::placement::{PlacementState, confirmation};

/// Few enough that each identity moves often.
const IDENTITIES: u64 = 12;
/// A grain that takes longer to drain is stopped.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// The range of wall clock readings at process start, in seconds since the Unix epoch.
const WALL_CLOCKS: Range<u64> = 2000..3000;

/// Grain statistics of the simulated cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GrainCounts {
    /// Activations started.
    pub activations: u64,
    /// Activations whose identity last ran on another process.
    pub moves: u64,
    /// How often an identity had to wait for another member.
    pub waits: u64,
    /// Topology confirmation requests sent.
    pub questions: u64,
    /// Encoded bytes of the confirmation requests and their responses.
    pub handover_bytes: u64,
    /// The longest time between two replies of one identity.
    pub silence: Duration,
    /// The duration of each permitted overlap of two activations of one identity.
    pub overlaps: Vec<Duration>,
}

/// Whether a new topology has members of another cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TopologyChange {
    Ordinary,
    Merge,
}

/// The grains of the cluster and the calls to them.
#[derive(Debug)]
pub(crate) struct Workload {
    rng: Xoshiro256PlusPlus,
    identities: Vec<Identity>,
    /// Call `n` goes to identity `n % IDENTITIES`.
    calls: u64,
    grains: Vec<Grain>,
    pub(crate) counts: GrainCounts,
}

#[derive(Debug)]
struct Identity {
    name: Arc<ClusterIdentity>,
    /// The process of its latest activation.
    place: Option<ProcessId>,
    /// The greatest epoch of its activations.
    epoch: ActivationEpoch,
    answered_at: Timestamp,
}

#[derive(Debug)]
struct Grain {
    process: ProcessId,
    activation: ActivationId,
    identity: Arc<ClusterIdentity>,
    since: Timestamp,
    unchecked_epoch: Option<ActivationEpoch>,
}

impl Workload {
    pub(super) fn new(seed: u64) -> Self {
        let identity = |number: u64| Identity {
            name: Arc::new(ClusterIdentity::new("grain", number.to_string())),
            place: None,
            epoch: ActivationEpoch::default(),
            answered_at: Timestamp::ZERO,
        };
        Self {
            rng: Xoshiro256PlusPlus::seed_from_u64(seed ^ 0x706c_6163_696e_6700),
            identities: (0..IDENTITIES).map(identity).collect(),
            calls: 0,
            grains: Vec::new(),
            counts: GrainCounts::default(),
        }
    }

    fn within(&mut self, max: u64) -> Duration {
        self.rng.random_range(Duration::ZERO..=Duration::from_millis(max))
    }

    /// A random duration of up to `short` milliseconds, or one time in eight up to `long`.
    fn mostly_within(&mut self, short: u64, long: u64) -> Duration {
        let max = if self.rng.random_ratio(1, 8) { long } else { short };
        self.within(max)
    }
}

impl Simulation {
    pub(super) fn new_placement_state(&mut self, me: MemberId, clock: Clock) -> Option<PlacementState> {
        let wall_clock = Duration::from_secs(self.placement.rng.random_range(WALL_CLOCKS));
        let since_1970 = wall_clock - clock.at(self.now).since_origin();
        let config = Config { drain_timeout: DRAIN_TIMEOUT, ..Config::lan() };
        self.config.grains.then(|| PlacementState {
            me,
            activations: Activations::new(config, me, since_1970),
            rendezvous: Arc::default(),
            settled: Vec::new(),
            entered_at: BTreeMap::new(),
            bug: self.config.bug,
            started: Vec::new(),
        })
    }

    pub(super) fn start_placement(&mut self, id: ProcessId) {
        if self.processes[id.0].placement_state.is_some() {
            self.placement_step(id, PlacementStep::Call);
        }
    }

    /// Makes all members confirm the initial topology, as in a long-running cluster.
    pub(super) fn assume_confirmed(&mut self, id: ProcessId) {
        self.placement.counts.questions = 0;
        self.placement.counts.handover_bytes = 0;
        let Some(placement_state) = &self.processes[id.0].placement_state else { return };
        let me = placement_state.me;
        let topology = Arc::clone(placement_state.rendezvous.topology());
        for member in topology.members().iter().filter(|member| member.id != me) {
            let clock = ActivationEpoch::new(WALL_CLOCKS.end * 1_000_000);
            self.feed_placement(id, Input::Confirmed(member.id, confirmation(topology.handover_hash(), clock)));
        }
    }

    /// Applies a membership change, which may move identities to other owners.
    pub(super) fn refresh_placement(&mut self, id: ProcessId, change: TopologyChange) {
        let process = &mut self.processes[id.0];
        let Some(placement_state) = &mut process.placement_state else { return };
        let last = Arc::clone(placement_state.rendezvous.topology());
        let updated = process.node.machine().topology_after(&last, process.clock.at(self.now));

        let topology = updated.as_ref().map_or(&last, |updated| &updated.topology);
        let entered = |member: &Member| (member.id, *placement_state.entered_at.get(&member.id).unwrap_or(&self.now));
        placement_state.entered_at = topology.members().iter().chain(topology.leaving()).map(entered).collect();

        if change == TopologyChange::Merge && self.config.bug != Some(Bug::IgnoresMerge) {
            if self.config.bug != Some(Bug::SkipsMergeHandover) {
                let start = MergeStart { version: topology.version(), ..MergeStart::default() };
                self.interrupt_placement(id, InternalInput::RestartHandover(start));
            }
            if self.backend.is_some() {
                self.discard(id);
            }
        }
        if let Some(updated) = updated {
            self.feed_placement(id, Input::TopologyChanged(Arc::new(Rendezvous::new(updated.topology))));
        }
    }

    /// Discards the activations of a process.
    pub(super) fn discard(&mut self, id: ProcessId) {
        self.interrupt_placement(id, InternalInput::Discard { kinds: vec!["grain".into()] });
    }

    fn interrupt_placement(&mut self, id: ProcessId, input: InternalInput) {
        let process = &mut self.processes[id.0];
        let Some(placement_state) = &mut process.placement_state else { return };
        let now = process.clock.at(self.now);
        let mut out = Outbox::new();
        placement_state.settled.clear();
        placement_state.activations.handle_internal(now, input, &mut out);
        self.perform_placement(id, out);
    }

    /// Drains the grains of a leaving process. Returns `false` if grains are not simulated.
    pub(super) fn shut_down_placement(&mut self, id: ProcessId) -> bool {
        let has_grains = self.processes[id.0].placement_state.is_some();
        if has_grains {
            // Its provider, subscriptions and gossip stop first.
            let after = self.placement.within(5);
            self.schedule_placement(id, after, Input::ShutDown(DRAIN_TIMEOUT));
        }
        has_grains
    }

    /// Checks that no grain still runs after the membership machine has stopped.
    pub(super) fn halt_placement(&mut self, id: ProcessId, end: End) {
        if end != End::Left {
            self.feed_placement(id, Input::Halt);
        }
        if self.grains_lost(id) > 0 {
            let name = self.name(id);
            self.checker.report(self.now, "A1", format!("{name} has stopped and still runs grains"));
        }
    }

    pub(super) fn placement_step(&mut self, id: ProcessId, step: PlacementStep) {
        match step {
            PlacementStep::Input(input) => {
                if let Input::Ended(activation, _) | Input::ActivationFailed(activation, _) = &input {
                    self.finish_turn(id, *activation);
                    self.grain_ended(id, *activation);
                }
                self.feed_placement(id, input);
            }
            PlacementStep::Call => {
                self.call(id);
                let after = self.placement.within(100);
                self.push(self.now + after, SimulationEvent::Placement { process: id, step: PlacementStep::Call });
            }
        }
    }

    fn call(&mut self, id: ProcessId) {
        self.placement.calls += 1;
        let request = RequestId::new(self.placement.calls);
        let identity = Arc::clone(&self.placement.identities[(request.get() % IDENTITIES) as usize].name);
        let Some(placement_state) = &self.processes[id.0].placement_state else { return };
        match placement_state.rendezvous.owner(&identity).map(|owner| owner.id) {
            Some(owner) if owner == placement_state.me => {
                self.feed_placement(id, Input::RequestedEarly(request, identity))
            }
            Some(owner) => self.send_placement(id, owner, &Input::Requested(request, identity), 0),
            None => {}
        }
    }

    /// Sends an input to another member, with an extra delay of up to `late` milliseconds.
    fn send_placement(&mut self, from: ProcessId, to: MemberId, input: &Input, late: u64) {
        let Some(to) = self.process_of(to) else { return };
        let here = self.processes[from.0].host;
        let there = self.processes[to.0].host;
        for after in self.network.transmit(&mut self.placement.rng, here, there).into_iter().flatten() {
            let late = self.placement.mostly_within(0, late);
            self.schedule_placement(to, after + late, input.clone());
        }
    }

    pub(super) fn schedule_placement(&mut self, process: ProcessId, after: Duration, input: Input) {
        self.push(self.now + after, SimulationEvent::Placement { process, step: PlacementStep::Input(input) });
    }

    /// Feeds one input to a process's activations.
    fn feed_placement(&mut self, id: ProcessId, input: Input) {
        if matches!(input, Input::Requested(..) | Input::RequestedEarly(..)) && !self.may_activate(id) {
            return;
        }
        let process = &mut self.processes[id.0];
        let Some(placement_state) = &mut process.placement_state else { return };
        let clock = process.clock;
        let is_settled = match &input {
            Input::Requested(_, identity) | Input::RequestedEarly(_, identity) => {
                placement_state.settled.contains(identity)
            }
            _ => false,
        };

        let mut out = Outbox::new();
        let served = placement_state.activations.serves();
        let waits = placement_state.handle(clock.at(self.now), input, &mut out);
        let running = placement_state.activations.len() as u64;
        let serves = placement_state.activations.serves();

        if serves != served {
            self.begin_to_serve(id);
        }
        self.placement.counts.waits += u64::from(waits);
        self.mix(running << 32 ^ u64::from(waits) << 16 ^ id.0 as u64);
        if waits && is_settled {
            let name = self.name(id);
            self.checker.report(self.now, "A2", format!("{name} holds a request for a grain that has not moved"));
        }
        self.perform_placement(id, out);
    }

    fn perform_placement(&mut self, id: ProcessId, mut out: ActivationsOut) {
        let Process { id: me, clock, .. } = self.processes[id.0];
        let Some(placement_state) = &self.processes[id.0].placement_state else { return };
        let topology = placement_state.activations.topology();
        let shared_clock = placement_state.activations.clock();

        for event in out.drain_events() {
            match event {
                InternalEvent::Discarded(activations) => self.count_discard(id, activations),
                InternalEvent::Public(Event::Drained(_)) => self.push(self.now, SimulationEvent::Drained(id)),
                InternalEvent::Public(_) | InternalEvent::FailedArrivals(_) | InternalEvent::ParcelDropped { .. } => {}
            }
        }
        for effect in out.drain_effects() {
            // The simulated drains do not queue, and the simulated grains leave no parcels.
            let InternalEffect::Public(effect) = effect else { continue };
            match effect {
                Effect::Spawn(location, identity) => self.spawn(id, location, identity),
                Effect::Answer(request, Ok(location)) => {
                    if self.run_turn(id, location.activation) {
                        self.check_epoch(id, location.activation);
                        self.answered(request);
                    }
                }
                Effect::Answer(_, Err(_)) => {}
                Effect::AskConfirmation(member) => self.ask_confirmation(id, member, topology, shared_clock),
                Effect::Confirm(request, confirmation) => self.confirm(id, request, confirmation),
                Effect::Drain(activation, reason) => {
                    let after = self.placement.mostly_within(20, 600);
                    self.schedule_placement(id, after, Input::Ended(activation, reason));
                }
                Effect::Stop(activation) => {
                    self.grain_ended(id, activation);
                    let ended = Input::Ended(activation, DeactivationReason::Unresponsive);
                    self.schedule_placement(id, Duration::ZERO, ended);
                }
                Effect::Announce(location, identity, _) => {
                    let ended = Input::EndedElsewhere(me, identity.stable_hash(), location.activation, shared_clock);
                    let others = self.processes[id.0].node.machine().active().into_iter().map(|member| member.id);
                    for other in others.filter(|other| *other != me) {
                        self.send_placement(id, other, &ended, 500);
                    }
                }
                Effect::SetTimer(timer) => {
                    self.schedule_placement(id, clock.real(timer.after), Input::TimerFired(timer.epoch))
                }
            }
        }
    }

    /// The request id is the number of the requesting process.
    fn ask_confirmation(&mut self, id: ProcessId, member: MemberId, topology: TopologyHash, clock: ActivationEpoch) {
        let question = TopologyConfirmationRequest { hash: topology.get(), clock: clock.get() };
        self.placement.counts.questions += 1;
        self.placement.counts.handover_bytes += question.encoded_len() as u64;

        let request = RequestId::new(id.0 as u64);
        let input = Input::ConfirmationRequested(request, self.processes[id.0].id, topology, clock);
        self.send_placement(id, member, &input, 0);
    }

    fn confirm(&mut self, id: ProcessId, request: RequestId, confirmation: Confirmation) {
        let answer = TopologyConfirmation::from(&confirmation);
        self.placement.counts.handover_bytes += answer.encoded_len() as u64;

        let asker = self.processes[request.get() as usize].id;
        self.send_placement(id, asker, &Input::Confirmed(self.processes[id.0].id, confirmation), 0);
    }

    // ---- grains ----

    fn begin_to_serve(&mut self, id: ProcessId) {
        self.log(|all| format!("{} serves", all.name(id)));
        let serves = |process: &Process| {
            let is_up = process.node.machine().phase() == Phase::Up;
            is_up
                && process.placement_state.as_ref().is_some_and(|placement_state| placement_state.activations.serves())
        };
        if !self.running_processes().any(|(other, process)| other != id && serves(process)) {
            // Its wall clock may be behind the clocks of former members.
            for identity in &mut self.placement.identities {
                identity.epoch = ActivationEpoch::default();
            }
        }
    }

    fn spawn(&mut self, process: ProcessId, location: Location, name: Arc<ClusterIdentity>) {
        let Location { activation, epoch, .. } = location;
        let mut others = self.placement.grains.iter().filter(|grain| grain.identity == name);
        if let Some(other) = others.find(|other| !self.checker.may_overlap(&self.view(), process, other.process)) {
            let what = format!("{name} starts on {} while it runs on {}", self.name(process), self.name(other.process));
            self.checker.report(self.now, "A1", what);
        }
        self.log(|all| format!("{name} starts on {}", all.name(process)));
        self.open_state(process, activation, &name);

        let Workload { identities, counts, grains, .. } = &mut self.placement;
        if let Some(identity) = identities.iter_mut().find(|identity| identity.name == name) {
            counts.activations += 1;
            counts.moves += u64::from(identity.place.replace(process).is_some_and(|before| before != process));
        }
        grains.push(Grain {
            process,
            activation,
            identity: Arc::clone(&name),
            since: self.now,
            unchecked_epoch: Some(epoch),
        });
        // With the witness, an evicted member may stay paused for long. Its activations never get to use their epochs.
        if !self.view().has_witness() {
            self.check_epoch(process, activation);
        }
        if let Some(placement_state) = &mut self.processes[process.0].placement_state {
            placement_state.settled.push(name);
        }
        self.schedule_lifetime(process, activation);
    }

    /// Checks rule A4, once for each activation.
    fn check_epoch(&mut self, process: ProcessId, activation: ActivationId) {
        let Workload { identities, grains, .. } = &mut self.placement;
        let is_it = |grain: &&mut Grain| (grain.process, grain.activation) == (process, activation);
        let Some(grain) = grains.iter_mut().find(is_it) else { return };
        let Some(epoch) = grain.unchecked_epoch.take() else { return };
        let Some(identity) = identities.iter_mut().find(|identity| identity.name == grain.identity) else { return };
        let is_late = identity.epoch >= epoch;
        identity.epoch = identity.epoch.max(epoch);

        let name = Arc::clone(&identity.name);
        if is_late && !self.checker.may_regress_epoch(&self.view()) {
            let what = format!("{name} starts on {} with an epoch that has not increased", self.name(process));
            self.checker.report(self.now, "A4", what);
        }
    }

    /// Draws when a grain activates or fails to, and whether it later panics or becomes idle.
    fn schedule_lifetime(&mut self, process: ProcessId, activation: ActivationId) {
        let activates = self.placement.mostly_within(2, 100);
        let input = if self.placement.rng.random_ratio(1, 64) {
            Input::ActivationFailed(activation, Unresolved::ActivationFailed(String::new()))
        } else {
            Input::Activated(activation)
        };
        self.schedule_placement(process, activates, input);

        let ends = self.placement.within(1000);
        match self.placement.rng.random_range(0..8) {
            0 => self.schedule_placement(process, ends, Input::Ended(activation, DeactivationReason::Panicked)),
            1..4 => self.schedule_placement(process, ends, Input::Deactivate(activation, DeactivationReason::Idle)),
            _ => {}
        }
    }

    fn grain_ended(&mut self, process: ProcessId, activation: ActivationId) {
        self.close_state(process, activation);
        let Workload { grains, counts, .. } = &mut self.placement;
        let is_it = |grain: &Grain| (grain.process, grain.activation) == (process, activation);
        let Some(place) = grains.iter().position(is_it) else { return };
        let ended = grains.swap_remove(place);
        let others = grains.iter().filter(|grain| grain.identity == ended.identity);
        counts.overlaps.extend(others.map(|other| self.now.since(other.since.max(ended.since))));
        self.log(|all| format!("{} stops on {}", ended.identity, all.name(process)));
    }

    /// Removes the grains of a stopped process and returns their number.
    pub(super) fn grains_lost(&mut self, process: ProcessId) -> usize {
        let lost = self.placement.grains.iter().filter(|grain| grain.process == process);
        let lost: Vec<_> = lost.map(|grain| grain.activation).collect();
        for activation in &lost {
            self.grain_ended(process, *activation);
        }
        lost.len()
    }

    fn answered(&mut self, request: RequestId) {
        let Workload { identities, counts, .. } = &mut self.placement;
        let identity = &mut identities[(request.get() % IDENTITIES) as usize];
        counts.silence = counts.silence.max(self.now.since(identity.answered_at));
        identity.answered_at = self.now;
    }

    /// Checks that each identity has replied to a call since the given time.
    pub(crate) fn all_answered(&self, since: Timestamp) -> Result<(), String> {
        // An isolated member takes over no identities.
        let is_up = |machine: &Membership| machine.phase() == Phase::Up && !machine.is_isolated();
        let is_any_up = self.running().any(|(_, machine)| is_up(machine));
        let silent = self.placement.identities.iter().find(|identity| is_any_up && identity.answered_at < since);
        silent.map_or(Ok(()), |identity| Err(format!("no member serves {}", identity.name)))
    }
}
