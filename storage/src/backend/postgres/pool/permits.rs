use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A semaphore whose size can change.
pub(in crate::backend::postgres) struct Limit {
    semaphore: Arc<Semaphore>,
    size: AtomicUsize,
}

/// The permits that one transaction holds against the pool's limits.
pub(in crate::backend::postgres) struct Permits {
    pub(super) slot: Option<OwnedSemaphorePermit>,
    pub(super) writer: Option<OwnedSemaphorePermit>,
}

impl Limit {
    pub(super) fn new(size: usize) -> Self {
        Self { semaphore: Arc::new(Semaphore::new(size)), size: AtomicUsize::new(size) }
    }

    pub(super) fn size(&self) -> usize {
        self.size.load(Ordering::Relaxed)
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.semaphore.available_permits() == 0
    }

    /// Waits for a permit. The semaphore is never closed, so there always is one.
    pub(in crate::backend::postgres) async fn acquire(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.semaphore).acquire_owned().await.ok()
    }

    /// Changes the size, as far as the permits in use allow. Calls must not overlap.
    pub(super) fn resize(&self, size: usize) {
        let (added, removed) = (size.saturating_sub(self.size()), self.size().saturating_sub(size));
        self.semaphore.add_permits(added);
        self.size.store(self.size() + added - self.semaphore.forget_permits(removed), Ordering::Relaxed);
    }
}

impl Permits {
    pub(super) const fn writes(&self) -> bool {
        self.writer.is_some()
    }

    pub(super) const fn has_slot(&self) -> bool {
        self.slot.is_some()
    }

    pub(super) fn release_slot(&mut self) {
        self.slot = None;
    }
}
