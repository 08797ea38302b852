//! What only a real Citus cluster can show.

mod direct;
mod failures;

use std::collections::BTreeSet;

use deadpool_postgres::tokio_postgres::Client;
use gristmill_support::target::{RECOVERY, Worker};

use super::*;

async fn given() -> Option<Target> {
    Target::given_citus().await.or_else(|| {
        println!("skipped: GRISTMILL_TEST_DATABASE_URL does not name a Citus cluster");
        None
    })
}

/// The shard of `gristmill_state` that has the record of this grain, and the address of its worker.
async fn shard_of(session: &Client, grain: &ClusterIdentity) -> (i64, String) {
    let part = "SELECT part FROM gristmill_state WHERE kind = $1 AND identity = $2";
    let part = session.query_one(part, &[&grain.kind, &grain.identity]).await.unwrap().get(0);
    shard_with(session, "gristmill_state", part).await
}

async fn shard_with(session: &Client, table: &str, value: i32) -> (i64, String) {
    let shard = format!(
        "SELECT shardid, nodename || ':' || nodeport FROM pg_dist_shard_placement
        WHERE shardid = get_shard_id_for_distribution_column('{table}', {value})"
    );
    let row = session.query_one(&shard, &[]).await.unwrap();
    (row.get(0), row.get(1))
}

/// The value of the distribution column for each slot.
const PARTS: [i32; 16] = [1, 24, 10, 5, 4, 16, 0, 3, 52, 28, 6, 13, 2, 41, 9, 11];

/// One grain of each slot, with the address of its worker.
async fn grains_by_slot(session: &Client) -> Vec<(ClusterIdentity, String)> {
    let mut grains = Vec::new();
    for (slot, part) in (0..).zip(PARTS) {
        let grain = (0..1_000).map(account).find(|grain| keys::slot(grain) == slot).unwrap();
        grains.push((grain, shard_with(session, "gristmill_state", part).await.1));
    }
    grains
}

async fn crashable() -> Option<Target> {
    let target = given().await?;
    if target.may_crash_workers() {
        return Some(target);
    }
    println!("skipped: GRISTMILL_TEST_CRASH_WORKERS is not set");
    target.remove().await;
    None
}

async fn create_accounts(storage: &PostgresStorage) {
    let commits = Vec::from_iter((0..200).map(|number| Commit::new(create(&account(number)), Vec::new())));
    try_join_all(commits.iter().map(|commit| storage.commit(commit))).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grain_needs_only_its_own_shard() {
    let Some(target) = given().await else { return };
    let storage = target.connect().await;
    let admin = target.session().await;
    create_accounts(&storage).await;
    let mut shards = Vec::new();
    for number in 0..200 {
        shards.push(shard_of(&admin, &account(number)).await.0);
    }
    assert_eq!(BTreeSet::from_iter(&shards).len(), 16);

    let others = "SELECT string_agg(shard_name(logicalrelid, shardid), ', ')
        FROM pg_dist_shard JOIN pg_dist_shard_placement USING (shardid)
        WHERE logicalrelid IN ('gristmill_state'::regclass, 'gristmill_rows'::regclass)
            AND nodename || ':' || nodeport = $1
            AND shardminvalue <> (SELECT shardminvalue FROM pg_dist_shard WHERE shardid = $2)";
    let mut blockers = Vec::new();
    for worker in target.workers().await {
        let tables: String = admin.query_one(others, &[&worker.address, &shards[0]]).await.unwrap().get(0);
        blockers.push(worker.session().await);
        let lock = format!("SET citus.enable_manual_changes_to_shards = on; BEGIN; LOCK {tables}");
        blockers.last().unwrap().batch_execute(&lock).await.unwrap();
    }
    let grain = account(0);
    let elsewhere = account(shards.iter().position(|shard| *shard != shards[0]).unwrap());
    let own = [Table::Answers, Table::Schedule, Table::DeadLetters].map(|table| table.key(&grain, &[b"key"]));
    let own = own.into_iter().chain([keys::collection(&grain, "rows"), keys::jobs(&grain, &[b"C"])]);
    let rows = Vec::from_iter(own.map(|key| (key, RowChange::Set("own".into()))).chain([send(&grain, "own")]));
    let change = |old| Some(StateChange { grain: grain.clone(), old: Some(old), new: NewState::Version(old + 1) });
    assert_eq!(storage.commit(&Commit::new(change(1), rows)).await, Ok(()));
    assert_eq!(storage.load(&grain).await, Ok(Some(record(2, b"new"))));
    for keys in [keys::collections(&grain), Table::Inbox.of_grain(&grain), Table::Inbox.of_slot(keys::slot(&grain))] {
        assert_eq!(values(&storage, keys).await, Ok(vec!["own".into()]));
    }
    let collections = keys::collections(&grain);
    assert_eq!(storage.count_rows(&collections.start..&collections.end).await, Ok(1));
    let blocked = storage.commit(&Commit::new(change(2), vec![send(&elsewhere, "call")])).await;
    assert!(matches!(blocked, Err(StorageError::Unavailable(_))), "{blocked:?}");
    for blocker in blockers {
        blocker.batch_execute("COMMIT").await.unwrap();
    }
    target.remove().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn table_on_the_coordinator_makes_two_phases() {
    let Some(target) = given().await else { return };
    let storage = target.connect().await;
    let admin = target.session().await;
    storage.execute_batch("CREATE TABLE near (id INT)").await.unwrap();
    // Keeps the recovery from removing the coordinator's records of its decisions.
    admin.batch_execute("BEGIN; SELECT recover_prepared_transactions()").await.unwrap();
    let decisions = async || admin.query("SELECT FROM pg_dist_transaction", &[]).await.unwrap().len();
    let before = decisions().await;
    let commit = Commit::new(None, vec![send(&account(0), "call")]);
    storage.commit(&with_sql(commit, [Sql::new("INSERT INTO near VALUES (1)")])).await.unwrap();
    assert!(decisions().await > before);
    admin.batch_execute("COMMIT").await.unwrap();
    target.remove().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn query_that_citus_cannot_plan_is_no_outage() {
    let Some(target) = given().await else { return };
    let storage = target.connect().await;
    let error = count(&storage, "gristmill_rows a JOIN gristmill_rows b USING (key)").await.unwrap_err();
    assert!(matches!(error, StorageError::Statement(_)), "{error:?}");
    target.remove().await;
}

/// Acknowledges a commit that `victim` has only prepared: another worker's check of a deferred constraint delays the
/// second phase until the victim has crashed.
async fn commit_and_crash(target: &Target, storage: &PostgresStorage, mut commit: Commit, victim: &Worker) {
    let gate = "CREATE TABLE gate (key INT, UNIQUE (key) DEFERRABLE INITIALLY DEFERRED);
        SELECT create_distributed_table('gate', 'key')";
    storage.execute_batch(gate).await.unwrap();
    let blocker = target.session().await;
    let mut key = 0;
    while shard_with(&blocker, "gate", key).await.1 == victim.address {
        key += 1;
    }
    let insert = format!("INSERT INTO gate VALUES ({key})");
    blocker.batch_execute(&format!("BEGIN; {insert}")).await.unwrap();
    let wait = format!("SELECT set_config('lock_timeout', '0', true) FROM gate WHERE key = {key}");
    commit.sql.extend([insert, wait].map(Sql::new));
    let crash = async {
        victim.crash().await;
        blocker.batch_execute("ROLLBACK").await.unwrap();
    };
    assert_eq!(tokio::join!(storage.commit(&commit), crash).0, Ok(()));
    assert_eq!(victim.prepared().await.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_that_a_crash_hides_is_never_missed() {
    let Some(target) = given().await else { return };
    if !target.may_crash_workers() {
        println!("skipped: GRISTMILL_TEST_CRASH_WORKERS is not set");
        return target.remove().await;
    }
    let storage = target.connect().await;
    let admin = target.session().await;
    let victim = target.workers().await.remove(0);
    create_accounts(&storage).await;
    let tables = "CREATE TABLE far (id INT); SELECT create_distributed_table('far', 'id')";
    storage.execute_batch(tables).await.unwrap();
    let mut grains = Vec::new();
    let mut id = 0;
    for grain in (0..20).map(account) {
        grains.extend((shard_of(&admin, &grain).await.1 == victim.address).then_some(grain));
    }
    while shard_with(&admin, "far", id).await.1 != victim.address {
        id += 1;
    }
    let [sender, receiver, bystander, ..] = &*grains else { panic!("the worker has too few shards") };
    storage.replace(sender, Some(1), None).await.unwrap();
    // No other session can recover until this transaction ends.
    let admin = target.session().await;
    admin
        .batch_execute("SET citus.max_cached_conns_per_worker = 0; BEGIN; SELECT recover_prepared_transactions()")
        .await
        .unwrap();

    let far = Sql::new("INSERT INTO far VALUES ($1)").bind(id);
    let commit = with_sql(Commit::new(create(sender), vec![send(receiver, "first")]), [far]);
    commit_and_crash(&target, &storage, commit, &victim).await;
    // The coordinator's connections to the worker have broken.
    RECOVERY.until_ok("the bystander loads", async || storage.load(bystander).await).await;
    assert_eq!(storage.commit(&Commit::new(None, vec![send(receiver, "second")])).await, Ok(()));
    let reads = async || {
        tokio::join!(storage.load(sender), values(&storage, Table::Inbox.of_grain(receiver)), count(&storage, "far"))
    };
    let (state, calls, rows) = reads().await;
    for (error, why) in [(state.err(), "lock timeout"), (calls.err(), "lock timeout"), (rows.err(), "not recovered")] {
        assert!(error.as_ref().is_some_and(|error| error.to_string().contains(why)), "{error:?}");
    }

    admin.batch_execute("COMMIT").await.unwrap();
    target.session().await.batch_execute("SELECT recover_prepared_transactions()").await.unwrap();
    assert_eq!(reads().await, (Ok(Some(record(1, b"new"))), Ok(vec!["first".into(), "second".into()]), Ok(1)));
    target.remove().await;
}

#[tokio::test]
async fn script_that_waits_for_a_worker_is_not_terminated() {
    const SCRIPT: &str = "CREATE TABLE notes (id INT); SELECT create_distributed_table('notes', 'id');
        INSERT INTO notes VALUES (1); SELECT pg_sleep(6) FROM notes";
    let Some(target) = given().await else { return };
    let storage = target.connect().await;
    let checks = async {
        while storage.check_configuration().await.is_ok() {
            tokio::time::sleep(std::time::Duration::from_millis(250)).await;
        }
    };
    tokio::select! {
        ended = storage.execute_batch(SCRIPT) => assert_eq!(ended, Ok(())),
        () = checks => panic!("a check has failed"),
    }
    target.remove().await;
}
