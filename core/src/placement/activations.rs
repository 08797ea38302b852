//! The activation directory of this node: one slot per identity, with at most one activation in it at a time.
//!
//! Guarantees, on this node:
//! - An identity never has two live activations. Its slot is freed only once the grain has stopped (except when a
//!   [shutdown](Input::ShutDown) times out).
//! - Requests that arrive while a grain activates share that activation. Each is answered exactly once, unless it was
//!   [withdrawn](Input::Withdrawn).
//! - The node activates only identities that it owns in its own view, and those of its local kinds.
//!
//! [`handover`](super::handover) determines whether another node still runs the identity. Requests wait until it has.
//!
//! Memory: 58 bytes per hash table bucket. At a load factor of 44 to 88 %, that is 66 to 132 bytes per activation, plus
//! one `Arc<ClusterIdentity>`, which the grain's context shares.
//!
//! Sources: protoactor-go `cluster/identitylookup/disthash/placement_actor.go`, which neither checks ownership nor
//! waits for a grain to stop; Orleans' activation directory for single flight.
//!
//! ```
//! use std::sync::Arc;
//! use std::time::Duration;
//! use gristmill_core::placement::activations::{Activations, Config, Effect, Input};
//! use gristmill_core::placement::Rendezvous;
//! use gristmill_core::topology::Topology;
//! use gristmill_core::{KindName, Member, Outbox, RequestId, Timestamp};
//! use gristmill_messages::{ClusterIdentity, MemberId, TopologyVersion};
//!
//! let me = Member::new(MemberId::new(1), "127.0.0.1:7701", [KindName::from("greeter")]);
//! let since_1970 = Duration::from_secs(1_800_000_000);
//! let mut activations = Activations::new(Config::lan(), me.id, since_1970);
//! let now = Timestamp::ZERO;
//! let mut out = Outbox::new();
//! let topology = Topology::new(TopologyVersion::new(1), vec![me], vec![]);
//! activations.handle(now, Input::TopologyChanged(Arc::new(Rendezvous::new(Arc::new(topology)))), &mut out);
//! let identity = ClusterIdentity::new("greeter", "alice");
//! activations.handle(now, Input::Requested(RequestId::new(1), Arc::new(identity)), &mut out);
//! assert!(matches!(out.drain_effects().next(), Some(Effect::Spawn(..))));
//! ```

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::num::NonZeroU64;
use core::time::Duration;

use fnv::FnvBuildHasher;
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, MemberId, TopologyHash};
use hashbrown::HashMap;

use super::deactivation::Cause;
use super::handover::{Confirmation, Handover, Held, HeldRequest, Poll, Readiness};
use super::moves::SealedParcel;
use super::rendezvous::Rendezvous;
use super::{DeactivationReason, Location, Unresolved};
use crate::alarm::{Alarm, SetTimer, TimerEpoch};
use crate::member::KindName;
use crate::outbox::{Outbox, RequestId};
use crate::time::Timestamp;

mod arrivals;
mod drain;
#[doc(hidden)]
pub mod internal;
mod local;
mod merge;
mod pacing;
mod parcels;
mod parking;
mod table;
#[cfg(test)]
mod tests;
mod transfer;

use arrivals::Arrivals;
use internal::{ActivationsOut, InternalEffect, InternalEvent, InternalInput};
use local::LocalKinds;
use merge::Merges;
use pacing::Pacing;
use parcels::Parcels;
use table::{Slot, SlotState, SlotTable};
use transfer::Transfers;

/// Timeouts and limits of one node's activations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// How long a grain may drain before it is stopped, except during a shutdown. Default 10 s (estimate: twice the
    /// default request timeout). Shorter drops queued work; longer keeps an identity unavailable. A grain that moves
    /// gets one more second for each 10,000 that are drained before it, unless a request waits for it.
    pub drain_timeout: Duration,
    /// The maximum number of requests that wait for one activation; further ones get `Overloaded`. Default 10,000
    /// (estimate), at 8 bytes each.
    pub max_waiters: usize,
    /// The maximum number of activations on this node; a request for another gets `Overloaded`. Default 4,000,000
    /// (estimate: about 1 GB with small grains).
    pub max_activations: usize,
}

impl Config {
    /// The defaults, for nodes in one data centre.
    #[must_use]
    pub const fn lan() -> Self {
        Self { drain_timeout: Duration::from_secs(10), max_waiters: 10_000, max_activations: 4_000_000 }
    }
}

/// An input to [`Activations`]. Reports about unknown activations are ignored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// Owners changed. Identities that this node no longer owns are drained. Ignored unless it is a newer topology.
    TopologyChanged(Arc<Rendezvous>),
    /// A caller needs the identity's activation.
    Requested(RequestId, Arc<ClusterIdentity>),
    /// Like `Requested`, but accepts a grain that is still activating, unless other requests wait for it. The caller
    /// can queue messages in the meantime.
    RequestedEarly(RequestId, Arc<ClusterIdentity>),
    /// Cancels a request, which is then not answered. An activation that it started continues.
    Withdrawn(RequestId, Arc<ClusterIdentity>),
    /// A member asks this node to confirm once it has applied this topology. Includes the member's
    /// [clock](Activations::clock).
    ConfirmationRequested(RequestId, MemberId, TopologyHash, ActivationEpoch),
    /// The answer of a member to [`Effect::AskConfirmation`].
    Confirmed(MemberId, Confirmation),
    /// Another member deactivated the identity with this stable hash. Includes that member's clock.
    EndedElsewhere(MemberId, u64, ActivationId, ActivationEpoch),
    /// A spawned grain has activated.
    Activated(ActivationId),
    /// A spawned grain could not activate and is gone; no `Ended` follows.
    ActivationFailed(ActivationId, Unresolved),
    /// A grain has stopped.
    Ended(ActivationId, DeactivationReason),
    /// An activation reached its idle timeout, or the application asked to deactivate it.
    Deactivate(ActivationId, DeactivationReason),
    /// The node is leaving: reject requests, drain all grains, and abandon those that remain after this grace period.
    ShutDown(Duration),
    /// The node must stop serving: reject requests and stop all grains.
    Halt,
    /// A timer of [`Effect::SetTimer`] fired; ignored unless it is the latest.
    TimerFired(TimerEpoch),
}

/// An action for the driver to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Start a grain; report `Activated`, `ActivationFailed` or `Ended`.
    Spawn(Location, Arc<ClusterIdentity>),
    /// Answer a request.
    Answer(RequestId, Result<Location, Unresolved>),
    /// Ask a member which topology it has applied; report [`Input::Confirmed`].
    AskConfirmation(MemberId),
    /// Answer a member's confirmation request.
    Confirm(RequestId, Confirmation),
    /// Let the grain process its queued messages and stop; report `Ended`.
    Drain(ActivationId, DeactivationReason),
    /// Stop the grain immediately, dropping unfinished work; report `Ended`.
    Stop(ActivationId),
    /// Notify every member that this activation is gone, to invalidate their caches.
    Announce(Location, Arc<ClusterIdentity>, DeactivationReason),
    /// Set a timer that delivers `Input::TimerFired`. Replaces the previous timer.
    SetTimer(SetTimer),
}

/// An event emitted by [`Activations`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A grain activated.
    Started(Location, Arc<ClusterIdentity>),
    /// A grain failed to activate, or was stopped before it was active.
    NotStarted(ActivationId, Arc<ClusterIdentity>, Unresolved),
    /// An active grain was deactivated.
    Terminated(Location, Arc<ClusterIdentity>, DeactivationReason),
    /// Requests wait for grains that other members still run, or may run.
    Waiting {
        /// The number of identities with waiting requests.
        identities: usize,
        /// The members that have not confirmed the topology, or have not deactivated these grains.
        members: Vec<MemberId>,
        /// Time since the topology changed.
        after: Duration,
    },
    /// The shutdown is complete. This many activations did not stop in time and were abandoned.
    Drained(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DirectoryPhase {
    /// No topology yet.
    Idle,
    Serving,
    /// All remaining grains were ordered to stop.
    Halted,
    ShuttingDown {
        deadline: Timestamp,
        parcel_deadline: Timestamp,
        abandoned: usize,
    },
    Stopped,
}

/// The activation directory. See the [module](self).
#[derive(Debug)]
pub struct Activations {
    config: Config,
    me: MemberId,
    phase: DirectoryPhase,
    rendezvous: Arc<Rendezvous>,
    table: SlotTable,
    local: LocalKinds,
    /// The requests that wait for an activation to leave [`SlotState::Activating`] or [`SlotState::Draining`].
    waiters: HashMap<ActivationId, Vec<RequestId>, FnvBuildHasher>,
    next: NonZeroU64,
    handover: Handover,
    merges: Merges,
    /// Drain deadlines. Entries of grains that have stopped are removed lazily, when they reach the front.
    draining: BTreeSet<(Timestamp, ActivationId)>,
    /// The latest time from which a drain timeout counts. It lies ahead while many grains move.
    last_drain_start: Timestamp,
    /// The draining activations for which a local request has begun to wait during the current input.
    to_expedite: Vec<ActivationId>,
    /// Of the kinds that replace the default.
    drain_timeouts: BTreeMap<KindName, Duration>,
    /// See [`InternalInput::DrainFirst`].
    drained_first: Vec<KindName>,
    pacing: Pacing,
    /// A grace period has replaced the drain timeouts.
    has_grace_period: bool,
    /// Also set if a shutdown was halted, whose phase stays.
    halted_by: Option<Cause>,
    parcels: Parcels,
    /// See [`InternalInput::SetDeadlines`].
    awaits_host: bool,
    /// See [`InternalInput::KeepMemory`].
    keeps_memory: bool,
    /// The parcels of new activations, until the driver takes them.
    resuming: BTreeMap<ActivationId, SealedParcel>,
    transfers: Transfers,
    arrivals: Arrivals,
    alarm: Alarm,
}

impl Activations {
    /// Creates an empty directory, which rejects all requests until its first topology. `since_1970` is the wall-clock
    /// time at [`Timestamp::ZERO`]; it matters only if this node forms the cluster.
    #[must_use]
    pub fn new(config: Config, me: MemberId, since_1970: Duration) -> Self {
        Self {
            config,
            me,
            phase: DirectoryPhase::Idle,
            rendezvous: Arc::default(),
            table: SlotTable::new(me),
            local: LocalKinds::default(),
            waiters: HashMap::default(),
            next: NonZeroU64::MIN,
            handover: Handover::new(me, since_1970),
            merges: Merges::default(),
            draining: BTreeSet::new(),
            last_drain_start: Timestamp::ZERO,
            to_expedite: Vec::new(),
            drain_timeouts: BTreeMap::new(),
            drained_first: Vec::new(),
            pacing: Pacing::default(),
            has_grace_period: false,
            halted_by: None,
            parcels: Parcels::default(),
            awaits_host: true,
            keeps_memory: false,
            resuming: BTreeMap::new(),
            transfers: Transfers::default(),
            arrivals: Arrivals::default(),
            alarm: Alarm::new(),
        }
    }

    /// Processes one input, appending effects and events to `out`.
    pub fn handle(&mut self, now: Timestamp, input: Input, out: &mut Outbox<Effect, Event>) {
        let mut internal = Outbox::new();
        self.handle_internal(now, input.into(), &mut internal);

        for effect in internal.drain_effects() {
            match effect {
                InternalEffect::Public(effect) => out.effect(effect),
                // No public input causes them.
                InternalEffect::Fetch { .. }
                | InternalEffect::AnswerFetch(..)
                | InternalEffect::RequestDiscard { .. } => {}
                // A driver without them is only slower.
                InternalEffect::RequestDrain { .. } | InternalEffect::Expedite(..) => {}
            }
        }
        for event in internal.drain_events() {
            match event {
                InternalEvent::Public(event) => out.event(event),
                // No public input causes them.
                InternalEvent::Discarded(_)
                | InternalEvent::FailedArrivals(_)
                | InternalEvent::ParcelDropped { .. } => {}
            }
        }
    }

    /// Like [`handle`](Self::handle), with the [complete enums](internal).
    #[doc(hidden)]
    pub fn handle_internal(&mut self, now: Timestamp, input: InternalInput, out: &mut ActivationsOut) {
        match input {
            InternalInput::Public(input) => self.input(now, input, out),
            InternalInput::SetDrainTimeout(kind, timeout) => {
                self.drain_timeouts.insert(kind, timeout);
            }
            InternalInput::SetIdleTimeout(kind, timeout) => self.arrivals.set_idle_timeout(kind, timeout),
            InternalInput::AddLocalKind(kind) => self.local.insert(kind),
            InternalInput::DrainFirst(kind) => self.drained_first.push(kind),
            InternalInput::PaceDrains(kind) => self.pacing.insert(kind),
            InternalInput::KeepMemory => self.keeps_memory = true,
            InternalInput::WindDown { grace, activations } => self.wind_down(now, grace, activations, out),
            InternalInput::SetDeadlines { grace, limit, parcel_limit, awaits_host } => {
                if let DirectoryPhase::ShuttingDown { deadline, parcel_deadline, .. } = &mut self.phase {
                    *deadline = now + limit;
                    *parcel_deadline = now + parcel_limit;
                }
                self.set_awaits_host(now, awaits_host, out);
                self.pacing.shorten_shutdown(now, grace);
                self.local.shorten_postponement(now, grace);
                self.settle(now, out);
            }
            InternalInput::DeactivateOnRequest(activation) => {
                if self.parcels.get(activation).is_some_and(|parcel| !parcel.has_flush) {
                    self.unpark(activation, out);
                }
                self.limit_to_default_timeout(now, activation);
                self.expedite(now, activation, out);
                self.input(now, Input::Deactivate(activation, DeactivationReason::Stopped), out);
                self.exempt_from_pacing(activation);
                self.settle(now, out);
            }
            InternalInput::Expedite(activation) => {
                if self.contains(activation) {
                    self.parcels.mark_awaited(activation);
                }
                self.expedite(now, activation, out);
                self.settle(now, out);
            }
            InternalInput::Discard { kinds } => self.discard(now, &kinds, out),
            InternalInput::Confirmed(member, confirmation, details) => {
                self.note_details(member, &confirmation, details);
                self.input(now, Input::Confirmed(member, confirmation), out);
            }
            InternalInput::DiscardRequested(activations) => {
                self.discard_activations(now, activations, out);
                self.settle(now, out);
            }
            InternalInput::RestartHandover(start) => {
                self.begin_merge(start);
                self.handover.restart(now, start.version, start.trusts_peers);
                self.settle(now, out);
            }
            InternalInput::Parked(activation, end, parcel) => {
                self.handover.clock.advance(now);
                self.park(now, activation, end, parcel, out);
                self.settle(now, out);
            }
            InternalInput::Halt(cause) => {
                self.handover.clock.advance(now);
                self.halt(cause, out);
                self.settle(now, out);
            }
            InternalInput::StartFetching => {
                self.transfers.may_fetch = true;
                self.settle(now, out);
            }
            InternalInput::FetchRequested(query) => {
                self.fetch_requested(now, query, out);
                self.settle(now, out);
            }
            InternalInput::Fetched(holder, reply) => {
                self.handover.clock.advance(now);
                self.fetched(now, holder, reply, out);
                self.settle(now, out);
            }
        }
    }

    fn input(&mut self, now: Timestamp, input: Input, out: &mut ActivationsOut) {
        let touched = if cfg!(debug_assertions) { self.identity_of(&input) } else { None };
        self.handover.clock.advance(now);
        match input {
            Input::TopologyChanged(rendezvous) => {
                self.change_topology(now, rendezvous, out);
                for (by, request) in self.handover.take_due_requests() {
                    out.effect(Effect::Confirm(request, self.confirmation(by)).into());
                }
            }
            Input::Requested(request, identity) => self.request(request, identity, Readiness::Active, out),
            Input::RequestedEarly(request, identity) => self.request(request, identity, Readiness::Activating, out),
            Input::Withdrawn(request, identity) => self.withdraw(request, &identity),
            Input::ConfirmationRequested(request, by, topology, clock) => {
                self.handover.clock.follow(clock);
                if let Some(request) = self.handover.asked(by, request, topology) {
                    out.effect(Effect::Confirm(request, self.confirmation(by)).into());
                }
            }
            Input::Confirmed(member, confirmation) => {
                let held = self.handover.confirmed(member, &confirmation);
                self.release(held, out);
            }
            Input::EndedElsewhere(member, hash, activation, clock) => {
                self.note_end_elsewhere(hash);
                self.handover.clock.follow(clock);
                let held = self.handover.ended(member, hash, activation);
                self.release(held, out);
            }
            Input::Activated(activation) => self.activated(activation, out),
            Input::ActivationFailed(activation, failure) => {
                if self.table.of_activation_mut(activation).is_some_and(|slot| !slot.has_started()) {
                    self.remove(now, activation, Err(failure), out);
                }
            }
            Input::Ended(activation, reason) => self.remove(now, activation, Ok(reason), out),
            Input::Deactivate(activation, reason) => self.drain(now, activation, reason, out),
            Input::ShutDown(grace) => self.shut_down(now, grace, out),
            Input::Halt => self.halt(Cause::ImmediateShutdown, out),
            Input::TimerFired(epoch) => {
                if self.alarm.fired(epoch) {
                    self.wake(now, out);
                    self.wake_parcels(now, out);
                }
            }
        }
        self.settle(now, out);

        if let Some(identity) = touched
            && let Some(slot) = self.table.of_identity(&identity)
        {
            self.check(slot);
        }
    }

    /// Completes a shutdown, begins the confirmations, drains and fetches that are due, and sets the timer.
    fn settle(&mut self, now: Timestamp, out: &mut ActivationsOut) {
        if self.local.is_drain_due(now, self.table.len() - self.parked()) {
            self.local.end_postponement();
            self.drain_for_shutdown(now, out);
        }
        if let DirectoryPhase::ShuttingDown { abandoned, .. } = self.phase
            && self.is_empty()
        {
            self.phase = DirectoryPhase::Stopped;
            out.event(Event::Drained(abandoned).into());
        }

        if let Some(Poll { missing, to_ask }) = self.handover.poll(now) {
            for member in to_ask {
                out.effect(Effect::AskConfirmation(member).into());
            }
            if self.handover.held() > 0 && !missing.is_empty() {
                let identities = self.handover.held();
                let after = self.handover.since_change(now);
                out.event(Event::Waiting { identities, members: missing, after }.into());
            }
            let held = self.handover.take_held();
            self.release(held, out);
        }

        self.resolve_overlaps(now, out);
        for activation in core::mem::take(&mut self.to_expedite) {
            self.expedite(now, activation, out);
        }
        for activation in self.pacing.poll(now) {
            self.begin_drain(now, activation, out);
        }
        self.send_due_fetches(now, out);
        self.answer_due_polls(now, out);
        self.arrivals.report(out);

        let deadline = self.next_deadline();
        if let Some(timer) = self.alarm.wake_at(now, deadline) {
            out.effect(Effect::SetTimer(timer).into());
        }
    }

    /// The activation of an identity, whatever its state.
    #[must_use]
    pub fn of_identity(&self, identity: &ClusterIdentity) -> Option<ActivationId> {
        self.table.of_identity(identity).map(|slot| slot.activation)
    }

    /// Whether an activation of this node has a slot. One that had a slot before has stopped.
    #[doc(hidden)]
    #[must_use]
    pub fn contains(&self, activation: ActivationId) -> bool {
        self.table.of_activation(activation).is_some()
    }

    /// Whether any grain fails to start from its parcel.
    #[doc(hidden)]
    #[must_use]
    pub fn has_failed_arrivals(&self) -> bool {
        self.arrivals.has_failures()
    }

    /// Records that a caller has asked for a grain, which is then not idle. Background work does not count: the wakes
    /// of a grain that cannot start never end.
    #[doc(hidden)]
    pub fn note_caller(&mut self, now: Timestamp, identity: &ClusterIdentity) {
        self.arrivals.note_caller(now, identity);
    }

    /// The requests that wait for an activation.
    #[doc(hidden)]
    #[must_use]
    pub fn waiters_of(&self, activation: ActivationId) -> &[RequestId] {
        self.waiters.get(&activation).map_or(&[], Vec::as_slice)
    }

    /// Why an activation is draining, if it is.
    #[doc(hidden)]
    #[must_use]
    pub fn drain_reason(&self, activation: ActivationId) -> Option<DeactivationReason> {
        self.table.of_activation(activation)?.state.drain_reason()
    }

    /// How many identities have a slot: activating, active, draining, or with the memory of a grain that moves.
    #[must_use]
    pub fn len(&self) -> usize {
        self.table.len()
    }

    /// Whether the initial handover is over: the other members know this node and it may activate grains, or it is
    /// stopping.
    #[must_use]
    pub const fn serves(&self) -> bool {
        self.handover.serves() || self.is_ending()
    }

    /// The cause of an [`Effect::Stop`] that the last input has emitted.
    #[doc(hidden)]
    #[must_use]
    pub const fn stop_cause(&self) -> Cause {
        match self.halted_by {
            Some(cause) => cause,
            None if self.is_ending() => Cause::Abandoned,
            None => Cause::DrainTimeout,
        }
    }

    /// Whether the node has halted or is shutting down.
    const fn is_ending(&self) -> bool {
        !matches!(self.phase, DirectoryPhase::Idle | DirectoryPhase::Serving)
    }

    /// How many identities wait for other members.
    #[must_use]
    pub fn held(&self) -> usize {
        self.handover.held()
    }

    /// Whether no identity has a slot.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.table.len() == 0
    }

    /// The number of active grains per kind. Kinds that never had one are omitted.
    pub fn started(&self) -> impl Iterator<Item = (&KindName, usize)> {
        self.table.started()
    }

    /// The topology that other members are asked to [confirm](Effect::AskConfirmation).
    #[must_use]
    pub const fn topology(&self) -> TopologyHash {
        self.handover.topology()
    }

    /// The epoch that the next activation would have. It is sent with each [announcement](Effect::Announce).
    #[must_use]
    pub fn clock(&self) -> ActivationEpoch {
        self.handover.clock.read()
    }

    fn change_topology(&mut self, now: Timestamp, rendezvous: Arc<Rendezvous>, out: &mut ActivationsOut) {
        if rendezvous.topology().version() <= self.rendezvous.topology().version() {
            return;
        }
        let before = core::mem::replace(&mut self.rendezvous, rendezvous);
        self.handover.topology_changed(now, &self.rendezvous);
        self.arrivals.topology_changed(self.rendezvous.topology());
        self.reroute_parcels(now, out);
        match self.phase {
            DirectoryPhase::Idle => self.phase = DirectoryPhase::Serving,
            DirectoryPhase::Serving => {}
            // All grains are already draining or stopping.
            DirectoryPhase::Halted | DirectoryPhase::ShuttingDown { .. } | DirectoryPhase::Stopped => return,
        }
        self.drain_moved(now, self.table.lost(&before, &self.rendezvous, self.me), out);
    }

    fn confirmation(&self, receiver: MemberId) -> Confirmation {
        let belongs_to = self.handover.belongs_to(receiver);
        let is_listed = |slot: &&Slot| {
            let kind = self.table.kind_name(slot);
            !self.local.contains(kind) && belongs_to(kind, slot.hash)
        };
        Confirmation {
            topology: self.handover.topology(),
            running: self.table.iter().filter(is_listed).map(|slot| (slot.hash, slot.activation)).collect(),
            clock: self.clock(),
        }
    }

    /// Retries what was waiting for other members.
    fn release(&mut self, held: Vec<Held>, out: &mut ActivationsOut) {
        for held in held {
            match held {
                Held::Request(HeldRequest { request, identity, readiness }) => {
                    self.request(request, identity, readiness, out)
                }
                Held::Parcel(activation) => self.resume(activation, out),
            }
        }
    }

    fn request(
        &mut self,
        request: RequestId,
        identity: Arc<ClusterIdentity>,
        readiness: Readiness,
        out: &mut ActivationsOut,
    ) {
        match self.locate(request, identity, readiness, out) {
            Ok(None) => {}
            Ok(Some(location)) => out.effect(Effect::Answer(request, Ok(location)).into()),
            Err(refusal) => out.effect(Effect::Answer(request, Err(refusal)).into()),
        }
    }

    /// The activation to call now, or `None` if the request has to wait.
    fn locate(
        &mut self,
        request: RequestId,
        identity: Arc<ClusterIdentity>,
        readiness: Readiness,
        out: &mut ActivationsOut,
    ) -> Result<Option<Location>, Unresolved> {
        match self.phase {
            DirectoryPhase::Serving => {}
            DirectoryPhase::ShuttingDown { .. } if self.local.is_drain_postponed(&identity.kind) => {}
            DirectoryPhase::Idle => return Err(Unresolved::NotStarted),
            DirectoryPhase::Halted | DirectoryPhase::ShuttingDown { .. } | DirectoryPhase::Stopped => {
                return Err(Unresolved::ShuttingDown);
            }
        }

        let hash = identity.stable_hash();
        if !self.may_host(&identity.kind, hash) {
            return Err(not_owned(&self.rendezvous, &identity.kind, hash));
        }
        let Some(slot) = self.table.of_identity(&identity) else {
            return self.activate_or_hold(hash, None, HeldRequest { request, identity, readiness }, out);
        };

        match slot.state {
            SlotState::Active | SlotState::Activating if self.may_yield() && !self.local.contains(&identity.kind) => {
                self.hold(hash, HeldRequest { request, identity, readiness })
            }
            SlotState::Active => Ok(Some(slot.location(self.me))),
            SlotState::Parked { .. } => {
                self.activate_or_hold(hash, Some(slot.activation), HeldRequest { request, identity, readiness }, out)
            }
            // An early request must not overtake waiting ones.
            SlotState::Activating
                if readiness == Readiness::Activating && !self.waiters.contains_key(&slot.activation) =>
            {
                Ok(Some(slot.location(self.me)))
            }
            SlotState::Activating | SlotState::Draining { .. } => {
                let waiters = self.waiters.entry(slot.activation).or_default();
                if waiters.len() >= self.config.max_waiters {
                    return Err(Unresolved::Overloaded);
                }
                if waiters.is_empty() && slot.state.drain_reason().is_some() {
                    self.to_expedite.push(slot.activation);
                }
                waiters.push(request);
                Ok(None)
            }
        }
    }

    /// Handles a request for an identity that has no grain. Returns the same as [`locate`](Self::locate).
    fn activate_or_hold(
        &mut self,
        hash: u64,
        parked: Option<ActivationId>,
        request: HeldRequest,
        out: &mut ActivationsOut,
    ) -> Result<Option<Location>, Unresolved> {
        if !self.may_start(&request.identity.kind, hash) {
            if !self.handover.is_held(hash) {
                for (member, activation) in self.handover.running_elsewhere(hash) {
                    out.effect(InternalEffect::RequestDrain { member, hash, activation });
                }
            }
            return self.hold(hash, request);
        }

        let location = match parked.and_then(|parked| self.start_from_parcel(parked, out)) {
            Some(location) => location,
            None if self.table.len() >= self.config.max_activations => return Err(Unresolved::Overloaded),
            None => self.spawn(hash, request.identity, out),
        };
        match request.readiness {
            Readiness::Activating => Ok(Some(location)),
            Readiness::Active => {
                self.waiters.insert(location.activation, [request.request].into());
                Ok(None)
            }
        }
    }

    fn hold(&mut self, hash: u64, request: HeldRequest) -> Result<Option<Location>, Unresolved> {
        let is_held = self.handover.hold(hash, request, self.config.max_waiters);
        if is_held { Ok(None) } else { Err(Unresolved::Overloaded) }
    }

    fn may_host(&self, kind: &str, hash: u64) -> bool {
        self.local.contains(kind) || self.rendezvous.owner_of_key(kind, hash).is_some_and(|owner| owner.id == self.me)
    }

    fn may_start(&self, kind: &str, hash: u64) -> bool {
        // A local grain waits only for the clock that assigns its epoch.
        if self.local.contains(kind) { self.handover.clock.has_started() } else { self.handover.may_start(kind, hash) }
    }

    const fn next_id(&mut self) -> ActivationId {
        let activation = ActivationId::new(self.next);
        self.next = self.next.saturating_add(1);
        activation
    }

    fn spawn(&mut self, hash: u64, identity: Arc<ClusterIdentity>, out: &mut ActivationsOut) -> Location {
        let activation = self.next_id();
        self.local.slot_added(&identity.kind);
        let epoch = self.handover.clock.take();
        let slot = self.table.insert(hash, activation, Arc::clone(&identity), epoch, SlotState::Activating);
        let location = slot.location(self.me);
        out.effect(Effect::Spawn(location, identity).into());
        location
    }

    fn withdraw(&mut self, request: RequestId, identity: &ClusterIdentity) {
        let slot = self.table.of_identity(identity);
        if let Some(waiters) = slot.and_then(|slot| self.waiters.get_mut(&slot.activation)) {
            waiters.retain(|waiter| *waiter != request);
        }
        self.handover.withdraw(request, identity.stable_hash());
    }

    fn activated(&mut self, activation: ActivationId, out: &mut ActivationsOut) {
        let Some(slot) = self.table.of_activation_mut(activation) else { return };
        self.arrivals.forget(slot.hash);
        // A grain that starts draining before it is active stops without serving a request.
        if slot.state == SlotState::Activating {
            slot.state = SlotState::Active;
            let location = slot.location(self.me);
            let identity = Arc::clone(&slot.identity);
            let kind = slot.kind;
            self.table.count_started(kind);
            answer(self.waiters.remove(&activation).unwrap_or_default(), &Ok(location), out);
            out.event(Event::Started(location, identity).into());
        }
    }

    /// Removes a stopped grain, and starts a new activation if requests are waiting.
    fn remove(
        &mut self,
        now: Timestamp,
        activation: ActivationId,
        end: Result<DeactivationReason, Unresolved>,
        out: &mut ActivationsOut,
    ) {
        let reason = end.as_ref().ok().copied();
        let Some(slot) = self.end_activation(now, activation, end, out) else { return };
        self.parcels.remove(activation);
        self.arrivals.forget(slot.hash);
        self.note_own_end(&slot);
        // Only an activation that has started can be in a cache.
        if let Some(reason) = reason.filter(|_| slot.has_started()) {
            out.effect(Effect::Announce(slot.location(self.me), Arc::clone(&slot.identity), reason).into());
        }
        self.retry_waiters(&slot, out);
    }

    /// Takes the slot of a stopped grain out of the table, and reports its end on this node.
    fn end_activation(
        &mut self,
        now: Timestamp,
        activation: ActivationId,
        end: Result<DeactivationReason, Unresolved>,
        out: &mut ActivationsOut,
    ) -> Option<Slot> {
        let slot = self.table.remove(activation)?;
        let identity = Arc::clone(&slot.identity);
        self.local.slot_removed(&identity.kind);
        let timeout = self.drain_timeout_of(&identity.kind);
        if let Some(queue) = self.pacing.of_kind(&identity.kind) {
            queue.ended(now, activation, timeout);
        }

        match end {
            Ok(reason) if slot.has_started() => {
                out.event(Event::Terminated(slot.location(self.me), identity, reason).into())
            }
            end => {
                let refusal = match end {
                    Ok(reason) => stopped_before_active(reason),
                    Err(refusal) => refusal,
                };
                if slot.state == SlotState::Activating {
                    let waiters = self.waiters.remove(&activation).unwrap_or_default();
                    answer(waiters, &Err(refusal.clone()), out);
                }
                out.event(Event::NotStarted(activation, identity, refusal).into());
            }
        }
        Some(slot)
    }

    fn retry_waiters(&mut self, ended: &Slot, out: &mut ActivationsOut) {
        for request in self.waiters.remove(&ended.activation).unwrap_or_default() {
            self.request(request, Arc::clone(&ended.identity), Readiness::Active, out);
        }
    }

    /// Panics if the state is inconsistent; for tests. Debug builds also check the affected slot after each input.
    pub fn check_invariants(&self) {
        self.table.check_counts();
        assert_eq!(self.table.activations_where(Slot::is_parked), self.parcels.activations());
        for slot in self.table.iter() {
            self.check(slot);
        }
        assert!(!matches!(self.phase, DirectoryPhase::Idle | DirectoryPhase::Stopped) || self.is_empty());
    }

    fn check(&self, slot: &Slot) {
        self.table.check(slot);
        let serves = self.phase == DirectoryPhase::Serving || self.local.is_drain_postponed(&slot.identity.kind);
        let may_run = serves && self.may_host(&slot.identity.kind, slot.hash);
        let waiters = self.waiters.get(&slot.activation).map_or(0, Vec::len);
        match slot.state {
            SlotState::Activating => assert!(may_run && waiters <= self.config.max_waiters),
            SlotState::Active => assert!(may_run && waiters == 0, "{} runs and is not owned", slot.identity),
            SlotState::Draining { .. } => {
                assert!(may_run || waiters == 0, "requests wait for an activation that cannot start")
            }
            SlotState::Parked { .. } => assert!(waiters == 0 && self.halted_by.is_none()),
        }
        assert!(slot.activation.get() < self.next.get(), "an activation id that was never assigned");
    }

    /// The identity that an input is about.
    fn identity_of(&self, input: &Input) -> Option<Arc<ClusterIdentity>> {
        match input {
            Input::Requested(_, identity) | Input::RequestedEarly(_, identity) | Input::Withdrawn(_, identity) => {
                Some(Arc::clone(identity))
            }
            Input::Activated(activation)
            | Input::ActivationFailed(activation, _)
            | Input::Ended(activation, _)
            | Input::Deactivate(activation, _) => Some(Arc::clone(&self.table.of_activation(*activation)?.identity)),
            Input::TopologyChanged(_)
            | Input::ConfirmationRequested(..)
            | Input::Confirmed(..)
            | Input::EndedElsewhere(..)
            | Input::ShutDown(_)
            | Input::Halt
            | Input::TimerFired(_) => None,
        }
    }
}

fn not_owned(rendezvous: &Rendezvous, kind: &str, hash: u64) -> Unresolved {
    match rendezvous.owner_of_key(kind, hash) {
        None => Unresolved::UnknownKind,
        Some(_) => Unresolved::NotOwner,
    }
}

fn stopped_before_active(reason: DeactivationReason) -> Unresolved {
    match reason {
        // A handover is not a failure of the grain.
        DeactivationReason::OwnershipMoved => Unresolved::NotOwner,
        DeactivationReason::ShuttingDown => Unresolved::ShuttingDown,
        _ => Unresolved::ActivationFailed(format!("it stopped before it was active: {reason}")),
    }
}

fn answer(waiters: Vec<RequestId>, answer: &Result<Location, Unresolved>, out: &mut ActivationsOut) {
    for request in waiters {
        out.effect(Effect::Answer(request, answer.clone()).into());
    }
}
