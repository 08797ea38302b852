//! Tracks the grains that fail to start from their parcels: rule 9 of [moves](crate::placement::moves).
//!
//! Such a start is retried with a backoff of up to 5 s. A call does not wait for the retry, and fails with the cause.
//! `deactivate` and `delete` give the parcel up, whereas idleness does not.
//!
//! Unless callers would retry the error, the member has a warning that names one such grain. It is also not ready if
//! the grain has worked on a member that is still up, which stops the rollout of a bad version. The members that get
//! the grains back in a rollback stay ready, or the rollback would stop too.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use core::mem::take;

use gristmill_messages::{ClusterIdentity, MemberId};

use super::internal::{ActivationsOut, InternalEvent};
use super::table::Slot;
use crate::placement::moves::FailedArrivals;
use crate::topology::Topology;

/// All collections have the hashes of identities as their keys, because each attempt has another slot.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    /// The grains that this node has taken from a member that stays, and on which they worked, with that member.
    taken_over: BTreeMap<u64, MemberId>,
    /// Those of them that have failed here.
    regressions: BTreeMap<u64, MemberId>,
    failures: BTreeMap<u64, (Arc<ClusterIdentity>, String)>,
    has_changed: bool,
}

impl Arrivals {
    pub(super) fn take_over(&mut self, hash: u64, holder: MemberId, topology: &Topology) {
        if stays(holder, topology) {
            self.taken_over.insert(hash, holder);
        }
    }

    /// No grain can return to a member that has left. So the oldest host is always ready.
    pub(super) fn topology_changed(&mut self, topology: &Topology) {
        self.has_changed |= !self.regressions.is_empty();
        self.taken_over.retain(|_, holder| stays(*holder, topology));
        self.regressions.retain(|_, holder| stays(*holder, topology));
    }

    pub(super) fn fail(&mut self, slot: &Slot, cause: String) {
        if let Some(holder) = self.taken_over.remove(&slot.hash) {
            self.regressions.insert(slot.hash, holder);
        }
        self.failures.insert(slot.hash, (Arc::clone(&slot.identity), cause));
        self.has_changed = true;
    }

    pub(super) fn has_failed(&self, hash: u64) -> bool {
        self.failures.contains_key(&hash)
    }

    /// Called when a grain has started, or has no slot any more.
    pub(super) fn forget(&mut self, hash: u64) {
        self.taken_over.remove(&hash);
        self.regressions.remove(&hash);
        self.has_changed |= self.failures.remove(&hash).is_some();
    }

    pub(super) fn report(&mut self, out: &mut ActivationsOut) {
        if take(&mut self.has_changed) {
            out.event(InternalEvent::FailedArrivals(self.summary()));
        }
    }

    fn summary(&self) -> Option<FailedArrivals> {
        let hash = self.regressions.keys().next().or_else(|| self.failures.keys().next())?;
        let (example, cause) = self.failures.get(hash)?.clone();
        let is_regression = !self.regressions.is_empty();
        Some(FailedArrivals { grains: self.failures.len(), example, cause, is_regression })
    }
}

fn stays(member: MemberId, topology: &Topology) -> bool {
    topology.members().iter().any(|other| other.id == member)
}
