//! `CALLS` (100,000) remote calls, 1,000 in flight, for `valgrind --tool=callgrind`. Both nodes run on one thread, so
//! that the count is reproducible. Subtract two runs of different lengths to exclude the startup. With `LOCAL=1`, the
//! member that hosts the grains makes the calls.
//!
//! | `CASE` | call |
//! | --- | --- |
//! | `trait` (the default) | a trait grain echoes 64 bytes |
//! | `trait-integer` | a trait grain adds an integer |
//! | `trait-fields` | the same, but the argument has ten fields |
//! | `memory` | a struct grain in memory adds an integer |
//! | `fields` | the same, but the argument has ten fields |
//! | `read` | a stored struct grain returns an integer |
//! | `stored` | a stored struct grain adds an integer, and commits it to `MemoryStorage` |
//! | `job` | the same starts a job of ten steps, and a read waits for its end |
#![allow(clippy::unwrap_used, missing_docs)] // a benchmark reports by failing

use std::env;
use std::time::Duration;

use futures_util::StreamExt as _;
use gristmill::durable::Job;
use gristmill::prost::bytes::Bytes;
use gristmill::storage::MemoryStorage;
use gristmill::{ClusterActor, ClusterConfig, ClusterConfigBuilder, ClusterContext, GrainError, Kind, Turn, View};
use gristmill_benches::Order;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

const IN_FLIGHT: u64 = 1_000;

#[gristmill::grain]
trait Remote {
    async fn echo(&mut self, payload: Bytes) -> Result<Bytes, GrainError>;
    async fn add(&mut self, amount: u64) -> Result<u64, GrainError>;
    async fn place(&mut self, order: Order) -> Result<u64, GrainError>;
}

#[derive(Default)]
struct Echoes(u64);

impl Remote for Echoes {
    async fn echo(&mut self, payload: Bytes) -> Result<Bytes, GrainError> {
        Ok(payload)
    }

    async fn add(&mut self, amount: u64) -> Result<u64, GrainError> {
        self.0 += amount;
        Ok(self.0)
    }

    async fn place(&mut self, order: Order) -> Result<u64, GrainError> {
        self.add(order.cents.unsigned_abs()).await
    }
}

#[derive(Default, Clone)]
struct Tally(u64);

#[gristmill::grain(memory)]
impl Tally {
    fn add(&mut self, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }

    fn place(&mut self, order: Order) -> u64 {
        self.0 += order.cents.unsigned_abs();
        self.0
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Counter {
    sum: u64,
}

#[gristmill::grain]
impl Counter {
    fn add(&mut self, amount: u64) -> u64 {
        self.sum += amount;
        self.sum
    }

    fn get(&self) -> u64 {
        self.sum
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Worker {
    finished: u64,
}

#[gristmill::grain]
impl Worker {
    fn start(&mut self, turn: &Turn<Self>) -> u64 {
        turn.send(turn.me().count_up());
        self.finished
    }

    async fn count_up(job: &Job<Self>) {
        for number in 0..9_u64 {
            job.step("count", |_| async move { Ok(number) }).await;
        }
        job.update("finish", |worker, _| worker.finished += 1).await;
    }

    async fn finished_after(&self, view: &View<Self>, earlier: u64) {
        view.changes().any(async |worker| worker.finished > earlier).await;
    }
}

fn config() -> ClusterConfigBuilder {
    ClusterConfig::builder("bench").request_timeout(Duration::from_secs(60))
}

/// Starts both members, and returns the context of the one that calls.
async fn start(host: ClusterConfigBuilder) -> ClusterContext {
    let (_, host) = ClusterActor::start_member(host.build().unwrap()).await.unwrap();
    let caller = config().seeds([host.address().clone()]);
    let (_, caller) = ClusterActor::start_member(caller.build().unwrap()).await.unwrap();
    if env::var_os("LOCAL").is_some() { host } else { caller }
}

/// Each caller is a task with a grain of its own.
macro_rules! measure {
    ($host:expr, $client:ident, |$grain:ident| $call:expr) => {{
        let calls: u64 = env::var("CALLS").map_or(100_000, |calls| calls.parse().unwrap());
        let context = start($host).await;
        let mut callers = JoinSet::new();
        for name in 0..IN_FLIGHT {
            let $grain = $client::new(&context, name.to_string());
            callers.spawn(async move {
                for _ in 0..calls / IN_FLIGHT {
                    $call.await.unwrap();
                }
            });
        }
        callers.join_all().await;
    }};
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let echoes = || config().kind(Echoes::kind(Echoes::default));
    let tallies = || config().kind(Kind::of::<Tally>());
    let counters = || config().storage(MemoryStorage::new()).kind(Kind::of::<Counter>());
    let workers = || config().storage(MemoryStorage::new()).kind(Kind::of::<Worker>());
    match env::var("CASE").as_deref().unwrap_or("trait") {
        "trait" => measure!(echoes(), RemoteClient, |grain| grain.echo(Bytes::from_static(&[7; 64]))),
        "trait-integer" => measure!(echoes(), RemoteClient, |grain| grain.add(1)),
        "trait-fields" => measure!(echoes(), RemoteClient, |grain| grain.place(Order::new(1))),
        "memory" => measure!(tallies(), TallyClient, |grain| grain.add(1)),
        "fields" => measure!(tallies(), TallyClient, |grain| grain.place(Order::new(1))),
        "read" => measure!(counters(), CounterClient, |grain| grain.get()),
        "stored" => measure!(counters(), CounterClient, |grain| grain.add(1)),
        "job" => measure!(workers(), WorkerClient, |grain| grain.finished_after(grain.start().await.unwrap())),
        other => panic!("CASE is {other}: the header of this program lists the cases"),
    }
}
