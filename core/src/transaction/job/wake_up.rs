//! The scheduled calls that resume the jobs of a grain, and show them to operators.
//!
//! [`JOB`] is the *wake-up*. A grain with a backlog also has [`QUEUE`], which is due a little later, and so is replaced
//! before it runs. It matters after version 0.1.4 has hosted the grain: that removes the wake-up with the last open
//! job, but keeps retrying an unknown call.

use alloc::format;
use alloc::string::String;
use core::mem::replace;
use core::time::Duration;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

use super::table::{Jobs, StartedJob};
use super::turn::JobTurn;
use crate::transaction::batch::turn::Outgoing;
use crate::transaction::changes::STANDBY;
use crate::transaction::stored::format::{JOB, QUEUE, StoredCall, encoded, hash_128};
use crate::wall_time;

/// How soon the wake-up is due while a job runs.
pub const WAKE_INTERVAL: Duration = Duration::from_secs(10);

impl Jobs {
    /// The method and the error of the failing job that a [wake-up](Self::schedule_wake_up) names.
    pub(crate) fn failing_in(wake_up: &StoredCall) -> Option<(&str, &str)> {
        let text = wake_up.last_error.as_str();
        match wake_up.failing_job.as_deref() {
            Some("") => None,
            Some(name) => Some((name, text.strip_prefix(&error_prefix(name)).unwrap_or(text))),
            // In a row of version 0.1.2, only the text has the name.
            None => text.strip_prefix("job `")?.split_once("`: "),
        }
    }

    /// Schedules the wake-up for a time, or within [`WAKE_INTERVAL`]. It is listed as a failing call while a job fails,
    /// with the attempts and the error of the job that has failed most often since its last step. It counts as
    /// sent when that job began to fail, or else when the oldest job started.
    pub(super) fn schedule_wake_up<S>(&mut self, later: Option<u64>, turn: &mut JobTurn<'_, S>) {
        self.is_watched = later.is_none() && !self.is_empty();
        self.standby_until = 0;
        // A member that is stopping runs no job, so the next owner has to find the wake-up due.
        let due = later.or_else(|| (!turn.may_run).then_some(turn.now));
        self.schedule_queue_call(later, turn);
        turn.transaction.calls.push(self.wake_up(turn.grain, due, turn.now));
    }

    /// Puts the wake-up that this turn has scheduled on standby. The sweeper keeps finding it, so it reactivates the
    /// grain after a crash. But this activation need not run it, and operators do not see it as late.
    pub fn stand_by<S>(&mut self, turn: &mut JobTurn<'_, S>) {
        if let Some(Outgoing::Schedule(_, call)) = turn.transaction.calls.last_mut().filter(|_| self.is_watched) {
            call.next = call.due;
            call.due = wall_time::after(call.due, STANDBY);
            self.standby_until = wall_time::after(turn.now, STANDBY);
        }
    }

    /// See [`stand_by`](Self::stand_by).
    #[must_use]
    pub const fn is_on_standby(&self, now: u64) -> bool {
        now < self.standby_until
    }

    /// The wake-up that a flush schedules, so that a job that waits sees its state even if the process crashes then.
    #[must_use]
    pub fn wake_up_for_flush(&self, grain: &ClusterIdentity, now: u64) -> Option<Outgoing> {
        (!self.is_empty() && !self.is_watched).then(|| self.wake_up(grain, None, now))
    }

    fn wake_up(&self, grain: &ClusterIdentity, later: Option<u64>, now: u64) -> Outgoing {
        let id = wake_up_id();
        if self.is_empty() {
            return Outgoing::Unschedule(id);
        }

        let mut call = StoredCall::new(grain, JOB, Bytes::new(), u128::from_be_bytes(id));
        call.sender = Some(grain.clone());
        call.due = later.unwrap_or(wall_time::after(now, WAKE_INTERVAL));
        call.sent = self.jobs.values().map(|job| job.call.waits_since()).fold(now, u64::min);
        if let Some(job) = self.jobs.values().filter_map(StartedJob::failing).max_by_key(|job| job.attempts) {
            call.failures = job.attempts;
            call.sent = job.since.min(now);
            call.failing_job = Some(job.method.into());
            call.last_error = error_prefix(job.method) + job.error;
        }
        Outgoing::Schedule(id, call)
    }

    /// Called after each change. It schedules what is missing, and removes what is no longer needed.
    pub(super) fn watch<S>(&mut self, turn: &mut JobTurn<'_, S>) {
        if !self.is_watched || self.is_empty() {
            self.schedule_wake_up(None, turn);
        } else if self.has_queue_call != self.backlog.is_pending() {
            self.schedule_queue_call(None, turn);
        }
    }

    /// `wake_up` is the time of that, unless it is within [`WAKE_INTERVAL`].
    fn schedule_queue_call<S>(&mut self, wake_up: Option<u64>, turn: &mut JobTurn<'_, S>) {
        let had_call = replace(&mut self.has_queue_call, self.backlog.is_pending());
        if self.has_queue_call {
            let id = queue_call_id();
            let mut call =
                StoredCall::new(turn.grain, QUEUE, encoded(&self.backlog.summary()), u128::from_be_bytes(id));
            call.sender = Some(turn.grain.clone());
            call.sent = turn.now;
            call.due = wall_time::after(wake_up.unwrap_or(wall_time::after(turn.now, WAKE_INTERVAL)), WAKE_INTERVAL);
            turn.transaction.calls.push(Outgoing::Schedule(id, call));
        } else if had_call {
            turn.transaction.calls.push(Outgoing::Unschedule(queue_call_id()));
        }
    }
}

/// The id of the wake-up in the schedule of its grain.
#[must_use]
pub fn wake_up_id() -> [u8; 16] {
    hash_128(&[JOB.as_bytes(), &[]])
}

/// The same for the call [`QUEUE`].
#[must_use]
pub fn queue_call_id() -> [u8; 16] {
    hash_128(&[QUEUE.as_bytes(), &[]])
}

/// What precedes the error of a job in the wake-up. Version 0.1.2 parses it, so it never changes.
fn error_prefix(job: &str) -> String {
    format!("job `{job}`: ")
}
