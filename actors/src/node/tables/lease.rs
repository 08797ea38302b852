use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use gristmill_messages::logging;
use gristmill_transport::watch;
use tokio::time::Instant;

const AWAITS_BACKEND: &str = "it has stalled, and must read the storage backend to rule out a takeover";

/// The time until which other members cannot have evicted this node, and no other cluster can have taken over its
/// storage backend. Grains start no work after that: the process may have stalled, and they may be active elsewhere.
pub(crate) struct Lease {
    expiries: watch::Sender<Expiries>,
    created: Instant,
    /// The first of the expiries, in nanoseconds since `created`. Each read of a grain needs it, and taking the lock of
    /// the channel would write to memory that all threads share.
    end: AtomicU64,
    awaits_backend: AtomicBool,
}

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
        let created = Instant::now();
        let never = created + Self::FOREVER;
        let expiries = watch::Sender::new(Expiries { membership: never, storage: never });
        Self {
            expiries,
            created,
            end: AtomicU64::new(nanoseconds(Self::FOREVER)),
            awaits_backend: AtomicBool::new(false),
        }
    }

    /// Whether the lease is valid. Call this with the current time, immediately before starting work. `known` caches
    /// the expiry, so that the shared value is rarely read.
    #[inline]
    pub(crate) fn holds(&self, now: Instant, known: &mut Option<Instant>) -> bool {
        if known.is_some_and(|end| now < end) {
            return true;
        }
        let end = self.created + Duration::from_nanos(self.end.load(Ordering::SeqCst));
        *known = Some(end);
        now < end
    }

    /// Whether other members may have evicted this node.
    pub(crate) fn may_be_evicted(&self, now: Instant) -> bool {
        now >= self.earliest_eviction()
    }

    pub(crate) fn earliest_eviction(&self) -> Instant {
        self.expiries.borrow().membership
    }

    /// Waits until the lease is valid. Never returns if the node was evicted.
    pub(crate) async fn held(&self) {
        if !self.holds(Instant::now(), &mut None) {
            // Cannot fail, because `self` owns the sender.
            drop(self.expiries.subscribe().wait_for(|ends| Instant::now() < ends.first()).await);
        }
    }

    /// Sets the expiry that the membership protocol grants.
    pub(crate) fn set(&self, end: Instant) {
        self.update(|ends| std::mem::replace(&mut ends.membership, end) != end);
    }

    /// Sets the expiry that the ownership of the storage backend grants.
    pub(crate) fn set_for_storage(&self, end: Instant) {
        self.update(|ends| std::mem::replace(&mut ends.storage, end) != end);
    }

    /// Records whether the ownership grants no lease until the backend is available.
    pub(crate) fn set_awaits_backend(&self, awaits: bool) {
        if !self.awaits_backend.swap(awaits, Ordering::SeqCst) && awaits {
            logging::warn!(reason = AWAITS_BACKEND, "this member is paused");
        }
    }

    /// Explains that pause while it lasts.
    pub(crate) fn storage_pause(&self) -> Option<&'static str> {
        self.awaits_backend.load(Ordering::SeqCst).then_some(AWAITS_BACKEND)
    }

    /// `change` returns whether it has changed anything.
    fn update(&self, change: impl FnOnce(&mut Expiries) -> bool) {
        self.expiries.send_if_modified(|ends| {
            let has_changed = change(ends);
            self.end.store(nanoseconds(ends.first().saturating_duration_since(self.created)), Ordering::SeqCst);
            has_changed
        });
    }
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
