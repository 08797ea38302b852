//! Measures the operations of a storage backend, and detects when it is down or slow.
//!
//! Members read the backend every second even without calls, so no probe is needed. Reads and writes are judged
//! separately: a database without its synchronous standby, or with a full disk, still answers reads.

use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use gristmill_storage::StorageError;
use tokio::time::Instant;

use super::histogram::{AtomicCounts, CallCounts, WindowStarts};
use crate::call::outcome::Outcome;
use crate::runtime::clock::{milliseconds, wall_clock};
use crate::runtime::sync::lock;

/// The number of consecutive ticks with operations in flight and no success that show an outage. That is 3 s.
const OUTAGE_TICKS: u32 = 12;

/// A tick in which an operation has failed counts as this many, because a backoff follows.
const FAILURE_TICKS: u32 = 4;

/// An outage is forgotten after this many ticks without any operation. That is 30 s.
const IDLE_TICKS: u32 = 120;

/// The backend is slow if the median latency of a window is higher.
const SLOW: Duration = Duration::from_millis(250);

/// How long the last error is reported.
const ERROR_RETENTION: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct StorageMonitor {
    pub(crate) reads: Operations,
    pub(crate) writes: Operations,
    had_outage: AtomicBool,
}

/// The reads or the writes.
#[derive(Debug, Default)]
pub(crate) struct Operations {
    counts: AtomicCounts,
    in_flight: AtomicU64,
    /// In milliseconds. Each tick lowers it by an eighth.
    peak_latency: AtomicU64,
    condition: Mutex<Condition>,
}

/// An operation in flight. If it is dropped before its [end](Self::end), it counts as cancelled.
pub(crate) struct Operation<'a> {
    operations: &'a Operations,
    begun: Instant,
    /// `None` if the backend does not support the operation.
    outcome: Option<Outcome>,
}

#[derive(Debug, Default)]
struct Condition {
    /// The numbers of successes and failures at the last tick.
    seen: Completed,
    ticks_since_success: u32,
    trouble: Option<Trouble>,
    slow_since: Option<Instant>,
    last_error: Option<(Instant, String)>,
    windows: WindowStarts,
}

#[derive(Debug, Default)]
struct Completed {
    succeeded: u64,
    failed: u64,
}

/// A period in which operations were attempted and none has succeeded.
#[derive(Debug, Clone, Copy)]
struct Trouble {
    since: Instant,
    /// The weighted number of ticks with an attempt.
    ticks: u32,
    /// The number of ticks from the first attempt to the last, and since that.
    span: u32,
    idle_ticks: u32,
}

/// The storage backend as a node sees it.
#[derive(Clone, PartialEq, prost::Message)]
#[allow(missing_docs)]
pub struct StorageReport {
    #[prost(message, required, tag = "1")]
    pub reads: OperationsReport,
    #[prost(message, required, tag = "2")]
    pub writes: OperationsReport,
    #[prost(uint64, tag = "3")]
    pub connections_in_use: u64,
    /// 0 if the backend has no pool.
    #[prost(uint64, tag = "4")]
    pub connection_limit: u64,
}

/// The reads or the writes of a node.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OperationsReport {
    /// All since the process started.
    #[prost(message, required, tag = "1")]
    pub totals: CallCounts,
    /// Those in the window of the report.
    #[prost(message, required, tag = "2")]
    pub recent: CallCounts,
    /// The time since which they only fail or hang.
    #[prost(uint64, optional, tag = "3")]
    pub down_since: Option<u64>,
    /// The time since which most of them are slow.
    #[prost(uint64, optional, tag = "4")]
    pub slow_since: Option<u64>,
    /// The last error in the past minute.
    #[prost(string, optional, tag = "5")]
    pub error: Option<String>,
}

/// A member has handed over its grains, because it alone cannot use the backend, or because of a broken link.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Withdrawal {
    /// Its address as a member.
    #[prost(string, tag = "1")]
    pub address: String,
    /// When it withdrew.
    #[prost(uint64, tag = "2")]
    pub since: u64,
    /// The latest error of the backend, or the addresses at the other ends of its broken links.
    #[prost(string, tag = "3")]
    pub reason: String,
    /// The cause is not the backend.
    #[prost(bool, tag = "4")]
    pub has_broken_link: bool,
}

impl Withdrawal {
    /// Completes "it has withdrawn because".
    #[must_use]
    pub fn explanation(&self) -> String {
        if self.has_broken_link {
            format!("its link with {} is broken", self.reason)
        } else {
            format!("it cannot use the storage backend: {}", self.reason)
        }
    }
}

impl StorageMonitor {
    pub(super) fn tick(&self, now: Instant) {
        let was_down = lock(&self.reads.condition).down_since().is_some();
        self.reads.tick(now);
        self.writes.tick(now);
        // There may be no further write that would show the recovery.
        if was_down && lock(&self.reads.condition).trouble.is_none() {
            lock(&self.writes.condition).trouble = None;
        }
        let is_down = |of: &Operations| lock(&of.condition).down_since().is_some();
        self.had_outage.store(is_down(&self.reads) || is_down(&self.writes), Relaxed);
    }

    /// Whether the reads or the writes were down at the last tick.
    pub(crate) fn had_outage(&self) -> bool {
        self.had_outage.load(Relaxed)
    }

    /// Whether the reads are down, and no operation has succeeded since the last tick.
    pub(crate) fn is_down(&self) -> bool {
        let is_unchanged = |of: &Operations| lock(&of.condition).seen.succeeded == of.successes();
        let were_down = self.had_outage() && lock(&self.reads.condition).down_since().is_some();
        were_down && is_unchanged(&self.reads) && is_unchanged(&self.writes)
    }

    /// Whether there is an outage that cannot be an overload. In that, reads may wait behind writes that succeed.
    pub(crate) fn is_stalled(&self) -> bool {
        self.had_outage() && lock(&self.writes.condition).ticks_since_success >= OUTAGE_TICKS / 2
    }

    /// Whether the writes are down, or no read has succeeded since a tick in which they all failed or hung.
    pub(crate) fn may_be_down(&self) -> bool {
        if lock(&self.writes.condition).down_since().is_some() {
            return true;
        }
        let reads = lock(&self.reads.condition);
        reads.trouble.is_some() && reads.seen.succeeded == self.reads.successes()
    }

    /// Ends the window that began at `start`.
    pub(super) fn rotate(&self, start: Instant) {
        for Operations { counts, condition, .. } in [&self.reads, &self.writes] {
            let mut condition = lock(condition);
            let window = condition.windows.rotate(AtomicCounts::sum([counts]));
            // A single operation may be slow for its own reasons, so it only prolongs the condition.
            let first = (window.total() > 1).then_some(start);
            let is_slow = window.quantile(0.5).is_some_and(|median| median > SLOW);
            condition.slow_since = condition.slow_since.or(first).filter(|_| is_slow);
        }
    }

    pub(crate) fn report(&self, connections: Option<(usize, usize)>) -> StorageReport {
        let (in_use, limit) = connections.unwrap_or_default();
        let reads = self.reads.report();
        let writes = self.writes.report();
        StorageReport { reads, writes, connections_in_use: in_use as u64, connection_limit: limit as u64 }
    }
}

impl Operations {
    pub(crate) fn begin(&self) -> Operation<'_> {
        self.in_flight.fetch_add(1, Relaxed);
        Operation { operations: self, begun: Instant::now(), outcome: Some(Outcome::Cancelled) }
    }

    /// The number of operations that have succeeded so far.
    pub(crate) fn successes(&self) -> u64 {
        self.counts.of(Outcome::Ok)
    }

    #[cfg(feature = "serde")]
    pub(crate) fn has_in_flight(&self) -> bool {
        self.in_flight.load(Relaxed) > 0
    }

    /// The highest latency of a success in the last few seconds.
    #[cfg(feature = "serde")]
    pub(crate) fn peak_latency(&self) -> Duration {
        Duration::from_millis(self.peak_latency.load(Relaxed))
    }

    fn tick(&self, now: Instant) {
        self.peak_latency.update(Relaxed, Relaxed, |peak| peak - peak.div_ceil(8));
        let mut condition = lock(&self.condition);
        let succeeded = self.counts.of(Outcome::Ok);
        let failed = self.counts.of(Outcome::Failed);
        let before = std::mem::replace(&mut condition.seen, Completed { succeeded, failed });
        if succeeded > before.succeeded {
            condition.ticks_since_success = 0;
            condition.trouble = None;
            return;
        }
        condition.ticks_since_success = condition.ticks_since_success.saturating_add(1);

        let ticks = if failed > before.failed { FAILURE_TICKS } else { (self.in_flight.load(Relaxed) > 0).into() };
        condition.trouble = match condition.trouble {
            None => (ticks > 0).then_some(Trouble { since: now, ticks, span: 1, idle_ticks: 0 }),
            Some(it) if ticks > 0 => Some(Trouble {
                ticks: it.ticks.saturating_add(ticks),
                span: it.span.saturating_add(it.idle_ticks + 1),
                idle_ticks: 0,
                ..it
            }),
            Some(it) => Some(Trouble { idle_ticks: it.idle_ticks + 1, ..it }).filter(|it| it.idle_ticks < IDLE_TICKS),
        };
    }

    fn report(&self) -> OperationsReport {
        let condition = lock(&self.condition);
        let totals = AtomicCounts::sum([&self.counts]);
        let time = |at: Instant| wall_clock().saturating_sub(milliseconds(at.elapsed()));
        let error = condition.last_error.as_ref().filter(|(at, _)| at.elapsed() < ERROR_RETENTION);
        OperationsReport {
            recent: condition.windows.recent(&totals),
            totals,
            down_since: condition.down_since().map(time),
            slow_since: condition.slow_since.map(time),
            error: error.map(|(_, text)| text.clone()),
        }
    }
}

impl Condition {
    fn down_since(&self) -> Option<Instant> {
        self.trouble.filter(|trouble| trouble.ticks.min(trouble.span) >= OUTAGE_TICKS).map(|trouble| trouble.since)
    }
}

impl Operation<'_> {
    /// A conflict, or an error in the user's SQL, shows that the backend works.
    pub(crate) fn end(mut self, error: Option<&StorageError>) {
        use StorageError::{
            Failed, NoAtomicCalls, NoList, NoReminders, NoSql, NoStorage, NoTurns, NotSaved, Unavailable,
        };
        self.outcome = match error {
            Some(Unavailable(text) | NotSaved(text) | Failed(text)) => {
                lock(&self.operations.condition).last_error = Some((Instant::now(), super::truncated(text)));
                Some(Outcome::Failed)
            }
            Some(NoStorage | NoTurns | NoAtomicCalls | NoReminders | NoList | NoSql) => None,
            _ => Some(Outcome::Ok),
        };
    }
}

impl Drop for Operation<'_> {
    fn drop(&mut self) {
        let Operations { counts, in_flight, peak_latency, .. } = self.operations;
        if let Some(outcome) = self.outcome {
            counts.count(outcome);
            let latency = self.begun.elapsed();
            counts.time(latency, 1);
            if outcome == Outcome::Ok && milliseconds(latency) > peak_latency.load(Relaxed) {
                peak_latency.fetch_max(milliseconds(latency), Relaxed);
            }
        }
        in_flight.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Calls `each` in every tick, and returns whether the reads and the writes are down afterwards.
    fn after_ticks(monitor: &StorageMonitor, ticks: u32, each: impl Fn()) -> [bool; 2] {
        for _ in 0..ticks {
            each();
            monitor.tick(Instant::now());
        }
        [&monitor.reads, &monitor.writes].map(|operations| operations.report().down_since.is_some())
    }

    fn fail(operations: &Operations) {
        operations.begin().end(Some(&StorageError::Unavailable("connection refused".into())));
    }

    #[test]
    fn outage_needs_repeated_failures_and_ends_with_a_read() {
        let monitor = StorageMonitor::default();
        let fail_both = || [&monitor.reads, &monitor.writes].into_iter().for_each(fail);
        assert_eq!(after_ticks(&monitor, OUTAGE_TICKS - 1, fail_both), [false, false]);
        assert_eq!(after_ticks(&monitor, 1, fail_both), [true, true]);
        assert_eq!(after_ticks(&monitor, 9, || monitor.reads.begin().end(Some(&StorageError::NoTurns))), [true, true]);
        assert_eq!(monitor.report(None).reads.error.unwrap(), "connection refused");
        assert_eq!(after_ticks(&monitor, 1, || monitor.reads.begin().end(None)), [false, false]);
    }

    #[test]
    fn hanging_writes_are_an_outage_although_reads_work() {
        let monitor = StorageMonitor::default();
        let hanging = monitor.writes.begin();
        let read = || monitor.reads.begin().end(None);
        assert_eq!(after_ticks(&monitor, OUTAGE_TICKS - 1, read), [false, false]);
        assert_eq!(after_ticks(&monitor, 1, read), [false, true]);
        drop(hanging);
        assert_eq!(after_ticks(&monitor, IDLE_TICKS - 1, read), [false, true]);
        assert_eq!(after_ticks(&monitor, 1, read), [false, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn slowness_follows_the_median_and_keeps_its_start() {
        let monitor = StorageMonitor::default();
        let start = Instant::now();
        let window = async |latencies: &[u64]| {
            let start = Instant::now();
            for latency in latencies {
                let read = monitor.reads.begin();
                tokio::time::advance(Duration::from_millis(*latency)).await;
                read.end(None);
            }
            monitor.rotate(start);
            lock(&monitor.reads.condition).slow_since
        };
        assert_eq!(window(&[400, 1, 400]).await, Some(start));
        assert_eq!(window(&[400]).await, Some(start));
        assert_eq!(window(&[1, 9_000, 1]).await, None);
        assert_eq!(window(&[9_000]).await, None);
    }
}
