//! The database round trips of a call that activates its grain, and of calls with an idempotency key.

use std::mem::take;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::try_join_all;
use gristmill::durable::Job;
use gristmill::storage::{MemoryStorage, Order, Record, StorageFuture};
use gristmill::{ClusterIdentity, Commit, GrainStorage, Kind, PostgresStorage, RowChange, Turn};
use gristmill_core::transaction::{RowScan, Rows};
use gristmill_support::postgres::Server;
use gristmill_support::wait::{TIMEOUT, eventually};
use gristmill_testkit::TestCluster;
use serde::{Deserialize, Serialize};

use crate::tolerant_timing;

const NAME: &str = "alice";
const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Default, Clone, Serialize, Deserialize)]
struct Counter {
    sum: u64,
}

#[gristmill::grain]
impl Counter {
    fn add(&mut self, amount: u64, runs: &Arc<AtomicUsize>) -> u64 {
        runs.fetch_add(1, SeqCst);
        self.sum += amount;
        self.sum
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Sleeper {
    sum: u64,
}

#[gristmill::grain]
impl Sleeper {
    fn add(&mut self, amount: u64) -> u64 {
        self.sum += amount;
        self.sum
    }

    fn start(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().add_later());
    }

    async fn add_later(job: &Job<Self>) {
        job.sleep("wait", HOUR).await;
        job.update("add", |sleeper, _| sleeper.sum += 100).await;
    }

    fn sum(&self) -> u64 {
        self.sum
    }
}

/// Records the requests that concern the grain [`NAME`]. Each is a round trip, but concurrent scans share one.
#[derive(Debug, Clone)]
struct Recorder {
    backend: Arc<dyn GrainStorage>,
    requests: Arc<Mutex<Vec<&'static str>>>,
}

impl Recorder {
    fn new(backend: impl GrainStorage) -> Self {
        Self { backend: Arc::new(backend), requests: Arc::default() }
    }

    fn record(&self, request: &'static str, subject: &[u8]) {
        if subject.windows(NAME.len()).any(|part| part == NAME.as_bytes()) {
            self.requests.lock().unwrap().push(request);
        }
    }

    fn take(&self) -> Vec<&'static str> {
        take(&mut self.requests.lock().unwrap())
    }

    async fn member(&self, kind: Kind, budget: Option<usize>) -> TestCluster {
        let this = self.clone();
        let cluster = TestCluster::builder().timing(tolerant_timing()).kind(kind).configure(move |config| {
            let config = config.storage(this.clone()).request_timeout(TIMEOUT);
            if let Some(bytes) = budget { config.memory_budget(bytes) } else { config }
        });
        cluster.start().await
    }
}

impl GrainStorage for Recorder {
    fn load<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Option<Record>> {
        self.record("load", grain.identity.as_bytes());
        self.backend.load(grain)
    }

    fn load_with_rows<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        scans: &'a [RowScan],
    ) -> StorageFuture<'a, (Option<Record>, Vec<Rows>)> {
        self.record("load with rows", grain.identity.as_bytes());
        self.backend.load_with_rows(grain, scans)
    }

    fn scan<'a>(&'a self, keys: Range<&'a [u8]>, order: Order, limit: usize) -> StorageFuture<'a, Rows> {
        self.record("scan", keys.start);
        self.backend.scan(keys, order, limit)
    }

    fn commit<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, ()> {
        if let Some(state) = &commit.state {
            self.record("commit", state.grain.identity.as_bytes());
        }
        self.backend.commit(commit)
    }
}

async fn postgres(name: &str) -> Option<(Recorder, Arc<Server>)> {
    let server = Server::shared().await?;
    let storage = PostgresStorage::connect(&server.create(name, "").await).await.unwrap();
    Some((Recorder::new(storage), server))
}

/// A job that has not reached its wait activates the grain again, so one request may not suffice.
async fn deactivate(cluster: &TestCluster, kind: &str) {
    let context = cluster.member(0).context();
    let has_ended = async || {
        context.grain((kind, NAME)).deactivate().await.unwrap();
        context.metrics().unwrap().activations == 0
    };
    eventually("the grain has ended", has_ended).await;
}

#[tokio::test]
async fn first_keyed_call_takes_two_round_trips() {
    let Some((database, _server)) = postgres("first_keyed_call").await else { return };
    let runs = Arc::new(AtomicUsize::new(0));
    let cluster = database.member(Kind::with::<Counter>(Arc::clone(&runs)), None).await;
    let counter = CounterClient::new(cluster.member(0).context(), NAME);
    // The later activations find more replies than they read with the state.
    for sum in 1..=8 {
        assert_eq!(counter.add(1).once(sum.to_string()).await, Ok(sum));
        assert_eq!(database.take(), ["load with rows", "commit"]);
        deactivate(&cluster, "counter").await;
    }

    for sum in 1..=8 {
        assert_eq!(counter.add(1).once(sum.to_string()).await, Ok(sum));
        assert_eq!(database.take(), ["load with rows", "load"], "a duplicate checks the version");
        deactivate(&cluster, "counter").await;
    }
    assert_eq!(runs.load(SeqCst), 8);
}

#[tokio::test]
async fn first_remote_keyed_call_takes_two_round_trips() {
    let Some((database, _server)) = postgres("first_remote_call").await else { return };
    let mut cluster = database.member(Kind::with::<Counter>(Arc::default()), None).await;
    let client = cluster.add_client().await;
    let context = cluster.member(client).context();
    // This opens the connection.
    CounterClient::new(context, "bob").add(1).await.unwrap();

    let counter = CounterClient::new(context, NAME);
    for sum in [1, 3] {
        assert_eq!(counter.add(1).once(sum.to_string()).await, Ok(sum));
        assert_eq!(database.take(), ["load with rows", "commit"]);
        assert_eq!(counter.add(1).await, Ok(sum + 1));
        assert_eq!(database.take(), ["commit"]);
        // The client does not learn of this, so its next call finds a stale activation in its cache.
        let member = cluster.member(0).context();
        member.grain(("counter", NAME)).deactivate().await.unwrap();
        eventually("the grain has ended", async || member.metrics().unwrap().activations == 1).await;
    }
}

#[tokio::test]
async fn first_calls_with_one_key_run_once() {
    let Some((database, _server)) = postgres("first_calls_with_one_key").await else { return };
    let runs = Arc::new(AtomicUsize::new(0));
    let cluster = database.member(Kind::with::<Counter>(Arc::clone(&runs)), None).await;
    let counter = CounterClient::new(cluster.member(0).context(), NAME);
    counter.add(1).once("old").await.unwrap();
    deactivate(&cluster, "counter").await;

    let calls = ["a", "old", "a", "b", "old", "b", "a"].map(async |key| counter.add(1).once(key).await);
    assert_eq!(try_join_all(calls).await, Ok(vec![2, 1, 2, 3, 1, 3, 2]));
    assert_eq!(runs.load(SeqCst), 3);
}

#[tokio::test]
async fn first_keyed_call_loads_the_jobs_with_the_state() {
    let Some((database, _server)) = postgres("first_call_with_jobs").await else { return };
    let cluster = database.member(Kind::of::<Sleeper>(), None).await;
    let sleeper = SleeperClient::new(cluster.member(0).context(), NAME);
    assert_eq!(sleeper.add(1).once("a").await, Ok(1));
    assert_eq!(database.take(), ["load with rows", "commit"]);

    sleeper.start().await.unwrap();
    deactivate(&cluster, "sleeper").await;
    assert_eq!(sleeper.add(1).once("b").await, Ok(2));
    let has_finished = async || {
        cluster.jump(HOUR / 4);
        sleeper.sum().await == Ok(102)
    };
    eventually("the job has finished", has_finished).await;
}

#[tokio::test]
async fn loads_with_rows_share_a_statement() {
    let Some(server) = Server::start_with("loads", "fsync=off shared_preload_libraries=pg_stat_statements").await
    else {
        return;
    };
    let admin = server.session("postgres").await;
    admin.batch_execute("CREATE EXTENSION pg_stat_statements").await.unwrap();
    let storage = PostgresStorage::connect(&server.url("postgres")).await.unwrap();
    let rows = (0..20).map(|key| (vec![b'C', key].into(), RowChange::Set(vec![key; key.into()].into())));
    storage.commit(&Commit::new(None, rows.collect())).await.unwrap();

    let mut loads = Vec::new();
    let mut expected = Vec::new();
    for number in 0..20_u8 {
        let grain = ClusterIdentity::new("counter", number.to_string());
        let data = vec![number; number.into()].into();
        let record = (number % 3 != 1).then_some(Record { version: number.into(), schema: 2, data });
        storage.replace(&grain, None, record.clone()).await.unwrap();

        let mut scans = Vec::new();
        let mut pages = Vec::new();
        for limit in [2, 0, usize::MAX].into_iter().take(usize::from(number % 4)) {
            let scan = RowScan { keys: vec![b'C', number].into()..vec![b'C', 15].into(), limit };
            pages.push(storage.scan(&scan.keys.start..&scan.keys.end, Order::Ascending, limit).await.unwrap());
            scans.push(scan);
        }
        loads.push((grain, scans));
        expected.push((record, pages));
    }

    admin.batch_execute("SELECT pg_stat_statements_reset()").await.unwrap();
    let loaded = try_join_all(loads.iter().map(|(grain, scans)| storage.load_with_rows(grain, scans))).await;
    assert_eq!(loaded, Ok(expected));
    let reads = "SELECT sum(calls)::int FROM pg_stat_statements WHERE query ~ 'gristmill_(load|scan)_1'";
    assert_eq!(admin.query_one(reads, &[]).await.unwrap().get::<_, i32>(0), 1);
}

/// Returns the lookups for 100 new keys, in a grain that has been active for a while and has 6,000 stored replies.
async fn lookups_beside_many_replies(database: &Recorder, counter: &CounterClient) -> usize {
    let add = async |key: u64| counter.add(1).once(key.to_string()).await;
    for start in (0..6_000).step_by(200) {
        try_join_all((start..start + 200).map(&add)).await.unwrap();
    }
    for key in 6_000..6_300 {
        if key == 6_200 {
            database.take();
        }
        assert_eq!(add(key).await, Ok(key + 1));
    }
    let requests = database.take();
    assert_eq!(add(7).await, Ok(8));
    requests.iter().filter(|request| **request == "scan").count()
}

#[tokio::test(start_paused = true)]
async fn new_keys_need_no_lookup_beside_many_replies() {
    let database = Recorder::new(MemoryStorage::new());
    let cluster = database.member(Kind::with::<Counter>(Arc::default()), None).await;
    let counter = CounterClient::new(cluster.member(0).context(), NAME);
    assert_eq!(lookups_beside_many_replies(&database, &counter).await, 0);
}

/// An eighth of the budget suffices for one filter.
#[tokio::test(start_paused = true)]
async fn key_filters_share_a_part_of_the_memory_budget() {
    let database = Recorder::new(MemoryStorage::new());
    let cluster = database.member(Kind::with::<Counter>(Arc::default()), Some(8 * 24_000)).await;
    let context = cluster.member(0).context();
    let counters = [1, 2, 3].map(|number| CounterClient::new(context, format!("{NAME} {number}")));
    assert_eq!(lookups_beside_many_replies(&database, &counters[0]).await, 0);
    assert!(lookups_beside_many_replies(&database, &counters[1]).await >= 100);

    // The client still refers to the activation.
    counters[0].as_ref().deactivate().await.unwrap();
    eventually("the grain has ended", async || context.metrics().unwrap().activations == 1).await;
    assert_eq!(lookups_beside_many_replies(&database, &counters[2]).await, 0);
}
