//! A connection that goes silent releases what it holds, on both ends. One that is only slow does not.

mod link;

use std::time::{Duration, Instant};

use deadpool_postgres::tokio_postgres::NoTls;
use deadpool_postgres::{Manager, ManagerConfig, Pool, RecyclingMethod};
use futures_util::future::{join_all, try_join_all};
use gristmill::{ClusterIdentity, Commit, GrainStorage as _, NewState, PostgresStorage, Record, Sql, StateChange};
use gristmill_support::pooler::Pooler;
use gristmill_support::postgres::Server;
use gristmill_support::standby::count;
use gristmill_support::target::Target;
use gristmill_support::wait::eventually;
use tokio::time::timeout;

use self::link::Link;
use crate::record;

/// Only a failing test waits this long. It is below the limits for sessions that lock no row.
const TIMEOUT: Duration = Duration::from_secs(25);

const NOTES: &str = "CREATE TABLE notes (text TEXT)";

fn account(name: &str) -> ClusterIdentity {
    ClusterIdentity::new("account", name)
}

/// Locks the record without changing its version, and inserts a note of each size.
fn change(name: &str, notes: &[usize]) -> Commit {
    let state = StateChange { grain: account(name), old: Some(1), new: NewState::Version(1) };
    let mut commit = Commit::new(Some(state), Vec::new());
    commit.sql.extend(notes.iter().map(|size| Sql::new("INSERT INTO notes VALUES ($1)").bind("x".repeat(*size))));
    commit
}

async fn create(storage: &PostgresStorage, name: &str) {
    storage.replace(&account(name), None, Some(record(1, b"x"))).await.unwrap();
}

async fn until_changed(storage: &PostgresStorage, name: &str) {
    let commit = change(name, &[]);
    let changed = eventually(name, async || storage.commit(&commit).await.is_ok());
    assert!(timeout(TIMEOUT, changed).await.is_ok(), "{name} stays locked");
}

fn pool(url: &str, recycling_method: RecyclingMethod) -> Pool {
    let manager = Manager::from_config(url.parse().unwrap(), NoTls, ManagerConfig { recycling_method });
    Pool::builder(manager).max_size(2).build().unwrap()
}

/// Cuts the commits of a member after each `step` halves of a message, and waits until another can change its grains.
async fn cut_everywhere(port: u16, database: &str, step: usize, connect: impl AsyncFn(&str) -> PostgresStorage) {
    let survivor = connect(&Link::to(port, database).url).await;
    survivor.execute_batch(NOTES).await.unwrap();
    let mut names = Vec::new();
    let mut last_cut = Instant::now();
    for (grains, notes) in [(1, &[][..]), (2, &[4_096])] {
        for halves in (1..).step_by(step) {
            let link = Link::to(port, database);
            let storage = connect(&link.url).await;
            let own = Vec::from_iter((0..grains).map(|grain| format!("{grain} of {grains} after {halves} halves")));
            join_all(own.iter().map(|name| create(&storage, name))).await;
            let commits = Vec::from_iter(own.iter().map(|name| change(name, notes)));
            let commit_all = || try_join_all(commits.iter().map(|commit| storage.commit(commit)));
            commit_all().await.unwrap();

            link.quota.send_modify(|quota| quota.halves = halves);
            tokio::select! {
                () = link.until_silent() => names.extend(own),
                Ok(_) = commit_all() => break,
            }
            last_cut = Instant::now();
        }
    }
    let waiting = "SELECT 1 FROM pg_stat_activity
        WHERE datname = current_database() AND backend_xid IS NOT NULL AND wait_event = 'ClientRead'";
    assert!(!survivor.select(&Sql::new(waiting)).await.unwrap().is_empty(), "no cut has left a lock");
    for name in &names {
        until_changed(&survivor, name).await;
    }
    println!("{database}: {} grains accept changes {:?} after the last cut", names.len(), last_cut.elapsed());
}

async fn connect(url: &str) -> PostgresStorage {
    PostgresStorage::builder(url).connections(1).connect().await.unwrap()
}

/// Such a backend neither validates connections nor prepares statements, so its messages can be counted.
async fn connect_with_pool(url: &str) -> PostgresStorage {
    PostgresStorage::with_pool(pool(url, RecyclingMethod::Fast)).await.unwrap()
}

#[tokio::test]
#[ignore = "drill"]
async fn commit_cut_anywhere_releases_its_grains() {
    let Some(server) = Server::start("cut").await else { return };
    cut_everywhere(server.port, "postgres", 1, connect).await;
}

#[tokio::test]
#[ignore = "long"]
async fn cut_behind_a_pool_and_a_pooler_releases_its_grains() {
    let Some(server) = Server::start("cut-pooled").await else { return };
    server.create("cut_pooled", "").await;
    let Some(pooler) = Pooler::start(&server, "cut_pooled", 60).await else { return };
    // The server stops first, because the pooler would wait for the open transactions.
    let _server = server;
    cut_everywhere(pooler.port, "cut_pooled", 3, connect_with_pool).await;
}

#[tokio::test]
#[ignore = "long"]
async fn cut_on_citus_releases_its_grains() {
    let Some(server) = Server::start("cut-citus").await else { return };
    let port = server.port;
    let target = Target::own(server.into(), "cut_citus", true).await;
    target.connect().await;
    cut_everywhere(port, "cut_citus", 7, connect).await;
}

#[tokio::test]
#[ignore = "long"]
async fn cut_load_on_citus_releases_its_grain() {
    let Some(server) = Server::shared().await else { return };
    let target = Target::own(server.clone(), "cut_load", true).await;
    let survivor = target.connect().await;
    let link = Link::to(server.port, "cut_load");
    let storage = connect_with_pool(&link.url).await;
    // The `BEGIN`, the settings, and all messages of the statement that locks, except for its `Sync`.
    link.quota.send_modify(|quota| quota.halves = 12);
    tokio::spawn(async move { storage.load(&account("alice")).await });
    let admin = target.session().await;
    let locks = "pg_locks JOIN pg_database ON oid = database WHERE datname = 'cut_load' AND locktype = 'advisory'";
    eventually("the grain is locked", async || count(&admin, locks).await == 1).await;
    let loads = eventually("the grain loads", async || survivor.load(&account("alice")).await.is_ok());
    timeout(TIMEOUT, loads).await.unwrap();
}

#[tokio::test]
#[ignore = "long"]
async fn server_ends_an_idle_transaction_without_any_member() {
    let Some(server) = Server::shared().await else { return };
    server.create("no_survivor", "").await;
    let admin = server.session("no_survivor").await;
    let link = Link::to(server.port, "no_survivor");
    let storage = connect_with_pool(&link.url).await;
    // Only the `BEGIN`.
    link.quota.send_modify(|quota| quota.halves = 2);
    tokio::spawn(async move { storage.commit(&change("alice", &[1])).await });
    let open = "pg_stat_activity WHERE datname = current_database() AND state = 'idle in transaction'";
    eventually("the transaction begins", async || count(&admin, open).await == 1).await;
    eventually("the transaction ends", async || count(&admin, open).await == 0).await;
}

#[tokio::test]
async fn unread_states_do_not_stay_locked() {
    let Some(server) = Server::shared().await else { return };
    let survivor = connect(&server.create("unread_states", "").await).await;
    let large = Record { version: 1, schema: 1, data: vec![0; 1 << 20].into() };
    survivor.replace(&account("alice"), None, Some(large)).await.unwrap();
    let link = Link::to(server.port, "unread_states");
    let storage = connect_with_pool(&link.url).await;
    link.quota.send_modify(|quota| quota.response_bytes = 100_000);
    tokio::spawn(async move { storage.load_many("account", &vec!["alice".to_owned(); 64]).await });
    link.until_silent().await;
    until_changed(&survivor, "alice").await;
}

/// A Citus coordinator reports the same wait event while it waits for a worker.
#[tokio::test]
#[ignore = "long"]
async fn script_may_wait_for_longer_than_a_commit() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("waiting_script", "").await;
    let admin = server.session("waiting_script").await;
    let link = Link::to(server.port, "waiting_script");
    let storage = connect_with_pool(&link.url).await;
    // The query of the session's settings, and the script.
    link.quota.send_modify(|quota| quota.halves = 4);
    tokio::spawn(async move { storage.execute_batch(&format!("{NOTES}; COPY notes FROM STDIN")).await });
    let waiting = "pg_stat_activity WHERE datname = current_database() AND backend_xid IS NOT NULL
        AND wait_event = 'ClientRead' AND state_change < now() - interval '3 s'";
    eventually("the script has waited", async || count(&admin, waiting).await == 1).await;
    // A backend terminates silent sessions when it connects.
    connect(&url).await;
    assert_eq!(count(&admin, waiting).await, 1);
}

#[tokio::test]
#[ignore = "long"]
async fn unread_script_releases_its_lock() {
    let Some(server) = Server::shared().await else { return };
    let survivor = connect(&server.create("unread_script", "").await).await;
    let link = Link::to(server.port, "unread_script");
    let storage = connect(&link.url).await;
    link.quota.send_modify(|quota| quota.response_bytes = 100_000);
    let script = "SELECT repeat('x', 1000000) FROM generate_series(1, 64)";
    tokio::spawn(async move { storage.execute_batch(script).await });
    link.until_silent().await;
    let began = Instant::now();
    // Where the kernel does not time out a full receive window, this takes a minute.
    if survivor.execute_batch(NOTES).await.is_err() {
        survivor.execute_batch(NOTES).await.unwrap();
    }
    println!("the next script ran after {:?}", began.elapsed());
}

#[gristmill::grain]
trait Report {
    async fn read(&self, context: &gristmill::GrainContext) -> Result<(), gristmill::GrainError>;
}

struct LargeReport;

impl Report for LargeReport {
    async fn read(&self, context: &gristmill::GrainContext) -> Result<(), gristmill::GrainError> {
        context.query(Sql::new("SELECT repeat('x', 1000000) FROM generate_series(1, 32)")).await?;
        Ok(())
    }
}

#[tokio::test]
#[ignore = "long"]
async fn unread_query_ends_after_its_deadline() {
    let Some(server) = Server::shared().await else { return };
    let survivor = connect(&server.create("unread_query", "").await).await;
    let link = Link::to(server.port, "unread_query");
    let storage = PostgresStorage::connect(&link.url).await.unwrap();
    let cluster = gristmill_testkit::TestCluster::builder()
        .configure(move |config| config.storage(storage.clone()).request_timeout(Duration::from_secs(5)));
    let cluster = cluster.kind(LargeReport::kind(|| LargeReport)).start().await;
    link.quota.send_modify(|quota| quota.response_bytes = 1_000_000);
    let report = ReportClient::new(cluster.member(0).context(), "sales");
    tokio::spawn(async move { report.read().await });

    let admin = server.session("unread_query").await;
    let writing = "pg_stat_activity WHERE datname = current_database() AND wait_event = 'ClientWrite'";
    link.until_silent().await;
    eventually("the query stalls", async || count(&admin, writing).await == 1).await;
    let has_ended = async || {
        survivor.check_configuration().await.unwrap();
        tokio::time::sleep(Duration::from_millis(500)).await;
        count(&admin, writing).await == 0
    };
    timeout(TIMEOUT, eventually("the query ends", has_ended)).await.unwrap();
}

#[tokio::test]
#[ignore = "long"]
async fn silent_connection_of_an_external_pool_is_replaced() {
    let Some(server) = Server::shared().await else { return };
    server.create("silent_pool", "").await;
    let link = Link::to(server.port, "silent_pool");
    let storage = PostgresStorage::with_pool(pool(&link.url, RecyclingMethod::Verified)).await.unwrap();
    link.quota.send_modify(|quota| quota.halves = 1);
    let restore = async {
        link.until_silent().await;
        link.quota.send_modify(|quota| quota.halves = usize::MAX);
    };
    tokio::join!(timeout(TIMEOUT, create(&storage, "alice")), restore).0.unwrap();
}

#[tokio::test]
async fn only_direct_sessions_get_an_idle_timeout() {
    let Some(server) = Server::shared().await else { return };
    let direct = server.create("idle_timeout", "").await;
    let configured = server.create("own_idle_timeout", "SET idle_session_timeout = '1h'").await;
    let Some(pooler) = Pooler::start(&server, "idle_timeout", 1).await else { return };
    let setting = Sql::new("SELECT current_setting('idle_session_timeout') AS it");
    for (url, expected) in [(direct, "1min"), (configured, "1h"), (pooler.url("idle_timeout"), "0")] {
        let rows = connect(&url).await.select(&setting).await.unwrap();
        assert_eq!(rows[0].get::<String>("it").unwrap(), expected);
    }
}

#[tokio::test]
#[ignore = "long"]
async fn slow_link_and_other_programs_keep_their_locks() {
    let Some(server) = Server::shared().await else { return };
    let other = connect(&server.create("slow_link", "").await).await;
    other.execute_batch(NOTES).await.unwrap();
    join_all(["alice", "bob"].map(|name| create(&other, name))).await;
    let admin = server.session("slow_link").await;
    admin.batch_execute("BEGIN; SELECT FROM gristmill_state WHERE identity = 'bob' FOR UPDATE").await.unwrap();

    let link = Link::to(server.port, "slow_link");
    let storage = connect(&link.url).await;
    link.quota.send_modify(|quota| quota.delay = Duration::from_millis(600));
    let commit = change("alice", &[8 << 20]);
    tokio::select! {
        committed = storage.commit(&commit) => committed.unwrap(),
        () = until_changed(&other, "bob") => panic!("the other program has lost its lock"),
    }
}

#[test]
#[ignore = "long"]
fn busy_runtime_commits() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().event_interval(1).build().unwrap();
    runtime.block_on(async {
        let Some(server) = Server::shared().await else { return };
        let storage = connect(&server.create("busy_runtime", "").await).await;
        storage.execute_batch(NOTES).await.unwrap();
        create(&storage, "alice").await;
        let commit = change("alice", &[4_096; 3]);
        storage.commit(&commit).await.unwrap();
        // This task is always ready, so it runs before each task that is woken.
        tokio::spawn(std::future::poll_fn(|context| {
            std::thread::sleep(Duration::from_millis(400));
            context.waker().wake_by_ref();
            std::task::Poll::<()>::Pending
        }));
        storage.commit(&commit).await.unwrap();
    });
}
