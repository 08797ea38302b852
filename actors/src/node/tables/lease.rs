use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// The time until which other members cannot have evicted this node, according to its membership protocol. Grains start
/// no work after that: the process may have stalled, and other members may have activated them.
pub(crate) struct Lease(watch::Sender<Instant>);

impl Lease {
    const FOREVER: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

    /// Creates a lease that does not expire until it is [set](Self::set).
    pub(crate) fn new() -> Self {
        Self(watch::Sender::new(Instant::now() + Self::FOREVER))
    }

    /// Whether the lease is valid. Call this with the current time, immediately before starting work. `known` caches
    /// the expiry, so that the shared value is rarely read.
    #[inline]
    pub(crate) fn holds(&self, now: Instant, known: &mut Option<Instant>) -> bool {
        known.is_some_and(|end| now < end) || now < *known.insert(*self.0.borrow())
    }

    /// Waits until the lease is valid. Never returns if the node was evicted.
    pub(crate) async fn held(&self) {
        if !self.holds(Instant::now(), &mut None) {
            // Cannot fail, because `self` owns the sender.
            drop(self.0.subscribe().wait_for(|end| Instant::now() < *end).await);
        }
    }

    pub(crate) fn set(&self, end: Instant) {
        self.0.send_if_modified(|known| std::mem::replace(known, end) != end);
    }
}
