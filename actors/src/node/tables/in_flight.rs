use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use crate::runtime::sharded::Sharded;

/// Counts the in-flight calls of a node instance, so that its shutdown can wait for them.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    shards: Sharded<InFlightShard>,
    closed: AtomicBool,
}

/// A call may start on one thread and end on another, so only the sums over all shards match.
#[derive(Debug, Default)]
struct InFlightShard {
    begun: AtomicU64,
    ended: AtomicU64,
}

/// The guard of one in-flight call.
pub(crate) struct Entered<'a>(&'a InFlight);

impl InFlight {
    /// Registers a call. Returns `None` after [`close`](Self::close).
    #[inline]
    pub(crate) fn enter(&self) -> Option<Entered<'_>> {
        // Increment before checking, so that the closing thread sees every call that was admitted.
        self.shards.local().begun.fetch_add(1, SeqCst);
        let entered = Entered(self);
        if self.is_closed() { None } else { Some(entered) }
    }

    pub(crate) fn close(&self) {
        self.closed.store(true, SeqCst);
    }

    #[inline]
    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(SeqCst)
    }

    pub(crate) fn is_empty(&self) -> bool {
        // Read `ended` first: every end that is counted then has its start counted too, and cannot hide another call.
        let ended: u64 = self.shards.iter().map(|shard| shard.ended.load(SeqCst)).sum();
        ended == self.shards.iter().map(|shard| shard.begun.load(SeqCst)).sum::<u64>()
    }
}

impl Drop for Entered<'_> {
    #[inline]
    fn drop(&mut self) {
        self.0.shards.local().ended.fetch_add(1, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::sharded::SHARDS;

    #[test]
    fn call_may_end_on_another_thread() {
        let in_flight = InFlight::default();
        let calls: Vec<_> = (0..SHARDS).map(|_| in_flight.enter().unwrap()).collect();
        in_flight.close();
        for call in calls {
            assert!(in_flight.enter().is_none() && !in_flight.is_empty());
            std::thread::scope(|scope| scope.spawn(|| drop(call)).join().unwrap());
        }
        assert!(in_flight.is_empty());
    }
}
