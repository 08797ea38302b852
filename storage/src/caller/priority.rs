use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

/// Marks a grain's storage operations as background work, which yields to operations that callers are waiting for. The
/// priority is raised when a call arrives, because that call may be queued behind them (priority inheritance).
#[derive(Debug, Default)]
pub struct Priority {
    is_raised: AtomicBool,
    raised: Notify,
}

impl Priority {
    /// Raises the priority because a call has arrived.
    #[inline]
    pub fn raise(&self) {
        if !self.is_raised() {
            self.is_raised.store(true, Ordering::SeqCst);
            self.raised.notify_waiters();
        }
    }

    /// Lowers the priority because no call is waiting.
    pub fn lower(&self) {
        self.is_raised.store(false, Ordering::SeqCst);
    }

    /// Returns whether a call may be waiting.
    #[must_use]
    pub fn is_raised(&self) -> bool {
        self.is_raised.load(Ordering::SeqCst)
    }

    #[cfg_attr(not(feature = "postgres"), expect(dead_code))]
    pub(crate) async fn raised(&self) {
        let raised = pin!(self.raised.notified());
        if !self.is_raised() {
            raised.await;
        }
    }
}
