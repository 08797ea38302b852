//! Counts the calls that leave a queue without having run, for the CPU monitor.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::Duration;

use crate::call::Deadline;
use crate::runtime::clock::milliseconds;

#[derive(Debug, Default)]
pub(crate) struct DroppedCalls {
    count: AtomicUsize,
    /// In milliseconds.
    longest_timeout: AtomicU64,
}

impl DroppedCalls {
    #[cold]
    pub(crate) fn add(&self, deadline: Option<Deadline>) {
        let Some(Deadline { begin, end }) = deadline else { return };
        self.longest_timeout.fetch_max(milliseconds(end - begin), Relaxed);
        self.count.fetch_add(1, Relaxed);
    }

    /// Returns their number and their longest timeout since the last call of this method.
    pub(crate) fn take(&self) -> (usize, Duration) {
        (self.count.swap(0, Relaxed), Duration::from_millis(self.longest_timeout.swap(0, Relaxed)))
    }
}
