//! The end of activations: the order and the deadlines of drains, a shutdown, and a halt.
//!
//! The driver needs seconds to drain hundreds of thousands of grains. It does so in the order of the effects, except
//! for a grain that a caller waits for, which is [expedited](InternalEvent::Expedited).

use alloc::vec::Vec;
use core::time::Duration;

use gristmill_messages::ActivationId;

use super::internal::{ActivationsOut, InternalEvent};
use super::table::{Slot, SlotState};
use super::{Activations, DirectoryPhase, Effect, answer, not_owned};
use crate::member::KindName;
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
        if self.phase == DirectoryPhase::Serving && now < self.last_drain_start {
            self.start_drain_timeout(now, activation);
        }
        out.event(InternalEvent::Expedited(activation, reason));
    }

    pub(super) fn discard(&mut self, now: Timestamp, kinds: &[KindName], out: &mut ActivationsOut) {
        let is_selected = |slot: &Slot| kinds.iter().any(|kind| kind.as_str() == slot.identity.kind);
        let activations = self.table.activations_where(is_selected);

        for activation in &activations {
            if self.retire(*activation, DeactivationReason::Discarded, out) {
                self.start_drain_timeout(now, *activation);
            }
            self.limit_to_default_timeout(now, *activation);
            out.effect(Effect::Drain(*activation, DeactivationReason::Discarded));
        }
        out.event(InternalEvent::Discarded(activations.len()));
        self.settle(now, out);
    }

    /// Starts draining, unless the grain is already draining.
    pub(super) fn drain(
        &mut self,
        now: Timestamp,
        activation: ActivationId,
        reason: DeactivationReason,
        out: &mut ActivationsOut,
    ) {
        if self.retire(activation, reason, out) {
            self.start_drain_timeout(now, activation);
            out.effect(Effect::Drain(activation, reason));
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

    fn drain_timeout_of(&self, kind: &str) -> Duration {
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
            && let Some(slot) = self.table.of_activation(activation)
            && self.drain_timeout_of(&slot.identity.kind) > self.config.drain_timeout
        {
            self.draining.insert((now + self.config.drain_timeout, activation));
        }
    }

    /// Marks an activation as draining; returns false if it already was. Fails the waiting requests if this node may
    /// not start the next activation.
    fn retire(&mut self, activation: ActivationId, reason: DeactivationReason, out: &mut ActivationsOut) -> bool {
        let Some(slot) = self.table.of_activation_mut(activation) else { return false };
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

    pub(super) fn halt(&mut self, out: &mut ActivationsOut) {
        if matches!(self.phase, DirectoryPhase::Idle | DirectoryPhase::Serving) {
            self.phase = DirectoryPhase::Halted;
        }
        self.local.end_postponement();
        let held = self.handover.take_held();
        self.release(held, out);
        for activation in self.table.activations() {
            self.retire(activation, DeactivationReason::ShuttingDown, out);
            out.effect(Effect::Stop(activation));
        }
    }

    pub(super) fn shut_down(&mut self, now: Timestamp, grace: Duration, out: &mut ActivationsOut) {
        if matches!(self.phase, DirectoryPhase::ShuttingDown { .. } | DirectoryPhase::Stopped) {
            return;
        }
        if self.phase == DirectoryPhase::Serving && self.handover.clock.has_started() {
            self.local.postpone_drain(now, grace);
        }
        self.phase = DirectoryPhase::ShuttingDown { deadline: now + grace, abandoned: 0 };
        let held = self.handover.take_held();
        self.release(held, out);
        // The grace period replaces the drain timeout, also for grains that are already draining: they lost their owner
        // when the node announced that it is leaving.
        self.draining.clear();
        self.drain_for_shutdown(out);
    }

    pub(super) fn drain_for_shutdown(&mut self, out: &mut ActivationsOut) {
        // Usually the change of the topology has already begun the drain of nearly all grains.
        let is_affected =
            |slot: &Slot| slot.state.drain_reason().is_none() || self.waiters.contains_key(&slot.activation);
        for activation in self.in_drain_order(self.table.activations_where(is_affected)) {
            let is_postponed = self.local.is_drain_postponed(self.table.kind_of(activation));
            if !is_postponed && self.retire(activation, DeactivationReason::ShuttingDown, out) {
                out.effect(Effect::Drain(activation, DeactivationReason::ShuttingDown));
            }
        }
    }

    pub(super) fn wake(&mut self, now: Timestamp, out: &mut ActivationsOut) {
        if let DirectoryPhase::ShuttingDown { deadline, abandoned } = &mut self.phase
            && *deadline <= now
        {
            // Stop and abandon the remaining grains.
            self.local.end_postponement();
            let left = self.table.activations();
            *abandoned = left.len();
            for activation in left {
                out.effect(Effect::Stop(activation));
                self.remove(activation, Ok(DeactivationReason::Unresponsive), out);
            }
        }
        while let Some(&(deadline, activation)) = self.draining.first()
            && deadline <= now
        {
            self.draining.pop_first();
            if self.table.of_activation_mut(activation).is_some() {
                out.effect(Effect::Stop(activation));
            }
        }
    }

    pub(super) fn next_deadline(&mut self) -> Option<Timestamp> {
        while let Some((_, activation)) = self.draining.first()
            && self.table.of_activation(*activation).is_none()
        {
            self.draining.pop_first();
        }

        let shutdown = match self.phase {
            DirectoryPhase::ShuttingDown { deadline, .. } => Some(self.local.drain_at().unwrap_or(deadline)),
            DirectoryPhase::Idle | DirectoryPhase::Serving | DirectoryPhase::Halted | DirectoryPhase::Stopped => None,
        };
        self.draining.first().map(|(at, _)| *at).into_iter().chain(shutdown).chain(self.handover.ask_at()).min()
    }
}
