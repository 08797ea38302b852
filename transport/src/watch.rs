//! A channel that keeps the latest value, and wakes its receivers in the order in which they began to wait.
//!
//! The methods are those of [`tokio::sync::watch`], whose order is random, so that a simulation could not replay it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use tokio::sync::Notify;
use tokio::task::coop::cooperative;

/// The only sender of a channel. Dropping it closes the channel.
#[derive(Debug, Default)]
pub struct Sender<T>(Arc<Shared<T>>);

#[derive(Debug, Clone)]
pub struct Receiver<T> {
    shared: Arc<Shared<T>>,
    /// The last version that this receiver has seen.
    seen: u64,
}

/// The sender was dropped.
#[derive(Debug, PartialEq, Eq)]
pub struct Closed;

#[derive(Debug, Default)]
struct Shared<T> {
    value: RwLock<T>,
    /// Changes only while `value` is locked for writing.
    version: AtomicU64,
    is_closed: AtomicBool,
    changed: Notify,
}

impl<T> Sender<T> {
    pub fn new(value: T) -> Self {
        Self(Arc::new(Shared {
            value: RwLock::new(value),
            version: AtomicU64::new(0),
            is_closed: AtomicBool::new(false),
            changed: Notify::new(),
        }))
    }

    /// Creates a receiver that has seen the current value.
    pub fn subscribe(&self) -> Receiver<T> {
        Receiver { shared: Arc::clone(&self.0), seen: self.0.version() }
    }

    /// Whether there is no receiver.
    pub fn is_closed(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }

    pub fn borrow(&self) -> RwLockReadGuard<'_, T> {
        self.0.read()
    }

    pub fn send_replace(&self, new: T) {
        self.send_modify(|value| *value = new);
    }

    pub fn send_modify(&self, modify: impl FnOnce(&mut T)) {
        self.send_if_modified(|value| {
            modify(value);
            true
        });
    }

    /// Wakes the receivers if `modify` returns true.
    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) {
        let mut value = self.0.value.write().unwrap_or_else(PoisonError::into_inner);
        if modify(&mut value) {
            self.0.version.fetch_add(1, Ordering::SeqCst);
            drop(value);
            self.0.changed.notify_waiters();
        }
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.0.is_closed.store(true, Ordering::SeqCst);
        self.0.changed.notify_waiters();
    }
}

impl<T> Receiver<T> {
    /// Whether the sender was dropped.
    pub fn is_closed(&self) -> bool {
        self.shared.is_closed.load(Ordering::SeqCst)
    }

    pub fn borrow(&self) -> RwLockReadGuard<'_, T> {
        self.shared.read()
    }

    /// Returns the value, and marks it as seen.
    pub fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        let value = self.shared.read();
        self.seen = self.shared.version();
        value
    }

    /// Waits for a value that has not been seen, and marks it as seen. Cancel safe.
    pub async fn changed(&mut self) -> Result<(), Closed> {
        self.seen = cooperative(self.shared.version_after(self.seen)).await?;
        Ok(())
    }

    /// Waits for a value that meets the condition, beginning with the current one. Cancel safe.
    pub fn wait_for(
        &mut self,
        mut condition: impl FnMut(&T) -> bool,
    ) -> impl Future<Output = Result<RwLockReadGuard<'_, T>, Closed>> {
        cooperative(async move {
            loop {
                {
                    let value = self.shared.read();
                    self.seen = self.shared.version();
                    if condition(&value) {
                        return Ok(value);
                    }
                }
                self.shared.version_after(self.seen).await?;
            }
        })
    }
}

impl<T> Shared<T> {
    fn read(&self) -> RwLockReadGuard<'_, T> {
        self.value.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn version(&self) -> u64 {
        self.version.load(Ordering::SeqCst)
    }

    async fn version_after(&self, seen: u64) -> Result<u64, Closed> {
        loop {
            // In this order, neither a wake-up nor the last value before the channel closes can be missed.
            let changed = self.changed.notified();
            let is_closed = self.is_closed.load(Ordering::SeqCst);
            let version = self.version();
            if version != seen {
                return Ok(version);
            }
            if is_closed {
                return Err(Closed);
            }
            changed.await;
        }
    }
}

#[cfg(test)]
mod tests;
