//! The order in which `commit_all` applies its commits, and the locks that it takes.

use futures_util::future::try_join_all;
use gristmill::{
    ClusterIdentity, Commit, GrainStorage, MemoryStorage, NewState, Order, RowChange, Sql, SqliteStorage, StateChange,
    StorageError,
};
use gristmill_core::transaction::keys::Table;
use gristmill_support::folder::Folder;
use gristmill_support::postgres::Server;
use gristmill_support::standby::count;
use gristmill_support::target::Target;
use gristmill_support::wait::eventually;

use crate::{patiently, record};

/// Neither ascending nor descending.
const NAMES: [&str; 4] = ["c", "a", "d", "b"];
const GROUPS: u64 = 20;

const TRAILS: &str = "CREATE TABLE trails (id BIGINT PRIMARY KEY, names TEXT)";
const EXTEND_TRAIL: &str =
    "INSERT INTO trails VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET names = trails.names || excluded.names";

/// A single server, and the stand-in for Citus.
async fn targets(name: &str) -> Vec<Target> {
    let Some(server) = Server::shared().await else { return Vec::new() };
    let single = Target::own(server.clone(), name, false).await;
    vec![single, Target::own(server, &format!("{name}_citus"), true).await]
}

fn write(name: &str, old: Option<u64>) -> Commit {
    let new = NewState::Record(record(old.unwrap_or(0) + 1, b"x"));
    Commit::new(Some(StateChange { grain: ClusterIdentity::new("account", name), old, new }), Vec::new())
}

/// Each commit of a group appends its name to the group's inbox, and to the group's row of `trails`.
async fn concurrent_groups_keep_their_order(storage: &dyn GrainStorage) {
    let receiver = |group: u64| ClusterIdentity::new("receiver", group.to_string());
    let commit = |group: u64, name: &'static str| {
        let mut commit = write(&format!("{name}{group}"), None);
        commit.rows.push((Table::Inbox.key(&receiver(group), &[]), RowChange::Append(name.into())));
        if storage.runs_sql() {
            commit.sql.push(Sql::new(EXTEND_TRAIL).bind(group).bind(name));
        }
        commit
    };
    let groups = Vec::from_iter((0..GROUPS).map(|group| NAMES.map(|name| commit(group, name))));
    patiently(try_join_all(groups.iter().map(|group| storage.commit_all(group)))).await.unwrap();

    for group in 0..GROUPS {
        let inbox = Table::Inbox.of_grain(&receiver(group));
        let calls = storage.scan(&inbox.start..&inbox.end, Order::Ascending, 10).await.unwrap();
        assert_eq!(Vec::from_iter(calls.into_iter().map(|(_, name)| name)), NAMES);
        if storage.runs_sql() {
            let trail = storage.select(&Sql::new("SELECT names FROM trails WHERE id = $1").bind(group)).await.unwrap();
            assert_eq!(trail[0].get("names"), Ok(NAMES.concat()));
        }
    }
}

#[tokio::test]
async fn memory_keeps_the_order_of_commits() {
    concurrent_groups_keep_their_order(&MemoryStorage::new()).await;
}

#[tokio::test]
async fn sqlite_keeps_the_order_of_commits() {
    let folder = Folder::new("group_order");
    let storage = SqliteStorage::open(folder.0.join("state")).unwrap();
    storage.execute_batch(TRAILS).await.unwrap();
    concurrent_groups_keep_their_order(&storage).await;
}

#[tokio::test]
async fn postgres_keeps_the_order_of_commits() {
    for target in targets("group_order").await.into_iter().chain(Target::given().await) {
        let storage = target.connect().await;
        let admin = target.session().await;
        storage.execute_batch(TRAILS).await.unwrap();
        concurrent_groups_keep_their_order(&storage).await;
        let shared = count(&admin, "trails a JOIN trails b ON a.xmin = b.xmin AND a.id < b.id").await;
        assert!(shared > 0, "no groups have shared a transaction");

        admin
            .batch_execute("DELETE FROM trails; DELETE FROM gristmill_state; DELETE FROM gristmill_rows")
            .await
            .unwrap();
        concurrent_groups_keep_their_order(&storage.without_shared_transactions()).await;
        target.remove().await;
    }
}

#[tokio::test]
async fn records_are_locked_in_one_order() {
    const LOG_WRITES: &str = "CREATE TABLE writes (number SERIAL, name TEXT);
        CREATE FUNCTION log_write() RETURNS TRIGGER LANGUAGE plpgsql
            AS $$ BEGIN INSERT INTO writes (name) VALUES (NEW.identity); RETURN NEW; END $$;
        CREATE TRIGGER log BEFORE INSERT OR UPDATE ON gristmill_state FOR EACH ROW EXECUTE FUNCTION log_write()";
    const WRITES: &str = "SELECT string_agg(name, ' ' ORDER BY number) FROM writes";
    for target in targets("group_locks").await {
        let storage = target.connect().await;
        let admin = target.session().await;
        admin.batch_execute(LOG_WRITES).await.unwrap();
        let order_of_locks = async |numbers: Vec<u32>| -> String {
            admin.batch_execute("TRUNCATE writes, gristmill_state").await.unwrap();
            for old in [None, Some(1)] {
                let group = Vec::from_iter(numbers.iter().map(|number| write(&number.to_string(), old)));
                patiently(storage.commit_all(&group)).await.unwrap();
            }
            admin.query_one(WRITES, &[]).await.unwrap().get(0)
        };
        // More grains than Citus has shards, so that some share a statement.
        assert_eq!(order_of_locks((0..17).collect()).await, order_of_locks((0..17).rev().collect()).await);
    }
}

#[tokio::test]
async fn deadlock_between_statements_is_retried() {
    /// `meet` returns once both groups have locked their first row.
    const TABLES: &str = "CREATE TABLE counters AS SELECT generate_series(0, 1) AS id, 0 AS value;
        CREATE SEQUENCE attempts;
        CREATE FUNCTION meet(timeout TEXT) RETURNS VOID LANGUAGE plpgsql AS $$ BEGIN
            PERFORM nextval('attempts'), set_config('lock_timeout', '0', TRUE), set_config(timeout, '20ms', TRUE);
            WHILE (SELECT last_value FROM attempts) < 2 LOOP PERFORM pg_sleep(0.001); END LOOP;
        END $$";
    // Either timeout may end a deadlock, and each has its own error.
    for timeout in ["lock_timeout", "deadlock_timeout"] {
        for target in targets(&format!("group_{timeout}")).await {
            let storage = target.connect().await.without_shared_transactions();
            let admin = target.session().await;
            admin.batch_execute(TABLES).await.unwrap();
            let groups = [[0_u64, 1], [1, 0]].map(|ids| {
                let mut group = ids.map(|id| {
                    let mut commit = write(&format!("{id} of {ids:?}"), None);
                    commit.sql.push(Sql::new("UPDATE counters SET value = value + 1 WHERE id = $1").bind(id));
                    commit
                });
                group[0].sql.push(Sql::new("SELECT meet($1)").bind(timeout));
                group
            });
            patiently(try_join_all(groups.iter().map(|group| storage.commit_all(group)))).await.unwrap();
            assert_eq!(count(&admin, "counters WHERE value = 2").await, 2);
            assert_eq!(count(&admin, "attempts WHERE last_value > 2").await, 1, "no group was retried");
        }
    }
}

#[tokio::test]
async fn missing_record_stays_missing_until_the_commit() {
    /// Returns once the other group has passed its preconditions too, or waits for this one.
    const MEET: &str = "CREATE SEQUENCE arrivals;
        CREATE FUNCTION meet() RETURNS VOID LANGUAGE plpgsql AS $$ BEGIN
            PERFORM nextval('arrivals');
            WHILE (SELECT last_value FROM arrivals) < 2 AND NOT EXISTS (
                SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))
            ) LOOP PERFORM pg_sleep(0.001); END LOOP;
        END $$";
    let create_unless = |created: &str, missing: &str| {
        let state = StateChange { grain: ClusterIdentity::new("account", missing), old: None, new: NewState::Nothing };
        let mut condition = Commit::new(Some(state), Vec::new());
        condition.sql.push(Sql::new("SELECT meet()"));
        [write(created, None), condition]
    };
    for target in targets("group_missing").await {
        let storage = target.connect().await.without_shared_transactions();
        let admin = target.session().await;
        admin.batch_execute(MEET).await.unwrap();
        let first = async { patiently(storage.commit_all(&create_unless("a", "b"))).await };
        let second = async {
            eventually("the first group waits", async || count(&admin, "arrivals WHERE is_called").await == 1).await;
            patiently(storage.commit_all(&create_unless("b", "a"))).await
        };
        assert_eq!(tokio::join!(first, second), (Ok(()), Err(StorageError::StaleWriter)));
        assert_eq!(storage.commit_all(&create_unless("c", "a")).await, Err(StorageError::StaleWriter));
        assert_eq!(storage.names("account", None, Order::Ascending, 10).await.unwrap(), ["a"]);
    }
}
