//! Tracks the handlers of a hosted actor, because its own ractor messages bypass its handle.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

#[derive(Debug, Default)]
pub(super) struct Activity {
    /// Counts the start and the end of each handler, so it is odd while one runs.
    steps: AtomicU64,
    idle_sweeps: AtomicU32,
}

/// A handler runs until this is dropped.
pub(super) struct RunningHandler<'a>(&'a Activity);

impl Activity {
    pub(super) fn begin_handler(&self) -> RunningHandler<'_> {
        self.steps.fetch_add(1, Ordering::Release);
        RunningHandler(self)
    }

    /// A number that identifies the handler that is running.
    pub(super) fn running_handler(&self) -> Option<u64> {
        Some(self.steps.load(Ordering::Acquire)).filter(|steps| !steps.is_multiple_of(2))
    }

    /// Counts a sweep, and returns the number of those since the last handler. `None` while one runs.
    pub(super) fn sweep(&self) -> Option<u32> {
        self.running_handler().is_none().then(|| self.idle_sweeps.fetch_add(1, Ordering::Relaxed).saturating_add(1))
    }
}

impl Drop for RunningHandler<'_> {
    fn drop(&mut self) {
        self.0.idle_sweeps.store(0, Ordering::Relaxed);
        self.0.steps.fetch_add(1, Ordering::Release);
    }
}
