//! Decides when atomic calls share one queue, instead of having one for each set of workers. It performs no I/O.
//!
//! A shared batch needs far fewer statements for each call. But it takes longer, and fails with any of its workers. So
//! the queue is used only under load, and only for healthy workers.
//!
//! A worker is healthy for a short time after a commit on it has succeeded. One that hangs therefore needs no
//! detection, and only the commits that need it find out whether it is back.
//!
//! A worker that hangs thus leaves the queue within a second, for which the other calls there may wait. A batch that
//! was sent until then fails as a whole. That is one batch for each member, unless more full ones were waiting.
//!
//! A batch visits its shards one after another, so parallel transactions are faster on workers with idle cores. In the
//! benchmark `turns`, the queue doubles the atomic transfers of 200 callers on one member, and gains nothing on three.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::time::Instant;

use crate::backend::postgres::batch::SHARED_STALL_TIMEOUT;
use crate::backend::postgres::compartment::Workers;

/// Fewer calls rarely change the same shard, and finish sooner in parallel transactions.
const MIN_CALLS: usize = 32;

#[derive(Default)]
pub(super) struct SharedQueue {
    /// Each call in flight has a reference.
    calls: Arc<()>,
    /// When there were last enough calls. Their number drops for a moment after each batch.
    last_busy: Option<Instant>,
    /// For single workers.
    last_success: BTreeMap<Workers, Instant>,
}

impl SharedQueue {
    /// The call counts as in flight until the result is dropped.
    pub(super) fn begin_call(&mut self, now: Instant) -> Arc<()> {
        let call = Arc::clone(&self.calls);
        if self.has_enough_calls() {
            self.last_busy = Some(now);
        }
        call
    }

    pub(super) fn record_success(&mut self, workers: Workers, now: Instant) {
        self.last_success.extend(workers.each().map(|worker| (worker, now)));
    }

    /// Any of these workers may be the cause.
    pub(super) fn record_failure(&mut self, workers: Workers) {
        self.last_success.retain(|worker, _| !worker.intersects(workers));
    }

    /// Returns the workers that share the queue, if a call that needs these may use it.
    pub(super) fn workers(&self, needed: Workers, now: Instant) -> Option<Workers> {
        let is_recent = |time: Instant| now - time < SHARED_STALL_TIMEOUT;
        let is_busy = self.has_enough_calls() || self.last_busy.is_some_and(is_recent);
        let recent = self.last_success.iter().filter(|(_, time)| is_recent(**time));
        let healthy: Workers = recent.map(|(worker, _)| *worker).collect();
        (is_busy && healthy & needed == needed).then_some(healthy)
    }

    fn has_enough_calls(&self) -> bool {
        Arc::strong_count(&self.calls) > MIN_CALLS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_is_shared_only_under_load() {
        let start = Instant::now();
        let mut queue = SharedQueue::default();
        let is_shared = |queue: &mut SharedQueue, now| {
            queue.record_success(Workers::ALL, now);
            queue.workers(Workers::ALL, now).is_some()
        };
        let _calls = [(); MIN_CALLS - 1].map(|()| queue.begin_call(start));
        assert!(!is_shared(&mut queue, start));
        drop(queue.begin_call(start));
        assert!(is_shared(&mut queue, start + SHARED_STALL_TIMEOUT / 2));
        assert!(!is_shared(&mut queue, start + SHARED_STALL_TIMEOUT));
    }

    #[test]
    fn worker_is_healthy_until_it_fails_or_stays_silent() {
        let [first, second, third] = [0, 1, 2].map(Workers::one);
        let start = Instant::now();
        let mut queue = SharedQueue::default();
        let _calls = [(); MIN_CALLS].map(|()| queue.begin_call(start));
        assert_eq!(queue.workers(first, start), None);
        queue.record_success(first | second | third, start);
        assert_eq!(queue.workers(first, start), Some(first | second | third));

        let later = start + SHARED_STALL_TIMEOUT;
        queue.record_success(first | second, later);
        assert_eq!(queue.workers(first, later), Some(first | second));
        assert_eq!(queue.workers(first | third, later), None);
        queue.record_failure(second | third);
        assert_eq!(queue.workers(first, later), Some(first));
    }
}
