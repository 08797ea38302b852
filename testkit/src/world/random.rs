use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::ops::RangeInclusive;
use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

/// The random numbers for one purpose. Each purpose has its own, so that a fault does not change what the test draws.
#[derive(Debug)]
pub(super) struct Random(Xoshiro256PlusPlus);

impl Random {
    pub(super) fn new(seed: u64, purpose: &str) -> Self {
        Self(Xoshiro256PlusPlus::seed_from_u64(hash((seed, purpose))))
    }

    pub(super) fn below(&mut self, limit: usize) -> usize {
        self.0.random_range(0..limit.max(1))
    }

    pub(super) fn between(&mut self, start: i128, end: i128) -> i128 {
        self.0.random_range(start..end)
    }

    pub(super) fn one_in(&mut self, cases: usize) -> bool {
        self.below(cases) == 0
    }

    pub(super) fn milliseconds(&mut self, range: RangeInclusive<u64>) -> Duration {
        Duration::from_millis(self.0.random_range(range))
    }

    /// Like [`milliseconds`](Self::milliseconds), but each order of magnitude is about equally likely.
    pub(super) fn log_milliseconds(&mut self, range: RangeInclusive<u64>) -> Duration {
        let halvings = self.0.random_range(0..(range.end() / range.start()).ilog2().max(1));
        let end = range.end() >> halvings;
        self.milliseconds(end / 2..=end)
    }
}

/// A hash that is the same in each process of one build.
pub(super) fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
