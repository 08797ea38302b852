//! Limits how much work runs at a time on a member, and how many jobs a grain has, without a deadlock.
//!
//! Nothing that holds a permit ever needs a second one of the same [`Limiter`]: direct calls need none, work waits for
//! its permit outside the mailbox, and the concurrent steps of a job share one.
//!
//! A request can be *postponed*, so that its grain needs no memory meanwhile. It keeps its position, but gets no permit
//! and blocks no other request until it is resumed. The driver recalls it when it reaches the *front* of the queue.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::num::NonZeroUsize;
use core::time::Duration;

/// The number of jobs that a grain may have at a time, apart from [those that jobs start](has_room_for_job).
pub const MAX_JOBS: usize = 1_000;

/// The number of jobs that a grain may have, including those.
pub const MAX_TOTAL_JOBS: usize = 10_000;

/// The same with a reserve for the jobs that would otherwise be stuck: the [deepest children](has_room_for_child), and
/// one job of each queue.
pub const MAX_JOBS_WITH_RESERVE: usize = 15_000;

/// The [share](share_of_open_jobs) of a queue halves with each this many open jobs of its grain.
const JOBS_PER_HALVING: usize = 600;

/// The number of queues that a grain may use at a time.
pub const MAX_QUEUES: usize = 10_000;

/// The size of the name of a queue.
pub const MAX_QUEUE_NAME_BYTES: usize = 1_024;

/// The number of labels whose queued jobs are cancelled, and not removed yet.
pub const MAX_CANCELLATIONS: usize = 10_000;

/// The number of children for which the jobs of a grain may wait.
pub const MAX_CHILDREN: usize = 100_000;

/// An estimate of a wait is trusted for as long as its throughput was measured, within these bounds.
const MIN_HORIZON: Duration = Duration::from_secs(60);
const MAX_HORIZON: Duration = Duration::from_secs(60 * 60);

/// The front of the queue has two requests for each permit, but at least this many.
const MIN_FRONT: usize = 4;

/// A semaphore in which each request states its own limit. That limit holds for as long as the request has its permit.
#[derive(Debug, Default)]
pub struct Limiter {
    requests: u64,
    waiting: BTreeSet<PermitId>,
    postponed: BTreeSet<PermitId>,
    running: BTreeSet<PermitId>,
    /// The permits that were granted since the queue was last empty.
    contended_grants: u64,
}

/// A request to a [`Limiter`]. Permits are granted in this order: the highest limit first, and then the oldest request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PermitId {
    limit: Reverse<NonZeroUsize>,
    number: u64,
}

impl Limiter {
    /// Queues a request to run as one of at most `limit`.
    pub fn request(&mut self, limit: NonZeroUsize) -> PermitId {
        if !self.is_contended() {
            self.contended_grants = 0;
        }
        self.requests += 1;
        let id = PermitId { limit: Reverse(limit), number: self.requests };
        self.waiting.insert(id);
        id
    }

    /// Returns a permit, or withdraws its request.
    pub fn release(&mut self, id: PermitId) {
        self.waiting.remove(&id);
        self.postponed.remove(&id);
        self.running.remove(&id);
    }

    /// Grants the next permit, if there is room. Call it until it returns `None` after each request and release.
    pub fn grant(&mut self) -> Option<PermitId> {
        let next = *self.waiting.first()?;
        let strictest = self.running.last().map_or(next, |running| next.max(*running));
        if self.running.len() >= strictest.limit.0.get() {
            return None;
        }
        self.waiting.remove(&next);
        self.running.insert(next);
        self.contended_grants += 1;
        Some(next)
    }

    /// For how long a request could be postponed, at the throughput so far. `None` at the front of the queue.
    /// `contended_for` is the time since the queue was last empty.
    #[must_use]
    pub fn expected_wait(&self, id: PermitId, contended_for: Duration) -> Option<Duration> {
        let first = self.queue().next().filter(|_| self.front().all(|other| other < id))?;
        let ahead = u32::try_from(id.number.saturating_sub(first.number)).unwrap_or(u32::MAX);
        let interval = contended_for.div_f64(self.contended_grants as f64 + id.limit.0.get() as f64);
        Some(interval.saturating_mul(ahead).min(contended_for.clamp(MIN_HORIZON, MAX_HORIZON)))
    }

    /// Postpones a request. Returns `false` if it is not waiting.
    pub fn postpone(&mut self, id: PermitId) -> bool {
        self.waiting.remove(&id) && self.postponed.insert(id)
    }

    /// Makes a postponed request wait again.
    pub fn resume(&mut self, id: PermitId) {
        self.waiting.extend(self.postponed.take(&id));
    }

    /// The postponed requests that have to be resumed now, so that no permit stays unused.
    #[must_use]
    pub fn to_recall(&self) -> Vec<PermitId> {
        self.front().filter(|id| self.postponed.contains(id)).collect()
    }

    /// Whether any request waits or is postponed.
    #[must_use]
    pub fn is_contended(&self) -> bool {
        !self.waiting.is_empty() || !self.postponed.is_empty()
    }

    /// The number of requests that are waiting.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    fn queue(&self) -> impl Iterator<Item = PermitId> {
        self.waiting.union(&self.postponed).copied()
    }

    fn front(&self) -> impl Iterator<Item = PermitId> {
        let limit = self.queue().next().map_or(0, |first| first.limit.0.get());
        self.queue().take(limit.saturating_mul(2).max(MIN_FRONT))
    }
}

/// The number of open jobs that a queue may have outside of steps, while its grain has `open` in all.
///
/// Those may sleep for days, so their room cannot be taken back. Instead, each queue that fills its share leaves less
/// for the next. The first gets 2,800 jobs, and it takes about 1,200 such queues to fill the grain.
///
/// Source: the dynamic thresholds of shared packet buffers (Choudhury and Hahne, 1998), with an exponential threshold.
#[must_use]
pub const fn share_of_open_jobs(open: usize) -> usize {
    match MAX_TOTAL_JOBS.saturating_sub(open) {
        0 => 0,
        room => 1 << ((room - 1) / JOBS_PER_HALVING),
    }
}

/// Whether a grain may start a job. Its `depth` is the number of jobs that have led to it, and `others` are the depths
/// of the grain's jobs.
///
/// Jobs of a lower depth do not count, because they may be waiting for this one. The deepest jobs wait for no other,
/// so they end and make room.
pub fn has_room_for_job(depth: u32, others: impl ExactSizeIterator<Item = u32>) -> bool {
    match others.len() {
        ..MAX_JOBS => true,
        MAX_TOTAL_JOBS.. => false,
        _ => others.filter(|other| *other >= depth).count() < MAX_JOBS,
    }
}

/// Like [`has_room_for_job`], for a child in its parent's grain. Children may fill that grain, but their own children
/// still get room.
pub fn has_room_for_child(depth: u32, others: impl ExactSizeIterator<Item = u32>) -> bool {
    match others.len() {
        ..MAX_TOTAL_JOBS => true,
        MAX_JOBS_WITH_RESERVE.. => false,
        _ => others.filter(|other| *other >= depth).nth(MAX_JOBS - 1).is_none(),
    }
}

#[cfg(test)]
mod tests {
    use core::iter::{from_fn, repeat_n};

    use super::*;

    fn request<const N: usize>(limiter: &mut Limiter, limits: [usize; N]) -> [PermitId; N] {
        limits.map(|limit| limiter.request(NonZeroUsize::new(limit).unwrap()))
    }

    fn granted(limiter: &mut Limiter) -> Vec<PermitId> {
        from_fn(|| limiter.grant()).collect()
    }

    #[test]
    fn equal_requests_are_granted_in_order() {
        let limiter = &mut Limiter::default();
        let [first, second, withdrawn, fourth] = request(limiter, [2; 4]);
        assert_eq!(granted(limiter), [first, second]);
        limiter.release(withdrawn);
        assert_eq!(granted(limiter), []);
        limiter.release(second);
        assert_eq!(granted(limiter), [fourth]);
    }

    #[test]
    fn strict_limit_holds_others_back_only_while_it_runs() {
        let limiter = &mut Limiter::default();
        let [alone, earlier] = request(limiter, [1, 16]);
        assert_eq!(granted(limiter), [earlier]);
        limiter.release(earlier);
        assert_eq!(granted(limiter), [alone]);

        let [later] = request(limiter, [16]);
        assert_eq!(granted(limiter), []);
        limiter.release(alone);
        assert_eq!(granted(limiter), [later]);
    }

    #[test]
    fn postponed_request_keeps_its_position() {
        let limiter = &mut Limiter::default();
        let [running, front @ .., postponed, last] = request(limiter, [1; 7]);
        assert_eq!(granted(limiter), [running]);
        let wait = |id| limiter.expected_wait(id, Duration::from_secs(26)).map(|wait| wait.as_secs());
        assert_eq!([running, front[3], postponed, last].map(wait), [None, None, Some(52), Some(60)]);
        assert!(limiter.postpone(postponed) && !limiter.postpone(running));
        assert_eq!(limiter.to_recall(), []);

        front.into_iter().for_each(|id| limiter.release(id));
        assert_eq!(limiter.to_recall(), [postponed]);
        limiter.resume(postponed);
        limiter.release(running);
        assert_eq!(granted(limiter), [postponed]);
    }

    #[test]
    fn full_grain_has_room_only_for_deeper_jobs() {
        assert_eq!([0, 1, 2].map(|depth| has_room_for_job(depth, repeat_n(1, MAX_JOBS))), [false, false, true]);
        assert!(!has_room_for_job(2, repeat_n(1, MAX_TOTAL_JOBS)));
    }

    #[test]
    fn children_that_fill_a_grain_leave_room_for_theirs() {
        let has_room = |open| [1, 2].map(|depth| has_room_for_child(depth, repeat_n(1, open)));
        let rooms = [MAX_TOTAL_JOBS - 1, MAX_TOTAL_JOBS, MAX_JOBS_WITH_RESERVE].map(has_room);
        assert_eq!(rooms, [[true, true], [false, true], [false, false]]);
    }
}
