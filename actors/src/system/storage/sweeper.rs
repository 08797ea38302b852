//! Runs a [`Sweeper`] and the [`Upkeep`]s for each slot that this member owns.

use std::collections::{BTreeMap, VecDeque};
use std::mem::replace;
use std::panic::resume_unwind;
use std::time::Duration;

use gristmill_core::Outbox;
use gristmill_core::transaction::{CallEvent, Census, Due, Job, Request, Response, Sweeper, Upkeep, Write, keys};
use gristmill_messages::{ClusterIdentity, logging};
use gristmill_storage::internal::{milliseconds, random, random_range};
use gristmill_storage::{Commit, StorageError};
use gristmill_transport::watch;
use tokio::task::{JoinError, JoinSet};
use tokio::time::sleep;

use crate::call::reserved::SWEEPER_KIND;
use crate::node::context::ClusterContext;
use crate::node::store::Store;
use crate::persistence::effects::{report, wake};
use crate::runtime::clock::wall_clock;
use crate::runtime::hash::HashSet;
use crate::runtime::sync::lock;
use crate::telemetry::CountedCalls;

/// The longest interval between two ticks. The actual one is random, so that members do not poll at the same time.
const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of wakes in flight. It is large, since grains that cannot activate must not delay the others.
const MAX_WAKES: usize = 10_000;

type MachineHandler<M> = fn(&mut M, u64, Response, &mut Outbox<Request, CallEvent>);

/// Sweeps for as long as the node runs. Returns if the storage backend does not support transactions.
pub(crate) async fn sweep(cluster: ClusterContext, storage: Store) {
    let runner = || SlotRunner::new(&cluster, &storage);
    let upkeep = |job, slot| Upkeep::new(job, slot, random());
    let oldest_counted = watch::Sender::new(None);

    let wakes = runner().run(
        |slot| [Sweeper::new(slot)],
        Sweeper::handle,
        |slots| publish_wait(&cluster, slots, *oldest_counted.borrow()),
    );
    let calls = runner().run(
        |slot| Job::CALLS.map(|job| upkeep(job, slot)),
        Upkeep::handle,
        |slots| publish_counts(&cluster, slots, &oldest_counted),
    );
    let retention = milliseconds(cluster.instance().config.idempotency_retention);
    let answers = runner().run(|slot| [upkeep(Job::Answers { retention }, slot)], Upkeep::handle, |_| {});
    tokio::join!(wakes, calls, answers);
}

/// Publishes how long the oldest call has waited, among those that the sweepers and the last count have seen.
fn publish_wait(cluster: &ClusterContext, slots: &BTreeMap<u8, [Sweeper; 1]>, oldest_counted: Option<u64>) {
    let oldest = slots.values().flatten().filter_map(Sweeper::oldest).chain(oldest_counted).min();
    let wait = oldest.map_or(0, |since| wall_clock().saturating_sub(since));
    cluster.instance().telemetry.metrics.stored_calls_wait.set(Duration::from_millis(wait));
}

fn publish_counts(
    cluster: &ClusterContext,
    slots: &BTreeMap<u8, [Upkeep; Job::CALLS.len()]>,
    oldest_counted: &watch::Sender<Option<u64>>,
) {
    let censuses = || slots.values().flatten().map(Upkeep::census);
    let sum = |count: fn(Census) -> u64| censuses().map(count).sum();

    let telemetry = &cluster.instance().telemetry;
    telemetry.metrics.durable_calls_waiting.set(sum(|census| census.waiting));
    telemetry.metrics.durable_calls_failing.set(sum(|census| census.failing));
    telemetry.metrics.durable_calls_scheduled.set(sum(|census| census.scheduled));
    telemetry.metrics.durable_calls_refused.set(sum(|census| census.refused));
    oldest_counted.send_replace(censuses().filter_map(|census| census.oldest).min());
    *lock(&telemetry.durable_calls) = summarize(slots);
}

fn summarize(slots: &BTreeMap<u8, [Upkeep; Job::CALLS.len()]>) -> CountedCalls {
    let mut all = CountedCalls::default();
    for (slot, tables) in slots {
        let mut is_counted = true;
        for (summary, counted_at) in tables.iter().map(Upkeep::summary) {
            all.summary.merge(summary);
            is_counted &= counted_at.is_some();
        }
        if is_counted {
            all.slots |= 1 << slot;
        }
        all.at = tables.iter().filter_map(Upkeep::uncounted_since).chain(all.at).min();
    }
    all
}

/// Runs state machines sequentially, so that it needs only one database connection.
struct SlotRunner<'a> {
    cluster: &'a ClusterContext,
    storage: &'a Store,
    wakes: JoinSet<WakeTarget>,
    /// The wakes in flight.
    woken: HashSet<WakeTarget>,
    is_failing: bool,
}

/// The inbox or the schedule of a grain.
#[derive(Clone, PartialEq, Eq, Hash)]
struct WakeTarget {
    grain: ClusterIdentity,
    is_inbox: bool,
}

impl<'a> SlotRunner<'a> {
    fn new(cluster: &'a ClusterContext, storage: &'a Store) -> Self {
        Self { cluster, storage, wakes: JoinSet::new(), woken: HashSet::default(), is_failing: false }
    }

    /// Keeps state machines for each slot that this member owns, and calls `publish` after each round of ticks.
    async fn run<M, const N: usize>(
        mut self,
        new: impl Fn(u8) -> [M; N],
        handle: MachineHandler<M>,
        publish: impl Fn(&BTreeMap<u8, [M; N]>),
    ) {
        let mut machines = BTreeMap::new();
        loop {
            for slot in 0..keys::SLOTS {
                let owner = self.cluster.owner((SWEEPER_KIND, slot.to_string()));
                if owner.is_none_or(|owner| owner.id != self.cluster.id()) {
                    machines.remove(&slot);
                    continue;
                }
                for machine in machines.entry(slot).or_insert_with(|| new(slot)) {
                    if self.tick(machine, handle).await.is_none() {
                        return;
                    }
                }
            }
            publish(&machines);
            let pause = random_range(TICK_INTERVAL / 2..=TICK_INTERVAL);
            sleep(pause).await;
        }
    }

    /// Returns `None` if the storage backend does not support transactions.
    async fn tick<M>(&mut self, machine: &mut M, handle: MachineHandler<M>) -> Option<()> {
        let mut responses = VecDeque::from([Response::Tick(self.storage.append_horizon())]);
        let mut out = Outbox::new();
        while let Some(response) = responses.pop_front() {
            handle(machine, wall_clock(), response, &mut out);
            for event in out.drain_events() {
                report(self.cluster.instance(), event);
            }
            for request in out.drain_effects() {
                let Some(response) = self.perform(request).await else { continue };
                match &response {
                    Err(StorageError::NoTurns) => {
                        lock(&self.cluster.instance().telemetry.durable_calls).slots = CountedCalls::ALL_SLOTS;
                        return None;
                    }
                    // A stale write means that a grain or another member wrote first.
                    Ok(_) | Err(StorageError::StaleWriter) => self.is_failing = false,
                    Err(error) if !replace(&mut self.is_failing, true) => {
                        logging::warn!(%error, "durable calls are not swept until the storage backend responds");
                    }
                    Err(_) => {}
                }
                responses.push_back(response.unwrap_or(Response::Failed));
            }
        }
        Some(())
    }

    /// Returns `None` for a wake, which has no response.
    async fn perform(&mut self, request: Request) -> Option<Result<Response, StorageError>> {
        let response = match request {
            Request::Wake(grain, due) => {
                self.wake(grain, due).await;
                return None;
            }
            Request::Scan(ranges, limit) => self.storage.first_rows_of_each(ranges, limit).await.map(Response::Scanned),
            Request::ScanIndex(scan) => {
                let rows = self.storage.scan_index(&scan).await;
                rows.map(|rows| rows.map_or(Response::NoIndex, Response::Scanned))
            }
            Request::Load(record) => self.storage.load(&record).await.map(Response::Loaded),
            Request::Commit(Write { state, rows, .. }) => {
                let commit = Commit::new(state, rows);
                self.storage.commit(&commit).await.map(|()| Response::Committed)
            }
        };
        Some(response)
    }

    fn finish(&mut self, woken: Result<WakeTarget, JoinError>) {
        match woken.map_err(JoinError::try_into_panic) {
            Ok(woken) => {
                self.woken.remove(&woken);
            }
            Err(Ok(panic)) => resume_unwind(panic),
            // The runtime is shutting down.
            Err(Err(_)) => {}
        }
    }

    async fn wake(&mut self, grain: ClusterIdentity, due: Due) {
        while let Some(woken) = self.wakes.try_join_next() {
            self.finish(woken);
        }
        let target = WakeTarget { grain, is_inbox: due.calls.is_empty() };
        if !self.woken.insert(target.clone()) {
            return;
        }
        if self.wakes.len() >= MAX_WAKES
            && let Some(woken) = self.wakes.join_next().await
        {
            self.finish(woken);
        }
        let cluster = self.cluster.clone();
        self.wakes.spawn(async move {
            wake(cluster, target.grain.clone(), &due).await;
            target
        });
    }
}
