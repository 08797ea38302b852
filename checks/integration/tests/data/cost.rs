//! What calls and polls cost PostgreSQL must not grow with the number of rows, whether they are live or deleted.

use std::time::{Duration, SystemTime};

use deadpool_postgres::tokio_postgres::Client;
use futures_util::future::try_join_all;
use gristmill::{Commit, GrainContext, GrainError, GrainStorage, PostgresStorage, RowChange, Rows, State, Turn};
use gristmill_core::transaction::keys::Table;
use gristmill_core::transaction::{IndexScan, StoredCall};
use gristmill_support::postgres::Server;
use gristmill_support::wait::eventually;
use gristmill_testkit::TestCluster;
use prost::Message as _;

use crate::{Database, Storage};

#[gristmill::grain]
trait Worker {
    async fn send(&mut self, calls: u64, turn: &Turn) -> Result<(), GrainError>;
    async fn schedule(&mut self, calls: u64, turn: &Turn) -> Result<(), GrainError>;
    async fn work(&mut self, job: u64) -> Result<(), GrainError>;
    async fn fill(&mut self, first: u64, turn: &Turn) -> Result<(), GrainError>;
    async fn done(&self) -> Result<u64, GrainError>;
}

#[derive(Default)]
struct Jobs(State<u64>, Rows<u64, u64>);

impl Worker for Jobs {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0 = State::load(context).await?;
        self.1 = Rows::open(context, "rows").await?;
        Ok(())
    }

    async fn send(&mut self, calls: u64, turn: &Turn) -> Result<(), GrainError> {
        (0..calls).for_each(|job| _ = turn.send(WorkerClient::new(turn.cluster(), "busy").work(job)));
        Ok(())
    }

    async fn schedule(&mut self, calls: u64, turn: &Turn) -> Result<(), GrainError> {
        let busy = WorkerClient::new(turn.cluster(), "busy");
        (0..calls).for_each(|job| _ = turn.at(SystemTime::now()).send(busy.work(job)));
        Ok(())
    }

    async fn work(&mut self, _: u64) -> Result<(), GrainError> {
        Ok(self.0.save(|done| *done += 1).await?)
    }

    async fn fill(&mut self, first: u64, turn: &Turn) -> Result<(), GrainError> {
        (first..first + 1_000).for_each(|key| self.1.insert(turn, &key, &key));
        Ok(())
    }

    async fn done(&self) -> Result<u64, GrainError> {
        Ok(*self.0)
    }
}

/// A member on a server of its own, which counts the pages that its statements read.
struct Measured {
    cluster: TestCluster,
    storage: PostgresStorage,
    admin: Client,
    server: Server,
}

impl Measured {
    async fn start(name: &str) -> Option<Self> {
        let settings = "fsync=off shared_preload_libraries=pg_stat_statements pg_stat_statements.track=all";
        let server = Server::start_with(name, settings).await?;
        let admin = server.session("postgres").await;
        let address = server.url("postgres");
        admin.batch_execute("CREATE EXTENSION pg_stat_statements").await.unwrap();
        let storage = PostgresStorage::connect(&address).await.unwrap();
        let database = Database { storage: Storage::Postgres(storage.clone()), address, _folder: None, _servers: None };
        Some(Self { cluster: database.member(Jobs::kind(Jobs::default)).await, storage, admin, server })
    }

    fn worker(&self, name: &str) -> WorkerClient {
        WorkerClient::new(self.cluster.member(0).context(), name)
    }

    async fn until_done(&self, jobs: u64) {
        eventually("the calls are handled", async || self.worker("busy").done().await == Ok(jobs)).await;
    }

    async fn reset(&self) {
        self.admin.batch_execute("SELECT pg_stat_statements_reset()").await.unwrap();
    }

    /// The executions and pages since the reset, of the statements that match a regular expression.
    async fn usage(&self, pattern: &str) -> (f64, f64) {
        let sums =
            "SELECT COALESCE(sum(calls), 0)::float8, COALESCE(sum(shared_blks_hit + shared_blks_read), 0)::float8
            FROM pg_stat_statements WHERE query ~ $1";
        let row = self.admin.query_one(sums, &[&pattern]).await.unwrap();
        (row.get(0), row.get(1))
    }

    /// The pages of `gristmill_rows` for each of some sequential calls to the busy grain.
    async fn pages_per_call(&self) -> f64 {
        let done = self.worker("busy").done().await.unwrap();
        let calls = 200;
        self.reset().await;
        for call in 1..=calls {
            self.worker("sender").send(1).await.unwrap();
            self.until_done(done + call).await;
        }
        self.usage("gristmill_rows").await.1 / calls as f64
    }

    /// The pages that an idle member reads for each poll of all slots.
    async fn pages_per_poll(&self) -> f64 {
        self.reset().await;
        eventually("each slot is polled", async || self.usage("gristmill_scan_1").await.0 >= 3.0).await;
        self.usage("gristmill_rows").await.1 / self.usage("gristmill_scan_1").await.0
    }
}

#[tokio::test]
#[ignore = "long"]
async fn old_snapshot_at_most_triples_calls_and_polls() {
    let Some(member) = Measured::start("snapshot").await else { return };
    // An index of a single page would make the normal cost unrealistically low.
    try_join_all((0..5).map(async |turn| member.worker("other").fill(turn * 1_000).await)).await.unwrap();
    let mut done = 0;
    let mut measure = async |is_old| {
        for sender in 0..8 {
            member.worker("sender").send(900).await.unwrap();
            member.worker(&sender.to_string()).schedule(100).await.unwrap();
            done += 1_000;
            member.until_done(done).await;
        }
        member.admin.batch_execute("VACUUM gristmill_rows").await.unwrap();
        eventually("the snapshot is noticed", async || member.storage.append_horizon().is_some() == is_old).await;
        // Each slot is read in full twice more, until the horizon is known and the deleted due rows are left behind.
        member.cluster.jump(Duration::from_secs(15));
        for _ in 0..3 {
            member.pages_per_poll().await;
        }
        done += 200;
        [member.pages_per_call().await, member.pages_per_poll().await]
    };
    let normal = measure(false).await;
    let backup = member.server.session("postgres").await;
    backup.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT").await.unwrap();
    let retained = measure(true).await;
    println!("pages for a call and a poll: {normal:.1?} normally, {retained:.1?} with an old snapshot");
    assert!(retained[0] <= 3.0 * normal[0] && retained[1] <= 3.0 * normal[1], "{retained:?} against {normal:?}");

    // The sweeper still finds a call whose wake was lost.
    let busy = ("worker", "busy").into();
    let call = StoredCall::new(&busy, "work", Default::default(), 1).encode_to_vec();
    let rows = vec![(Table::Inbox.key(&busy, &[]), RowChange::Append(call.into()))];
    member.storage.commit(&Commit::new(None, rows)).await.unwrap();
    member.until_done(done + 1).await;
}

#[tokio::test]
async fn durable_calls_arrive_without_a_read() {
    let Some(member) = Measured::start("reads").await else { return };
    member.worker("sender").send(1).await.unwrap();
    member.until_done(1).await;
    member.reset().await;
    for call in 2..=301 {
        member.worker("sender").send(1).await.unwrap();
        member.until_done(call).await;
    }
    let found = "SELECT sum(rows)::float8 FROM pg_stat_statements WHERE query ~ 'gristmill_scan_1'";
    eventually("the sweeper has scanned", async || member.usage("gristmill_scan_1").await.0 > 0.0).await;
    let found: f64 = member.admin.query_one(found, &[]).await.unwrap().get(0);
    assert!(found < 100.0, "{found} calls were read");
}

#[tokio::test]
async fn expiry_reads_only_what_has_expired() {
    let Some(member) = Measured::start("expiry").await else { return };
    // These are valid replies from the year 2100.
    let recent = "INSERT INTO gristmill_rows SELECT 'A'::bytea || set_byte('x', 0, n % 16) || int4send(n),
        '\\x0880b09ee6b277'::bytea FROM generate_series(1, 100000) AS n; ANALYZE";
    member.admin.batch_execute(recent).await.unwrap();
    try_join_all((0..20).map(async |name: u32| member.worker(&name.to_string()).once("key").send(0).await))
        .await
        .unwrap();
    member.reset().await;
    member.cluster.jump(Duration::from_secs(25 * 60 * 60));
    let expired =
        "SELECT COALESCE(sum(rows), 0)::float8 FROM pg_stat_statements WHERE query ~ '^DELETE FROM gristmill_rows'";
    let removed = async || member.admin.query_one(expired, &[]).await.unwrap().get::<_, f64>(0) == 20.0;
    eventually("the old replies are removed", removed).await;
    let table = member.admin.query_one("SELECT relpages FROM pg_class WHERE relname = 'gristmill_rows'", &[]).await;
    let read = member.usage("^SELECT key, substr").await;
    assert!(read.0 > 0.0 && read.1 < f64::from(table.unwrap().get::<_, i32>(0)) / 4.0, "{read:?}");
}

#[tokio::test]
async fn members_report_the_cluster_size_to_the_backend() {
    let Some(database) = Database::postgres("cluster_size_report").await else { return };
    let Storage::Postgres(storage) = &database.storage else { return };
    eventually("the limit is lowered", async || {
        storage.set_cluster_size(20);
        format!("{storage:?}").contains("at_most: 4")
    })
    .await;
    let _cluster = database.member(Jobs::kind(Jobs::default)).await;
    eventually("one member raises it", async || format!("{storage:?}").contains("at_most: 10")).await;
}

/// With small rows and no statistics, the planner would sort all expired replies of the slot for each page.
#[tokio::test]
async fn page_of_expired_replies_does_not_read_the_backlog() {
    let Some(member) = Measured::start("backlog_of_replies").await else { return };
    let replies = "INSERT INTO gristmill_rows SELECT
            'A'::bytea || set_byte('x', 0, n % 16) || int4send(n) || repeat('k', 26)::bytea,
            set_byte('\\x08808080808077'::bytea, 3, 128 + n / 2000) || repeat('x', 12)::bytea
        FROM generate_series(1, 200000) AS n; ANALYZE";
    member.admin.batch_execute(replies).await.unwrap();
    member.reset().await;
    let scan = IndexScan::Answers { slot: 3, times: 0..u64::MAX, limit: 500 };
    assert_eq!(member.storage.scan_index(&scan).await.unwrap().unwrap().len(), 500);
    let (_, pages) = member.usage("^SELECT key, substr").await;
    assert!((1.0..1_000.0).contains(&pages), "{pages} pages");
}

async fn concurrent_large_turns_are_all_stored(database: &Database) {
    let cluster = database.member(Jobs::kind(Jobs::default)).await;
    let worker = WorkerClient::new(cluster.member(0).context(), "one");
    try_join_all((0..100).map(async |turn| worker.fill(turn * 1_000).await)).await.unwrap();
    assert_eq!(database.storage().count_rows(b"C"..b"D").await, Ok(100_000));
}

on_each_database!(concurrent_large_turns_are_all_stored);
