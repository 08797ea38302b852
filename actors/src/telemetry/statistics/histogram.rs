use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::call::outcome::Outcome;

/// The upper bounds of the buckets in microseconds, followed by an unbounded bucket. They are part of the protocol.
const BOUNDS: [u64; 19] = [
    10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000, 10_000_000,
];

/// Call counts by outcome, and a latency histogram.
///
/// Latency is measured at the caller and includes retries. One-way messages are not in the histogram. Use `+=` to add
/// the counts of several nodes or kinds.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CallCounts {
    /// Indexed by [`Outcome`].
    #[prost(uint64, repeated, tag = "1")]
    pub(super) outcomes: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    pub(super) buckets: Vec<u64>,
    #[prost(uint64, tag = "3")]
    pub(super) microseconds: u64,
}

/// The calls of a node that completed within one minute.
#[derive(Clone, PartialEq, Eq, prost::Message)]
#[non_exhaustive]
pub struct Minute {
    /// The start of the minute, in milliseconds since the Unix epoch.
    #[prost(uint64, tag = "1")]
    pub at: u64,
    /// The call counts by kind.
    #[prost(btree_map = "string, message", tag = "2")]
    pub calls: BTreeMap<String, CallCounts>,
}

/// [`CallCounts`] that any thread can add to.
#[derive(Debug, Default)]
pub(super) struct AtomicCounts {
    outcomes: [AtomicU64; Outcome::ALL.len()],
    microseconds: AtomicU64,
    buckets: [AtomicU64; BOUNDS.len() + 1],
}

impl AtomicCounts {
    /// Counts a call, and returns the number of earlier ones with its outcome.
    #[inline]
    pub(super) fn count(&self, outcome: Outcome) -> u64 {
        self.outcomes.get(outcome as usize).map_or(0, |calls| calls.fetch_add(1, Relaxed))
    }

    pub(super) fn of(&self, outcome: Outcome) -> u64 {
        self.outcomes.get(outcome as usize).map_or(0, |calls| calls.load(Relaxed))
    }

    /// Adds a latency to the histogram, for this many calls.
    #[inline]
    pub(super) fn time(&self, time: Duration, calls: u64) {
        let time = time.as_micros() as u64;
        self.microseconds.fetch_add(time.wrapping_mul(calls), Relaxed);
        if let Some(bucket) = self.buckets.get(BOUNDS.partition_point(|bound| *bound < time)) {
            bucket.fetch_add(calls, Relaxed);
        }
    }

    pub(super) fn sum<'a>(all: impl IntoIterator<Item = &'a Self>) -> CallCounts {
        let outcomes = vec![0; Outcome::ALL.len()];
        let buckets = vec![0; BOUNDS.len() + 1];
        let mut sum = CallCounts { outcomes, buckets, microseconds: 0 };
        for Self { outcomes, microseconds, buckets } in all {
            let pairs = sum.outcomes.iter_mut().zip(outcomes).chain(sum.buckets.iter_mut().zip(buckets));
            for (sum, counter) in pairs {
                *sum += counter.load(Relaxed);
            }
            sum.microseconds += microseconds.load(Relaxed);
        }
        sum
    }
}

/// The totals at the start of the previous window and of the current one. Reports cover both windows.
#[derive(Debug, Default)]
pub(super) struct WindowStarts {
    previous: CallCounts,
    current: CallCounts,
}

impl WindowStarts {
    /// Begins a window, and returns the calls of the one that has ended.
    pub(super) fn rotate(&mut self, totals: CallCounts) -> CallCounts {
        self.previous = std::mem::replace(&mut self.current, totals);
        self.current.since(&self.previous)
    }

    pub(super) fn recent(&self, totals: &CallCounts) -> CallCounts {
        totals.since(&self.previous)
    }
}

impl CallCounts {
    /// Returns the number of calls with this outcome.
    #[must_use]
    pub fn of(&self, outcome: Outcome) -> u64 {
        self.outcomes.get(outcome as usize).copied().unwrap_or_default()
    }

    /// Returns the total number of calls.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.outcomes.iter().sum()
    }

    /// Returns the number of calls whose outcome [is a failure](Outcome::is_failure).
    #[must_use]
    pub fn failures(&self) -> u64 {
        Outcome::ALL.iter().filter(|outcome| outcome.is_failure()).map(|outcome| self.of(*outcome)).sum()
    }

    /// Returns the sum of the latencies in the histogram.
    #[must_use]
    pub const fn time(&self) -> Duration {
        Duration::from_micros(self.microseconds)
    }

    /// Returns the upper bound and the non-cumulative count of each bucket. The bounds range from 10 µs to 10 s, and
    /// the last bucket has none.
    pub fn buckets(&self) -> impl Iterator<Item = (Option<Duration>, u64)> {
        let bounds = BOUNDS.iter().map(|bound| Some(Duration::from_micros(*bound))).chain([None]);
        bounds.zip(self.buckets.iter().copied())
    }

    /// Returns a latency quantile, such as 0.99, or `None` if the histogram is empty. The value is interpolated within
    /// its bucket and capped at 10 s.
    #[must_use]
    pub fn quantile(&self, share: f64) -> Option<Duration> {
        let mut rank = self.buckets.iter().sum::<u64>() as f64 * share.clamp(0.0, 1.0);
        let mut lower = Duration::ZERO;
        for (upper, calls) in self.buckets() {
            let upper = upper.unwrap_or(lower);
            let calls = calls as f64;
            if calls > 0.0 && rank <= calls {
                return Some(lower + (upper - lower).mul_f64(rank / calls));
            }
            rank -= calls;
            lower = upper;
        }
        None
    }

    /// Returns the calls that completed after `earlier`, which must be a previous snapshot of the same node.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        let mut calls = self.clone();
        calls.combine(earlier, u64::saturating_sub);
        calls
    }

    fn combine(&mut self, other: &Self, combine: fn(u64, u64) -> u64) {
        for (own, other) in [(&mut self.outcomes, &other.outcomes), (&mut self.buckets, &other.buckets)] {
            own.resize(own.len().max(other.len()), 0);
            for (own, other) in own.iter_mut().zip(other) {
                *own = combine(*own, *other);
            }
        }
        self.microseconds = combine(self.microseconds, other.microseconds);
    }
}

impl AddAssign<&Self> for CallCounts {
    fn add_assign(&mut self, other: &Self) {
        self.combine(other, u64::saturating_add);
    }
}
