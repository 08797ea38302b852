//! The calls that have been running for a while, and the running steps of jobs.
//!
//! Most calls end too soon to be registered: that is done by whatever finds one still running.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill_messages::ClusterIdentity;
use tokio::time::Instant;

use crate::runtime::clock::milliseconds;
use crate::runtime::sync::lock;

/// No call or step is reported before it has run for this long.
pub(crate) const LONG_RUNNING: Duration = Duration::from_secs(1);

/// The name of the step under which a job is listed while it is in no step, update or wait.
pub const BETWEEN_STEPS: &str = "(between steps)";

/// The number of calls in a report, and likewise of steps.
const REPORTED: usize = 10;

/// Ordered by start. It has no more entries than there are tasks that run grain code.
type Table = Arc<Mutex<BTreeMap<CallKey, RunningCall>>>;

/// Sorts the oldest call first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CallKey {
    since: Instant,
    id: u64,
}

#[derive(Debug, Default)]
pub(crate) struct LongRunning {
    calls: Table,
    /// Kept separately, because long steps are routine and would hide a stuck call.
    steps: Table,
    next_id: AtomicU64,
}

/// Keeps a call or a step registered until it is dropped.
#[derive(Debug)]
pub(crate) struct Registration {
    table: Table,
    key: CallKey,
    /// Its entry while that is not in the table.
    paused: Option<Box<RunningCall>>,
}

/// A call or a step that has not ended.
#[derive(Clone, PartialEq, prost::Message)]
#[allow(missing_docs)]
pub struct RunningCall {
    #[prost(message, required, tag = "1")]
    pub grain: ClusterIdentity,
    #[prost(string, tag = "2")]
    pub method: String,
    /// Set if the method is a job.
    #[prost(string, optional, tag = "3")]
    pub step: Option<String>,
    /// How long it has been running.
    #[prost(uint64, tag = "4")]
    pub milliseconds: u64,
    /// The method is a read of a struct grain, for which no other call waits.
    #[prost(bool, tag = "5")]
    pub is_read: bool,
}

/// The kind of code that is running.
#[derive(Debug, Clone, Copy)]
#[cfg_attr(not(feature = "serde"), allow(dead_code))] // only struct grains have reads and jobs
pub(crate) enum RunningWork<'a> {
    Turn,
    Read,
    Step(&'a str),
}

impl RunningCall {
    pub(crate) fn new(grain: &ClusterIdentity, method: &str, work: RunningWork<'_>, since: Instant) -> Self {
        let step = if let RunningWork::Step(name) = work { Some(super::truncated(name)) } else { None };
        let method = super::truncated(method);
        let is_read = matches!(work, RunningWork::Read);
        Self { grain: grain.clone(), method, step, milliseconds: milliseconds(since.elapsed()), is_read }
    }
}

impl LongRunning {
    pub(crate) fn register(
        &self,
        grain: &ClusterIdentity,
        method: &str,
        work: RunningWork<'_>,
        since: Instant,
    ) -> Registration {
        let table = if matches!(work, RunningWork::Step(_)) { &self.steps } else { &self.calls };
        let key = CallKey { since, id: self.next_id.fetch_add(1, Ordering::Relaxed) };
        let call = RunningCall::new(grain, method, work, since);
        lock(table).insert(key, call);
        Registration { table: Arc::clone(table), key, paused: None }
    }

    /// The oldest calls and the oldest steps.
    pub(crate) fn oldest(&self) -> Vec<RunningCall> {
        let mut oldest = Vec::new();
        for table in [&self.calls, &self.steps] {
            for (key, call) in lock(table).iter().take(REPORTED) {
                let elapsed = key.since.elapsed();
                if elapsed >= LONG_RUNNING {
                    oldest.push(RunningCall { milliseconds: milliseconds(elapsed), ..call.clone() });
                }
            }
        }
        oldest
    }
}

#[cfg_attr(not(feature = "serde"), allow(dead_code))] // only struct grains have jobs
impl Registration {
    /// Leaves the call out of reports until it is restarted.
    pub(crate) fn pause(&mut self) {
        if self.paused.is_none() {
            self.paused = lock(&self.table).remove(&self.key).map(Box::new);
        }
    }

    /// Registers a paused call as if it began now.
    pub(crate) fn restart(&mut self) {
        if let Some(call) = self.paused.take() {
            self.key.since = Instant::now();
            lock(&self.table).insert(self.key, *call);
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        lock(&self.table).remove(&self.key);
    }
}
