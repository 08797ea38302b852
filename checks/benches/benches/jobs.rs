//! Jobs of ten trivial steps, on a member that stores them in PostgreSQL with `fsync`.
//!
//! A job takes twelve commits: its start, its steps and its end. The baseline is twelve sequential changes of one
//! grain. An operation of the job ends when the last step is recorded, so the job's end overlaps with the next one.
//!
//! | `ONLY` | measurement |
//! | --- | --- |
//! | `1000 grains` | each operation in flight has a grain of its own |
//! | `1 grains` | all of them share one grain |
//! | `ten fields` | as with 1000 grains, but the job's argument, each step's result and each change store an order |
#![allow(clippy::unwrap_used, clippy::indexing_slicing, missing_docs)] // a benchmark reports by failing

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use gristmill::durable::Job;
use gristmill::storage::PostgresStorage;
use gristmill::{ClusterActor, ClusterConfig, Kind, Turn};
use gristmill_benches::{Order, compare_calls, run};
use gristmill_support::postgres::Server;
use gristmill_support::wait::Wait;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::timeout;

const GRAINS: usize = 1_000;
const STEPS: u64 = 10;
const COMMITS: u64 = STEPS + 2;
const TIMEOUT: Duration = Duration::from_secs(60);

/// The callers that wait for the result of a job, by the job's number.
static WAITING: Mutex<BTreeMap<u64, oneshot::Sender<u64>>> = Mutex::new(BTreeMap::new());
static JOBS: AtomicU64 = AtomicU64::new(0);
static STEPS_RUN: AtomicU64 = AtomicU64::new(0);
static BASELINES: AtomicU64 = AtomicU64::new(0);

#[derive(Default, Clone, Serialize, Deserialize)]
struct Worker {
    changes: u64,
}

#[gristmill::grain]
impl Worker {
    fn change(&mut self) {
        self.changes += 1;
    }

    fn changes(&self) -> u64 {
        self.changes
    }

    fn start(&mut self, turn: &Turn<Self>, number: u64) {
        self.changes += 1;
        turn.send(turn.me().count_up(number));
    }

    async fn count_up(job: &Job<Self>, number: u64) {
        let mut value = number;
        for _ in 0..STEPS {
            let work = |_| async move {
                STEPS_RUN.fetch_add(1, Relaxed);
                Ok(value + 1)
            };
            value = job.step("add", work).await;
        }
        finish(number, value);
    }
}

/// Like [`Worker`], with each number as the amount of an order.
#[derive(Default, Clone, Serialize, Deserialize)]
struct Clerk {
    changes: u64,
    last: Option<Order>,
}

#[gristmill::grain]
impl Clerk {
    fn change(&mut self, order: Order) {
        self.changes += 1;
        self.last = Some(order);
    }

    fn changes(&self) -> u64 {
        self.changes
    }

    fn start(&mut self, turn: &Turn<Self>, order: Order) {
        self.changes += 1;
        turn.send(turn.me().count_up(order));
    }

    async fn count_up(job: &Job<Self>, order: Order) {
        let mut cents = order.cents;
        for _ in 0..STEPS {
            let work = |_| async move {
                STEPS_RUN.fetch_add(1, Relaxed);
                Ok(Order::new(cents + 1))
            };
            let result: Order = job.step("add", work).await;
            cents = result.cents;
        }
        finish(order.cents.cast_unsigned(), cents.cast_unsigned());
    }
}

fn finish(number: u64, value: u64) {
    WAITING.lock().unwrap().remove(&number).unwrap().send(value).unwrap();
}

async fn job(worker: &WorkerClient) {
    run_job(|number| async move { worker.start(number).await.unwrap() }).await;
}

async fn order_job(clerk: &ClerkClient) {
    run_job(|number| async move { clerk.start(Order::new(number.cast_signed())).await.unwrap() }).await;
}

/// Starts a job with a new number, and checks its result.
async fn run_job<F: Future<Output = ()>>(start: impl FnOnce(u64) -> F) {
    let number = JOBS.fetch_add(1, Relaxed);
    let (sender, result) = oneshot::channel();
    WAITING.lock().unwrap().insert(number, sender);
    start(number).await;
    assert_eq!(timeout(TIMEOUT, result).await.unwrap().unwrap(), number + STEPS);
}

async fn baseline(worker: &WorkerClient) {
    BASELINES.fetch_add(1, Relaxed);
    for _ in 0..COMMITS {
        worker.change().await.unwrap();
    }
}

async fn order_baseline(clerk: &ClerkClient) {
    BASELINES.fetch_add(1, Relaxed);
    for cents in 0..COMMITS {
        clerk.change(Order::new(cents.cast_signed())).await.unwrap();
    }
}

/// Returns a caller for each of `in_flight` tasks. They take turns on their shares of the grains.
fn callers<C: Sync, F: 'static>(
    clients: &'static [C],
    in_flight: usize,
    operation: fn(&'static C) -> F,
) -> impl Fn(usize) -> Box<dyn FnMut() -> F + Send> {
    move |mut index| {
        Box::new(move || {
            index += in_flight;
            operation(&clients[index % clients.len()])
        })
    }
}

/// Checks that each step and each change has happened once, and that all jobs have removed their rows.
async fn check(server: &Server, workers: &[WorkerClient], clerks: &[ClerkClient]) {
    let session = server.session("bench").await;
    let rows = "SELECT FROM gristmill_rows WHERE key >= 'J' AND key < 'K'";
    Wait::up_to(TIMEOUT).becomes(async || session.query(rows, &[]).await.unwrap().len(), 0).await;
    let mut changes = 0;
    for worker in workers {
        changes += worker.changes().await.unwrap();
    }
    for clerk in clerks {
        changes += clerk.changes().await.unwrap();
    }
    assert_eq!(STEPS_RUN.load(Relaxed), JOBS.load(Relaxed) * STEPS);
    assert_eq!(changes, JOBS.load(Relaxed) + BASELINES.load(Relaxed) * COMMITS);
}

async fn measure() {
    let server = Server::start_with("jobs", "fsync=on").await.unwrap();
    let storage = PostgresStorage::connect(&(server.create("bench", "").await + "?sslmode=disable")).await.unwrap();
    let config = ClusterConfig::builder("bench").storage(storage).request_timeout(TIMEOUT);
    let config = config.kind(Kind::of::<Worker>()).kind(Kind::of::<Clerk>());
    let (_member, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    let workers: Vec<_> = (0..GRAINS).map(|index| WorkerClient::new(&context, index.to_string())).collect();
    let workers: &'static [_] = workers.leak();
    let clerks: Vec<_> = (0..GRAINS).map(|index| ClerkClient::new(&context, index.to_string())).collect();
    let clerks: &'static [_] = clerks.leak();
    // This also activates the grains.
    check(&server, workers, clerks).await;
    for (grains, in_flight) in [(GRAINS, 1), (GRAINS, 100), (1, 100)] {
        let [case, other] = ["job", "twelve changes"].map(|name| format!("{name} in {grains} grains"));
        let jobs = callers(&workers[..grains], in_flight, job);
        let baselines = callers(&workers[..grains], in_flight, baseline);
        compare_calls(&[in_flight], (&case, jobs), (&other, baselines)).await;
        check(&server, workers, clerks).await;
    }
    let [case, other] = ["job", "twelve changes"].map(|name| format!("{name} with ten fields in {GRAINS} grains"));
    let jobs = callers(clerks, 100, order_job);
    let baselines = callers(clerks, 100, order_baseline);
    compare_calls(&[100], (&case, jobs), (&other, baselines)).await;
    check(&server, workers, clerks).await;
}

fn main() {
    run(measure());
}
