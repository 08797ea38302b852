use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// Until when this node surely lives for the other members, as its membership says. Grains begin nothing after that:
/// the process may have stood still, and others may run its grains.
pub(crate) struct Lease(watch::Sender<Instant>);

impl Lease {
    const ENDLESS: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

    /// One without end, until it is [set](Self::set).
    pub(crate) fn new() -> Self {
        Self(watch::Sender::new(Instant::now() + Self::ENDLESS))
    }

    /// To be asked with the present time, immediately before something begins. `known` is what the caller was told of
    /// the end before, so that it seldom has to look here.
    #[inline]
    pub(crate) fn holds(&self, now: Instant, known: &mut Option<Instant>) -> bool {
        known.is_some_and(|end| now < end) || now < *known.insert(*self.0.borrow())
    }

    /// Waits until it holds. If the node is dead, this never ends.
    pub(crate) async fn held(&self) {
        if !self.holds(Instant::now(), &mut None) {
            // The sender is here.
            drop(self.0.subscribe().wait_for(|end| Instant::now() < *end).await);
        }
    }

    pub(crate) fn set(&self, end: Instant) {
        self.0.send_if_modified(|known| std::mem::replace(known, end) != end);
    }
}
