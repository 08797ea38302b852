//! What the grains of a member with a memory budget report between two checks of it, and the memory for key filters.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// The memory for the growth of key filters on a member without a budget: five to ten million stored replies.
const KEY_FILTER_BYTES: usize = 32 << 20;

/// With a budget, they get this fraction of it.
const KEY_FILTER_DIVISOR: usize = 8;

#[derive(Debug)]
pub(crate) struct MemoryActivity {
    /// The number of turns and reads so far.
    uses: AtomicU64,
    /// By how many bytes loads and commits have raised the estimate since the last check began.
    growth: AtomicUsize,
    has_grown: Notify,
    /// A permit for each byte by which the filters of idempotency keys may grow, in all grains together.
    key_filters: Arc<Semaphore>,
    /// The early wake-ups of jobs that are in flight.
    #[cfg(feature = "serde")]
    pub(crate) wake_ups: AtomicUsize,
}

impl MemoryActivity {
    pub(in crate::node) fn new(budget: Option<usize>) -> Self {
        let bytes = budget.map_or(KEY_FILTER_BYTES, |budget| budget / KEY_FILTER_DIVISOR);
        Self {
            uses: AtomicU64::new(0),
            growth: AtomicUsize::new(0),
            has_grown: Notify::new(),
            key_filters: Arc::new(Semaphore::new(bytes.min(Semaphore::MAX_PERMITS))),
            #[cfg(feature = "serde")]
            wake_ups: AtomicUsize::new(0),
        }
    }

    /// `None` if the filters of other grains have used up that memory.
    pub(crate) fn reserve_for_key_filter(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.key_filters).try_acquire_many_owned(bytes.try_into().unwrap_or(u32::MAX)).ok()
    }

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
