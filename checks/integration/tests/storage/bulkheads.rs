//! Slow SQL or a hung worker delays only the work that needs it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use gristmill::{
    ClusterIdentity, Commit, GrainStorage, NewState, Order, PostgresStorage, RowChange, Sql, SqliteStorage,
    StateChange, StorageError,
};
use gristmill_core::transaction::keys::{self, Table};
use gristmill_storage::internal::Caller;
use gristmill_support::folder::Folder;
use gristmill_support::postgres::Server;
use gristmill_support::standby::count;
use gristmill_support::target::{RECOVERY, Target};
use gristmill_support::wait::eventually;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::record;

/// The value of the distribution column for each slot.
const PARTS: [i32; 16] = [1, 24, 10, 5, 4, 16, 0, 3, 52, 28, 6, 13, 2, 41, 9, 11];

/// Gives the stand-in for Citus three workers. A write to the first hangs, like a stopped process even if it is
/// cancelled, while `hung` has a row.
const THREE_WORKERS: &str = "
    INSERT INTO pg_dist_node VALUES (2, 'worker', 2, 'primary'), (3, 'worker', 3, 'primary');
    INSERT INTO pg_dist_placement VALUES (1, 1), (2, 2), (3, 3);
    CREATE OR REPLACE FUNCTION get_shard_id_for_distribution_column(name REGCLASS, value INT) RETURNS BIGINT
        RETURN value % 3 + 1;
    CREATE TABLE hung ();
    CREATE FUNCTION hang() RETURNS TRIGGER LANGUAGE plpgsql AS $$ BEGIN
        WHILE EXISTS (SELECT FROM hung) LOOP
            BEGIN PERFORM pg_sleep(0.15); EXCEPTION WHEN query_canceled THEN END;
        END LOOP;
        RETURN NEW;
    END $$;
    CREATE TRIGGER hang BEFORE INSERT ON gristmill_state FOR EACH ROW WHEN (NEW.part % 3 = 0) EXECUTE FUNCTION hang()";

#[derive(Debug, Clone, Copy)]
enum Work {
    Commit,
    Load,
    Scan,
    Turn(&'static str),
    Query(&'static str),
}

fn new_grain() -> ClusterIdentity {
    ClusterIdentity::new("account", rand::random::<u64>().to_string())
}

fn create(grain: ClusterIdentity) -> Commit {
    Commit::new(Some(StateChange { grain, old: None, new: NewState::Record(record(1, b"x")) }), Vec::new())
}

async fn perform(storage: &impl GrainStorage, work: Work, caller: Caller) -> Result<(), StorageError> {
    let mut commit = create(new_grain());
    let operation = async {
        match work {
            Work::Commit => storage.commit(&commit).await,
            Work::Load => storage.load(&new_grain()).await.map(drop),
            Work::Scan => storage.scan(&b"a"[..]..&b"b"[..], Order::Descending, 1).await.map(drop),
            Work::Query(text) => storage.select(&Sql::new(text)).await.map(drop),
            Work::Turn(text) => {
                commit.sql.push(Sql::new(text));
                storage.commit(&commit).await
            }
        }
    };
    caller.scope(operation).await
}

/// An active grain.
fn caller() -> Caller {
    Caller { is_last_attempt: true, ..Caller::default() }
}

/// Compares the latencies of a backend that has 30 callers of each slow work with those of an idle one.
async fn other_work_stays_fast(name: &str, connections: usize, migration: &str, slow: &[Work]) {
    const FAST: [Work; 5] = [
        Work::Commit,
        Work::Load,
        Work::Scan,
        Work::Turn("INSERT INTO fast VALUES (1)"),
        Work::Query("SELECT id FROM fast"),
    ];
    let Some(server) = Server::start(name).await else { return };
    let url = server.create(name, "").await;
    let idle = PostgresStorage::connect(&url).await.unwrap();
    let busy = PostgresStorage::builder(&url).connections(connections).connect().await.unwrap();
    idle.execute_batch("CREATE TABLE slow (id INT); CREATE TABLE fast (id INT)").await.unwrap();
    for work in FAST.iter().chain(slow) {
        perform(&busy, *work, Caller::default()).await.unwrap();
    }
    let migrator = server.session(name).await;
    migrator.batch_execute(migration).await.unwrap();
    let mut load = JoinSet::new();
    for work in slow.iter().flat_map(|work| [*work; 30]) {
        let busy = busy.clone();
        load.spawn(async move { while perform(&busy, work, caller()).await.is_ok() {} });
    }
    let admin = server.session(name).await;
    let waiting = "pg_stat_activity WHERE wait_event IN ('PgSleep', 'relation')";
    eventually("the slow SQL runs", async || count(&admin, waiting).await > 0).await;

    for work in FAST {
        let latency = async |storage| {
            let began = Instant::now();
            // The rest of a call, which also keeps scheduling noise from dominating the ratio.
            sleep(Duration::from_millis(5)).await;
            perform(storage, work, caller()).await.unwrap();
            began.elapsed()
        };
        let mut ratios = Vec::new();
        for _ in 0..15 {
            ratios.push(latency(&busy).await.div_duration_f64(latency(&idle).await));
        }
        ratios.sort_by(f64::total_cmp);
        let median = ratios[ratios.len() / 2];
        println!("{name}: {work:?} takes {median:.2} times as long");
        assert!(median <= 2.0, "{work:?}: {ratios:.1?}");
    }
    assert!(load.try_join_next().is_none(), "slow work has failed");
}

const SLOW_TURN: Work = Work::Turn("INSERT INTO slow SELECT 1 FROM pg_sleep(0.5)");

#[tokio::test]
#[ignore = "drill"]
async fn slow_statements_delay_no_other_work() {
    let slow = [SLOW_TURN, Work::Turn("SELECT 1 AS other FROM pg_sleep(0.5)"), Work::Query("SELECT pg_sleep(0.5)")];
    other_work_stays_fast("slow_statements", 10, "", &slow).await;
}

/// That is what a member of 20 has besides its reserved connection.
#[tokio::test]
#[ignore = "drill"]
async fn three_connections_keep_other_work_fast() {
    other_work_stays_fast("slow_small", 3, "", &[SLOW_TURN]).await;
}

#[tokio::test]
#[ignore = "drill"]
async fn locked_table_delays_no_other_work() {
    let slow = [Work::Turn("INSERT INTO slow VALUES (1)"), Work::Query("SELECT id FROM slow")];
    other_work_stays_fast("slow_locked", 10, "BEGIN; ALTER TABLE slow ADD note TEXT", &slow).await;
}

/// The alert `GristmillStorageConnectionsAreExhausted` compares these two numbers.
#[tokio::test]
async fn connections_are_exhausted_only_while_sql_waits_for_one() {
    let Some(server) = Server::start("slow_usage").await else { return };
    let storage = PostgresStorage::connect(&server.url("postgres")).await.unwrap();
    let admin = server.session("postgres").await;
    let query = || {
        let storage = storage.clone();
        tokio::spawn(async move { storage.select(&Sql::new("SELECT pg_sleep(60)")).await })
    };
    let _running = [(); 5].map(|()| query());
    eventually("the queries run", async || count(&admin, "pg_stat_activity WHERE wait_event = 'PgSleep'").await == 5)
        .await;
    assert_eq!(storage.connection_usage(), Some((5, 10)));

    let waiting = query();
    eventually("no connection is left", async || storage.connection_usage() == Some((10, 10))).await;
    waiting.abort();
    eventually("no query waits", async || storage.connection_usage() == Some((5, 10))).await;
}

#[tokio::test]
async fn long_script_blocks_no_turn_in_a_small_pool() {
    let Some(server) = Server::start("slow_script").await else { return };
    let storage = PostgresStorage::builder(&server.url("postgres")).connections(3).connect().await.unwrap();
    let admin = server.session("postgres").await;
    perform(&storage, Work::Commit, Caller::default()).await.unwrap();
    let turn = async {
        eventually("it runs", async || count(&admin, "pg_stat_activity WHERE wait_event = 'PgSleep'").await == 1).await;
        perform(&storage, Work::Turn("SELECT 1"), Caller::default()).await.unwrap();
    };
    tokio::select! {
        ended = storage.execute_batch("SELECT pg_sleep(30)") => panic!("the turn has waited for the script: {ended:?}"),
        () = turn => {}
    }
}

#[tokio::test]
async fn fast_turns_share_no_transaction_with_slow_ones() {
    let Some(server) = Server::shared().await else { return };
    let storage = PostgresStorage::connect(&server.create("slow_shared", "").await).await.unwrap();
    let tables = "CREATE TABLE slow (id INT); CREATE TABLE one (id INT); CREATE TABLE two (id INT)";
    storage.execute_batch(tables).await.unwrap();
    let admin = server.session("slow_shared").await;
    let turns =
        ["INSERT INTO slow SELECT 1 FROM pg_sleep(0.03)", "INSERT INTO one VALUES (1)", "INSERT INTO two VALUES (1)"];
    let run = async |text| perform(&storage, Work::Turn(text), Caller::default()).await.unwrap();
    join_all(turns.repeat(4).into_iter().map(run)).await;
    assert_eq!(count(&admin, "one JOIN slow ON one.xmin = slow.xmin").await, 0);
    eventually("fast statements share a transaction", async || {
        join_all(turns.repeat(4).into_iter().map(run)).await;
        count(&admin, "one JOIN two ON one.xmin = two.xmin").await > 0
    })
    .await;
}

/// SQLite has one writer, so a commit, such as that of the roster, waits for some statements, but not for all.
#[tokio::test]
async fn sqlite_commit_overtakes_queued_slow_statements() {
    const SLOW: &str = "WITH RECURSIVE it (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM it LIMIT 100000)
        INSERT INTO slow SELECT count(*) FROM it";
    let folder = Folder::new("slow_sqlite");
    let storage = SqliteStorage::open(folder.0.join("state")).unwrap();
    storage.execute_batch("CREATE TABLE slow (id INT)").await.unwrap();
    let slow = join_all((0..30).map(async |_| perform(&storage, Work::Turn(SLOW), Caller::default()).await.unwrap()));
    let stored = async || storage.select(&Sql::new("SELECT id FROM slow")).await.unwrap().len();
    let commit = async {
        perform(&storage, Work::Commit, Caller::default()).await.unwrap();
        stored().await
    };
    let (_, before) = tokio::join!(biased; slow, commit);
    assert!(before < 30, "the commit has waited for all statements");
    assert_eq!(stored().await, 30);
}

/// Loads the hung worker until its first transactions have been abandoned, and meanwhile uses the others.
async fn other_workers_stay_available(storage: &PostgresStorage, is_hung: [bool; 16]) -> Result<(), StorageError> {
    // Each side has its own advisory locks, because a hung commit keeps those that it has on other workers.
    let grain = move |on_hung: bool, side: u64| {
        let fits = |it: &ClusterIdentity| {
            is_hung[usize::from(keys::slot(it))] == on_hung && it.stable_hash() % 512 / 256 == side
        };
        std::iter::repeat_with(new_grain).find(fits).unwrap()
    };
    let call = |to| (Table::Inbox.key(&to, &[]), RowChange::Append("call".into()));
    let mut load = JoinSet::new();
    for number in 0..120 {
        let storage = storage.clone();
        load.spawn(async move {
            for attempt in 0..2 {
                let mut commit = create(grain(true, 0));
                commit.rows.extend((number % 3 == 0).then(|| call(grain(false, 0))));
                commit.sql.extend((number % 4 == 0).then(|| Sql::new("SELECT 1")));
                let caller = Caller { deadline: Some(Instant::now() + Duration::from_secs(2)), ..Caller::default() };
                let mut group = vec![commit];
                // Enough atomic calls to share a queue.
                group.extend((number >= 60).then(|| create(grain(false, 0))));
                let other = grain(true, 0);
                let (committed, _) =
                    caller.scope(async { tokio::join!(storage.commit_all(&group), storage.load(&other)) }).await;
                assert!(committed.is_err() || attempt > 0, "the worker does not hang");
            }
        });
    }
    let load = tokio::spawn(load.join_all());
    while !load.is_finished() {
        sleep(Duration::from_millis(50)).await;
        let mut commit = create(grain(false, 1));
        commit.rows.push(call(grain(false, 1)));
        // The worker hangs for longer.
        let caller = Caller { deadline: Some(Instant::now() + Duration::from_secs(15)), ..Caller::default() };
        caller.clone().scope(storage.commit(&commit)).await?;
        caller.clone().scope(storage.commit_all(&[(); 2].map(|()| create(grain(false, 1))))).await?;
        caller.scope(storage.load(&grain(false, 1))).await?;
    }
    load.await.unwrap();
    Ok(())
}

#[tokio::test]
#[ignore = "drill"]
async fn hung_worker_of_a_stand_in_stalls_no_other() {
    let Some(server) = Server::start("hung_worker").await else { return };
    let target = Target::own(Arc::new(server), "hung_worker", true).await;
    let storage = target.connect().await;
    storage.execute_batch(THREE_WORKERS).await.unwrap();
    let admin = target.session().await;
    admin.batch_execute("INSERT INTO hung DEFAULT VALUES").await.unwrap();
    let outcome = other_workers_stay_available(&storage, PARTS.map(|part| part % 3 == 0)).await;
    admin.batch_execute("DELETE FROM hung").await.unwrap();
    assert_eq!(outcome, Ok(()));
    eventually("all connections are free", async || storage.connection_usage().unwrap().0 == 0).await;
}

/// Stores an atomic call of two new grains for each pair of these slots, concurrently.
async fn call_all_pairs(storage: &PostgresStorage, slots: &[u8]) -> Result<(), StorageError> {
    let create_in = |slot| create(std::iter::repeat_with(new_grain).find(|it| keys::slot(it) == slot).unwrap());
    let pairs = slots.iter().flat_map(|one| slots.iter().map(|other| [*one, *other]));
    let groups = Vec::from_iter(pairs.filter(|[one, other]| one <= other).map(|pair| pair.map(create_in)));
    caller().scope(try_join_all(groups.iter().map(|group| storage.commit_all(group)))).await.map(drop)
}

/// Repeats [`call_all_pairs`] until it takes one insert for each slot. The first calls show which workers are healthy.
async fn await_one_statement_per_shard(storage: &PostgresStorage, target: &Target, slots: &[u8]) {
    // A row has the numbers of the transaction and the statement that have written it.
    const STATEMENTS: &str = "(SELECT DISTINCT xmin::text, cmin::text FROM gristmill_state) AS it";
    let admin = target.session().await;
    eventually("the calls take one statement for each shard", async || {
        admin.batch_execute("DELETE FROM gristmill_state").await.unwrap();
        call_all_pairs(storage, slots).await.unwrap();
        usize::try_from(count(&admin, STATEMENTS).await) == Ok(slots.len())
    })
    .await;
}

#[tokio::test]
async fn atomic_calls_share_statements_across_workers() {
    let Some(server) = Server::shared().await else { return };
    let target = Target::own(server, "shared_workers", true).await;
    target.connect().await.execute_batch(THREE_WORKERS).await.unwrap();
    target.set_stand_in_address(target.address()).await;
    let builder = PostgresStorage::builder(&target.url);
    for builder in [builder.clone().citus(), builder.citus_direct()] {
        await_one_statement_per_shard(&builder.connect().await.unwrap(), &target, &Vec::from_iter(0..16)).await;
    }
}

#[tokio::test]
#[ignore = "drill"]
async fn atomic_calls_leave_the_queue_of_a_hung_worker() {
    let Some(server) = Server::start("hung_atomic").await else { return };
    let target = Target::own(Arc::new(server), "hung_atomic", true).await;
    let storage = target.connect().await;
    storage.execute_batch(THREE_WORKERS).await.unwrap();
    let admin = target.session().await;
    let all = Vec::from_iter(0..16);
    let (hung, healthy): (Vec<u8>, Vec<u8>) = all.iter().partition(|slot| PARTS[usize::from(**slot)] % 3 == 0);
    await_one_statement_per_shard(&storage, &target, &all).await;

    admin.batch_execute("INSERT INTO hung DEFAULT VALUES").await.unwrap();
    let others = async {
        eventually("a batch hangs", async || count(&admin, "pg_stat_activity WHERE wait_event = 'PgSleep'").await > 0)
            .await;
        // Both kinds of calls wait behind that batch.
        tokio::join!(call_all_pairs(&storage, &hung), await_one_statement_per_shard(&storage, &target, &healthy)).0
    };
    let (first, second) = tokio::join!(call_all_pairs(&storage, &hung), others);
    assert!(first.is_err() && second.is_err(), "the worker does not hang");

    admin.batch_execute("DELETE FROM hung").await.unwrap();
    await_one_statement_per_shard(&storage, &target, &all).await;
}

#[tokio::test]
async fn hung_worker_of_citus_stalls_no_other() {
    const ON_FIRST: &str = "SELECT groupid = (SELECT min(groupid) FROM pg_dist_node WHERE groupid > 0)
        FROM pg_dist_placement WHERE shardid = get_shard_id_for_distribution_column('gristmill_rows', $1::int)";
    let Some(target) = Target::given_citus().await else { return };
    if target.may_crash_workers() {
        let storage = target.connect().await;
        let admin = target.session().await;
        let is_hung = join_all(PARTS.map(async |part| admin.query_one(ON_FIRST, &[&part]).await.unwrap().get(0))).await;
        join_all((0..100).map(async |_| storage.commit(&create(new_grain())).await.unwrap())).await;
        target.workers().await[0].pause(Duration::from_secs(25)).await;
        assert_eq!(other_workers_stay_available(&storage, is_hung.try_into().unwrap()).await, Ok(()));
        RECOVERY.until_ok("grains can be listed", async || storage.grains(None, 1).await).await;
    }
    target.remove().await;
}
