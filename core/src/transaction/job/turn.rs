//! The turn in which the jobs of a grain change.

use alloc::string::String;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

use super::message::Runner;
use crate::transaction::batch::turn::{Outgoing, Transaction};
use crate::transaction::stored::commit::{RowChange, put_row};
use crate::transaction::stored::format::{MAX_STEPS, StoredCall};
use crate::transaction::stored::keys;
use crate::work::concurrency::{MAX_CANCELLATIONS, MAX_CHILDREN, MAX_JOBS, MAX_QUEUES, MAX_TOTAL_JOBS};

/// A running turn of a grain with jobs.
#[derive(Debug)]
pub struct JobTurn<'a, S> {
    /// The grain.
    pub grain: &'a ClusterIdentity,
    /// Its activation.
    pub me: Runner,
    /// False if the member is stopping, so that new jobs are left to the next activation.
    pub may_run: bool,
    /// The wall clock.
    pub now: u64,
    /// The changes of the turn.
    pub transaction: &'a mut Transaction<S>,
}

/// A turn or an activation must fail.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JobError {
    /// The grain has too many jobs.
    #[error(
        "a grain has at most {MAX_JOBS} jobs at a time; spread them over several grains, or queue them with a \
         `#[call(job_limit)]` method"
    )]
    TooMany,
    /// The grain cannot open a child.
    #[error("a grain has at most {MAX_TOTAL_JOBS} open jobs, including children; limit their parents with `max_open`")]
    TooManyOpenJobs,
    /// The grain has too many queues.
    #[error("a grain has at most {MAX_QUEUES} queues in use; spread them over several grains")]
    TooManyQueues,
    /// The grain has too many cancellations of queued jobs.
    #[error("a grain has at most {MAX_CANCELLATIONS} pending cancellations; give related jobs one name")]
    TooManyCancellations,
    /// The jobs of the grain have too many children.
    #[error("the jobs of a grain have at most {MAX_CHILDREN} unfinished children; limit the jobs with `max_open`")]
    TooManyChildren,
    /// A row is damaged.
    #[error("the stored row {0} is not part of a job")]
    Malformed(String),
}

impl JobError {
    pub(super) fn malformed(key: &[u8]) -> Self {
        Self::Malformed(alloc::format!("{}", key.escape_ascii()))
    }
}

impl<S> JobTurn<'_, S> {
    /// Changes a row. It needs the grain's record, whose version fences stale activations, but does not count against
    /// the limits of a turn.
    pub(super) fn put(&mut self, key: Bytes, change: RowChange) {
        self.transaction.changes = self.transaction.changes.max(1);
        put_row(&mut self.transaction.rows, key, change);
    }

    pub(super) fn send(&mut self, call: StoredCall) {
        self.transaction.calls.push(Outgoing::Send(call));
    }

    /// Stores the records with which a child resumes, if it has any.
    pub(super) fn restore_steps(&mut self, call: &mut StoredCall) {
        let records = call.job.as_mut().map(|job| core::mem::take(&mut job.records));
        for (index, record) in (0..MAX_STEPS).zip(records.into_iter().flatten()) {
            self.put(keys::step(self.grain, &call.id, index), RowChange::Set(record));
        }
    }

    /// Removes the records of a job.
    pub(super) fn clear_steps(&mut self, job: &[u8], steps: u32) {
        // A damaged row may claim billions of steps.
        for index in 0..steps.min(MAX_STEPS) {
            self.put(keys::step(self.grain, job, index), RowChange::Clear);
        }
    }
}
