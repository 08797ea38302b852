//! Struct grains compared with trait grains, in another process that stores them in PostgreSQL with `fsync`.
//!
//! | `ONLY` | measurement |
//! | --- | --- |
//! | `in memory`, `read` | remote calls with one integer |
//! | `ten fields` | the same, with a struct as the argument of the change and as the result of the read |
//! | `durable` | changes that are committed |
//! | `waiting` | reads that each wait for 10 ms, from 100 callers of one grain |
//! | `size` | a change of a state of 100 bytes to 1 MB, and of a collection with the same entries |
//! | `write-behind` | see [`write_behind`] |
#![allow(clippy::unwrap_used, clippy::indexing_slicing, missing_docs)] // a benchmark reports by failing

mod write_behind;

use std::time::Duration;

use futures_util::FutureExt as _;
use gristmill::storage::{MemoryStorage, PostgresStorage};
use gristmill::{ClusterActor, ClusterConfig, ClusterContext, Collection, GrainContext, GrainError, Kind, State, Turn};
use gristmill_benches::{IN_FLIGHT, Number, Order, OtherProcess, argument, calls, compare_calls, run, say, wanted};
use gristmill_support::postgres::Server;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const GRAINS: usize = 1_000;

#[gristmill::grain]
trait TraitCounter {
    async fn add(&mut self, amount: u64) -> Result<u64, GrainError>;
    async fn get(&self) -> Result<u64, GrainError>;
    async fn place(&mut self, order: Order) -> Result<u64, GrainError>;
    async fn order(&self) -> Result<Order, GrainError>;
    async fn store(&mut self, amount: u64, turn: &Turn) -> Result<u64, GrainError>;
}

/// Loads no state unless it stores one, so that the baseline of calls in memory is the fastest grain.
#[derive(Default)]
struct Sum(u64, State<Number>);

impl TraitCounter for Sum {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        if context.identity().identity.starts_with("durable") {
            self.1 = State::load(context).await?;
        }
        Ok(())
    }

    async fn add(&mut self, amount: u64) -> Result<u64, GrainError> {
        self.0 += amount;
        Ok(self.0)
    }

    async fn get(&self) -> Result<u64, GrainError> {
        Ok(self.0)
    }

    async fn place(&mut self, order: Order) -> Result<u64, GrainError> {
        self.add(order.cents.unsigned_abs()).await
    }

    async fn order(&self) -> Result<Order, GrainError> {
        Ok(Order::new(self.0.cast_signed()))
    }

    async fn store(&mut self, amount: u64, _: &Turn) -> Result<u64, GrainError> {
        self.1.save(|sum| sum.value += amount).await?;
        Ok(self.1.value)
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
        self.add(order.cents.unsigned_abs())
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Counter {
    sum: u64,
    entries: Vec<Entry>,
}

/// Its JSON has 100 bytes.
#[derive(Clone, Serialize, Deserialize)]
struct Entry {
    number: u64,
    author: String,
    text: String,
}

impl Entry {
    fn new(number: u64) -> Self {
        Self { number: 1_000_000 + number, author: "alice".into(), text: "x".repeat(55) }
    }
}

#[gristmill::grain]
impl Counter {
    const ENTRIES: Collection<u64, Entry> = Collection::new("entries");

    fn store(&mut self, amount: u64) -> u64 {
        self.sum += amount;
        self.sum
    }

    fn get(&self) -> u64 {
        self.sum
    }

    fn order(&self) -> Order {
        Order::new(self.sum.cast_signed())
    }

    async fn wait(&self, milliseconds: u64) -> u64 {
        sleep(Duration::from_millis(milliseconds)).await;
        self.sum
    }

    async fn hang(&mut self) {
        std::future::pending::<()>().await;
    }

    fn fill(&mut self, entries: u64) {
        self.entries = (0..entries).map(Entry::new).collect();
    }

    fn append(&mut self, turn: &Turn<Self>, entries: u64) {
        for number in self.sum..self.sum + entries {
            Self::ENTRIES.insert(turn, &number, &Entry::new(number));
        }
        self.sum += entries;
    }
}

async fn serve(database: &str) {
    let config = ClusterConfig::builder("bench").storage(PostgresStorage::connect(database).await.unwrap());
    let config = config.kind(Sum::kind(Sum::default)).kind(Kind::of::<Tally>()).kind(Kind::of::<Counter>());
    let config = write_behind::kinds().into_iter().fold(config, |config, kind| config.kind(kind));
    let (_cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    say(context.address());
    std::future::pending::<()>().await;
}

/// Returns a caller for each task, which calls `count` grains in turn.
fn callers<C: Sync + 'static, F: Future<Output: Send> + Send>(
    count: usize,
    client: impl Fn(usize) -> C,
    call: impl Fn(&'static C) -> F + Copy + Send + 'static,
) -> impl Fn(usize) -> Box<dyn FnMut() -> Checked<F> + Send> {
    let clients: &'static [C] = (0..count).map(client).collect::<Vec<_>>().leak();
    move |task| {
        let mut turn = task * 31;
        Box::new(move || {
            turn += 7;
            call(&clients[turn % count]).map(drop)
        })
    }
}

type Checked<F> = futures_util::future::Map<F, fn(<F as Future>::Output)>;

async fn compare_forms(context: &ClusterContext) {
    let name = |index: usize| index.to_string();
    let old = |index| TraitCounterClient::new(context, name(index));
    let counter = |index| CounterClient::new(context, name(index));
    let tally = |index| TallyClient::new(context, name(index));
    let new = callers(GRAINS, tally, async |it| it.add(1).await.unwrap());
    let baseline = callers(GRAINS, old, async |it| it.add(1).await.unwrap());
    compare_calls(&IN_FLIGHT, ("struct in memory", new), ("trait in memory", baseline)).await;

    let new = callers(GRAINS, counter, async |it| it.get().await.unwrap());
    let baseline = callers(GRAINS, old, async |it| it.get().await.unwrap());
    compare_calls(&IN_FLIGHT, ("struct read", new), ("trait read", baseline)).await;

    let new = callers(GRAINS, tally, async |it| it.place(Order::new(1)).await.unwrap());
    let baseline = callers(GRAINS, old, async |it| it.place(Order::new(1)).await.unwrap());
    compare_calls(&IN_FLIGHT, ("struct takes ten fields", new), ("trait takes ten fields", baseline)).await;

    let new = callers(GRAINS, counter, async |it| it.order().await.unwrap());
    let baseline = callers(GRAINS, old, async |it| it.order().await.unwrap());
    compare_calls(&IN_FLIGHT, ("struct returns ten fields", new), ("trait returns ten fields", baseline)).await;

    for (grains, in_flight) in [(GRAINS, &[1, 100][..]), (1, &[100])] {
        let old = |index| TraitCounterClient::new(context, format!("durable {index}"));
        let new = callers(grains, counter, async |it| it.store(1).await.unwrap());
        let baseline = callers(grains, old, async |it| it.store(1).await.unwrap());
        let [case, other] = ["struct", "trait"].map(|form| format!("{form} durable in {grains} grains"));
        compare_calls(in_flight, (&case, new), (&other, baseline)).await;
    }
}

/// The baseline only sleeps. Tokio rounds a sleep up to its next tick, so one of 9 ms waits for just over 10 ms.
async fn waiting_reads(context: &ClusterContext) {
    for case in ["waiting", "waiting while a change hangs"] {
        let grain = CounterClient::new(context, case);
        if case.ends_with("hangs") {
            assert!(grain.hang().deadline(Duration::from_millis(300)).await.is_err());
        }
        for milliseconds in [9, 10] {
            let reads = callers(1, |_| grain.clone(), move |it| it.wait(milliseconds).map(Result::unwrap));
            let sleeps = |_| move || sleep(Duration::from_millis(milliseconds));
            compare_calls(&[100], (&format!("{case} with a sleep of {milliseconds} ms"), reads), ("sleep", sleeps))
                .await;
        }
    }
}

/// The latency of one caller.
async fn sizes(backend: &str, context: &ClusterContext) {
    for entries in [1, 100, 10_000] {
        let grain = CounterClient::new(context, format!("state {entries}"));
        grain.fill(entries).await.unwrap();
        let changes = callers(1, |_| grain.clone(), async |it| it.store(1).await.unwrap());
        calls(&format!("size {} bytes in {backend}", entries * 100), &[1], changes).await;
    }
    let grain = CounterClient::new(context, "collection");
    grain.append(10_000).await.unwrap();
    let changes = callers(1, |_| grain.clone(), async |it| it.append(1).await.unwrap());
    calls(&format!("size of a collection in {backend}"), &[1], changes).await;
}

async fn measure() {
    let server = Server::start_with("structs", "fsync=on").await.unwrap();
    let host = OtherProcess::start(&(server.create("bench", "").await + "?sslmode=disable"));
    let config = ClusterConfig::builder("bench").seeds([host.said.as_str()]).request_timeout(Duration::from_secs(60));
    let (_client, context) = ClusterActor::start_client(config.build().unwrap()).await.unwrap();
    compare_forms(&context).await;
    waiting_reads(&context).await;
    if wanted("write-behind") {
        write_behind::compare(&context, &server).await;
    }
    if wanted("size ") {
        sizes("PostgreSQL", &context).await;
        let config = ClusterConfig::builder("local").storage(MemoryStorage::new()).kind(Kind::of::<Counter>());
        let (_member, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
        sizes("memory", &context).await;
    }
}

fn main() {
    match argument() {
        Some(database) => run(async move { serve(&database).await }),
        None => run(measure()),
    }
}
