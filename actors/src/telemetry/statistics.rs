//! The statistics that a node keeps for [reports](crate::system::admin::report), in bounded memory.

mod admission;
mod by_method;
mod calls;
mod dropped;
mod event_log;
mod failures;
mod histogram;
mod history;
mod links;
mod live;
mod memory;
mod running;
mod served;
mod storage;
mod top;

use std::collections::VecDeque;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use gristmill_core::placement::Rendezvous;
use tokio::time::{Instant, sleep};

pub use self::admission::{AdmissionQueue, AdmissionReport};
use self::by_method::ByMethod;
pub(crate) use self::calls::{Calls, KindCounters};
pub(crate) use self::dropped::DroppedCalls;
pub(crate) use self::event_log::EventLog;
pub use self::event_log::{Level, Note, Subject};
pub use self::failures::Failure;
pub(crate) use self::failures::Failures;
pub use self::histogram::{CallCounts, Minute};
pub use self::links::BrokenLink;
pub use self::live::{LiveCounts, TickCounts};
pub use self::memory::MemoryReport;
pub use self::running::{BETWEEN_STEPS, RunningCall};
pub(crate) use self::running::{LONG_RUNNING, LongRunning, Registration, RunningWork};
pub use self::served::MethodCalls;
pub(crate) use self::served::{Begun, KindSlot, Served};
pub(crate) use self::storage::{Operations, StorageMonitor};
pub use self::storage::{OperationsReport, StorageReport, Withdrawal};
pub use self::top::{HotGrain, SlowCall};
use super::metrics::SharedCounter;
use crate::runtime::clock::{milliseconds, since_1970};
use crate::runtime::sync::lock;

/// The period of the timer whose lateness reveals a stall. A stall may be longer than measured by up to this much.
const TICK: Duration = Duration::from_millis(250);

/// The statistics of methods, grains and storage cover the current window of this length, and the previous one.
const WINDOW: Duration = Duration::from_secs(5);

/// The shortest stall that is counted.
const STALL_THRESHOLD: Duration = Duration::from_millis(100);

/// The shortest stall that is logged. It is long enough to miss a probe.
const LOGGED_STALL_THRESHOLD: Duration = Duration::from_millis(500);

/// The number of topologies kept to report a grain's previous owners.
pub(crate) const MAX_VIEWS: usize = 16;

/// The number of characters kept of a text that comes from users or peers.
const MAX_TEXT_CHARS: usize = 500;

/// How long a job that has ended after diverging is reported, in milliseconds. Nothing else shows it.
const DIVERGED_JOB_RETENTION: u64 = 60 * 60_000;

/// The same for an unhandled error. It spans the backoff of a singleton, and the time until an invalid write-behind
/// state is reported for its age.
const UNHANDLED_ERROR_RETENTION: u64 = 60_000;

/// The same for a timer that lags. It spans several observations of that timer.
const LAGGING_TIMER_RETENTION: u64 = 60_000;

/// Shared by all instances of a node.
#[derive(Debug, Default)]
pub(crate) struct Statistics {
    /// The calls that the admission controller has shed.
    pub(crate) shed_calls: AtomicU64,
    /// The calls that were shed because the member was short of CPU.
    pub(crate) cpu_shed_calls: AtomicU64,
    pub(crate) dropped_calls: DroppedCalls,
    /// Identifies this run of the node, so that readers know which reports are comparable.
    pub(crate) run: OnceLock<u64>,
    /// The number of grains that the last drain stopped forcibly.
    pub(crate) cut_off: AtomicU64,
    /// Such a loss often ends the instance, before a scrape could see a counter of its own.
    pub(crate) lost_unsaved_states: SharedCounter,
    pub(crate) lost_memory_states: SharedCounter,
    pub(crate) lost_moved_states: SharedCounter,
    pub(crate) failed_deactivations: SharedCounter,
    pub(crate) lost_messages: SharedCounter,
    pub(crate) missed_topic_messages: SharedCounter,
    pub(crate) unhandled_errors: SharedCounter,
    pub(crate) calls: Calls,
    pub(crate) served: Served,
    pub(crate) running: LongRunning,
    windows: Mutex<Option<Windows>>,
    pub(crate) failures: Failures,
    pub(crate) diverged_jobs: ByMethod<DIVERGED_JOB_RETENTION>,
    pub(crate) unhandled: ByMethod<UNHANDLED_ERROR_RETENTION>,
    pub(crate) lagging_timers: ByMethod<LAGGING_TIMER_RETENTION>,
    /// `None` without a memory budget.
    pub(crate) memory: Mutex<Option<MemoryReport>>,
    /// The resident memory of the process at the first check of that budget.
    pub(crate) initial_resident: OnceLock<usize>,
    pub(crate) pauses: Mutex<Pauses>,
    /// The most recent topologies with their start times, oldest first.
    pub(crate) views: Mutex<VecDeque<(u64, Arc<Rendezvous>)>>,
}

/// The start times of the last two windows.
#[derive(Debug, Clone, Copy)]
struct Windows {
    previous: Instant,
    current: Instant,
}

/// The stalls of a node: periods of at least 100 ms in which it did not run.
///
/// A node stalls when its process is suspended, throttled or swapped out, or when all its threads are busy.
#[doc(alias = "stalls")]
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
#[non_exhaustive]
pub struct Pauses {
    /// The number of stalls.
    #[prost(uint64, tag = "1")]
    pub count: u64,
    /// Their total duration, in milliseconds.
    #[prost(uint64, tag = "2")]
    pub total: u64,
    /// The duration of the last stall, in milliseconds.
    #[prost(uint64, tag = "3")]
    pub last: u64,
    /// The end of the last stall, in milliseconds since the Unix epoch.
    #[prost(uint64, tag = "4")]
    pub at: u64,
}

impl Statistics {
    pub(crate) fn add_view(&self, view: &Arc<Rendezvous>) {
        let mut views = lock(&self.views);
        if views.back().is_none_or(|(_, last)| last.topology().hash() != view.topology().hash()) {
            push_bounded(&mut views, MAX_VIEWS, (time_of_day(), Arc::clone(view)));
        }
    }

    /// The time that the previous window and the current one cover.
    pub(crate) fn window(&self) -> Duration {
        lock(&self.windows).map_or(Duration::ZERO, |windows| windows.previous.elapsed())
    }

    /// Detects stalls and rolls over the windows and the per-minute counts, until it is dropped.
    pub(crate) async fn run_timer(&self, log: &EventLog, storage: Option<&StorageMonitor>) {
        loop {
            let now = time_of_day();
            self.calls.end_minute(now);
            self.served.end_minute(now);
            let before = Instant::now();
            self.tick(before, storage);
            sleep(TICK).await;
            let stall = before.elapsed().saturating_sub(TICK);
            if stall >= STALL_THRESHOLD {
                let mut pauses = lock(&self.pauses);
                let last = milliseconds(stall);
                *pauses = Pauses { count: pauses.count + 1, total: pauses.total + last, last, at: time_of_day() };
            }
            if stall >= LOGGED_STALL_THRESHOLD {
                let text = format!("stalled for {:.1} s", stall.as_secs_f64());
                log.add(Note::new(Subject::Members, Level::Warning, text, "its timers fired late"));
            }
        }
    }

    fn tick(&self, now: Instant, storage: Option<&StorageMonitor>) {
        // Lock order: `windows`, then one lock of `served` or `storage` at a time.
        let mut windows = lock(&self.windows);
        let current = windows.get_or_insert(Windows { previous: now, current: now }).current;
        self.served.tick();
        if let Some(storage) = storage {
            storage.tick(now);
        }

        if now - current >= WINDOW {
            *windows = Some(Windows { previous: current, current: now });
            self.served.rotate();
            if let Some(storage) = storage {
                storage.rotate(current);
            }
        }
    }
}

/// Returns the wall-clock time in milliseconds since the Unix epoch.
pub(crate) fn time_of_day() -> u64 {
    milliseconds(since_1970())
}

fn push_bounded<T>(list: &mut VecDeque<T>, limit: usize, newest: T) {
    if list.len() >= limit {
        list.pop_front();
    }
    list.push_back(newest);
}

pub(crate) fn truncated(text: impl ToString) -> String {
    let text = text.to_string();
    text.char_indices().nth(MAX_TEXT_CHARS).map(|(end, _)| format!("{}…", text.split_at(end).0)).unwrap_or(text)
}
