use std::time::Duration;

use gristmill_transport::watch;
use tokio::time::Instant;

/// The time until which other members cannot have evicted this node, and no other cluster can have taken over its
/// storage backend. Grains start no work after that: the process may have stalled, and they may be active elsewhere.
pub(crate) struct Lease(watch::Sender<Expiries>);

#[derive(Clone, Copy)]
struct Expiries {
    membership: Instant,
    storage: Instant,
}

impl Expiries {
    fn first(self) -> Instant {
        self.membership.min(self.storage)
    }
}

impl Lease {
    const FOREVER: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

    /// Creates a lease that does not expire until it is [set](Self::set).
    pub(crate) fn new() -> Self {
        let never = Instant::now() + Self::FOREVER;
        Self(watch::Sender::new(Expiries { membership: never, storage: never }))
    }

    /// Whether the lease is valid. Call this with the current time, immediately before starting work. `known` caches
    /// the expiry, so that the shared value is rarely read.
    #[inline]
    pub(crate) fn holds(&self, now: Instant, known: &mut Option<Instant>) -> bool {
        if known.is_some_and(|end| now < end) {
            return true;
        }
        let end = self.0.borrow().first();
        *known = Some(end);
        now < end
    }

    /// Whether other members may have evicted this node.
    pub(crate) fn may_be_evicted(&self, now: Instant) -> bool {
        now >= self.0.borrow().membership
    }

    /// Waits until the lease is valid. Never returns if the node was evicted.
    pub(crate) async fn held(&self) {
        if !self.holds(Instant::now(), &mut None) {
            // Cannot fail, because `self` owns the sender.
            drop(self.0.subscribe().wait_for(|ends| Instant::now() < ends.first()).await);
        }
    }

    /// Sets the expiry that the membership protocol grants.
    pub(crate) fn set(&self, end: Instant) {
        self.0.send_if_modified(|ends| std::mem::replace(&mut ends.membership, end) != end);
    }

    /// Sets the expiry that the ownership of the storage backend grants.
    pub(crate) fn set_for_storage(&self, end: Instant) {
        self.0.send_if_modified(|ends| std::mem::replace(&mut ends.storage, end) != end);
    }
}
