use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use crate::runtime::sharded::Sharded;

/// Counts the in-flight calls of a node instance, so that its shutdown can wait for them.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    shards: Sharded<InFlightShard>,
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
    #[inline]
    pub(in crate::node) fn enter(&self) -> Entered<'_> {
        self.shards.local().begun.fetch_add(1, SeqCst);
        Entered(self)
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
        let calls: Vec<_> = (0..SHARDS).map(|_| in_flight.enter()).collect();
        for call in calls {
            assert!(!in_flight.is_empty());
            std::thread::scope(|scope| scope.spawn(|| drop(call)).join().unwrap());
        }
        assert!(in_flight.is_empty());
    }
}
