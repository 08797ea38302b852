use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::time::Duration;

use crate::call::outcome::Outcome;

/// The upper bounds of the buckets in microseconds, followed by an unbounded bucket. They are part of the protocol.
pub(super) const BOUNDS: [u64; 19] = [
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
        let (mut rank, mut lower) = (self.buckets.iter().sum::<u64>() as f64 * share.clamp(0.0, 1.0), Duration::ZERO);
        for (upper, calls) in self.buckets() {
            let (upper, calls) = (upper.unwrap_or(lower), calls as f64);
            if calls > 0.0 && rank <= calls {
                return Some(lower + (upper - lower).mul_f64(rank / calls));
            }
            (rank, lower) = (rank - calls, upper);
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
            own.iter_mut().zip(other).for_each(|(own, other)| *own = combine(*own, *other));
        }
        self.microseconds = combine(self.microseconds, other.microseconds);
    }
}

impl AddAssign<&Self> for CallCounts {
    fn add_assign(&mut self, other: &Self) {
        self.combine(other, u64::saturating_add);
    }
}
