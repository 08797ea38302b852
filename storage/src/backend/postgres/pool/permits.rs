use std::sync::{Arc, Mutex};

use futures_util::FutureExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::bulkhead::BulkheadPermit;
use crate::sync::lock;

/// A semaphore whose size can change.
pub(in crate::backend::postgres) struct Limit {
    semaphore: Arc<Semaphore>,
    size: Mutex<LimitSize>,
}

struct LimitSize {
    wanted: usize,
    /// The number of permits that exist.
    actual: usize,
}

/// The permits that one transaction holds against the pool's limits.
#[derive(Default)]
pub(in crate::backend::postgres) struct Permits {
    pub(super) slot: Option<OwnedSemaphorePermit>,
    pub(super) writer: Option<OwnedSemaphorePermit>,
    pub(super) _bulkhead: Option<BulkheadPermit>,
}

impl Limit {
    pub(super) fn new(size: usize) -> Self {
        Self { semaphore: Arc::new(Semaphore::new(size)), size: Mutex::new(LimitSize { wanted: size, actual: size }) }
    }

    pub(super) fn size(&self) -> usize {
        lock(&self.size).wanted
    }

    pub(super) fn in_use(&self) -> usize {
        lock(&self.size).actual.saturating_sub(self.semaphore.available_permits())
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.semaphore.available_permits() == 0
    }

    /// Waits for a permit. The semaphore is never closed, so there always is one.
    pub(in crate::backend::postgres) async fn acquire(&self) -> Option<OwnedSemaphorePermit> {
        loop {
            let permit = Arc::clone(&self.semaphore).acquire_owned().await.ok()?;
            let mut size = lock(&self.size);
            if size.actual <= size.wanted {
                return Some(permit);
            }
            size.actual -= 1;
            permit.forget();
        }
    }

    pub(super) fn try_acquire(&self) -> Option<OwnedSemaphorePermit> {
        self.acquire().now_or_never().flatten()
    }

    /// Changes the size. Returns false if too many permits are still in use; they are removed as they come back.
    pub(super) fn resize(&self, wanted: usize) -> bool {
        let mut size = lock(&self.size);
        let added = wanted.saturating_sub(size.actual);
        let excess = size.actual.saturating_sub(wanted);
        self.semaphore.add_permits(added);
        let removed = self.semaphore.forget_permits(excess);
        *size = LimitSize { wanted, actual: size.actual + added - removed };
        size.actual == wanted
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_limit_shrinks_as_its_permits_return() {
        let limit = Limit::new(3);
        let mut held = Vec::from_iter((0..3).map(|_| limit.acquire().now_or_never()));
        assert!(!limit.resize(1));
        held.truncate(1);
        assert!(limit.acquire().now_or_never().is_none());
        held.clear();
        assert!(limit.acquire().now_or_never().is_some() && limit.resize(1));
    }
}
