//! What the grains of a member with a memory budget report between two checks of it.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use tokio::sync::Notify;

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
