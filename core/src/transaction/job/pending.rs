//! Tells from stored rows alone whether a job runs or only waits.

use super::failures::CRASHED;
use super::message::JobId;
use super::table::{Jobs, StartedJob};
use super::wake_up::WAKE_INTERVAL;
use crate::transaction::stored::format::StoredCall;
use crate::wall_time;

/// A job that has not ended.
#[derive(Debug, PartialEq, Eq)]
pub struct PendingJob<'a> {
    /// The call that has started it.
    pub call: &'a StoredCall,
    /// It does nothing before this time, unless its grain changes. `None` if it may be running.
    pub due: Option<u64>,
    /// Why it has to be retried.
    pub error: Option<&'a str>,
}

impl Jobs {
    /// Until when the queues of a grain do nothing unless it changes, given its call [`QUEUE`](super::QUEUE).
    #[must_use]
    pub fn backlog_due(queue_call: &StoredCall) -> Option<u64> {
        let wake_up = wall_time::before(queue_call.due, WAKE_INTERVAL);
        (wake_up > wall_time::after(queue_call.sent, WAKE_INTERVAL)).then_some(wake_up)
    }

    /// Lists the open jobs, given the grain's wake-up, the [time of its backlog](Self::backlog_due), and whether a time
    /// is the deadline of a job's wait.
    ///
    /// A job that has begun to wait counts as running until the next wake-up has released it.
    pub fn pending(
        &self,
        wake_up: Option<&StoredCall>,
        backlog_due: Option<u64>,
        has_deadline: impl Fn(&JobId, u64) -> bool,
    ) -> impl Iterator<Item = PendingJob<'_>> {
        // Unless all jobs wait, the wake-up is periodic, and its time is unrelated to theirs.
        let ends_wait =
            |time: &u64| self.iter().any(|job| job.progress.retry_at == *time || has_deadline(&job.call.id, *time));
        let idle_until = wake_up.map(|call| call.due).filter(|due| ends_wait(due) || backlog_due == Some(*due));
        let is_woken = wake_up.is_some();
        self.iter().map(move |job| {
            let call = &*job.call;
            let retry_at = job.progress.retry_at;
            if job.progress.runner.is_some() || !is_woken {
                PendingJob { call, due: None, error: failure(job) }
            } else if idle_until.is_some_and(|end| retry_at < end) {
                // A backoff stays in the row until the next step, although the job has resumed its wait.
                PendingJob { call, due: idle_until, error: None }
            } else {
                PendingJob { call, due: (retry_at > 0).then_some(retry_at), error: failure(job) }
            }
        })
    }
}

fn failure(job: &StartedJob) -> Option<&str> {
    if job.progress.position.failures > 0 {
        return Some(job.last_error());
    }
    (job.progress.retry_at > 0).then_some(CRASHED)
}
