//! Creates a run of a series, and finds it again while it has not ended.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

use crate::transaction::changes::Entry;
use crate::transaction::stored::format::{StoredCall, hash_128};
use crate::transaction::stored::keys::{self, Table};

/// The number of calls at the head of another grain's inbox among which a run is searched.
pub const RUN_SCAN_LIMIT: usize = 16;

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct SentRun {
    #[prost(message, required, tag = "1")]
    pub(super) target: ClusterIdentity,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) id: Bytes,
    #[prost(uint64, tag = "3")]
    pub(super) sent: u64,
    #[prost(bool, tag = "4")]
    is_job: bool,
    /// The label of a job, by which it is found while it is queued. Version 0.1.4 drops it.
    #[prost(bytes = "bytes", tag = "5")]
    label: Bytes,
}

/// Copies a call and its fallback for the run at `due`. The ids are derived, so that a run which is repeated after a
/// restore has the same one.
pub(super) fn copy_for(call: &StoredCall, due: u64) -> StoredCall {
    let id = Bytes::copy_from_slice(&hash_128(&[&call.id, &due.to_be_bytes()]));
    let or = call.or.as_ref().map(|fallback| Box::new(copy_for(fallback, due)));
    StoredCall { id, due, or, ..call.clone() }
}

impl SentRun {
    pub(super) fn new(run: &StoredCall) -> Self {
        let label = Bytes::copy_from_slice(run.label());
        Self { target: run.target(), id: run.id.clone(), sent: run.sent, is_job: run.job.is_some(), label }
    }

    /// Where the run may be once it has left the schedule of `sender`, in the order in which it moves.
    pub(super) fn ranges(&self, sender: &ClusterIdentity) -> Vec<Range<Bytes>> {
        let mut ranges = Vec::new();
        if self.target != *sender {
            ranges.push(Table::Inbox.of_grain(&self.target));
            ranges.push(keys::only(Table::Schedule.key(&self.target, &[&self.id])));
        }
        if self.is_job {
            ranges.push(keys::only(self.queued_key()));
            ranges.push(keys::only(keys::jobs(&self.target, &[b"C", &self.id])));
        }
        ranges
    }

    /// The key of the row that it has while it is a queued job.
    pub(super) fn queued_key(&self) -> Bytes {
        keys::queued_label(&self.target, &self.label, &self.id)
    }

    /// Whether the run is among the first calls of an inbox, or behind them. Reading all of a long inbox would add to
    /// the load that has caused it, so the run counts as waiting while older calls do.
    pub(super) fn may_be_in(&self, head: &[Entry]) -> bool {
        let has_more = head.len() >= RUN_SCAN_LIMIT;
        head.iter().any(|Entry { call, .. }| call.id == self.id || has_more && call.waits_since() <= self.sent)
    }
}
