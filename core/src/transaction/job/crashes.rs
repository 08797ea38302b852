//! Finds the jobs that are [poison messages](crate::work::poison), with a number of crashes that does not grow with
//! theirs.
//!
//! Each job has its own count, so a batch would otherwise take turns at crashing. Once two jobs of a queue keep
//! crashing, those with the most crashes therefore get a *head start*: the queue starts no other attempt until one of
//! them has been claimed again. Each further crash thus counts for the same job, which is soon rejected. If other jobs
//! of that queue then keep crashing too, the queue is paused.
//!
//! A member that restarts after such a crash gets its grains back, often while the next attempt runs on another. The
//! queue then briefly waits for that attempt, or its batch would crash both members.
//!
//! The long steps of a healthy queue are in every crash, so a head start can delay that queue as well. It ends soon
//! after its backoff, and only a queue that has had poison is ever paused.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use super::backlog::QueueId;
use super::head_start::CrashingJob;
use super::message::{JobId, Refusals, Runner};
use super::schema::Binding;
use super::table::{Jobs, Progress, StartedJob};
use super::turn::JobTurn;
use crate::wall_time;
use crate::work::poison::{self, AfterCrash};

/// A job *keeps crashing* from this many crashes on, unless its last attempt has ended in another way.
const REPEATED_CRASHES: u32 = 3;

/// For this long after a job was rejected for its crashes, others that keep crashing can pause their queue. The
/// queue's row stays until the grain is active after that time.
pub(super) const POISON_WINDOW: Duration = Duration::from_secs(60 * 60);

impl StartedJob {
    /// Its entry among the jobs that keep crashing, with this progress.
    pub(super) fn as_crashing(&self, progress: Progress) -> Option<CrashingJob> {
        (progress.has_crashed && progress.deaths >= REPEATED_CRASHES).then(|| CrashingJob {
            queue: self.queue,
            deaths: Reverse(progress.deaths),
            is_free: progress.runner.is_none(),
            retry_at: progress.retry_at,
            job: self.call.id.clone(),
        })
    }
}

impl Jobs {
    /// Frees a job whose runner has crashed. A job that crashes its process is treated like such a durable call.
    pub(super) fn recover<S>(&mut self, id: &JobId, turn: &mut JobTurn<'_, S>) {
        let Some(job) = self.jobs.get(id).cloned() else { return };
        let deaths = job.progress.deaths.saturating_add(1);
        let verdict = poison::after_crash(id, deaths);
        if deaths > REPEATED_CRASHES {
            self.blame_queue(&job, verdict == AfterCrash::Reject, turn);
        }
        let retry_at = match verdict {
            AfterCrash::Retry => 0,
            AfterCrash::Pause(backoff) => wall_time::after(turn.now, backoff),
            AfterCrash::Reject => {
                let error = "DEADLY: it has repeatedly crashed its process".into();
                return self.reject(id, error, Refusals::default(), Vec::new(), turn);
            }
        };
        let failing_since = job.failing().map_or(turn.now, |job| job.since);
        self.change(id, turn, |old| {
            *old = Progress { runner: None, deaths, has_crashed: true, retry_at, failing_since, ..*old };
        });
    }

    /// A crash counts once, however many jobs of the queue were running.
    fn blame_queue<S>(&mut self, job: &StartedJob, is_rejected: bool, turn: &mut JobTurn<'_, S>) {
        let now = turn.now;
        self.backlog.change(job.queue, job.call.queue(), turn, |row| {
            let follows_poison = row.last_poison > 0 && wall_time::distance(row.last_poison, now) < POISON_WINDOW;
            if !follows_poison {
                row.forget_crashes();
            } else if row.last_poison != now {
                row.later_crashes = row.later_crashes.saturating_add(1);
            }
            if is_rejected || follows_poison {
                row.last_poison = now;
            }
        });
        self.backlog.pause_version += 1;
    }

    /// Whether a claimed job has crashed before. If it has crashed again, that has to be counted before another starts.
    #[must_use]
    pub fn may_have_crashed_again(&self) -> bool {
        self.iter().any(|job| job.progress.has_crashed && job.progress.runner.is_some())
    }

    /// The earliest time of the next attempt of a job that is not claimed. `None` if that depends on an operator.
    pub(super) fn next_attempt(&self, job: &StartedJob, now: u64) -> Option<u64> {
        let Progress { deaths, has_crashed, retry_at, .. } = job.progress;
        let head_start = self.crashing.head_start(job.queue, now).filter(|it| !has_crashed || deaths < it.deaths);
        (!self.is_paused_for_crashes(job.queue)).then_some(head_start.map_or(retry_at, |it| it.until.max(retry_at)))
    }

    /// The queues with a job that keeps crashing, and is still claimed by an earlier activation.
    pub(super) fn crashing_elsewhere(&self, me: Runner) -> BTreeSet<QueueId> {
        let is_elsewhere =
            |job: &JobId| self.jobs.get(job).and_then(|it| it.progress.runner).is_some_and(|it| it != me);
        self.crashing.iter().filter(|entry| is_elsewhere(&entry.job)).map(|entry| entry.queue).collect()
    }

    /// Whether a new job of a queue is left unclaimed, so that it does not start at once.
    pub(super) fn holds_back(&self, queue: QueueId, now: u64) -> bool {
        self.is_paused_for_crashes(queue) || self.crashing.head_start(queue, now).is_some()
    }

    pub(super) fn is_paused_for_crashes(&self, queue: QueueId) -> bool {
        self.backlog.pause_of(queue) == Some(Binding::Crashed)
    }
}
