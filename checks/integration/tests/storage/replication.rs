//! A real primary with a standby: data loss in a failover, warnings, and commits that wait for the standby.

use std::time::Duration;

use deadpool_postgres::tokio_postgres::NoTls;
use deadpool_postgres::{Manager, Pool};
use futures_util::future::join_all;
use gristmill::{
    Cluster, ClusterActor, ClusterConfig, ClusterIdentity, Commit, GrainStorage, Health, PostgresStorage, RowChange,
    Shutdown, Sql, StorageError,
};
use gristmill_support::pooler::Pooler;
use gristmill_support::postgres::Server;
use gristmill_support::standby::{count, promote, require_standby, until_standby_is};
use gristmill_support::wait::{TIMEOUT, eventually};

use crate::databases::{retry_until_saved, save};
use crate::record;
use crate::state::{AccountClient, start};

/// The warnings, without that of `fsync`, which is off for speed.
async fn warnings(storage: &PostgresStorage) -> String {
    let all = storage.check_configuration().await.unwrap();
    all.into_iter().filter(|warning| !warning.contains("fsync is off")).collect::<Vec<_>>().join("\n")
}

async fn member(storage: PostgresStorage) -> (Cluster, Health) {
    let config = ClusterConfig::builder("replicated").storage(storage).build().unwrap();
    let health = config.health();
    (ClusterActor::start_member(config).await.unwrap().0, health)
}

fn both(primary: &Server, standby: &Server) -> String {
    format!("postgres://test@127.0.0.1:{},127.0.0.1:{}/postgres", primary.port, standby.port)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "drill"]
async fn settings_that_lose_commits_in_a_crash_are_reported() {
    let Some(server) = Server::start_with("settings", "max_connections=20").await else { return };
    let admin = server.session("postgres").await;
    let storage = PostgresStorage::connect(&server.url("postgres")).await.unwrap();
    let (_member, health) = member(storage.clone()).await;
    assert_eq!(health.warnings(), Vec::<String>::new());

    for setting in ["synchronous_commit", "fsync", "full_page_writes"] {
        server.configure(setting, "off").await;
    }
    admin.batch_execute("ALTER TABLE gristmill_rows SET UNLOGGED").await.unwrap();
    eventually("a running member notices", async || health.warnings().len() == 4).await;
    let all = health.warnings().concat();
    for cause in ["synchronous_commit is off", "fsync is off", "full_page_writes is off", "(gristmill_rows)"] {
        assert!(all.contains(cause), "{all}");
    }
    assert_eq!(storage.without_durability_warnings().check_configuration().await, Ok(vec![]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_asynchronous_standby_loses_commits_and_is_reported() {
    let Some(mut primary) = Server::start("async").await else { return };
    let admin = primary.session("postgres").await;
    admin.batch_execute("CREATE ROLE member LOGIN; GRANT ALL ON SCHEMA public TO member").await.unwrap();
    let as_member = |url: String| url.replace("test@", "member@");
    let alone = PostgresStorage::connect(&as_member(primary.url("postgres"))).await.unwrap();
    assert_eq!(warnings(&alone).await, "");

    let mut standby = primary.standby().await;
    until_standby_is(&admin, "async").await;
    let storage = PostgresStorage::connect(&as_member(both(&primary, &standby))).await.unwrap();
    let (member, health) = member(storage.clone()).await;
    let at_start = health.warnings().concat();
    assert!(at_start.contains("in a failover, since its standbys are asynchronous"), "{at_start}");
    member.shutdown(Shutdown::immediate()).await.unwrap();

    standby.stop();
    save(&storage, "confirmed").await.unwrap();
    primary.stop();
    standby.restart().await;
    promote(&standby).await;
    retry_until_saved(&storage, "later").await;
    assert_eq!(storage.load(&ClusterIdentity::new("account", "confirmed")).await, Ok(None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "drill"]
async fn a_synchronous_standby_keeps_every_answered_call() {
    let Some(mut primary) = Server::start("sync").await else { return };
    let mut standby = primary.standby().await;
    require_standby(&primary).await;
    let storage = PostgresStorage::connect(&both(&primary, &standby)).await.unwrap();
    assert_eq!(warnings(&storage).await, "");
    let local = format!("{}?options=-csynchronous_commit%3Dlocal", primary.url("postgres"));
    assert!(warnings(&PostgresStorage::connect(&local).await.unwrap()).await.contains("synchronous_commit is local"));

    let cluster = start(1, storage).await;
    let alice = AccountClient::new(cluster.member(0).context(), "alice").deadline(TIMEOUT);
    assert_eq!(alice.once("first").deposit(100).await, Ok(100));
    standby.stop();
    let unconfirmed = alice.clone().deadline(Duration::from_secs(4)).once("second").deposit(10).await;
    assert!(unconfirmed.is_err(), "{unconfirmed:?}");
    primary.stop();
    standby.restart().await;
    promote(&standby).await;
    eventually("the repeated call runs once", async || alice.once("second").deposit(10).await == Ok(110)).await;
    assert_eq!((alice.once("first").deposit(100).await, alice.balance().await), (Ok(100), Ok(110)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancelled_wait_for_the_standby_is_not_a_success() {
    let Some(primary) = Server::start_with("cancelled", "synchronous_standby_names=absent").await else { return };
    let url = primary.url("postgres");
    PostgresStorage::connect(&format!("{url}?options=-csynchronous_commit%3Dlocal")).await.unwrap();
    let quiet = format!("{url}?options=-cclient_min_messages%3Derror");
    let storage = PostgresStorage::connect(&quiet).await.unwrap();
    let admin = primary.session("postgres").await;
    for sql in [vec![], vec![Sql::new("SELECT 1")]] {
        let mut commit = Commit::new(None, vec![("key".into(), RowChange::Append("x".into()))]);
        commit.sql = sql;
        let cancel = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
        let operator = eventually("a commit waits", async || !admin.query(cancel, &[]).await.unwrap().is_empty());
        let (outcome, ()) = tokio::join!(storage.commit(&commit), operator);
        assert!(matches!(&outcome, Err(StorageError::Failed(text)) if text.contains("cancelled")), "{outcome:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn the_new_primary_is_found_while_commits_wait_on_the_old() {
    let Some(primary) = Server::start("demoted").await else { return };
    let standby = primary.standby().await;
    require_standby(&primary).await;
    let storage = PostgresStorage::builder(&both(&primary, &standby)).connections(2).connect().await.unwrap();
    promote(&standby).await;
    assert!(matches!(save(&storage, "waits").await, Err(StorageError::Failed(_))));
    // The connection of this read leads to the old primary.
    assert_eq!(storage.load(&ClusterIdentity::new("account", "waits")).await, Ok(None));
    primary.configure("default_transaction_read_only", "on").await;
    retry_until_saved(&storage, "later").await;
}

/// Repeats one of four kinds of write until the future is dropped. Without the standby, none may succeed.
async fn write_expecting_failure(storage: &PostgresStorage, writer: usize) {
    for number in 0.. {
        let name = format!("{writer} {number}");
        let mut commit = Commit::new(None, vec![(name.clone().into(), RowChange::Set("x".into()))]);
        let written = match writer % 4 {
            0 => storage.replace(&ClusterIdentity::new("account", name), None, Some(record(1, b"x"))).await,
            1 => storage.commit(&commit).await,
            2 => {
                commit.sql.push(Sql::new("SELECT 1"));
                storage.commit(&commit).await
            }
            // `load_many` locks the row, which counts as a write.
            _ => storage.load_many("account", &["before".into()]).await.map(drop),
        };
        assert!(matches!(written, Err(StorageError::Failed(_) | StorageError::Unavailable(_))), "{written:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn connection_limit_holds_while_the_standby_is_down() {
    const LIMIT: usize = 4;
    let Some(primary) = Server::start("away").await else { return };
    let own = primary.create("own", "").await;
    let pool = primary.create("pool", "").await;
    primary.create("pooler", "").await;
    let pooler = Pooler::start(&primary, "pooler", LIMIT).await;
    let pool = Pool::builder(Manager::new(pool.parse().unwrap(), NoTls)).max_size(LIMIT).build().unwrap();
    let connect = async |url: &str| PostgresStorage::builder(url).connections(LIMIT).connect().await.unwrap();
    let mut storages = vec![("own", connect(&own).await), ("pool", PostgresStorage::with_pool(pool).await.unwrap())];
    if let Some(pooler) = &pooler {
        storages.push(("pooler", connect(&pooler.url("pooler")).await));
    }
    let mut standby = primary.standby().await;
    let admin = primary.session("postgres").await;
    require_standby(&primary).await;
    for (_, storage) in &storages {
        save(storage, "before").await.unwrap();
    }

    standby.stop();
    let writers =
        storages.iter().flat_map(|(_, storage)| (0..20).map(|writer| write_expecting_failure(storage, writer)));
    // A commit is abandoned after 3 s, so the oldest have been replaced twice if they ever are.
    let oldest = "pg_stat_activity WHERE wait_event = 'SyncRep' AND now() - query_start > '8 s'";
    let observed = eventually("commits have waited for long", async || {
        for (database, storage) in &storages {
            let sessions = count(
                &admin,
                &format!("pg_stat_activity WHERE datname = '{database}' AND backend_type = 'client backend'"),
            )
            .await;
            assert!(sessions <= LIMIT as i64, "{database} has {sessions} connections");
            assert!(storage.load(&ClusterIdentity::new("account", "before")).await.unwrap().is_some(), "reads work");
        }
        count(&admin, oldest).await > 0
    });
    tokio::select! {
        _ = join_all(writers) => unreachable!(),
        () = observed => {}
    }
    for (database, _) in &storages {
        let session = primary.session(database).await;
        let visible = count(&session, "gristmill_state").await + count(&session, "gristmill_rows").await;
        assert_eq!(visible, 2, "{database} has an unreplicated commit");
    }

    standby.restart().await;
    for (_, storage) in &storages {
        retry_until_saved(storage, "after").await;
    }
}
