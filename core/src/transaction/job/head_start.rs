//! Which jobs of a queue go first after [crashes](super::crashes).

use core::cmp::Reverse;
use core::time::Duration;

use rpds::RedBlackTreeSetSync;

use super::backlog::QueueId;
use super::message::JobId;
use crate::wall_time;

/// How long after its backoff a job keeps its head start. It may have to wait for the isolation of other queues' jobs.
const HEAD_START: Duration = Duration::from_secs(20);

/// The jobs of all queues that keep crashing.
#[derive(Debug, Clone, Default)]
pub(super) struct CrashingJobs(RedBlackTreeSetSync<CrashingJob>);

/// The first of a queue has the most crashes, and is claimed if any with as many is.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CrashingJob {
    pub(super) queue: QueueId,
    pub(super) deaths: Reverse<u32>,
    pub(super) is_free: bool,
    pub(super) retry_at: u64,
    pub(super) job: JobId,
}

/// The jobs of a queue with fewer crashes wait for the claim of one with this many, but not beyond a time.
#[derive(Clone, Copy)]
pub(super) struct HeadStart {
    pub(super) deaths: u32,
    pub(super) until: u64,
}

impl CrashingJobs {
    /// Notes a change of a job. Returns whether it was or is listed.
    pub(super) fn update(&mut self, before: Option<CrashingJob>, after: Option<CrashingJob>) -> bool {
        let was_listed = before.is_some_and(|entry| self.0.remove_mut(&entry));
        let Some(entry) = after else { return was_listed };
        self.0.insert_mut(entry);
        true
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &CrashingJob> {
        self.0.iter()
    }

    pub(super) fn head_start(&self, queue: QueueId, now: u64) -> Option<HeadStart> {
        let lowest = CrashingJob { queue, deaths: Reverse(u32::MAX), is_free: false, retry_at: 0, job: JobId::new() };
        let mut own = self.0.range(lowest..).take_while(|entry| entry.queue == queue);
        let first = own.next()?;
        let until = wall_time::after(first.retry_at, HEAD_START);
        (first.is_free && now < until && own.next().is_some()).then_some(HeadStart { deaths: first.deaths.0, until })
    }
}
