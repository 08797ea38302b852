//! The flush that an activation leaves to its successor, because it could not store it itself.
//!
//! An activation has one commit in flight at a time, so it knows each version that it may have left in the record. The
//! successor replaces any of these, and no other. All its attempts give the record one version, which is new. They can
//! therefore be repeated, also by several members, and they exclude the commit that was in flight.
//!
//! The successor derives the index entries from the two records, because its program may have other indexes.

use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message;

use crate::transaction::changes::Changes;
use crate::transaction::recovery::backoff;
use crate::transaction::stored::commit::{NewState, Record, RowChange, StateChange};
use crate::transaction::stored::format::{JOB, StoredCall};

/// What the next activation of a grain has to store before it begins.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ParkedFlush {
    /// The last version that was known to be stored, if there was a record.
    #[prost(fixed64, optional, tag = "1")]
    pub(crate) known: Option<u64>,
    /// The versions of the commits that may have replaced it, or still may.
    #[prost(fixed64, repeated, tag = "2")]
    pub(crate) in_doubt: Vec<u64>,
    /// The version after this flush.
    #[prost(fixed64, tag = "3")]
    pub(crate) version: u64,
    /// `None` if nothing is unsaved. The flush then only fences a commit in doubt, to which the successor would
    /// otherwise lose its own changes.
    #[prost(message, optional, tag = "4")]
    pub(crate) state: Option<UnsavedState>,
}

/// The state after the last acknowledged change.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct UnsavedState {
    #[prost(uint32, tag = "1")]
    pub(crate) schema: u32,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) data: Bytes,
    /// The time of the oldest unsaved change.
    #[prost(uint64, tag = "3")]
    pub(crate) since: u64,
    /// A job may be waiting for this state.
    #[prost(bool, tag = "4")]
    pub(crate) wakes_jobs: bool,
}

/// What the successor does with a [`ParkedFlush`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FlushStep {
    /// Commits this change and these rows, with the index entries. After a failure, it loads the version again.
    Commit(StateChange, Vec<(Bytes, RowChange)>),
    /// Nothing remains to be stored.
    Finish,
    /// Reports the loss of the state, because another writer has changed or deleted the record.
    GiveUp,
}

impl ParkedFlush {
    /// The time of the oldest unsaved change. `None` for a fence.
    #[must_use]
    pub fn unsaved_since(&self) -> Option<u64> {
        Some(self.state.as_ref()?.since)
    }

    /// The next step, given the version that is stored.
    #[must_use]
    pub fn step(&self, grain: &ClusterIdentity, found: Option<u64>, now: u64) -> FlushStep {
        let version = self.version;
        let change = |new| StateChange { grain: grain.clone(), old: found, new };
        let is_unchanged = found == self.known;
        let was_in_doubt = found.is_some_and(|found| self.in_doubt.contains(&found));
        match &self.state {
            Some(state) if is_unchanged || was_in_doubt => {
                let record = Record { version, schema: state.schema, data: state.data.clone() };
                let rows = if state.wakes_jobs { self.wake_up(grain, now) } else { Vec::new() };
                FlushStep::Commit(change(NewState::Record(record)), rows)
            }
            Some(_) if found != Some(version) => FlushStep::GiveUp,
            None if is_unchanged => FlushStep::Commit(change(NewState::fence(found, version)), Vec::new()),
            Some(_) | None => FlushStep::Finish,
        }
    }

    /// The delay after this many failed attempts.
    #[must_use]
    pub fn backoff(&self, attempts: u32) -> Duration {
        backoff(attempts, self.version)
    }

    /// Unlike the scheduled wake-up of an ordinary flush, a call in the inbox depends on no stored row.
    fn wake_up(&self, grain: &ClusterIdentity, now: u64) -> Vec<(Bytes, RowChange)> {
        let call = StoredCall::new(grain, JOB, Bytes::new(), self.version.into());
        let mut changes = Changes::default();
        changes.send(&StoredCall { sender: Some(grain.clone()), sent: now, ..call });
        changes.to_rows()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parked_flush_has_its_golden_bytes() {
        let state = UnsavedState { schema: 1, data: "s".into(), since: 2, wakes_jobs: true };
        let flush = ParkedFlush { known: Some(3), in_doubt: [4].into(), version: 5, state: Some(state) };
        let versions = b"\x09\x03\0\0\0\0\0\0\0\x12\x08\x04\0\0\0\0\0\0\0\x19\x05\0\0\0\0\0\0\0";
        assert_eq!(flush.encode_to_vec(), [&versions[..], b"\x22\x09\x08\x01\x12\x01s\x18\x02\x20\x01"].concat());
    }
}
