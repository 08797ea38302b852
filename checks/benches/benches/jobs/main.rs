//! Jobs of ten trivial steps on PostgreSQL with `fsync`, compared with a hand-written [job table](table).
//!
//! Either takes twelve commits: the start, the steps and the end. An operation ends when the last step is recorded, so
//! the job's end overlaps with the next one. The baseline has the fastest of 10, 40 and 100 connections.
//!
//! | `ONLY` | measurement |
//! | --- | --- |
//! | `one job` | one job at a time |
//! | `100 jobs in 1000 grains` | each job in flight has a grain of its own, or a row of the baseline's workers |
//! | `100 jobs in one grain` | all of them share one |
//! | `100 jobs with ten fields` | as with 1000 grains, but the job's argument and each step's result are an order |
#![allow(clippy::unwrap_used, clippy::indexing_slicing, missing_docs)] // a benchmark reports by failing

mod table;

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gristmill::durable::Job;
use gristmill::storage::PostgresStorage;
use gristmill::{ClusterActor, ClusterConfig, Kind, Turn};
use gristmill_benches::baseline::{Baseline, Better};
use gristmill_benches::pool::Pool;
use gristmill_benches::{Order, alternating, closed_loop, repetitions, report, run, wanted};
use gristmill_support::postgres::Server;
use gristmill_support::wait::Wait;
use tokio::sync::oneshot;
use tokio::time::timeout;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const GRAINS: usize = 1_000;
const STEPS: u64 = 10;
const TIMEOUT: Duration = Duration::from_secs(60);

/// The callers that wait for the result of a job, by the job's number.
static WAITING: Mutex<BTreeMap<u64, oneshot::Sender<u64>>> = Mutex::new(BTreeMap::new());
static JOBS: AtomicU64 = AtomicU64::new(0);
static STEPS_RUN: AtomicU64 = AtomicU64::new(0);
static TABLE_JOBS: AtomicU64 = AtomicU64::new(0);

/// With the numbers of grains and of jobs in flight.
const CASES: [(&str, Values, usize, usize); 4] = [
    ("one job", Values::Integers, GRAINS, 1),
    ("100 jobs in 1000 grains", Values::Integers, GRAINS, 100),
    ("100 jobs in one grain", Values::Integers, 1, 100),
    ("100 jobs with ten fields", Values::Orders, GRAINS, 100),
];

/// What a job takes, and its steps return.
#[derive(Clone, Copy)]
enum Values {
    Integers,
    Orders,
}

#[derive(Clone, Copy)]
enum System {
    Grains(&'static [WorkerClient]),
    Table(&'static Pool<table::Statements>),
}

#[gristmill::value]
#[derive(Default, Clone)]
struct Worker {
    started: u64,
}

#[gristmill::grain]
impl Worker {
    fn started(&self) -> u64 {
        self.started
    }

    fn start(&mut self, turn: &Turn<Self>, number: u64) {
        self.started += 1;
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

    fn start_order(&mut self, turn: &Turn<Self>, order: Order) {
        self.started += 1;
        turn.send(turn.me().count_order_up(order));
    }

    async fn count_order_up(job: &Job<Self>, order: Order) {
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

/// Starts a job with a new number, and checks its result.
async fn run_job(worker: &WorkerClient, values: Values) {
    let number = JOBS.fetch_add(1, Relaxed);
    let (sender, result) = oneshot::channel();
    WAITING.lock().unwrap().insert(number, sender);
    match values {
        Values::Integers => worker.start(number).await.unwrap(),
        Values::Orders => worker.start_order(Order::new(number.cast_signed())).await.unwrap(),
    }
    assert_eq!(timeout(TIMEOUT, result).await.unwrap().unwrap(), number + STEPS);
}

impl System {
    fn run_job(self, worker: usize, values: Values) -> BoxFuture<'static, ()> {
        let pool = match self {
            Self::Grains(workers) => return run_job(&workers[worker], values).boxed(),
            Self::Table(pool) => pool,
        };
        TABLE_JOBS.fetch_add(1, Relaxed);
        let worker = worker.try_into().unwrap();
        match values {
            Values::Integers => table::run_job(pool, worker, |number| number).boxed(),
            Values::Orders => table::run_job(pool, worker, Order::new).boxed(),
        }
    }

    /// Returns the jobs per second. The callers take turns on their shares of the workers.
    async fn measure(self, values: Values, workers: usize, in_flight: usize) -> f64 {
        let caller = |mut index| {
            move || {
                index += in_flight;
                self.run_job(index % workers, values)
            }
        };
        closed_loop(in_flight, caller).await.per_second
    }
}

/// Checks that each step and each start has happened once, and that all jobs have removed their rows.
async fn check(server: &Server, workers: &[WorkerClient]) {
    let session = server.session("bench").await;
    let rows = "SELECT FROM gristmill_rows WHERE key >= 'J' AND key < 'K'
        UNION ALL SELECT FROM jobs UNION ALL SELECT FROM steps";
    Wait::up_to(TIMEOUT).becomes(async || session.query(rows, &[]).await.unwrap().len(), 0).await;
    let mut started = 0;
    for worker in workers {
        started += worker.started().await.unwrap();
    }
    assert_eq!(started, JOBS.load(Relaxed));
    assert_eq!(STEPS_RUN.load(Relaxed), started * STEPS);
    let in_table: i64 = session.query_one("SELECT sum(started)::bigint FROM workers", &[]).await.unwrap().get(0);
    assert_eq!(in_table.cast_unsigned(), TABLE_JOBS.load(Relaxed));
    Wait::up_to(TIMEOUT).becomes(async || table::RECORDED_STEPS.load(Relaxed), in_table.cast_unsigned() * STEPS).await;
}

async fn measure() {
    let server = Server::start_with("jobs", "fsync=on max_connections=200").await.unwrap();
    let url = server.create("bench", "").await + "?sslmode=disable";
    let schema = format!("{}; INSERT INTO workers SELECT generate_series(0, {GRAINS} - 1), 0", table::SCHEMA);
    server.session("bench").await.batch_execute(&schema).await.unwrap();
    let storage = PostgresStorage::connect(&url).await.unwrap();
    let config = ClusterConfig::builder("bench").storage(storage).request_timeout(TIMEOUT).kind(Kind::of::<Worker>());
    let (_member, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    let workers = Vec::from_iter((0..GRAINS).map(|index| WorkerClient::new(&context, index.to_string()))).leak();
    let table = async |connections| System::Table(Box::leak(Box::new(Pool::open(&url, connections).await)));
    let systems = [table(10).await, table(40).await, System::Grains(workers), table(100).await];
    // This also activates the grains.
    check(&server, workers).await;

    for (case, values, grains, in_flight) in CASES.into_iter().filter(|(case, ..)| wanted(case)) {
        let mut rounds: [Vec<f64>; 4] = Default::default();
        for round in 0..repetitions() {
            for index in alternating(round, systems.len()) {
                rounds[index].push(systems[index].measure(values, grains, in_flight).await);
                check(&server, workers).await;
            }
        }
        let [small_pool, medium_pool, own, large_pool] = rounds;
        let baseline = Baseline::best([small_pool, medium_pool, large_pool], Better::Higher);
        report(case, "throughput relative to the job table", "times", baseline.ratios(&own));
        report(case, "throughput", "jobs/s", own);
        report(case, "throughput of the job table", "jobs/s", vec![baseline.median()]);
    }
}

fn main() {
    run(measure());
}
