//! Limits how much work runs at a time on a member, and how many jobs a grain has, without a deadlock.
//!
//! Nothing that holds a permit ever needs a second one of the same [`Limiter`]: direct calls need none, work waits for
//! its permit outside the mailbox, and the concurrent steps of a job share one.

use alloc::collections::BTreeSet;
use core::cmp::Reverse;
use core::num::NonZeroUsize;
use core::time::Duration;

/// The number of jobs that a grain may have at a time, apart from [those that jobs start](has_room_for_job).
pub const MAX_JOBS: usize = 1_000;

/// The number of jobs that a grain may have, including those.
pub const MAX_TOTAL_JOBS: usize = 10_000;

/// An estimate of a wait is trusted for as long as its throughput was measured, within these bounds.
const MIN_HORIZON: Duration = Duration::from_secs(60);
const MAX_HORIZON: Duration = Duration::from_secs(60 * 60);

/// A semaphore in which each request states its own limit. That limit holds for as long as the request has its permit.
#[derive(Debug, Default)]
pub struct Limiter {
    requests: u64,
    waiting: BTreeSet<PermitId>,
    running: BTreeSet<PermitId>,
    /// The permits that were granted since the queue was last empty.
    contended_grants: u64,
    /// When the last postponed request returns, counted from the same time.
    last_return: Duration,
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
        if self.waiting.is_empty() {
            self.contended_grants = 0;
            self.last_return = Duration::ZERO;
        }
        self.requests += 1;
        let id = PermitId { limit: Reverse(limit), number: self.requests };
        self.waiting.insert(id);
        id
    }

    /// Returns a permit, or withdraws its request.
    pub fn release(&mut self, id: PermitId) {
        self.waiting.remove(&id);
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

    /// The time until a request is granted, at the throughput so far. `contended_for` is the time since the queue was
    /// last empty.
    #[must_use]
    pub fn expected_wait(&self, id: PermitId, contended_for: Duration) -> Duration {
        let ahead = self.waiting.first().map_or(0, |first| id.number.saturating_sub(first.number));
        self.interval(id, contended_for).saturating_mul(ahead.try_into().unwrap_or(u32::MAX))
    }

    /// Returns when a request should be repeated if it is withdrawn now, which is after `min` at the earliest. Such
    /// requests return a third faster than permits are granted, so that none is unused.
    pub fn postpone(&mut self, id: PermitId, contended_for: Duration, min: Duration) -> Duration {
        let after_others = self.last_return.saturating_sub(contended_for) + self.interval(id, contended_for) * 3 / 4;
        let delay = after_others.min(contended_for.clamp(MIN_HORIZON, MAX_HORIZON)).max(min);
        self.last_return = contended_for + delay;
        delay
    }

    /// The mean time between two grants.
    fn interval(&self, id: PermitId, contended_for: Duration) -> Duration {
        contended_for.div_f64(self.contended_grants as f64 + id.limit.0.get() as f64)
    }

    /// The number of requests that are waiting.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.waiting.len()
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

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;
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
    fn postponed_requests_return_one_after_the_other() {
        let limiter = &mut Limiter::default();
        let [running, waiting @ ..] = request(limiter, [1; 6]);
        assert_eq!(granted(limiter), [running]);
        let elapsed = Duration::from_secs(40);
        assert_eq!(waiting.map(|id| limiter.expected_wait(id, elapsed).as_secs()), [0, 20, 40, 60, 80]);
        assert_eq!(waiting.map(|id| limiter.postpone(id, elapsed, elapsed / 2).as_secs()), [20, 35, 50, 60, 60]);
    }

    #[test]
    fn full_grain_has_room_only_for_deeper_jobs() {
        assert_eq!([0, 1, 2].map(|depth| has_room_for_job(depth, repeat_n(1, MAX_JOBS))), [false, false, true]);
        assert!(!has_room_for_job(2, repeat_n(1, MAX_TOTAL_JOBS)));
    }
}
