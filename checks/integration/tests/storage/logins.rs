//! While new connections to PostgreSQL fail, the open ones serve all work, and the backend reports the cause.

mod combined;
mod passwords;

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use deadpool_postgres::tokio_postgres::{Client, NoTls};
use deadpool_postgres::{Manager, Pool};
use futures_util::future::{join_all, select_all};
use gristmill::{
    Cluster, ClusterActor, ClusterConfig, Commit, GrainStorage, Health, PostgresStorage, Sql, StorageError, Unhealthy,
};
use gristmill_support::log::{capture_log, count_logged};
use gristmill_support::pooler::Pooler;
use gristmill_support::postgres::Server;
use gristmill_support::standby::count;
use gristmill_support::wait::{TIMEOUT, Wait, eventually};

use crate::control::{HAS_WRITTEN, increment};
use crate::databases::save;
use crate::patiently;
use crate::state::{Account as _, AccountClient, Ledger};

const WARNING: &str = "new connections to the database fail";
const WRONG_PASSWORD: &str = "password authentication failed";
const SESSIONS: &str = "pg_stat_activity WHERE usename = 'shop'";

/// A server whose role `shop` has the password `hush-old`.
struct Shop {
    admin: Client,
    server: Server,
    url: String,
}

impl Shop {
    async fn start() -> Option<Self> {
        let server = Server::start("logins").await?;
        let admin = server.session("postgres").await;
        let url = server.url("shop").replace("test@", "shop:hush-old@") + "?sslmode=disable";
        let shop = Self { admin, server, url };
        // SCRAM is slow in an unoptimized build.
        let rules = "host all shop all password\nhost all test all trust\n";
        std::fs::write(shop.server.folder.0.join("data/pg_hba.conf"), rules).unwrap();
        // This also reloads the rules.
        shop.server.configure("autovacuum", "off").await;
        shop.run("CREATE ROLE shop LOGIN PASSWORD 'hush-old'").await;
        shop.server.create("shop", "OWNER TO shop").await;
        Some(shop)
    }

    async fn run(&self, statement: &str) {
        self.admin.batch_execute(statement).await.unwrap();
    }

    async fn set_password(&self, password: &str) {
        self.run(&format!("ALTER ROLE shop PASSWORD '{password}'")).await;
    }

    async fn terminate(&self, condition: &str) {
        self.run(&format!("SELECT pg_terminate_backend(pid, 60000) FROM {SESSIONS} AND {condition}")).await;
    }

    async fn connect(&self) -> PostgresStorage {
        PostgresStorage::connect(&self.url).await.unwrap()
    }

    async fn with_pool(&self) -> PostgresStorage {
        let pool = Pool::builder(Manager::new(self.url.parse().unwrap(), NoTls)).max_size(10).build().unwrap();
        PostgresStorage::with_pool(pool).await.unwrap()
    }

    async fn open_three_connections(&self, storage: &PostgresStorage) {
        eventually("three connections are open", async || {
            join_all([(); 3].map(|()| query(storage, "SELECT pg_sleep(0.05)"))).await;
            count(&self.admin, SESSIONS).await >= 3
        })
        .await;
    }
}

async fn query(storage: &PostgresStorage, text: &'static str) -> Result<(), StorageError> {
    storage.select(&Sql::new(text)).await.map(drop)
}

/// Runs each kind of work concurrently, so that the pool tries to grow.
async fn assert_serves(storage: &PostgresStorage) {
    static NEXT_NAME: AtomicUsize = AtomicUsize::new(0);
    let mut commit = Commit::new(None, Vec::new());
    commit.sql.push(Sql::new("SELECT 1"));
    let work = async |_| {
        let name = NEXT_NAME.fetch_add(1, Ordering::Relaxed);
        tokio::try_join!(
            save(storage, name),
            query(storage, "SELECT pg_sleep(0.005)"),
            storage.commit(&commit),
            storage.due_reminders(0, 0, 1),
        )
    };
    for result in patiently(join_all((0..10).map(work))).await {
        result.unwrap();
    }
}

async fn warnings(storage: &PostgresStorage) -> String {
    storage.check_configuration().await.unwrap().concat()
}

/// Runs work until the backend warns of this cause.
async fn serve_until_reported(storage: &PostgresStorage, cause: &str) {
    let serve = async || {
        assert_serves(storage).await;
        warnings(storage).await
    };
    let reported = Wait::up_to(TIMEOUT).value(serve, |it| it.contains(WARNING) && it.contains(cause)).await;
    assert!(!reported.contains("hush"), "{reported}");
}

async fn until_cleared(storage: &PostgresStorage) {
    Wait::up_to(TIMEOUT).value(async || warnings(storage).await, |it| !it.contains(WARNING)).await;
}

async fn survives(change: &str, cause: &str, repair: &str) {
    let Some(shop) = Shop::start().await else { return };
    let backends = [shop.connect().await, shop.with_pool().await];
    shop.run(change).await;
    for storage in &backends {
        serve_until_reported(storage, cause).await;
        increment(storage).await.unwrap();
        assert_serves(storage).await;
    }
    shop.run(repair).await;
    for storage in &backends {
        until_cleared(storage).await;
    }
}

#[tokio::test]
async fn open_connections_serve_after_a_password_change() {
    capture_log();
    survives("ALTER ROLE shop PASSWORD 'hush-new'", WRONG_PASSWORD, "ALTER ROLE shop PASSWORD 'hush-old'").await;
    assert_eq!(count_logged("hush"), 0);
}

#[tokio::test]
#[ignore = "drill"]
async fn open_connections_serve_after_any_refusal() {
    survives("ALTER ROLE shop NOLOGIN", "not permitted to log in", "ALTER ROLE shop LOGIN").await;
    survives("ALTER ROLE shop CONNECTION LIMIT 0", "too many connections", "ALTER ROLE shop CONNECTION LIMIT -1").await;
    let allow = |value| format!("ALTER DATABASE shop ALLOW_CONNECTIONS {value}");
    survives(&allow(false), "not currently accepting", &allow(true)).await;
}

#[tokio::test]
async fn open_connections_serve_after_a_change_of_pg_hba() {
    let Some(shop) = Shop::start().await else { return };
    // The default `sslmode` tries each login with and without TLS.
    let storage = PostgresStorage::connect(&shop.url.replace("disable", "prefer")).await.unwrap();
    let allow = async |users: &str, autovacuum| {
        std::fs::write(shop.server.folder.0.join("data/pg_hba.conf"), format!("host all {users} all trust\n")).unwrap();
        // This also reloads the rules.
        shop.server.configure("autovacuum", autovacuum).await;
    };
    allow("test", "on").await;
    serve_until_reported(&storage, "no pg_hba.conf entry").await;
    increment(&storage).await.unwrap();
    allow("test,shop", "off").await;
    until_cleared(&storage).await;
}

#[tokio::test]
async fn open_connections_serve_after_a_password_change_in_the_pooler() {
    let Some(server) = Server::shared().await else { return };
    server.create("pooler_password", "").await;
    let Some(pooler) = Pooler::start(&server, "pooler_password", 4).await else { return };
    let url = pooler.url("pooler_password").replace("test@", "test:hush-old@");
    let storage = PostgresStorage::connect(&url).await.unwrap();
    pooler.require_password("hush-longer");
    eventually("the pooler has reloaded", async || PostgresStorage::connect(&url).await.is_err()).await;
    serve_until_reported(&storage, WRONG_PASSWORD).await;
    increment(&storage).await.unwrap();
    pooler.require_password("hush-old");
    until_cleared(&storage).await;
}

#[tokio::test]
async fn open_connections_serve_without_the_root_certificate() {
    let Some(shop) = Shop::start().await else { return };
    let root = shop.server.folder.0.join("root.crt");
    let install = || std::fs::copy(shop.server.folder.0.join("data/server.crt"), &root).unwrap();
    install();
    let url = shop.url.replace("disable", &format!("verify-ca&sslrootcert={}", root.display()));
    let storage = PostgresStorage::connect(&url).await.unwrap();
    std::fs::write(&root, "").unwrap();
    serve_until_reported(&storage, "sslrootcert").await;
    install();
    until_cleared(&storage).await;
}

/// The backend has not noticed the new password when the connection fails.
#[tokio::test]
async fn failed_connection_does_not_cost_the_others() {
    let Some(shop) = Shop::start().await else { return };
    let storage = shop.connect().await;
    shop.open_three_connections(&storage).await;
    shop.set_password("hush-new").await;
    storage.execute_batch("SELECT pg_terminate_backend(pg_backend_pid())").await.unwrap_err();
    assert_serves(&storage).await;
}

#[tokio::test]
async fn changed_session_is_reset_if_it_cannot_be_replaced() {
    let Some(shop) = Shop::start().await else { return };
    let storage = PostgresStorage::builder(&shop.url).connections(2).connect().await.unwrap();
    shop.set_password("hush-new").await;
    for _ in 0..3 {
        storage.execute_batch("SET search_path = ''; SELECT pg_advisory_lock(1)").await.unwrap();
        assert_eq!(count(&shop.admin, "pg_locks WHERE locktype = 'advisory' AND objid = 1").await, 0);
        assert_serves(&storage).await;
    }
}

#[tokio::test]
async fn reserved_connection_serves_all_work_if_it_is_the_last() {
    let Some(shop) = Shop::start().await else { return };
    for is_external in [false, true] {
        shop.set_password("hush-old").await;
        let storage = if is_external { shop.with_pool().await } else { shop.connect().await };
        increment(&storage).await.unwrap();
        shop.set_password("hush-new").await;
        shop.terminate(&format!("NOT {HAS_WRITTEN}")).await;
        let work = async {
            patiently(query(&storage, "SELECT 1")).await.unwrap();
            assert_serves(&storage).await;
        };
        tokio::select! {
            () = work => {}
            () = eventually("the work has ended", async || increment(&storage).await.is_err()) => panic!("no witness"),
        }
    }
}

#[tokio::test]
async fn refusal_without_a_connection_is_an_outage() {
    capture_log();
    let Some(shop) = Shop::start().await else { return };
    let storage = shop.connect().await;
    shop.set_password("hush-new").await;
    shop.terminate("TRUE").await;
    let repair = async {
        let error = query(&storage, "SELECT 1").await.unwrap_err();
        assert!(matches!(&error, StorageError::Unavailable(text) if text.contains(WRONG_PASSWORD)), "{error}");
        shop.set_password("hush-old").await;
    };
    let (waited, ()) = tokio::join!(patiently(query(&storage, "SELECT 1")), repair);
    assert_eq!(waited, Ok(()));
    assert_eq!(count_logged(WRONG_PASSWORD), 1);
}

#[tokio::test]
#[ignore = "drill"]
async fn idle_connections_stay_open_while_logins_fail() {
    let Some(shop) = Shop::start().await else { return };
    shop.run("ALTER ROLE shop SET idle_session_timeout = '14s'").await;
    let storage = shop.connect().await;
    shop.open_three_connections(&storage).await;
    shop.set_password("hush-new").await;
    serve_until_reported(&storage, WRONG_PASSWORD).await;

    let idle = shop.server.session("shop").await;
    idle.batch_execute("SET idle_session_timeout = '16s'").await.unwrap();
    eventually("both idle timeouts have passed", async || idle.is_closed()).await;
    assert!(count(&shop.admin, SESSIONS).await >= 3);
    assert_serves(&storage).await;
}

/// Runs `work` while queries that wait for a lock hold as many connections as they can get.
async fn with_blocked_queries<T>(shop: &Shop, storage: &PostgresStorage, work: impl Future<Output = T>) -> T {
    let holder = shop.server.session("shop").await;
    holder.batch_execute("SELECT pg_advisory_lock(1)").await.unwrap();
    let wait = "SELECT set_config('lock_timeout', '0', TRUE), pg_advisory_xact_lock(1)";
    let blocked = select_all([(); 5].map(|()| Box::pin(query(storage, wait))));
    let work = async {
        eventually("a query waits", async || count(&shop.admin, "pg_locks WHERE NOT granted").await > 0).await;
        work.await
    };
    tokio::select! {
        biased;
        (result, ..) = blocked => panic!("the work has waited for a query: {result:?}"),
        output = work => output,
    }
}

#[tokio::test]
async fn slow_sql_leaves_one_of_the_open_connections() {
    let Some(shop) = Shop::start().await else { return };
    let storage = shop.connect().await;
    shop.open_three_connections(&storage).await;
    shop.set_password("hush-new").await;
    serve_until_reported(&storage, WRONG_PASSWORD).await;
    // A member does this periodically.
    storage.set_cluster_size(1);
    assert_eq!(with_blocked_queries(&shop, &storage, save(&storage, "alice")).await, Ok(()));
}

#[tokio::test]
async fn warning_needs_no_free_connection() {
    let Some(shop) = Shop::start().await else { return };
    let storage = shop.connect().await;
    shop.set_password("hush-new").await;
    serve_until_reported(&storage, WRONG_PASSWORD).await;
    let reported = with_blocked_queries(&shop, &storage, warnings(&storage)).await;
    assert!(reported.contains(WRONG_PASSWORD) && reported.contains("fsync"), "{reported}");
}

async fn member(storage: PostgresStorage) -> (Cluster, Health) {
    let config = ClusterConfig::builder("shop").listen("127.0.0.1:0").storage(storage).witness();
    let config = config.kind(Ledger::<1>::kind(Ledger::default)).build().unwrap();
    let health = config.health();
    (ClusterActor::start_member(config).await.unwrap().0, health)
}

async fn deposit(member: &Health, accounts: Range<usize>) {
    let context = member.context().unwrap();
    let deposit = async |name: usize| AccountClient::new(&context, name.to_string()).deadline(TIMEOUT).deposit(1).await;
    for balance in join_all(accounts.map(deposit)).await {
        assert_eq!(balance, Ok(1));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "drill"]
async fn member_serves_calls_throughout_a_password_change() {
    let Some(shop) = Shop::start().await else { return };
    let storage = shop.connect().await;
    let (_member, health) = member(storage.clone()).await;
    // The lower names belong to `assert_serves`.
    let mut next = 1_000_000;
    for (password, warns) in [("hush-new", true), ("hush-old", false)] {
        shop.set_password(password).await;
        let serve = async || {
            tokio::join!(deposit(&health, next..next + 20), assert_serves(&storage));
            next += 20;
            health.warnings().concat()
        };
        let wait = Wait::up_to(TIMEOUT).every(Duration::from_millis(200));
        wait.value(serve, |it| it.contains(WRONG_PASSWORD) == warns).await;
        assert_eq!(health.ready(), Ok(()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "drill"]
async fn member_without_a_connection_withdraws_until_it_logs_in() {
    let Some(shop) = Shop::start().await else { return };
    let (_first, refused) = member(shop.connect().await).await;
    let (_second, healthy) = member(PostgresStorage::connect(&shop.server.url("shop")).await.unwrap()).await;
    shop.set_password("hush-new").await;
    shop.terminate("TRUE").await;
    let is_explained = |it: &_| matches!(it, Err(Unhealthy::Withdrawn(reason)) if reason.contains(WRONG_PASSWORD));
    Wait::up_to(TIMEOUT).value(async || refused.ready(), is_explained).await.unwrap_err();
    assert_eq!(refused.alive(), Ok(()));
    eventually("it has left", async || healthy.context().unwrap().topology().members().len() == 1).await;
    deposit(&healthy, 0..20).await;

    shop.set_password("hush-old").await;
    eventually("it has rejoined", async || refused.ready().is_ok()).await;
    deposit(&refused, 20..40).await;
}
