//! The choices of one operation. It has its own generator, so that removing a fault changes no other operation.

use std::ops::Range;
use std::time::Duration;

use gristmill_testkit::World;

/// `SplitMix64`.
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(world: &World) -> Self {
        Self(world.random(0..u64::MAX))
    }

    pub(crate) fn fork(&mut self) -> Self {
        Self(self.next())
    }

    pub(crate) fn range(&mut self, range: Range<usize>) -> usize {
        range.start + (self.next() % range.len() as u64) as usize
    }

    pub(crate) fn one_in(&mut self, count: usize) -> bool {
        self.range(0..count) == 0
    }

    pub(crate) fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.range(0..values.len())]
    }

    pub(crate) fn milliseconds(&mut self, range: Range<usize>) -> Duration {
        Duration::from_millis(self.range(range) as u64)
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}
