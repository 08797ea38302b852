//! The life of a parked slot: rules 1, 7 and 8 of [moves](crate::placement::moves).

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use core::time::Duration;

use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity};

use super::internal::{ActivationsOut, InternalEvent};
use super::table::SlotState;
use super::{Activations, DirectoryPhase, Effect};
use crate::placement::moves::{DropCause, MARKER, SealedParcel};
use crate::placement::{DeactivationReason, Location, Unresolved};
use crate::time::Timestamp;

/// The backoff of a start from a parcel grows by this with each failure. A caller does not wait for it.
const RETRY_STEP: Duration = Duration::from_millis(500);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);

/// How long a parcel waits after its last owner has gone, while other members are up.
pub(super) const ANNOUNCEMENT_TIME: Duration = Duration::from_secs(1);

impl Activations {
    /// Takes the parcel from which the activation of an [`Effect::Spawn`] starts. If the start fails, the driver may
    /// [park](super::InternalInput::Parked) it again.
    #[doc(hidden)]
    pub fn take_parcel(&mut self, activation: ActivationId) -> Option<SealedParcel> {
        self.resuming.remove(&activation)
    }

    /// How many of the slots are parked.
    #[doc(hidden)]
    #[must_use]
    pub fn parked(&self) -> usize {
        self.parcels.len()
    }

    /// The kinds that have a grain or a parcel here. This scans all slots.
    #[doc(hidden)]
    #[must_use]
    pub fn occupied_kinds(&self) -> BTreeSet<&str> {
        self.table.iter().map(|slot| self.table.kind_name(slot)).collect()
    }

    /// The grains that have an activation or a parcel here, in no particular order.
    #[doc(hidden)]
    pub fn occupants(&self) -> impl Iterator<Item = (ActivationId, &Arc<ClusterIdentity>)> {
        self.table.iter().map(|slot| (slot.activation, &slot.identity))
    }

    pub(super) fn park(
        &mut self,
        now: Timestamp,
        activation: ActivationId,
        end: Result<DeactivationReason, Unresolved>,
        parcel: SealedParcel,
        out: &mut ActivationsOut,
    ) {
        let reason = *end.as_ref().unwrap_or(&DeactivationReason::OwnershipMoved);
        let failure = match &end {
            Err(Unresolved::ActivationFailed(cause) | Unresolved::Unavailable(cause)) => Some(cause.clone()),
            _ => None,
        };
        let Some(slot) = self.end_activation(now, activation, end, out) else { return };
        // A hosted actor also fails to start if it is drained meanwhile.
        if let Some(cause) = failure.filter(|_| slot.state == SlotState::Activating) {
            self.arrivals.fail(now, &slot, cause);
        }
        let epoch = if slot.has_started() { slot.location(self.me).epoch } else { ActivationEpoch::default() };
        self.table.insert(slot.hash, activation, Arc::clone(&slot.identity), epoch, SlotState::Parked { reason });
        self.parcels.insert(activation, parcel);

        if let Some(cause) = self.halted_by {
            self.drop_parcel(activation, cause.drop_cause(), out);
        } else if slot.state.drain_reason() == Some(DeactivationReason::Discarded) {
            self.discard_parcel(activation, out);
        }
        self.route_parcel(now, activation, out);
        self.retry_waiters(&slot, out);
    }

    /// Parks the copy of another member's parcel. The limit of activations does not apply, because the grain exists.
    pub(super) fn park_copy(
        &mut self,
        now: Timestamp,
        identity: Arc<ClusterIdentity>,
        parcel: SealedParcel,
        out: &mut ActivationsOut,
    ) {
        match self.table.of_identity(&identity) {
            Some(slot) if slot.is_parked() => self.parcels.insert(slot.activation, parcel),
            Some(_) => {
                let has_flush = parcel.has_flush;
                out.event(InternalEvent::ParcelDropped { identity, has_flush, cause: DropCause::Outdated });
            }
            None => {
                let activation = self.next_id();
                let state = SlotState::Parked { reason: DeactivationReason::OwnershipMoved };
                self.table.insert(identity.stable_hash(), activation, identity, ActivationEpoch::default(), state);
                self.parcels.insert(activation, parcel);
                self.route_parcel(now, activation, out);
            }
        }
    }

    pub(super) fn reroute_parcels(&mut self, now: Timestamp, out: &mut ActivationsOut) {
        self.parcels.reset_owners();
        for activation in self.parcels.activations() {
            self.route_parcel(now, activation, out);
        }
    }

    /// Decides by the current topology whether a parcel starts here, waits for another member, or is dropped.
    fn route_parcel(&mut self, now: Timestamp, activation: ActivationId, out: &mut ActivationsOut) {
        let Some((slot, parcel)) = self.table.of_activation(activation).zip(self.parcels.get(activation)) else {
            return;
        };
        let delay = RETRY_STEP.saturating_mul(parcel.failed_starts).min(MAX_RETRY_DELAY);
        match self.rendezvous.owner_of_key(self.table.kind_name(slot), slot.hash) {
            Some(owner) if owner.id == self.me && delay.is_zero() => self.resume(activation, out),
            Some(owner) if owner.id == self.me => self.parcels.retry_at(now + delay, activation),
            Some(owner) if owner.kinds.contains(MARKER) => self.parcels.keep_for(now, owner.id, activation),
            Some(_) => self.drop_parcel(activation, DropCause::OlderOwner, out),
            None if self.may_get_host() => {}
            None if self.may_end_warm_up(now) => self.parcels.retry_at(now + RETRY_STEP, activation),
            None => self.drop_parcel(activation, DropCause::NoOwner, out),
        }
    }

    /// Without a member that is up, a new host would wait for this node to leave, or form another cluster.
    fn may_get_host(&self) -> bool {
        self.awaits_host && !self.rendezvous.topology().members().is_empty()
    }

    /// A member in its warm-up announces a kind once it has learned that the last other host is gone.
    fn may_end_warm_up(&self, now: Timestamp) -> bool {
        !self.rendezvous.topology().members().is_empty() && self.handover.since_change(now) < ANNOUNCEMENT_TIME
    }

    pub(super) fn set_awaits_host(&mut self, now: Timestamp, awaits_host: bool, out: &mut ActivationsOut) {
        if core::mem::replace(&mut self.awaits_host, awaits_host) && !awaits_host {
            self.reroute_parcels(now, out);
        }
    }

    /// Starts a parked grain without a caller, now or as soon as the handover allows.
    pub(super) fn resume(&mut self, activation: ActivationId, out: &mut ActivationsOut) {
        let Some((slot, parcel)) = self.table.of_activation(activation).zip(self.parcels.get(activation)) else {
            return;
        };
        let kind = self.table.kind_name(slot);
        // A member that winds down would only drain the grain again.
        let is_wanted = !self.has_grace_period || parcel.has_flush;
        if self.phase != DirectoryPhase::Serving || !is_wanted || !self.may_host(kind, slot.hash) {
            return;
        }
        if self.may_start(kind, slot.hash) {
            self.start_from_parcel(activation, out);
        } else {
            self.handover.hold_parcel(slot.hash, activation);
        }
    }

    /// Replaces a parked slot by a new activation.
    pub(super) fn start_from_parcel(&mut self, parked: ActivationId, out: &mut ActivationsOut) -> Option<Location> {
        let parcel = self.parcels.remove(parked)?;
        let slot = self.table.remove(parked)?;
        let previous = slot.location(self.me);
        // No other member waits for this slot, so the announcement matters only if the grain was active in it.
        if let SlotState::Parked { reason } = slot.state
            && previous.epoch != ActivationEpoch::default()
        {
            out.effect(Effect::Announce(previous, Arc::clone(&slot.identity), reason).into());
        }
        let location = self.spawn(slot.hash, slot.identity, out);
        self.resuming.insert(location.activation, parcel);
        Some(location)
    }

    /// Frees a parked slot and announces its end. Returns its identity.
    pub(super) fn unpark(
        &mut self,
        activation: ActivationId,
        out: &mut ActivationsOut,
    ) -> Option<Arc<ClusterIdentity>> {
        let SlotState::Parked { reason } = self.table.of_activation(activation)?.state else { return None };
        self.parcels.remove(activation);
        let slot = self.table.remove(activation)?;
        self.arrivals.forget(slot.hash);
        out.effect(Effect::Announce(slot.location(self.me), Arc::clone(&slot.identity), reason).into());
        Some(slot.identity)
    }

    /// Does nothing unless the slot is parked.
    pub(super) fn drop_parcel(&mut self, activation: ActivationId, cause: DropCause, out: &mut ActivationsOut) {
        let has_flush = self.parcels.get(activation).is_some_and(|parcel| parcel.has_flush);
        if let Some(identity) = self.unpark(activation, out) {
            out.event(InternalEvent::ParcelDropped { identity, has_flush, cause });
        }
    }

    /// Flushes stay, because their commits are conditional.
    pub(super) fn discard_parcel(&mut self, activation: ActivationId, out: &mut ActivationsOut) {
        if self.parcels.get(activation).is_some_and(|parcel| !parcel.has_flush) {
            self.drop_parcel(activation, DropCause::Outdated, out);
        }
    }

    pub(super) fn drop_parcels(&mut self, cause: DropCause, out: &mut ActivationsOut) {
        for activation in self.parcels.activations() {
            self.drop_parcel(activation, cause, out);
        }
    }

    pub(super) fn wake_parcels(&mut self, now: Timestamp, out: &mut ActivationsOut) {
        for activation in self.parcels.take_expired(now, |owner| self.keeps_memory && self.handover.was_asked_by(owner))
        {
            self.drop_parcel(activation, DropCause::NotFetched, out);
        }
        while let Some(activation) = self.parcels.take_due_retry(now) {
            if self.table.of_activation(activation).is_some_and(|slot| self.may_host(&slot.identity.kind, slot.hash)) {
                self.resume(activation, out);
            } else {
                self.route_parcel(now, activation, out);
            }
        }
    }
}
