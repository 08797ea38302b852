//! A custom backend with a model of its speed. It knows nothing of deadlines or priorities.

use std::collections::{HashSet, VecDeque};
use std::future::pending;
use std::slice;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use gristmill::{ClusterIdentity, Commit, MemoryStorage, NewState, StateChange, StorageError};
use gristmill_testkit::storage::{FaultyStorage, StorageOperation};
use tokio::time::{Instant, sleep_until};

use super::grains::Worker;

/// The keyed changes that [`LIMITED`] stores in a second. Each writes a record and a reply.
pub(super) const CAPACITY: f64 = 100.0;

pub(super) const LIMITED: Model = Model::Fifo { per_row: Duration::from_millis(5) };

/// It loads about 170 grains in a second.
pub(super) const SLOW_LOADS: Model = Model::Fifo { per_row: Duration::from_millis(60) };

const READS_PER_ROW: u32 = 20;

#[derive(Debug, Clone, Copy)]
pub(super) enum Model {
    /// One operation at a time. Each written row or record has a cost, so group commit does not evade the limit.
    Fifo { per_row: Duration },
    /// Each operation takes this long, with unlimited parallelism.
    Distant(Duration),
    /// Two connections commit batches of any size, each of which takes this long. Reads are free.
    Batches(Duration),
}

#[derive(Clone)]
pub(super) struct Database(Arc<Mutex<State>>);

/// What members have asked of the database.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Usage {
    /// Excludes the records of the cluster itself.
    pub(super) transactions: u32,
    /// The elapsed service time in [`Model::Fifo`].
    pub(super) busy: Duration,
}

struct State {
    model: Model,
    free_at: Instant,
    /// When the last two batches begin.
    batches: VecDeque<Instant>,
    down_until: Instant,
    hangs: fn(u32) -> bool,
    usage: Usage,
    stored: HashSet<ClusterIdentity>,
    loaded_workers: HashSet<String>,
    done_workers: HashSet<String>,
}

impl Database {
    pub(super) fn new(model: Model) -> Self {
        Self(Arc::new(Mutex::new(State {
            model,
            free_at: Instant::now(),
            batches: VecDeque::new(),
            down_until: Instant::now(),
            hangs: |_| false,
            usage: Usage::default(),
            stored: HashSet::new(),
            loaded_workers: HashSet::new(),
            done_workers: HashSet::new(),
        })))
    }

    pub(super) fn storage(&self) -> FaultyStorage {
        let storage = FaultyStorage::new(MemoryStorage::new());
        let database = self.clone();
        storage.before(move |operation| {
            let mut state = database.state();
            let end = if Instant::now() < state.down_until {
                Err(StorageError::Unavailable("the database is down".into()))
            } else {
                Ok(state.submit(&operation))
            };
            async move {
                let Some(end) = end? else { return pending().await };
                sleep_until(end).await;
                Ok(())
            }
        });
        let database = self.clone();
        storage.after(move |operation| {
            database.state().record_stored(&operation);
            async { Ok(()) }
        });
        storage
    }

    /// New operations wait for this time, as in a failover.
    pub(super) fn pause(&self, duration: Duration) {
        let mut state = self.state();
        state.free_at = state.free_at.max(Instant::now()) + duration;
    }

    /// New operations fail for this time.
    pub(super) fn refuse(&self, duration: Duration) {
        self.state().down_until = Instant::now() + duration;
    }

    /// The commits of the grains with these numbers never end, and use no capacity.
    pub(super) fn hang(&self, grains: fn(u32) -> bool) {
        self.state().hangs = grains;
    }

    /// Resets [`usage`](Self::usage) and [`loaded`](Self::loaded).
    pub(super) fn begin_measurement(&self) {
        let mut state = self.state();
        state.usage = Usage { transactions: 0, busy: state.backlog() };
        state.loaded_workers.clear();
    }

    pub(super) fn usage(&self) -> Usage {
        let state = self.state();
        Usage { busy: state.usage.busy.saturating_sub(state.backlog()), ..state.usage }
    }

    /// The number of workers whose activation has begun.
    pub(super) fn loaded(&self) -> u32 {
        self.state().loaded_workers.len() as u32
    }

    /// The number of workers that have committed their work.
    pub(super) fn done(&self) -> u32 {
        self.state().done_workers.len() as u32
    }

    pub(super) fn has_state(&self, grain: &ClusterIdentity) -> bool {
        self.state().stored.contains(grain)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }
}

impl State {
    fn backlog(&self) -> Duration {
        self.free_at - Instant::now()
    }

    /// Returns when the operation ends, unless it hangs.
    fn submit(&mut self, operation: &StorageOperation) -> Option<Instant> {
        if changes(operation).any(|change| change.grain.identity.parse().is_ok_and(self.hangs)) {
            return None;
        }
        if let StorageOperation::Load(grain) = operation
            && grain.kind == "worker"
        {
            self.loaded_workers.insert(grain.identity.clone());
        }
        if let StorageOperation::Other { method: "replace_reminder", .. } = operation {
            return Some(self.reserve(2));
        }
        let rows = changes(operation).count() + commits(operation).iter().map(|it| it.rows.len()).sum::<usize>();
        if rows > 0 && changes(operation).all(|change| change.grain.kind != "gristmill") {
            self.usage.transactions += 1;
        }
        Some(self.reserve(rows as u32))
    }

    fn reserve(&mut self, rows: u32) -> Instant {
        let earliest = self.free_at.max(Instant::now());
        match self.model {
            Model::Fifo { per_row } => {
                let cost = if rows == 0 { per_row / READS_PER_ROW } else { per_row * rows };
                self.usage.busy += cost;
                self.free_at = earliest + cost;
                self.free_at
            }
            Model::Distant(latency) => earliest + latency,
            Model::Batches(_) if rows == 0 => earliest,
            Model::Batches(latency) => self.join_batch(earliest, latency) + latency,
        }
    }

    /// Returns when the batch begins.
    fn join_batch(&mut self, earliest: Instant, latency: Duration) -> Instant {
        if let Some(waiting) = self.batches.back().filter(|begin| **begin > earliest) {
            return *waiting;
        }
        let predecessor = if self.batches.len() == 2 { self.batches.pop_front() } else { None };
        let begin = predecessor.map_or(earliest, |begin| earliest.max(begin + latency));
        self.batches.push_back(begin);
        begin
    }

    fn record_stored(&mut self, operation: &StorageOperation) {
        for change in changes(operation) {
            let NewState::Record(record) = &change.new else { continue };
            if !record.data.is_empty() {
                self.stored.insert(change.grain.clone());
            }
            if change.grain.kind == "worker"
                && serde_json::from_slice(&record.data).is_ok_and(|worker: Worker| worker.is_done)
            {
                self.done_workers.insert(change.grain.identity.clone());
            }
        }
    }
}

fn commits(operation: &StorageOperation) -> &[Commit] {
    match operation {
        StorageOperation::Commit(commit) => slice::from_ref(commit),
        StorageOperation::CommitAll(commits) => commits,
        _ => &[],
    }
}

fn changes(operation: &StorageOperation) -> impl Iterator<Item = &StateChange> {
    commits(operation).iter().filter_map(|commit| commit.state.as_ref())
}
