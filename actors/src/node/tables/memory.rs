//! What the grains of a member with a memory budget report between two checks of it, and the memory for key filters.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use tokio::sync::{Notify, Semaphore};

/// The memory for the growth of key filters on a member without a budget: five to ten million stored replies.
const KEY_FILTER_BYTES: usize = 32 << 20;

/// With a budget, they get this fraction of it.
const KEY_FILTER_DIVISOR: usize = 8;

/// Returns a permit for each byte by which the filters of idempotency keys may grow, in all grains together.
pub(crate) fn key_filter_memory(budget: Option<usize>) -> Semaphore {
    Semaphore::new(budget.map_or(KEY_FILTER_BYTES, |budget| budget / KEY_FILTER_DIVISOR).min(Semaphore::MAX_PERMITS))
}

#[derive(Debug, Default)]
pub(crate) struct MemoryActivity {
    /// The number of turns and reads so far.
    uses: AtomicU64,
    /// By how many bytes loads and commits have raised the estimate since the last check began.
    growth: AtomicUsize,
    has_grown: Notify,
    /// The early wake-ups of jobs that are in flight.
    #[cfg(feature = "serde")]
    pub(crate) wake_ups: AtomicUsize,
}

impl MemoryActivity {
    /// Returns the position of a turn or a read, from 1.
    pub(crate) fn next_use(&self) -> u64 {
        self.uses.fetch_add(1, Relaxed) + 1
    }

    pub(crate) fn grow(&self, bytes: usize) {
        self.growth.fetch_add(bytes, Relaxed);
        self.has_grown.notify_one();
    }

    pub(crate) fn reset_growth(&self) {
        self.growth.store(0, Relaxed);
    }

    pub(crate) fn growth(&self) -> usize {
        self.growth.load(Relaxed)
    }

    pub(crate) async fn await_growth(&self) {
        self.has_grown.notified().await;
    }
}
