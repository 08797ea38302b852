//! The version of a grain's record, which lets an activation detect that it is stale.
//!
//! A timed-out commit of an earlier activation may still be applied after this one has loaded the state. The first
//! commit of this activation either detects or prevents that. Until then, an activation that is called or watched
//! rechecks the version whenever its age has doubled.
//!
//! It also checks before it returns a stored answer, which the late commit may have written. So a read misses no write
//! that was acknowledged in that way.
//!
//! # What a version cannot detect
//! - A cleared or deleted grain looks like a new one. An activation that has loaded it before its first commit can
//!   still write, and a late first commit recreates a grain that was created and deleted in the meantime.
//! - A grain without a record, such as a memory grain, has no version. Its durable calls still take effect once, but a
//!   stale commit can reorder them, or undo the cancellation or replacement of a scheduled call.

use core::time::Duration;

use gristmill_messages::{ClusterIdentity, StableHasher};

use super::commit::{NewData, NewState, Record, StateChange};
use crate::wall_time;

/// The age of an activation at the first check. Storage backends take about as long to time out a commit.
const FIRST_CHECK: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Version {
    /// The stored version, if a record exists. The outer `None` means that the grain has read nothing yet.
    known: Option<Option<u64>>,
    /// The version before the last commit.
    previous: Option<u64>,
    /// The version after the commit in flight.
    pending: Option<Option<u64>>,
    /// The number of commits that had the version as a condition.
    commits: u64,
    random: u64,
    unfenced: Option<Unfenced>,
}

/// The period in which a late commit may change the record.
#[derive(Debug, Clone, Copy)]
struct Unfenced {
    since: u64,
    last_check: u64,
}

impl Version {
    pub(crate) const fn new(random: u64) -> Self {
        Self { known: None, previous: None, pending: None, commits: 0, random, unfenced: None }
    }

    pub(crate) const fn is_known(&self) -> bool {
        self.known.is_some()
    }

    pub(crate) const fn has_record(&self) -> bool {
        matches!(self.known, Some(Some(_)))
    }

    /// Whether this activation has changed the record, so that no late commit of an earlier one can be applied.
    pub(crate) const fn is_fenced(&self) -> bool {
        self.is_known() && self.unfenced.is_none()
    }

    pub(crate) const fn commits(&self) -> u64 {
        self.commits
    }

    /// Handles a load that began after `commits` commits. Returns false if another writer has changed the record.
    pub(crate) fn loaded(&mut self, commits: u64, found: Option<u64>, now: u64) -> bool {
        if self.known.is_none() {
            self.known = Some(found);
            self.unfenced = Some(Unfenced { since: now, last_check: now });
        }
        let is_own = self.is_current(found) || self.is_pending(found) || self.is_fence(found);
        match self.commits - commits {
            0 => is_own,
            1 => is_own || found == self.previous,
            // The second commit began after the load, and found the version that it expected.
            _ => true,
        }
    }

    /// The change of the record for the next commit. None for a grain that has read nothing.
    pub(crate) fn begin(
        &mut self,
        grain: &ClusterIdentity,
        data: Option<NewData>,
        needs_record: bool,
    ) -> Option<StateChange> {
        let old = self.known?;
        // All attempts of a flush have one version, since any of them may be the one that is applied.
        if self.pending.is_none() {
            self.random = self.random.wrapping_add(1);
        }
        let version = StableHasher::mix(self.random) >> 1;
        let new = match (data, old) {
            (Some(NewData::Saved { schema, data }), _) => NewState::Record(Record { version, schema, data }),
            (None, Some(_)) => NewState::Version(version),
            _ if needs_record => NewState::Record(Record { version, schema: 0, data: Default::default() }),
            (Some(NewData::Cleared), _) | (None, None) => NewState::Nothing,
        };
        self.pending = Some((new != NewState::Nothing).then_some(version));
        Some(StateChange { grain: grain.clone(), old, new })
    }

    /// Whether `found` is the version after the commit in flight.
    pub(crate) fn is_pending(&self, found: Option<u64>) -> bool {
        self.pending == Some(found)
    }

    /// The version after the commit in flight.
    pub(crate) fn pending(&self) -> Option<u64> {
        self.pending.flatten()
    }

    /// The version before the commit in flight.
    pub(crate) fn current(&self) -> Option<u64> {
        self.known.flatten()
    }

    /// The versions after the commit in flight, and after its fence.
    pub(crate) fn in_doubt(&self) -> impl Iterator<Item = u64> {
        self.pending().into_iter().chain(self.of_fence())
    }

    /// The version that the next commit would have.
    pub(crate) fn unused(&self) -> u64 {
        StableHasher::mix(self.random.wrapping_add(1)) >> 1
    }

    /// A number that differs for each activation and commit.
    pub(crate) const fn random(&self) -> u64 {
        self.random
    }

    /// A number that no other call returns, in any activation.
    pub(crate) fn draw(&mut self) -> u64 {
        self.random = self.random.wrapping_add(1);
        StableHasher::mix(self.random)
    }

    /// Whether `found` is the version before the commit in flight.
    pub(crate) fn is_current(&self, found: Option<u64>) -> bool {
        self.known == Some(found)
    }

    /// The change of the record that keeps the commit in flight from being applied.
    pub(crate) fn fence(&self, grain: &ClusterIdentity) -> Option<StateChange> {
        let version = self.of_fence()?;
        let old = self.known?;
        Some(StateChange { grain: grain.clone(), old, new: NewState::fence(old, version) })
    }

    /// Whether `found` is the version after that fence.
    pub(crate) fn is_fence(&self, found: Option<u64>) -> bool {
        found.is_some() && found == self.of_fence()
    }

    pub(crate) fn confirm_fence(&mut self) {
        self.pending = Some(self.of_fence());
        self.confirm();
    }

    fn of_fence(&self) -> Option<u64> {
        self.pending().map(fence_of)
    }

    pub(crate) fn confirm(&mut self) {
        let Some(new) = self.pending.take() else { return };
        self.previous = self.known.flatten();
        self.known = Some(new);
        self.commits += 1;
        if new != self.previous {
            self.unfenced = None;
        }
    }

    /// The commit in flight was not stored.
    pub(crate) const fn revert(&mut self) {
        self.pending = None;
    }

    /// Abandons the commit in flight, which may still be applied. Returns false if another writer has changed the
    /// record.
    pub(crate) fn give_up(&mut self, found: Option<u64>, now: u64) -> bool {
        self.pending = None;
        self.distrust(now);
        self.is_current(found)
    }

    /// Begins the checks again, because another commit may have changed the record.
    pub(crate) const fn distrust(&mut self, now: u64) {
        self.unfenced = Some(Unfenced { since: now, last_check: now });
    }

    pub(crate) fn needs_check(&self, now: impl FnOnce() -> u64) -> bool {
        let Some(Unfenced { since, last_check }) = self.unfenced else { return false };
        let interval = last_check.abs_diff(since).max(wall_time::millis(FIRST_CHECK));
        now().abs_diff(last_check) >= interval
    }

    pub(crate) const fn checked(&mut self, now: u64) {
        if let Some(unfenced) = &mut self.unfenced {
            unfenced.last_check = now;
        }
    }
}

/// The version that excludes a commit which would set this one.
pub(crate) const fn fence_of(version: u64) -> u64 {
    version ^ 1
}
