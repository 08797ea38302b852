use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use crate::runtime::sharded::Sharded;

/// Counts the calls of one instance of a node that have not ended, so that it can wait for them before it ends itself.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    parts: Sharded<Part>,
    closed: AtomicBool,
}

/// A call may end on another thread than it began on. Each counts in its own part, so only the sums match.
#[derive(Debug, Default)]
struct Part {
    begun: AtomicU64,
    ended: AtomicU64,
}

/// One call.
pub(crate) struct Entered<'a>(&'a InFlight);

impl InFlight {
    /// None once it is closed.
    #[inline]
    pub(crate) fn enter(&self) -> Option<Entered<'_>> {
        // Counted first: a call that finds it open is seen by whoever closes it.
        self.parts.local().begun.fetch_add(1, SeqCst);
        Some(Entered(self)).filter(|_| !self.is_closed())
    }

    pub(crate) fn close(&self) {
        self.closed.store(true, SeqCst);
    }

    #[inline]
    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(SeqCst)
    }

    pub(crate) fn is_empty(&self) -> bool {
        // Ends first: a call whose end is counted has its begin counted, too, and so hides no other.
        let ended: u64 = self.parts.iter().map(|part| part.ended.load(SeqCst)).sum();
        ended == self.parts.iter().map(|part| part.begun.load(SeqCst)).sum::<u64>()
    }
}

impl Drop for Entered<'_> {
    #[inline]
    fn drop(&mut self) {
        self.0.parts.local().ended.fetch_add(1, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::sharded::SHARDS;

    #[test]
    fn a_call_may_end_on_another_thread() {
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
