//! The records of the control plane stay available, whatever the application does with the pool or its runtime.

mod writes;

use std::time::Duration;

use deadpool_postgres::tokio_postgres::NoTls;
use deadpool_postgres::{Hook, Manager, Pool};
use futures_util::future::{join_all, try_join_all};
use gristmill::{ClusterIdentity, GrainStorage, PostgresStorage, StorageError};
use gristmill_storage::internal::Caller;
use gristmill_support::postgres::Server;
use gristmill_support::standby::count;
use gristmill_support::target::Target;
use gristmill_support::wait::{eventually, eventually_ok};
use tokio::time::{Instant, timeout};

use crate::record;

const DEADLINE: Duration = Duration::from_secs(10);

/// Finds the reserved connection in `pg_stat_activity` after an [`increment`].
pub(crate) const HAS_WRITTEN: &str = "query ~ '^/[*] gristmill .*(INTO|UPDATE) gristmill_state'";

fn roster() -> ClusterIdentity {
    ClusterIdentity::new("control", "roster")
}

async fn as_control<T>(operation: impl Future<Output = T>) -> T {
    let caller = Caller { is_control_plane: true, deadline: Some(Instant::now() + DEADLINE), ..Caller::default() };
    timeout(2 * DEADLINE, caller.scope(operation)).await.expect("the operation hangs")
}

async fn version(storage: &PostgresStorage) -> Result<Option<u64>, StorageError> {
    as_control(async { Ok(storage.load(&roster()).await?.map(|record| record.version)) }).await
}

pub(crate) async fn increment(storage: &PostgresStorage) -> Result<u64, StorageError> {
    let old = version(storage).await?;
    let new = old.unwrap_or(0) + 1;
    as_control(async { storage.replace(&roster(), old, Some(record(new, b"members"))).await }).await?;
    Ok(new)
}

/// Blocks the runtime of the test meanwhile.
fn increment_on_another_runtime(storage: &PostgresStorage) -> Result<u64, StorageError> {
    let run =
        || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(increment(storage));
    std::thread::scope(|scope| scope.spawn(run).join().unwrap())
}

#[tokio::test]
async fn control_plane_needs_no_other_runtime() {
    let Some(server) = Server::shared().await else { return };
    for (name, is_distributed) in [("control_single", false), ("control_citus", true)] {
        let target = Target::own(server.clone(), name, is_distributed).await;
        let storage = target.connect().await;
        // On Citus, slow commits hold these.
        let other = target.session().await;
        other.batch_execute("SELECT pg_advisory_lock(1735551347, id) FROM generate_series(0, 511) id").await.unwrap();
        assert_eq!(increment_on_another_runtime(&storage), Ok(1));
        assert_eq!(increment_on_another_runtime(&storage), Ok(2));
        let stale = as_control(async { storage.replace(&roster(), Some(1), Some(record(3, b""))).await });
        assert_eq!(stale.await, Err(StorageError::StaleWriter));
    }
}

#[tokio::test]
async fn control_plane_keeps_a_connection_of_a_given_pool() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("control_pool", "").await;
    server.session("control_pool").await.batch_execute("CREATE SCHEMA shop").await.unwrap();
    let hook = Hook::async_fn(|client, _| {
        Box::pin(async {
            client.batch_execute("SET search_path = shop").await.unwrap();
            Ok(())
        })
    });
    let pool = Pool::builder(Manager::new(url.parse().unwrap(), NoTls)).max_size(4).post_create(hook).build().unwrap();
    let storage = PostgresStorage::with_pool(pool.clone()).await.unwrap();
    assert!(!PostgresStorage::with_pool(pool.clone()).await.unwrap().has_control_connection());
    assert_eq!(increment_on_another_runtime(&storage), Ok(1));
    assert_eq!(increment(&storage).await, Ok(2));

    let _held = try_join_all([(); 3].map(|()| pool.get())).await.unwrap();
    tokio::select! {
        biased;
        _ = pool.get() => panic!("no connection of the pool is reserved"),
        version = increment(&storage) => assert_eq!(version, Ok(3)),
    }
}

#[tokio::test]
async fn grains_get_the_last_connection_of_a_given_pool() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("control_last", "").await;
    let pool = Pool::builder(Manager::new(url.parse().unwrap(), NoTls)).max_size(4).build().unwrap();
    let storage = PostgresStorage::with_pool(pool.clone()).await.unwrap();
    assert_eq!(increment(&storage).await, Ok(1));

    let held = try_join_all([(); 3].map(|()| pool.get())).await.unwrap();
    tokio::select! {
        () = eventually("a grain can load", async || storage.load(&roster()).await.is_ok()) => {}
        () = eventually("the load has ended", async || version(&storage).await.is_err()) => panic!("a read has failed"),
    }
    let last = pool.get().await.unwrap();
    assert_eq!(increment(&storage).await, Ok(2));

    drop((held, last));
    eventually("the pool counts the reserved connection again", async || {
        version(&storage).await.unwrap();
        pool.status().size - pool.status().available == 1
    })
    .await;
}

/// It ends with the runtime of the control plane, which would interrupt a statement of the application.
#[tokio::test]
async fn reserved_connection_does_not_return_to_a_given_pool() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("control_returned", "").await;
    let pool = Pool::builder(Manager::new(url.parse().unwrap(), NoTls)).max_size(4).build().unwrap();
    let storage = PostgresStorage::with_pool(pool.clone()).await.unwrap();
    assert_eq!(increment_on_another_runtime(&storage), Ok(1));
    assert_eq!(pool.status().available, 0);
}

#[tokio::test]
async fn reserved_connection_counts_against_the_limit() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("control_limit", "").await;
    let admin = server.session("control_limit").await;
    for limit in 1..=4 {
        let url = format!("{url}?application_name=limit{limit}");
        let storage = PostgresStorage::builder(&url).connections(limit).connect().await.unwrap();
        assert_eq!(storage.has_control_connection(), limit > 2);
        increment(&storage).await.unwrap();
        let sessions = format!("pg_stat_activity WHERE application_name = 'limit{limit}'");
        eventually("as many connections are open as the limit allows", async || {
            version(&storage).await.unwrap();
            join_all((0..50).map(async |_| storage.fingerprint().await.unwrap())).await;
            usize::try_from(count(&admin, &sessions).await) == Ok(limit)
        })
        .await;
        assert_eq!(storage.connection_usage().unwrap().1, limit);
    }
}

#[tokio::test]
async fn only_connection_of_a_full_server_serves_all_work() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("control_full", "").await.replace("test@", "scarce@");
    let admin = server.session("control_full").await;
    let role = "CREATE ROLE scarce LOGIN CONNECTION LIMIT 1; GRANT ALL ON SCHEMA public TO scarce";
    admin.batch_execute(role).await.unwrap();
    let storage = PostgresStorage::connect(&url).await.unwrap();
    assert_eq!(increment(&storage).await, Ok(1));

    // Now the control plane is the first to connect.
    drop(storage);
    let storage = PostgresStorage::connect(&url).await.unwrap();
    let end = "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename = 'scarce'";
    admin.batch_execute(end).await.unwrap();
    assert_eq!(increment(&storage).await, Ok(2));
    let key = roster();
    tokio::select! {
        loaded = storage.load(&key) => assert!(loaded.unwrap().is_some()),
        () = eventually("the load has ended", async || version(&storage).await.is_err()) => panic!("a read has failed"),
    }
}

#[tokio::test]
#[ignore = "drill"]
async fn hung_write_blocks_no_read_and_is_not_repeated() {
    let Some(server) = Server::start("control_hung").await else { return };
    let storage = PostgresStorage::connect(&server.create("hung", "").await).await.unwrap();
    let admin = server.session("hung").await;
    increment(&storage).await.unwrap();
    server.configure("synchronous_standby_names", "absent").await;
    let waiting = async || count(&admin, "pg_stat_activity WHERE wait_event = 'SyncRep'").await;
    let mut write = std::pin::pin!(eventually("a write has failed", async || increment(&storage).await.is_err()));
    let read = async {
        eventually("the write hangs", async || waiting().await == 1).await;
        version(&storage).await.unwrap()
    };
    let before = tokio::select! {
        biased;
        () = &mut write => panic!("the read has waited for the write"),
        version = read => version,
    };
    write.await;
    assert_eq!(version(&storage).await, Ok(before));

    let other = ClusterIdentity::new("control", "owners");
    let caller = Caller { is_control_plane: true, ..Caller::default() };
    let refused = caller.scope(async { storage.replace(&other, None, Some(record(1, b""))).await }).await;
    assert!(matches!(refused, Err(StorageError::Unavailable(_))), "{refused:?}");
    assert_eq!(waiting().await, 1);
    server.configure("synchronous_standby_names", "").await;
    eventually_ok("a write succeeds", async || increment(&storage).await).await;
}

#[cfg(unix)]
#[tokio::test]
async fn silent_reserved_connection_is_replaced() {
    let Some(server) = Server::start("control_silent").await else { return };
    let storage = PostgresStorage::connect(&server.create("silent", "").await).await.unwrap();
    let admin = server.session("silent").await;
    increment(&storage).await.unwrap();
    let writer = format!("SELECT pid::text FROM pg_stat_activity WHERE {HAS_WRITTEN}");
    let pid: String = admin.query_one(&writer, &[]).await.unwrap().get(0);
    let signal =
        |name: &str| assert!(std::process::Command::new("kill").args([name, &pid]).status().unwrap().success());
    signal("-STOP");
    let version = increment(&storage).await;
    signal("-CONT");
    assert_eq!(version, Ok(2));
}
