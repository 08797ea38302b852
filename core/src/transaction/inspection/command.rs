//! An operator's retry or discard of calls that were listed earlier.
//!
//! A commit can only require that a key exists, and a key may have been removed and written again since the list was
//! made. So the calls are read again just before the commit. That is not enough for a scheduled call that is still at
//! its original time: a turn may schedule another with the same name and time at any moment, and a stale commit would
//! overwrite it, or run the first one twice. Such a turn changes the version of the grain's record, so the commit also
//! requires the version that was loaded *before* the calls were read. A grain without a record, or a busy one, carries
//! out the command itself, between two turns.

use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

use crate::transaction::changes::{Changes, Entry};
use crate::transaction::job::Jobs;
use crate::transaction::retry;
use crate::transaction::stored::commit::{NewState, RowChange, Rows, StateChange, Write};
use crate::transaction::stored::format::{StoredCall, encoded, hash_128};
use crate::transaction::stored::keys;

/// Ends the digest of a call whose target is erased. Members exchange it, so it must not change.
const ERASURE_MARK: &[u8] = b"erasure";

/// A command for calls that one grain stores.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Command {
    /// The calls.
    #[prost(message, repeated, tag = "1")]
    pub calls: Vec<Listed>,
    /// Discards them instead of retrying them.
    #[prost(bool, tag = "2")]
    pub discards: bool,
}

/// A call as it was listed.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Listed {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    digest: Bytes,
    #[prost(bool, tag = "3")]
    needs_version: bool,
}

impl Listed {
    /// Remembers a call.
    #[must_use]
    pub fn new(entry @ Entry { key, call, .. }: &Entry) -> Self {
        // Another member may compare the digest, so it covers only the fields that version 0.1.2 knows.
        let mut compared =
            StoredCall { failing_job: None, job_depth: 0, topic_backlog: None, successor: None, ..call.clone() };
        compared.refusals.clear();
        if let Some(job) = &mut compared.job {
            job.void_steps.clear();
            job.queue = None;
        }
        let digest = hash_128(&[&encoded(&compared)]).to_vec().into();
        Self { key: key.clone(), digest, needs_version: entry.is_scheduled() && call.next == call.due }
    }

    /// Remembers a call whose target is erased, so that its discard sends its fallback. The mark is a part of the
    /// digest: a member that does not know it treats the call as changed, and cannot lose the fallback.
    #[must_use]
    pub fn for_erasure(entry: &Entry) -> Self {
        let listed = Self::new(entry);
        Self { digest: [&listed.digest[..], ERASURE_MARK].concat().into(), ..listed }
    }
}

impl Command {
    /// The grain whose version has to be loaded first, if any.
    #[must_use]
    pub fn guarded(&self) -> Option<ClusterIdentity> {
        Some(keys::parse(&self.calls.iter().find(|call| call.needs_version)?.key)?.0)
    }

    /// The ranges to read next, of two rows each.
    #[must_use]
    pub fn ranges(&self) -> Vec<Range<Bytes>> {
        self.calls.iter().map(|call| keys::with_marker(&call.key)).collect()
    }

    /// Returns the commit for the calls that have not changed, and their number. `version` is that of the
    /// [guarded](Self::guarded) grain, and `rows` are those of the ranges, in their order.
    #[must_use]
    pub fn write<S>(&self, version: Option<u64>, rows: Rows, now: u64) -> (Write<S>, u64) {
        let is_unchanged = |entry: &Entry| self.calls.contains(&Listed::new(entry)) || self.erases(entry);
        let unchanged = Vec::from_iter(Entry::all(rows).filter(is_unchanged));
        let rows = unchanged.iter().flat_map(|entry| self.changes(entry, now));
        let new = version.map_or(NewState::Nothing, NewState::Version);
        let state = self.guarded().map(|grain| StateChange { grain, old: version, new });
        (Write { state, ..Write::of_rows(rows.collect()) }, unchanged.len() as u64)
    }

    /// The answers that the [commit](Self::write) also has to remove, if they are still refusals.
    #[must_use]
    pub fn refusals(&self, rows: Rows, now: u64) -> Vec<Bytes> {
        // Without a change of the call, nothing would reject a late commit.
        let is_retried = |entry: &Entry| self.calls.contains(&Listed::new(entry)) && !entry.retry(now).is_empty();
        let refused = Entry::all(rows).filter(|entry| !self.discards && !entry.call.refusals.is_empty());
        refused.filter(is_retried).flat_map(|entry| entry.call.refusals).collect()
    }

    fn erases(&self, entry: &Entry) -> bool {
        self.calls.contains(&Listed::for_erasure(entry))
    }

    fn changes(&self, entry: &Entry, now: u64) -> Vec<(Bytes, RowChange)> {
        if entry.call.or.as_ref().is_some_and(|or| !or.is_for(&entry.call.target())) && self.erases(entry) {
            let mut changes = Changes::default();
            retry::reject(&mut changes, entry, "the grain was erased".into(), now);
            changes.take_rows()
        } else if self.discards {
            entry.discard(now)
        } else if entry.is_wake_up() && Jobs::failing_in(&entry.call).is_some() {
            entry.end_backoffs(now)
        } else {
            entry.retry(now)
        }
    }
}
