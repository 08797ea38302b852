//! A database whose latency and capacity are independent.
//!
//! One server takes the operations of all members in the order of their arrival, and needs a fixed time for each row.
//! The latency follows, and uses no capacity. So does the time of a slow commit, a slow query or a lock.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use gristmill_testkit::internal::{DatabaseModel, Host, Operation};
use rand::SeedableRng as _;
use rand::rngs::Xoshiro256PlusPlus;

use crate::scenario::{Fault, FaultKind, Speed};

/// The name of a grain whose row can be locked begins with this.
pub(crate) const LOCKED: &str = "locked";

/// The connections of each member for queries, and for batches of commits.
pub(crate) const QUERY_CONNECTIONS: usize = 8;
const COMMIT_CONNECTIONS: usize = 7;
const MAX_BATCH: usize = 64;

/// The PostgreSQL backend sends another batch once the last one has been in flight for this long, or if it is full.
const BATCH_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone)]
pub(crate) struct Database(Arc<Mutex<State>>);

/// The work of the database in one second.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Usage {
    pub(crate) operations: u32,
    pub(crate) busy: Duration,
}

struct State {
    speed: Speed,
    random: Xoshiro256PlusPlus,
    /// Empty until the load begins.
    faults: Vec<Fault>,
    origin: Duration,
    free_at: Duration,
    /// The operations that the server has taken, by the time at which they end.
    running: BTreeMap<Duration, Vec<Operation>>,
    members: BTreeMap<Host, Connections>,
    usage: BTreeMap<u64, Usage>,
}

#[derive(Default)]
struct Connections {
    /// When each becomes free.
    queries: [Duration; QUERY_CONNECTIONS],
    commits: [Duration; COMMIT_CONNECTIONS],
    next_batch: Vec<Operation>,
    next_batch_from: Duration,
}

impl Database {
    pub(crate) fn new(speed: Speed, seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            speed,
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
            faults: Vec::new(),
            origin: Duration::ZERO,
            free_at: Duration::ZERO,
            running: BTreeMap::new(),
            members: BTreeMap::new(),
            usage: BTreeMap::new(),
        })))
    }

    pub(crate) fn begin_load(&self, now: Duration, faults: &[Fault]) {
        let mut state = self.state();
        state.origin = now;
        state.faults = faults.to_vec();
        state.usage.clear();
    }

    /// For each second since the start of the load.
    pub(crate) fn usage(&self, seconds: u64) -> Vec<Usage> {
        let state = self.state();
        (0..seconds).map(|second| state.usage.get(&second).copied().unwrap_or_default()).collect()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }
}

impl DatabaseModel for Database {
    fn submit(&mut self, now: Duration, operation: Operation) {
        self.state().submit(now, operation);
    }

    fn pop_served(&mut self, now: Duration) -> Option<Operation> {
        let mut state = self.state();
        state.send_batches(now);
        let mut first = state.running.first_entry().filter(|first| *first.key() <= now)?;
        let operation = first.get_mut().remove(0);
        if first.get().is_empty() {
            first.remove();
        }
        Some(operation)
    }

    fn next_due(&self) -> Duration {
        let state = self.state();
        let batches = state.members.values().filter_map(Connections::next_batch_due);
        batches.chain(state.running.keys().next().copied()).min().unwrap_or(Duration::MAX)
    }
}

impl State {
    fn submit(&mut self, now: Duration, operation: Operation) {
        self.usage_at(now).operations += 1;
        let end = if operation.is_query() {
            self.query(now, operation.host())
        } else if rows(&operation) == 0 {
            self.read(now)
        } else if let Some(end) = self.end_of_row_lock(now, &operation) {
            end
        } else if self.speed.has_batches {
            return self.members.entry(operation.host()).or_default().next_batch.push(operation);
        } else {
            self.commit(now, rows(&operation))
        };
        self.running.entry(end).or_default().push(operation);
    }

    fn send_batches(&mut self, now: Duration) {
        let is_due = |connections: &Connections| connections.next_batch_due().is_some_and(|due| due <= now);
        while let Some((&host, connections)) = self.members.iter_mut().find(|(_, connections)| is_due(connections)) {
            let size = connections.next_batch.len().min(MAX_BATCH);
            let batch = Vec::from_iter(connections.next_batch.drain(..size));
            let end = self.commit(now, batch.iter().map(rows).sum());
            self.running.entry(end).or_default().extend(batch);

            let connections = self.members.get_mut(&host).unwrap();
            *connections.commits.iter_mut().min().unwrap() = end;
            connections.next_batch_from = end.min(now + BATCH_INTERVAL);
        }
    }

    fn read(&mut self, now: Duration) -> Duration {
        self.serve(now, self.speed.row_time() / self.speed.reads_per_row)
    }

    fn commit(&mut self, now: Duration, rows: u32) -> Duration {
        let mut end = self.serve(now, self.speed.row_time() * rows);
        for (kind, period) in self.faults_at(now) {
            match kind {
                FaultKind::Stall => end = end.max(period.end),
                FaultKind::SlowCommits(delay) => end += delay.draw(now - period.start, &mut self.random),
                _ => {}
            }
        }
        end
    }

    fn query(&mut self, now: Duration, host: Host) -> Duration {
        let time = self.read(now) - now;
        let free_at = *self.members.entry(host).or_default().queries.iter().min().unwrap();
        let begin = now.max(free_at);
        let mut end = begin + time;
        for (kind, period) in self.faults_at(begin) {
            match kind {
                FaultKind::LockedTable(_) => end = end.max(period.end),
                FaultKind::SlowQueries { time, .. } => end += time,
                _ => {}
            }
        }
        *self.members.entry(host).or_default().queries.iter_mut().min().unwrap() = end;
        end
    }

    fn end_of_row_lock(&self, now: Duration, operation: &Operation) -> Option<Duration> {
        let mut grains = operation.commits().filter_map(|commit| commit.state.as_ref()).map(|state| &state.grain);
        let (_, period) = self.faults_at(now).into_iter().find(|(kind, _)| matches!(kind, FaultKind::LockedRows(_)))?;
        grains.any(|grain| grain.identity.starts_with(LOCKED)).then_some(period.end)
    }

    /// Returns when the answer arrives.
    fn serve(&mut self, now: Duration, time: Duration) -> Duration {
        let begin = self.free_at.max(now);
        let factor = |(kind, _)| if let FaultKind::LowCapacity(factor) = kind { factor } else { 1 };
        let time = time * self.faults_at(begin).into_iter().map(factor).product();
        self.usage_at(begin).busy += time;
        self.free_at = begin + time;
        self.free_at + self.speed.latency
    }

    /// The faults that are in effect, each with its period.
    fn faults_at(&self, time: Duration) -> Vec<(FaultKind, Range<Duration>)> {
        let current = self.faults.iter().filter(|fault| fault.period.contains(&(time - self.origin)));
        current.map(|fault| (fault.kind, self.origin + fault.period.start..self.origin + fault.period.end)).collect()
    }

    fn usage_at(&mut self, time: Duration) -> &mut Usage {
        self.usage.entry((time - self.origin).as_secs()).or_default()
    }
}

impl Connections {
    fn next_batch_due(&self) -> Option<Duration> {
        let free_at = *self.commits.iter().min()?;
        match self.next_batch.len() {
            0 => None,
            MAX_BATCH.. => Some(free_at),
            _ => Some(free_at.max(self.next_batch_from)),
        }
    }
}

fn rows(operation: &Operation) -> u32 {
    let of_commits = operation.commits().map(|commit| usize::from(commit.state.is_some()) + commit.rows.len());
    of_commits.sum::<usize>() as u32
}
