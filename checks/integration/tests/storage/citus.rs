//! Distributed tables: on the user's Citus cluster if there is one, and otherwise on a stand-in.

mod concurrency;
mod direct;
mod workers;

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join_all;
use gristmill::storage::copy_storage;
use gristmill::{
    ClusterIdentity, Commit, GrainStorage, MemoryStorage, NewState, Order, PostgresStorage, RowChange, Sql,
    StateChange, StorageError,
};
use gristmill_core::transaction::keys::{self, Table};
use gristmill_core::transaction::{IndexScan, StoredAnswer};
use gristmill_support::pooler::Pooler;
use gristmill_support::postgres::Server;
use gristmill_support::target::Target;
use gristmill_support::wait::eventually;
use gristmill_testkit::storage::check_commits;
use prost::Message as _;

use crate::{patiently, record, reminder, suite};

async fn target(name: &str) -> Option<Target> {
    match Target::given_citus().await {
        None => stand_in(name).await,
        given => given,
    }
}

async fn stand_in(name: &str) -> Option<Target> {
    Some(Target::own(Server::shared().await?, name, true).await)
}

fn account(number: usize) -> ClusterIdentity {
    ClusterIdentity::new("account", number.to_string())
}

fn create(grain: &ClusterIdentity) -> Option<StateChange> {
    Some(StateChange { grain: grain.clone(), old: None, new: NewState::Record(record(1, b"new")) })
}

fn update(grain: &ClusterIdentity) -> Option<StateChange> {
    Some(StateChange { grain: grain.clone(), old: Some(1), new: NewState::Version(2) })
}

fn send(to: &ClusterIdentity, message: &'static str) -> (Bytes, RowChange) {
    (Table::Inbox.key(to, &[]), RowChange::Append(message.into()))
}

fn with_sql(mut commit: Commit, statements: impl IntoIterator<Item = Sql>) -> Commit {
    commit.sql.extend(statements);
    commit
}

async fn values(storage: &dyn GrainStorage, keys: std::ops::Range<Bytes>) -> Result<Vec<Bytes>, StorageError> {
    let rows = storage.scan(&keys.start..&keys.end, Order::Ascending, 10_000).await?;
    Ok(rows.into_iter().map(|(_, value)| value).collect())
}

async fn count(storage: &PostgresStorage, table: &str) -> Result<u64, StorageError> {
    storage.select(&Sql::new(format!("SELECT count(*) AS count FROM {table}"))).await?[0].get("count")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "drill"]
async fn distributed_tables_pass_the_suite() {
    let Some(target) = target("citus_suite").await else { return };
    let [first, _] = try_join_all([(); 2].map(|()| PostgresStorage::builder(&target.url).citus().connect()))
        .await
        .unwrap()
        .try_into()
        .unwrap();
    assert_eq!(first.clone().without_durability_warnings().check_configuration().await, Ok(vec![]));
    suite(Arc::new(first)).await;
    // The option is needed only to create the tables.
    check_commits(Arc::new(PostgresStorage::connect(&target.url).await.unwrap())).await;
    target.remove().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_is_atomic_across_parts_and_tables() {
    let Some(target) = target("citus_atomic").await else { return };
    let storage = target.connect().await;
    let tables = "CREATE TABLE near (id INT PRIMARY KEY); CREATE TABLE far (id INT PRIMARY KEY, size INT NOT NULL);
        SELECT create_distributed_table('far', 'id')";
    storage.execute_batch(tables).await.unwrap();
    let commit = async |sender, last: &'static str, row: RowChange| {
        let rows = (0..64).map(|to| send(&account(to), "call")).chain([("Iaccount\0size\0".into(), row)]);
        let statements = [Sql::new("INSERT INTO near VALUES ($1)").bind(sender as u64), Sql::new(last)];
        storage.commit(&with_sql(Commit::new(create(&account(sender)), rows.collect()), statements)).await
    };
    let entry = RowChange::Set("".into());
    let insert = "INSERT INTO far VALUES (1, 1)";
    assert_eq!(commit(0, insert, entry.clone()).await, Ok(()));

    let other = "INSERT INTO far VALUES (2, 1)";
    assert_eq!(commit(0, other, entry.clone()).await, Err(StorageError::StaleWriter));
    assert_eq!(commit(1, other, RowChange::Add("".into())).await, Err(StorageError::StaleWriter));
    for (statement, expected) in [(insert, "far_pkey"), ("INSERT INTO far VALUES (2, NULL)", "far.size")] {
        let error = commit(1, statement, RowChange::Remove).await.unwrap_err();
        assert!(matches!(&error, StorageError::Constraint { name, .. } if name == expected), "{error:?}");
    }
    assert_eq!(storage.load(&account(1)).await, Ok(None));
    assert_eq!(values(&storage, Table::Inbox.all()).await.unwrap().len(), 64);
    assert_eq!(values(&storage, keys::prefixed("Iaccount\0size\0".into())).await.unwrap().len(), 1);
    assert_eq!([count(&storage, "near").await, count(&storage, "far").await], [Ok(1), Ok(1)]);
    target.remove().await;
}

/// To a reader, a commit that a worker has only prepared looks like one that is still running: it holds its locks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "drill"]
async fn reads_wait_for_the_locks_of_a_commit() {
    let Some(target) = stand_in("citus_waits").await else { return };
    let storage = target.connect().await;
    let other = target.session().await;
    // Records the locks of its commit, so that another session can take them.
    let remember = "INSERT INTO held SELECT classid::int8::int, objid::int8::int FROM pg_locks
        WHERE locktype = 'advisory' AND pid = pg_backend_pid() AND mode = 'ShareLock'";
    other.batch_execute("CREATE TABLE held (class INT, id INT)").await.unwrap();
    let sender = account(0);
    let receiver = account(1);
    let index = keys::prefixed("Iaccount\0size\0".into());
    let rows = vec![send(&receiver, "call"), (index.start.clone(), RowChange::Set("entry".into()))];
    storage.commit(&with_sql(Commit::new(create(&sender), rows), [Sql::new(remember)])).await.unwrap();
    assert_eq!(other.query("SELECT pg_advisory_lock_shared(class, id) FROM held", &[]).await.unwrap().len(), 3);

    let names = [sender.identity.clone()];
    let reads = async || {
        let (state, states, calls, entries, count) = tokio::join!(
            storage.load(&sender),
            storage.load_many(&sender.kind, &names),
            values(&storage, Table::Inbox.of_grain(&receiver)),
            values(&storage, index.clone()),
            storage.count_rows(&index.start..&index.end),
        );
        [state.err(), states.err(), calls.err(), entries.err(), count.err()]
    };
    for error in reads().await {
        assert!(matches!(&error, Some(StorageError::Unavailable(why)) if why.contains("lock timeout")), "{error:?}");
    }
    assert_eq!(storage.load(&account(2)).await, Ok(None));
    other.batch_execute("SELECT pg_advisory_unlock_all()").await.unwrap();
    assert_eq!(reads().await, [const { None }; 5]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn distributed_tables_work_behind_a_pooler() {
    let (Some(target), Some(server)) = (stand_in("citus_pooled").await, Server::shared().await) else { return };
    drop(target.connect().await);
    let Some(pooler) = Pooler::start(&server, "citus_pooled", 2).await else { return };
    check_commits(Arc::new(PostgresStorage::connect(&pooler.url("citus_pooled")).await.unwrap())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn queries_wait_for_prepared_transactions() {
    let Some(server) = Server::start_with("citus-prepared", "max_prepared_transactions=1").await else { return };
    let target = Target::own(Arc::new(server), "prepared", true).await;
    let storage = target.connect().await;
    let other = target.session().await;
    storage.execute_batch("CREATE TABLE orders (id INT)").await.unwrap();
    other.batch_execute("BEGIN; INSERT INTO orders VALUES (1); PREPARE TRANSACTION 'citus_0_1'").await.unwrap();
    let (orders, names, all, kind) = tokio::join!(
        count(&storage, "orders"),
        storage.names("account", None, Order::Ascending, 1),
        values(&storage, Table::Inbox.all()),
        values(&storage, Table::Inbox.of_kind(0, "account")),
    );
    for error in [orders.unwrap_err(), names.unwrap_err(), all.unwrap_err(), kind.unwrap_err()] {
        assert!(matches!(&error, StorageError::Unavailable(why) if why.contains("not recovered")), "{error}");
    }
    assert_eq!(values(&storage, Table::Inbox.of_slot(0)).await, Ok(vec![]), "a poll does not wait");
    other.batch_execute("COMMIT PREPARED 'citus_0_1'").await.unwrap();
    assert_eq!(count(&storage, "orders").await, Ok(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_answers_are_found_through_their_index() {
    let Some(target) = target("citus_answers").await else { return };
    let storage = target.connect().await;
    let now = 1 << 40;
    let answer = |(name, answered)| {
        let value = StoredAnswer { answered, ..StoredAnswer::default() }.encode_to_vec();
        (Table::Answers.key(&account(0), &[name]), RowChange::Add(value.into()))
    };
    let rows = Vec::from([(&b"new"[..], now), (b"old", now - 1_000_000)].map(answer));
    storage.commit(&Commit::new(None, rows.clone())).await.unwrap();
    let scan = IndexScan::Answers { slot: keys::slot(&account(0)), times: 0..now - 500_000, limit: 9 };
    let found = storage.scan_index(&scan).await.unwrap().unwrap();
    assert_eq!(Vec::from_iter(found.iter().map(|(key, _)| key)), [&rows[1].0]);
    target.remove().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_moves_to_distributed_tables_and_back() {
    let (Some(target), Some(server)) = (target("citus_copy").await, Server::shared().await) else { return };
    let single = PostgresStorage::connect(&server.create("citus_source", "").await).await.unwrap();
    for grain in (0..100).map(account) {
        let rows = (0..30_u8)
            .map(|row| ([&keys::collection(&grain, "rows")[..], &[row]].concat().into(), RowChange::Add("row".into())));
        let entry = (format!("Iaccount\0name\0{}", grain.identity).into(), RowChange::Set("".into()));
        let rows = rows.chain([entry, send(&account(0), "old")]).collect();
        single.commit(&Commit::new(create(&grain), rows)).await.unwrap();
    }
    single.replace_reminder(&account(100), "ring", None, Some(reminder("ring", 5))).await.unwrap();

    let distributed = target.connect().await;
    let back = MemoryStorage::new();
    assert_eq!(copy_storage(&single, &distributed).await, Ok(101));
    assert_eq!(copy_storage(&distributed, &back).await, Ok(101));
    let all = async |storage: &dyn GrainStorage| storage.scan(b""..b"\xff", Order::Ascending, 10_000).await.unwrap();
    assert_eq!((all(&back).await.len(), all(&back).await), (3_200, all(&single).await));
    assert_eq!(back.reminders(&account(100)).await, Ok(vec![reminder("ring", 5)]));
    for grain in (0..100).map(account) {
        assert_eq!(distributed.load(&grain).await, Ok(Some(record(1, b"new"))));
        assert_eq!(values(&distributed, keys::collections(&grain)).await.unwrap().len(), 30);
    }
    distributed.commit(&Commit::new(None, vec![send(&account(0), "new")])).await.unwrap();
    let inbox = values(&distributed, Table::Inbox.of_grain(&account(0))).await.unwrap();
    assert_eq!(inbox.iter().position(|call| call == "new"), Some(100));
    target.remove().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_setups_are_rejected_with_a_remedy() {
    let (Some(target), Some(server)) = (stand_in("citus_wrong").await, Server::shared().await) else { return };
    let distributed = async |url: &str| PostgresStorage::builder(url).citus().connect().await.unwrap_err().to_string();
    assert!(distributed(&server.create("no_citus", "").await).await.contains("CREATE EXTENSION citus"));

    let ordinary = PostgresStorage::connect(&target.url).await.unwrap().without_durability_warnings();
    assert!(distributed(&target.url).await.contains("copy_storage"));
    assert!(ordinary.check_configuration().await.unwrap().concat().contains("not atomic"));
    assert_eq!(ordinary.clone().without_engine_warning().check_configuration().await, Ok(vec![]));

    ordinary.execute_batch("SELECT create_distributed_table('gristmill_state', 'identity')").await.unwrap();
    let connect = async || PostgresStorage::connect(&target.url).await.unwrap_err().to_string();
    assert!(connect().await.contains("undistribute_table"));
    ordinary.execute_batch("UPDATE pg_dist_local_group SET groupid = 1").await.unwrap();
    assert!(connect().await.contains("connect to the coordinator"));

    let Some(worker) = stand_in("citus_worker").await else { return };
    let admin = worker.session().await;
    admin.batch_execute("UPDATE pg_dist_local_group SET groupid = 1").await.unwrap();
    assert!(PostgresStorage::connect(&worker.url).await.unwrap_err().to_string().contains("Citus worker"));
    assert!(admin.query("SELECT FROM pg_class WHERE relname LIKE 'gristmill%'", &[]).await.unwrap().is_empty());

    // As after a restore of `pg_dump`.
    let Some(target) = stand_in("citus_restored").await else { return };
    target.connect().await.execute_batch("TRUNCATE pg_dist_partition, pg_dist_placement").await.unwrap();
    let error = PostgresStorage::connect(&target.url).await.unwrap_err().to_string();
    target.session().await.batch_execute(error.split_once("Run: ").unwrap().1).await.unwrap();
    assert_eq!(count(&target.connect().await, "gristmill_rows").await, Ok(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn risky_settings_of_citus_are_reported() {
    let Some(target) = stand_in("citus_settings").await else { return };
    let storage = target.connect().await;
    let admin = target.session().await;
    let after = async |script: &str| {
        admin.batch_execute(script).await.unwrap();
        storage.check_configuration().await.map(|warnings| warnings.concat())
    };
    assert!(after("").await.unwrap().contains("the worker worker:1 can lose confirmed commits"));
    let newer = "CREATE OR REPLACE FUNCTION citus_version() RETURNS TEXT RETURN 'Citus 14.0.0 on a stand-in'";
    assert!(after(newer).await.unwrap().contains("not been tested on Citus 14.0.0:"));
    let other_worker = "INSERT INTO pg_dist_node VALUES (2, 'other', 1, 'primary'); CREATE TABLE far (id INT);
        SELECT create_distributed_table('far', 'id');
        UPDATE pg_dist_placement SET groupid = 2 WHERE shardid = 'far'::regclass::oid::bigint";
    assert!(after(other_worker).await.unwrap().contains("stale rows after a failure of other:1"));
    let replicated = after("INSERT INTO pg_dist_placement SELECT shardid, 2 FROM pg_dist_placement").await;
    assert!(matches!(&replicated, Err(StorageError::Invalid(why)) if why.contains("placements")), "{replicated:?}");
    assert_eq!(PostgresStorage::connect(&target.url).await.err(), replicated.err());

    // This view hides the server's own.
    let Some(target) = stand_in("citus_recovery").await else { return };
    let admin = target.session().await;
    let url = format!("{}&options=-csearch_path%3Dpublic,pg_catalog", target.url);
    drop(target.connect().await);
    let storage = PostgresStorage::connect(&url).await.unwrap().without_durability_warnings();
    let mut checks = Vec::new();
    for interval in [5_000, 60_000, -1] {
        let view = "VIEW pg_settings AS SELECT 'citus.recover_2pc_interval' AS name";
        admin.batch_execute(&format!("CREATE OR REPLACE {view}, {interval} AS setting")).await.unwrap();
        checks.push(storage.check_configuration().await.map(|warnings| warnings.concat()));
    }
    assert!(
        matches!(&*checks, [Ok(none), Ok(slow), Err(StorageError::Invalid(_))] if none.is_empty() && slow.contains("60 s")),
        "{checks:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_that_nobody_recovers_is_reported() {
    let Some(target) = stand_in("citus_overdue").await else { return };
    let admin = target.session().await;
    // The function below hides the server's own.
    admin.batch_execute("ALTER DATABASE citus_overdue SET search_path = public, pg_catalog").await.unwrap();
    let mut warnings = Vec::new();
    for age in ["1 s", "1 min"] {
        let prepared = format!(
            "CREATE OR REPLACE FUNCTION public.pg_prepared_xact() RETURNS TABLE (gid TEXT, prepared TIMESTAMPTZ)
            LANGUAGE SQL AS $$ SELECT 'citus_3_1_2_0', now() - interval '{age}' $$"
        );
        admin.batch_execute(&prepared).await.unwrap();
        warnings.push(target.connect().await.check_configuration().await.unwrap().concat());
    }
    assert!(!warnings[0].contains("citus_3_1_2_0"), "{warnings:?}");
    assert!(warnings[1].contains("citus_3_1_2_0 blocks reads") && warnings[1].contains("groupid 3"), "{warnings:?}");
}
