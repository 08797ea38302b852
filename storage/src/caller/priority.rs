use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

/// Marks storage operations of a grain as background work, which yields to operations for which callers wait. It is
/// raised when a call arrives, since that call may be waiting behind them (priority inheritance).
#[derive(Debug, Default)]
pub struct Priority {
    is_raised: AtomicBool,
    raised: Notify,
}

impl Priority {
    /// A call has arrived.
    #[inline]
    pub fn raise(&self) {
        if !self.is_raised() {
            self.is_raised.store(true, Ordering::SeqCst);
            self.raised.notify_waiters();
        }
    }

    /// No call is waiting any more.
    pub fn lower(&self) {
        self.is_raised.store(false, Ordering::SeqCst);
    }

    /// Whether a call may be waiting.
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
