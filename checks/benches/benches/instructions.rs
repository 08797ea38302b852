//! The user-space instructions and the allocations of a remote call, on both nodes together. Needs Valgrind.
//!
//! 1,000 calls are in flight, and both nodes run on one thread, so that the count varies little. Each of the `ROUNDS`
//! (3) is a process that warms up, and then counts `CALLS` (20,000), or a fifth of them in the expensive cases. With
//! `LOCAL=1`, the member that hosts the grains makes the calls. Types are `#[gristmill::value]`s, except in the cases
//! that are `checked`. Rounds differ by about 1 % or less, but `read` needs `CALLS=200000` for that.
//!
//! | `ONLY` | call |
//! | --- | --- |
//! | `trait-echo` | a trait grain echoes 64 bytes |
//! | `trait-integer` | a trait grain adds an integer |
//! | `trait-fields` | the same, but the argument has ten fields |
//! | `memory-integer` | a struct grain in memory adds an integer |
//! | `memory-fields`, `memory-fields-checked` | the same, but the argument has ten fields |
//! | `read` | a stored struct grain returns an integer |
//! | `stored-integer` | a stored struct grain adds an integer, and commits it to `MemoryStorage` |
//! | `stored-large`, `stored-large-checked` | the same, but the state has 10 KB |
//! | `keyed-fields` | like `stored-integer`, with ten fields and an idempotency key; also counts the canonical form |
//! | `job` | a stored struct grain starts a job of ten steps, and a read waits for its end; 20 are in flight |
//! | `item-integer`, `item-fields`, `item-fields-checked` | not a call, but one item of a stream |
#![allow(clippy::unwrap_used, missing_docs)] // a benchmark reports by failing

use std::env;
use std::ops::Range;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use gristmill::durable::Job;
use gristmill::prost::bytes::Bytes;
use gristmill::storage::MemoryStorage;
use gristmill::{ClusterActor, ClusterConfig, ClusterConfigBuilder, ClusterContext, GrainError, Kind, Turn, View};
use gristmill_benches::callgrind::{self, Profile};
use gristmill_benches::{Order, argument, report, setting, wanted};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const IN_FLIGHT: u64 = 1_000;
/// More jobs would wait for admission under Valgrind, and the count would be that of their timers.
const JOBS_IN_FLIGHT: u64 = 20;

/// The calls after which a grain keeps its task.
const WARM_UP_CALLS: u64 = 5;

const CASES: [&str; 15] = [
    "trait-echo",
    "trait-integer",
    "trait-fields",
    "memory-integer",
    "memory-fields",
    "memory-fields-checked",
    "read",
    "stored-integer",
    "stored-large",
    "stored-large-checked",
    "keyed-fields",
    "job",
    "item-integer",
    "item-fields",
    "item-fields-checked",
];

/// Has the JSON of a `T`, but no proof that it decodes unchanged.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct Checked<T>(T);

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

    fn place_checked(&mut self, order: Checked<Order>) -> u64 {
        self.place(order.0)
    }

    fn integers(&self, items: i64) -> impl Stream<Item = i64> {
        stream::iter(0..items)
    }

    fn orders(&self, items: i64) -> impl Stream<Item = Order> {
        stream::iter((0..items).map(Order::new))
    }

    fn checked_orders(&self, items: i64) -> impl Stream<Item = Checked<Order>> {
        stream::iter((0..items).map(Order::new).map(Checked))
    }
}

/// Its JSON has 10 KB.
#[gristmill::value]
#[derive(Clone)]
struct Ledger {
    sum: u64,
    entries: Vec<Entry>,
}

#[gristmill::value]
#[derive(Clone)]
struct Entry {
    number: u64,
    author: String,
    text: String,
}

impl Default for Ledger {
    fn default() -> Self {
        let entry = |number| Entry { number, author: "alice".into(), text: "x".repeat(55) };
        Self { sum: 0, entries: (1_000_000..1_000_100).map(entry).collect() }
    }
}

#[gristmill::grain]
impl Ledger {
    fn add(&mut self, amount: u64) -> u64 {
        self.sum += amount;
        self.sum
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
#[serde(transparent)]
struct CheckedLedger(Ledger);

#[gristmill::grain]
impl CheckedLedger {
    fn add(&mut self, amount: u64) -> u64 {
        self.0.add(amount)
    }
}

#[gristmill::value]
#[derive(Default, Clone)]
struct Counter {
    sum: u64,
}

#[gristmill::grain]
impl Counter {
    fn add(&mut self, amount: u64) -> u64 {
        self.sum += amount;
        self.sum
    }

    fn place(&mut self, order: Order) -> u64 {
        self.add(order.cents.unsigned_abs())
    }

    fn get(&self) -> u64 {
        self.sum
    }
}

#[gristmill::value]
#[derive(Default, Clone)]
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

struct Load {
    calls: u64,
    in_flight: u64,
}

/// Each caller is a task with a grain of its own.
macro_rules! call {
    ($load:expr, $host:expr, $client:ident, |$grain:ident $(, $number:ident)?| $call:expr) => {{
        let context = start($host).await;
        let grains: Vec<_> = (0..$load.in_flight).map(|name| $client::new(&context, name.to_string())).collect();
        let call_all = async |numbers: Range<u64>| {
            let mut callers = JoinSet::new();
            for $grain in grains.iter().cloned() {
                let numbers = numbers.clone();
                callers.spawn(async move {
                    for _number in numbers {
                        $(let $number = _number;)?
                        $call.await.unwrap();
                    }
                });
            }
            callers.join_all().await;
        };
        call_all(0..WARM_UP_CALLS).await;
        callgrind::count(call_all(WARM_UP_CALLS..WARM_UP_CALLS + $load.calls / $load.in_flight)).await;
    }};
}

macro_rules! read_stream {
    ($items:expr, $host:expr, $method:ident) => {{
        let grain = TallyClient::new(&start($host).await, "0");
        let read = async |count: u64| {
            let items = grain.$method(count.cast_signed()).await.unwrap();
            assert_eq!(items.map(Result::unwrap).count().await as u64, count);
        };
        read(WARM_UP_CALLS * IN_FLIGHT).await;
        callgrind::count(read($items)).await;
    }};
}

#[tokio::main(flavor = "current_thread")]
async fn run(case: &str, calls: u64) {
    let load = Load { calls, in_flight: if case == "job" { JOBS_IN_FLIGHT } else { IN_FLIGHT } };
    let echoes = || config().kind(Echoes::kind(Echoes::default));
    let tallies = || config().kind(Kind::of::<Tally>());
    let stored = |kind| config().storage(MemoryStorage::new()).kind(kind);
    let counters = || stored(Kind::of::<Counter>());
    let order = || Order::new(1);
    match case {
        "trait-echo" => call!(load, echoes(), RemoteClient, |grain| grain.echo(Bytes::from_static(&[7; 64]))),
        "trait-integer" => call!(load, echoes(), RemoteClient, |grain| grain.add(1)),
        "trait-fields" => call!(load, echoes(), RemoteClient, |grain| grain.place(order())),
        "memory-integer" => call!(load, tallies(), TallyClient, |grain| grain.add(1)),
        "memory-fields" => call!(load, tallies(), TallyClient, |grain| grain.place(order())),
        "memory-fields-checked" => call!(load, tallies(), TallyClient, |grain| grain.place_checked(Checked(order()))),
        "read" => call!(load, counters(), CounterClient, |grain| grain.get()),
        "stored-integer" => call!(load, counters(), CounterClient, |grain| grain.add(1)),
        "stored-large" => call!(load, stored(Kind::of::<Ledger>()), LedgerClient, |grain| grain.add(1)),
        "stored-large-checked" => {
            call!(load, stored(Kind::of::<CheckedLedger>()), CheckedLedgerClient, |grain| grain.add(1));
        }
        "keyed-fields" => {
            call!(load, counters(), CounterClient, |grain, number| grain.place(order()).once(number.to_string()));
        }
        "job" => call!(load, stored(Kind::of::<Worker>()), WorkerClient, |grain| {
            grain.finished_after(grain.start().await.unwrap())
        }),
        "item-integer" => read_stream!(calls, tallies(), integers),
        "item-fields" => read_stream!(calls, tallies(), orders),
        "item-fields-checked" => read_stream!(calls, tallies(), checked_orders),
        other => panic!("unknown case {other}"),
    }
}

fn measure(case: &str) {
    // The expensive cases make a fifth of the calls, to save time.
    let divisor = if case == "job" || case.starts_with("stored-large") { 5 } else { 1 };
    let calls = (setting("CALLS", 20_000) / divisor).next_multiple_of(IN_FLIGHT);
    let profiles: Vec<_> = (0..setting("ROUNDS", 3)).map(|_| callgrind::run(&format!("{case} {calls}"))).collect();
    let per_call = |of: &dyn Fn(&Profile) -> f64| profiles.iter().map(|profile| of(profile) / calls as f64).collect();
    report(case, "instructions", "each", per_call(&Profile::instructions));
    report(case, "allocations", "each", per_call(&Profile::allocations));
    if case == "keyed-fields" {
        let canonical = per_call(&|profile| profile.instructions_in("canonical::canonical"));
        report(case, "instructions of the canonical form", "each", canonical);
    }
}

fn main() {
    if let Some(argument) = argument() {
        let (case, calls) = argument.split_once(' ').unwrap();
        return run(case, calls.parse().unwrap());
    }
    if !callgrind::is_installed() {
        return println!("skipped: valgrind is not installed");
    }
    for case in CASES.into_iter().filter(|case| wanted(case)) {
        measure(case);
    }
}
