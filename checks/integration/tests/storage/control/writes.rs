//! The compare-and-set on the reserved connection.

use futures_util::future::join_all;
use gristmill::{ClusterIdentity, GrainStorage, PostgresStorage, Record, StorageError};
use gristmill_storage::internal::Caller;
use gristmill_support::pooler::Pooler;
use gristmill_support::postgres::Server;
use gristmill_support::standby::count;
use gristmill_support::wait::eventually;

use super::{as_control, increment, roster};
use crate::record;

/// `REINDEX` and `CREATE INDEX` take this lock.
#[tokio::test]
async fn write_to_a_locked_table_has_a_known_outcome() {
    let Some(server) = Server::shared().await else { return };
    let storage = PostgresStorage::connect(&server.create("control_locked", "").await).await.unwrap();
    increment(&storage).await.unwrap();
    let admin = server.session("control_locked").await;
    admin.batch_execute("BEGIN; LOCK gristmill_state IN SHARE MODE").await.unwrap();
    let caller = Caller { is_control_plane: true, ..Caller::default() };
    let refused = caller.scope(storage.replace(&roster(), Some(1), Some(record(2, b"")))).await;
    assert!(matches!(refused, Err(StorageError::Unavailable(_))), "{refused:?}");
    admin.batch_execute("COMMIT").await.unwrap();
    assert_eq!(increment(&storage).await, Ok(2));
}

#[tokio::test]
async fn one_writer_wins_at_each_isolation_level() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("control_race", "").await;
    let admin = server.session("control_race").await;
    for level in ["read committed", "repeatable read", "serializable"] {
        let setting = format!("ALTER DATABASE control_race SET default_transaction_isolation = '{level}'");
        admin.batch_execute(&setting).await.unwrap();
        let members = join_all([(); 3].map(async |()| PostgresStorage::connect(&url).await.unwrap())).await;
        let key = ClusterIdentity::new("control", level);
        for new in 0..20_u64 {
            let writes = members.iter().map(|it| it.replace(&key, new.checked_sub(1), Some(record(new, b""))));
            let mut outcomes = as_control(join_all(writes)).await;
            outcomes.retain(|outcome| *outcome != Err(StorageError::StaleWriter));
            assert_eq!(outcomes, [Ok(())], "{level}");
        }
    }
}

#[tokio::test]
async fn cancelled_wait_for_the_standby_is_an_unknown_outcome() {
    let Some(server) = Server::start("control_cancelled").await else { return };
    let url = server.create("quiet", "SET client_min_messages = error").await;
    let storage = PostgresStorage::connect(&url).await.unwrap();
    let admin = server.session("quiet").await;
    server.configure("synchronous_standby_names", "absent").await;
    // Commits wait only once the checkpointer has reloaded the setting.
    admin.batch_execute("CHECKPOINT").await.unwrap();
    let waiting = "(SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep') AS cancelled";
    let cancel = eventually("the write waits", async || count(&admin, waiting).await > 0);
    let (written, ()) = tokio::join!(increment(&storage), cancel);
    assert!(matches!(written, Err(StorageError::Failed(_))), "{written:?}");
    // The server's shutdown may wait for a login that this runtime has begun.
    tokio::task::spawn_blocking(move || drop(server)).await.unwrap();
}

#[tokio::test]
async fn any_name_and_record_pass_a_statement_pooler() {
    let Some(server) = Server::shared().await else { return };
    PostgresStorage::connect(&server.create("control_names", "").await).await.unwrap();
    let Some(pooler) = Pooler::start_in("statement", &server, "control_names", 2).await else { return };
    let storage = PostgresStorage::connect(&pooler.url("control_names")).await.unwrap();
    let key = ClusterIdentity::new("o'clock\\", "\\'; -- é $1");
    for (old, version) in [(None, u64::MAX), (Some(u64::MAX), 1 << 63)] {
        let new = Some(Record { version, schema: u32::MAX, data: (0..=u8::MAX).collect() });
        assert_eq!(as_control(storage.replace(&key, old, new.clone())).await, Ok(()));
        assert_eq!(storage.load(&key).await, Ok(new));
    }
}
