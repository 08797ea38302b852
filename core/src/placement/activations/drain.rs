//! The end of activations: the order and the deadlines of drains, a shutdown, and a halt.
//!
//! The driver needs seconds to drain hundreds of thousands of grains. It does so in the order of the effects, except
//! for a grain that a caller waits for, which is [expedited](InternalEffect::Expedite).
//! The drains of a kind with an `on_deactivate` are also [paced](super::pacing).

use alloc::vec::Vec;
use core::time::Duration;

use gristmill_messages::ActivationId;

use super::internal::{ActivationsOut, InternalEffect, InternalEvent};
use super::pacing::DrainQueue;
use super::table::{Slot, SlotState};
use super::{Activations, DirectoryPhase, Effect, answer, not_owned};
use crate::member::KindName;
use crate::placement::deactivation::Cause;
use crate::placement::{DeactivationReason, Unresolved};
use crate::time::Timestamp;

/// When many grains move at once, each further batch of this size gets one more second before it is stopped. It is the
/// rate of a member on a saturated machine: see the rolling restart in `docs/performance.md`.
pub(super) const DRAINS_PER_SECOND: usize = 10_000;

impl Activations {
    /// Drains the activations that this node no longer owns. A grain's place in the queue does not count towards its
    /// timeout.
    pub(super) fn drain_moved(&mut self, now: Timestamp, mut moved: Vec<ActivationId>, out: &mut ActivationsOut) {
        moved.retain(|activation| !self.local.contains(self.table.kind_of(*activation)));
        let mut start = now;
        for batch in self.in_drain_order(moved).chunks(DRAINS_PER_SECOND) {
            for activation in batch {
                self.drain(start, *activation, DeactivationReason::OwnershipMoved, out);
            }
            self.last_drain_start = self.last_drain_start.max(start);
            start = start + Duration::from_secs(1);
        }
    }

    /// Lets a draining activation overtake the others, because a request here or on another member waits for it.
    pub(super) fn expedite(&mut self, now: Timestamp, activation: ActivationId, out: &mut ActivationsOut) {
        let Some(reason) = self.table.of_activation(activation).and_then(|slot| slot.state.drain_reason()) else {
            return;
        };
        if self.phase == DirectoryPhase::Halted {
            return;
        }
        self.bypass_queue(now, activation, out);
        if !self.has_grace_period && now < self.last_drain_start {
            self.start_drain_timeout(now, activation);
        }
        out.effect(InternalEffect::Expedite(activation, reason));
    }

    pub(super) fn discard(&mut self, now: Timestamp, kinds: &[KindName], out: &mut ActivationsOut) {
        let is_selected = |slot: &Slot| kinds.iter().any(|kind| kind.as_str() == slot.identity.kind);
        for activation in self.table.activations_where(|slot| slot.is_parked() && is_selected(slot)) {
            self.discard_parcel(activation, out);
        }
        let activations = self.table.activations_where(|slot| !slot.is_parked() && is_selected(slot));
        out.event(InternalEvent::Discarded(activations.len()));
        self.discard_activations(now, activations, out);
        self.settle(now, out);
    }

    /// Ignores those that have ended, or are parked.
    pub(super) fn discard_activations(
        &mut self,
        now: Timestamp,
        mut activations: Vec<ActivationId>,
        out: &mut ActivationsOut,
    ) {
        activations.retain(|activation| self.has_grain(*activation));
        activations.sort_unstable();
        for activation in &activations {
            let was_queued = self.queue_of(*activation).is_some_and(|queue| queue.expedite(*activation));
            self.exempt_from_pacing(*activation);
            if self.retire(*activation, DeactivationReason::Discarded, out) || was_queued {
                self.start_drain_timeout(now, *activation);
            }
            self.limit_to_default_timeout(now, *activation);
            out.effect(Effect::Drain(*activation, DeactivationReason::Discarded).into());
        }
    }

    /// Begins or queues a drain, unless the grain is already draining.
    pub(super) fn drain(
        &mut self,
        now: Timestamp,
        activation: ActivationId,
        reason: DeactivationReason,
        out: &mut ActivationsOut,
    ) {
        if self.retire(activation, reason, out) && self.queue_of(activation).is_none_or(|queue| queue.add(activation)) {
            self.begin_drain(now, activation, out);
        }
        // A queued grain may still accept messages, and one that is activating has callers.
        let is_activating = self.table.of_activation(activation).is_some_and(|slot| !slot.has_started());
        if reason == DeactivationReason::Stopped || is_activating {
            self.bypass_queue(now, activation, out);
        }
    }

    pub(super) fn begin_drain(&mut self, now: Timestamp, activation: ActivationId, out: &mut ActivationsOut) {
        let Some(reason) = self.table.of_activation(activation).and_then(|slot| slot.state.drain_reason()) else {
            return;
        };
        if !self.has_grace_period {
            self.start_drain_timeout(now, activation);
        }
        out.effect(Effect::Drain(activation, reason).into());
    }

    fn queue_of(&mut self, activation: ActivationId) -> Option<&mut DrainQueue> {
        self.pacing.of_kind(self.table.kind_of(activation))
    }

    fn bypass_queue(&mut self, now: Timestamp, activation: ActivationId, out: &mut ActivationsOut) {
        if self.queue_of(activation).is_some_and(|queue| queue.expedite(activation)) {
            self.begin_drain(now, activation, out);
        }
    }

    pub(super) fn exempt_from_pacing(&mut self, activation: ActivationId) {
        if let Some(queue) = self.queue_of(activation) {
            queue.exempt(activation);
        }
    }

    fn in_drain_order(&self, mut activations: Vec<ActivationId>) -> Vec<ActivationId> {
        let is_first = |activation: &mut ActivationId| {
            let kind = self.table.kind_of(*activation);
            self.drained_first.iter().any(|first| first.as_str() == kind)
        };
        let mut ordered: Vec<_> = activations.extract_if(.., is_first).collect();
        ordered.append(&mut activations);
        ordered
    }

    pub(super) fn drain_timeout_of(&self, kind: &str) -> Duration {
        self.drain_timeouts.get(kind).copied().unwrap_or(self.config.drain_timeout)
    }

    fn start_drain_timeout(&mut self, now: Timestamp, activation: ActivationId) {
        if let Some(slot) = self.table.of_activation(activation) {
            self.draining.insert((now + self.drain_timeout_of(&slot.identity.kind), activation));
        }
    }

    /// Adds an earlier deadline for a grain whose kind has a long drain timeout. A grace period is not shortened.
    pub(super) fn limit_to_default_timeout(&mut self, now: Timestamp, activation: ActivationId) {
        if self.phase == DirectoryPhase::Serving
            && !self.has_grace_period
            && let Some(slot) = self.table.of_activation(activation)
            && self.drain_timeout_of(&slot.identity.kind) > self.config.drain_timeout
        {
            self.draining.insert((now + self.config.drain_timeout, activation));
        }
    }

    /// Marks an activation as draining; returns false if it already was, or is parked. Fails the waiting requests if
    /// this node may not start the next activation.
    fn retire(&mut self, activation: ActivationId, reason: DeactivationReason, out: &mut ActivationsOut) -> bool {
        let Some(slot) = self.table.of_activation_mut(activation).filter(|slot| !slot.is_parked()) else {
            return false;
        };
        let earlier = slot.state.drain_reason();
        // A stale grain must not run `on_deactivate`, whatever began its drain.
        let kept = earlier.filter(|_| reason != DeactivationReason::Discarded);
        slot.state = SlotState::Draining { started: slot.has_started(), reason: kept.unwrap_or(reason) };
        if matches!(reason, DeactivationReason::OwnershipMoved | DeactivationReason::ShuttingDown)
            && let Some(waiters) = self.waiters.remove(&activation)
        {
            let refusal = match reason {
                DeactivationReason::OwnershipMoved => not_owned(&self.rendezvous, &slot.identity.kind, slot.hash),
                _ => Unresolved::ShuttingDown,
            };
            answer(waiters, &Err(refusal), out);
        }
        earlier.is_none()
    }

    pub(super) fn halt(&mut self, cause: Cause, out: &mut ActivationsOut) {
        if matches!(self.phase, DirectoryPhase::Idle | DirectoryPhase::Serving) {
            self.phase = DirectoryPhase::Halted;
        }
        self.halted_by.get_or_insert(cause);
        self.drop_parcels(cause.drop_cause(), out);
        self.pacing.halt();
        self.local.end_postponement();
        let held = self.handover.take_held();
        self.release(held, out);
        for activation in self.table.activations() {
            self.retire(activation, DeactivationReason::ShuttingDown, out);
            out.effect(Effect::Stop(activation).into());
        }
    }

    pub(super) fn wind_down(
        &mut self,
        now: Timestamp,
        grace: Duration,
        activations: Vec<ActivationId>,
        out: &mut ActivationsOut,
    ) {
        if !self.has_grace_period {
            answer(self.handover.take_requests(), &Err(Unresolved::ShuttingDown), out);
        }
        self.begin_grace_period(now, grace);
        for activation in self.in_drain_order(activations) {
            // Hooks get the same reason as on a member that leaves first.
            let is_local = self.local.contains(self.table.kind_of(activation));
            let reason = if is_local { DeactivationReason::ShuttingDown } else { DeactivationReason::OwnershipMoved };
            self.drain(now, activation, reason, out);
        }
        self.settle(now, out);
    }

    pub(super) fn shut_down(&mut self, now: Timestamp, grace: Duration, out: &mut ActivationsOut) {
        if matches!(self.phase, DirectoryPhase::ShuttingDown { .. } | DirectoryPhase::Stopped) {
            return;
        }
        if self.phase == DirectoryPhase::Serving && self.handover.clock.has_started() {
            self.local.postpone_drain(now, grace);
        }
        self.phase = DirectoryPhase::ShuttingDown { deadline: now + grace, parcel_deadline: now + grace, abandoned: 0 };
        let held = self.handover.take_held();
        self.release(held, out);
        self.begin_grace_period(now, grace);
        self.drain_for_shutdown(now, out);
    }

    /// The grace period replaces the drain timeout, also for grains that are already draining: they lost their owner
    /// when the node announced that it is leaving.
    fn begin_grace_period(&mut self, now: Timestamp, grace: Duration) {
        if !core::mem::replace(&mut self.has_grace_period, true) {
            self.draining.clear();
            self.pacing.begin_shutdown(now, grace);
        }
    }

    pub(super) fn drain_for_shutdown(&mut self, now: Timestamp, out: &mut ActivationsOut) {
        // Usually the change of the topology has already begun the drain of nearly all grains.
        let is_affected =
            |slot: &Slot| slot.state.drain_reason().is_none() || self.waiters.contains_key(&slot.activation);
        for activation in self.in_drain_order(self.table.activations_where(is_affected)) {
            if !self.local.is_drain_postponed(self.table.kind_of(activation)) {
                self.drain(now, activation, DeactivationReason::ShuttingDown, out);
            }
        }
    }

    /// Gives up the grains and parcels for which a shutdown has no time left.
    fn abandon_overdue(&mut self, now: Timestamp, out: &mut ActivationsOut) {
        let DirectoryPhase::ShuttingDown { deadline, parcel_deadline, mut abandoned } = self.phase else { return };
        if now < deadline {
            return;
        }
        self.local.end_postponement();
        self.set_awaits_host(now, false, out);
        if parcel_deadline <= now {
            abandoned += self.parked();
            self.drop_parcels(Cause::Abandoned.drop_cause(), out);
        }
        for activation in self.table.activations_where(|slot| !slot.is_parked()) {
            abandoned += 1;
            out.effect(Effect::Stop(activation).into());
            self.remove(now, activation, Ok(DeactivationReason::Unresponsive), out);
        }
        self.phase = DirectoryPhase::ShuttingDown { deadline: parcel_deadline, parcel_deadline, abandoned };
    }

    pub(super) fn wake(&mut self, now: Timestamp, out: &mut ActivationsOut) {
        self.abandon_overdue(now, out);
        while let Some(&(deadline, activation)) = self.draining.first()
            && deadline <= now
        {
            self.draining.pop_first();
            let extended = self.queue_of(activation).and_then(|queue| queue.extended_deadline(activation));
            if let Some(extended) = extended.filter(|extended| now < *extended) {
                self.draining.insert((extended, activation));
            } else if self.has_grain(activation) {
                self.exempt_from_pacing(activation);
                out.effect(Effect::Stop(activation).into());
            }
        }
    }

    fn has_grain(&self, activation: ActivationId) -> bool {
        self.table.of_activation(activation).is_some_and(|slot| !slot.is_parked())
    }

    pub(super) fn next_deadline(&mut self) -> Option<Timestamp> {
        while let Some((_, activation)) = self.draining.first()
            && !self.has_grain(*activation)
        {
            self.draining.pop_first();
        }

        let shutdown = match self.phase {
            DirectoryPhase::ShuttingDown { deadline, .. } => Some(self.local.drain_at().unwrap_or(deadline)),
            DirectoryPhase::Idle | DirectoryPhase::Serving | DirectoryPhase::Halted | DirectoryPhase::Stopped => None,
        };
        let drain = self.draining.first().map(|(at, _)| *at);
        let moves = [self.parcels.next_deadline(), self.transfers.next_deadline()];
        [drain, shutdown, self.pacing.poll_at(), self.handover.ask_at()].into_iter().chain(moves).flatten().min()
    }
}
