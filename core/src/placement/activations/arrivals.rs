//! Tracks the grains that fail to start from their parcels: rule 9 of [moves](crate::placement::moves).
//!
//! Such a start is retried with a backoff of up to 5 s. A call does not wait for the retry, and fails with the cause.
//! `deactivate` and `delete` give the parcel up. Version 0.1.5 has promised that an idle grain keeps it.
//!
//! The member has a warning that names one such grain, even if the error is transient. It is also not ready if the
//! grain has worked on a member that is still up, which stops the rollout of a bad version. The members that get
//! the grains back in a rollback stay ready, or the rollback would stop too. A grain that has had no caller for its
//! idle timeout does not count either. It would be gone by now, and may fail only because it was abandoned.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use core::mem::take;
use core::time::Duration;

use gristmill_messages::{ClusterIdentity, MemberId};

use super::internal::{ActivationsOut, InternalEvent};
use super::table::Slot;
use crate::member::KindName;
use crate::placement::moves::FailedArrivals;
use crate::time::Timestamp;
use crate::topology::Topology;

/// A grain is known by the hash of its identity, because each attempt has another slot.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    /// The grains that this node has taken from a member that stays, and on which they worked, with that member.
    taken_over: BTreeMap<u64, MemberId>,
    /// Such grains are here instead while they fail, and are not idle.
    regressions: BTreeMap<u64, MemberId>,
    failures: BTreeMap<u64, Failure>,
    has_changed: bool,
    /// By kind.
    idle_timeouts: BTreeMap<KindName, Duration>,
}

#[derive(Debug)]
struct Failure {
    identity: Arc<ClusterIdentity>,
    cause: String,
    /// The time of the first failure, or of the last call since.
    idle_since: Timestamp,
}

impl Arrivals {
    pub(super) fn set_idle_timeout(&mut self, kind: KindName, timeout: Duration) {
        self.idle_timeouts.insert(kind, timeout);
    }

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

    pub(super) fn fail(&mut self, now: Timestamp, slot: &Slot, cause: String) {
        let idle_since = self.failures.get(&slot.hash).map_or(now, |failure| failure.idle_since);
        let idle_timeout = self.idle_timeouts.get(slot.identity.kind.as_str());
        if idle_timeout.is_some_and(|timeout| now.since(idle_since) >= *timeout) {
            self.taken_over.extend(self.regressions.remove_entry(&slot.hash));
        } else {
            self.regressions.extend(self.taken_over.remove_entry(&slot.hash));
        }
        self.failures.insert(slot.hash, Failure { identity: Arc::clone(&slot.identity), cause, idle_since });
        self.has_changed = true;
    }

    pub(super) fn note_caller(&mut self, now: Timestamp, identity: &ClusterIdentity) {
        if let Some(failure) = self.failures.get_mut(&identity.stable_hash()) {
            failure.idle_since = now;
        }
    }

    pub(super) fn has_failures(&self) -> bool {
        !self.failures.is_empty()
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
        let Failure { identity, cause, .. } = self.failures.get(hash)?;
        let is_regression = !self.regressions.is_empty();
        Some(FailedArrivals {
            grains: self.failures.len(),
            example: Arc::clone(identity),
            cause: cause.clone(),
            is_regression,
        })
    }
}

fn stays(member: MemberId, topology: &Topology) -> bool {
    topology.members().iter().any(|other| other.id == member)
}
