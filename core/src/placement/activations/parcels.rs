//! The parcels on this node, indexed by what each waits for.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use gristmill_messages::{ActivationId, MemberId};

use crate::placement::moves::SealedParcel;
use crate::time::Timestamp;

/// How long parcels wait for an owner that releases none of them. One that has run their grains in a split brain never
/// asks, and they must not return as an older state.
pub(super) const RELEASE_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub(super) struct Parcels {
    /// One for each parked slot.
    parked: BTreeMap<ActivationId, SealedParcel>,
    /// The parcels that other members own. No queue is empty.
    outgoing: BTreeMap<MemberId, Outgoing>,
    /// The draining and parked slots that a caller waits for.
    awaited: BTreeSet<ActivationId>,
    /// When to repeat the starts that have failed, or to look for an owner again. An entry may outlive its parcel. A
    /// new topology keeps the entries, or frequent changes would postpone a start indefinitely.
    retries: BTreeSet<(Timestamp, ActivationId)>,
}

#[derive(Debug)]
struct Outgoing {
    activations: BTreeSet<ActivationId>,
    expires_at: Timestamp,
}

impl Parcels {
    pub(super) fn len(&self) -> usize {
        self.parked.len()
    }

    pub(super) fn get(&self, activation: ActivationId) -> Option<&SealedParcel> {
        self.parked.get(&activation)
    }

    pub(super) fn activations(&self) -> Vec<ActivationId> {
        self.parked.keys().copied().collect()
    }

    pub(super) fn insert(&mut self, activation: ActivationId, parcel: SealedParcel) {
        self.parked.insert(activation, parcel);
    }

    /// Forgets a slot, whether it is parked or not.
    pub(super) fn remove(&mut self, activation: ActivationId) -> Option<SealedParcel> {
        self.awaited.remove(&activation);
        let parcel = self.parked.remove(&activation)?;
        self.outgoing.retain(|_, queue| {
            queue.activations.remove(&activation);
            !queue.activations.is_empty()
        });
        Some(parcel)
    }

    pub(super) fn mark_awaited(&mut self, activation: ActivationId) {
        self.awaited.insert(activation);
    }

    /// Forgets which members the parcels wait for, because their owners may have changed.
    pub(super) fn reset_owners(&mut self) {
        self.outgoing.clear();
    }

    pub(super) fn keep_for(&mut self, now: Timestamp, owner: MemberId, activation: ActivationId) {
        let empty = || Outgoing { activations: BTreeSet::new(), expires_at: now + RELEASE_TIMEOUT };
        self.outgoing.entry(owner).or_insert_with(empty).activations.insert(activation);
    }

    pub(super) fn has_any_for(&self, owner: MemberId) -> bool {
        self.outgoing.contains_key(&owner)
    }

    pub(super) fn is_for(&self, owner: MemberId, activation: ActivationId) -> bool {
        self.outgoing.get(&owner).is_some_and(|queue| queue.activations.contains(&activation))
    }

    /// The awaited parcels of a member, and then its others.
    pub(super) fn all_for(&self, owner: MemberId) -> impl Iterator<Item = ActivationId> {
        let queue = self.outgoing.get(&owner).into_iter().map(|queue| &queue.activations);
        queue.flat_map(|all| all.intersection(&self.awaited).chain(all.difference(&self.awaited))).copied()
    }

    pub(super) fn restart_timeout(&mut self, now: Timestamp, owner: MemberId) {
        if let Some(queue) = self.outgoing.get_mut(&owner) {
            queue.expires_at = now + RELEASE_TIMEOUT;
        }
    }

    /// Flushes do not expire. Their commits are conditional, so they do no harm once they are outdated.
    pub(super) fn take_expired(&mut self, now: Timestamp, is_exempt: impl Fn(MemberId) -> bool) -> Vec<ActivationId> {
        let mut expired = Vec::new();
        for (owner, queue) in self.outgoing.iter_mut().filter(|(_, queue)| queue.expires_at <= now) {
            queue.expires_at = now + RELEASE_TIMEOUT;
            if !is_exempt(*owner) {
                expired.extend(&queue.activations);
            }
        }
        expired.retain(|activation| self.get(*activation).is_some_and(|parcel| !parcel.has_flush));
        expired
    }

    pub(super) fn retry_at(&mut self, at: Timestamp, activation: ActivationId) {
        self.retries.insert((at, activation));
    }

    pub(super) fn take_due_retry(&mut self, now: Timestamp) -> Option<ActivationId> {
        self.retries.first().filter(|(at, _)| *at <= now)?;
        self.retries.pop_first().map(|(_, activation)| activation)
    }

    pub(super) fn next_deadline(&self) -> Option<Timestamp> {
        let retry = self.retries.first().map(|(at, _)| *at);
        self.outgoing.values().map(|queue| queue.expires_at).chain(retry).min()
    }
}
