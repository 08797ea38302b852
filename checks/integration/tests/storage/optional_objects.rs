//! The PostgreSQL functions and indexes that a database of an earlier version lacks.

use std::sync::Arc;

use gristmill::{Commit, GrainStorage, Order, PostgresStorage, RowChange, Sql};
use gristmill_core::transaction::{IndexScan, RowScan, StoredAnswer};
use gristmill_core::wall_time;
use gristmill_support::postgres::Server;
use gristmill_support::standby::count;
use gristmill_support::wait::eventually;
use prost::Message as _;

use crate::databases::save;
use crate::suite;

const AS_IN_0_1_1: &str = "DO $$ BEGIN EXECUTE (
        SELECT 'DROP FUNCTION ' || string_agg(proname, ', ') FROM pg_proc WHERE proname ~ '^gristmill_(?!commit_1)'
    ); END $$;
    DROP INDEX gristmill_answered, gristmill_queued; ALTER TABLE gristmill_rows RESET (autovacuum_vacuum_scale_factor)";

const ALL_ANSWERS: IndexScan = IndexScan::Answers { slot: 0, times: 0..u64::MAX, limit: 10 };

async fn connect(url: &str) -> PostgresStorage {
    PostgresStorage::connect(url).await.unwrap().without_durability_warnings()
}

/// Creates a user that may use the existing tables, and returns its connection string.
async fn limited_user(server: &Server, database: &str) -> String {
    let grants = format!(
        "CREATE ROLE {database} LOGIN; REVOKE CREATE ON SCHEMA public FROM PUBLIC;
        GRANT ALL ON ALL TABLES IN SCHEMA public TO {database}; GRANT ALL ON gristmill_appended TO {database}"
    );
    server.session(database).await.batch_execute(&grants).await.unwrap();
    server.url(database).replace("test@", &format!("{database}@"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_works_without_them_until_the_owner_connects() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("unimproved", "").await;
    connect(&url).await.execute_batch(AS_IN_0_1_1).await.unwrap();
    let member = connect(&limited_user(&server, "unimproved").await).await;
    suite(Arc::new(member.clone())).await;
    assert_eq!(member.scan_index(&ALL_ANSWERS).await, Ok(None));
    let warnings = member.check_configuration().await.unwrap();
    assert!(
        matches!(&warnings[..], [one, two] if one.contains("functions") && two.contains("indexes")),
        "{warnings:?}"
    );

    connect(&url).await;
    assert_eq!(member.check_configuration().await, Ok(vec![]));
    assert_eq!(member.scan_index(&ALL_ANSWERS).await, Ok(Some(vec![])));
    save(&member, "after").await.unwrap();
}

#[tokio::test]
async fn database_of_0_1_3_lacks_only_the_combined_load() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("without_load", "").await;
    connect(&url).await.execute_batch("DROP FUNCTION gristmill_load_1").await.unwrap();
    let member = connect(&limited_user(&server, "without_load").await).await;
    let grain = ("account", "none").into();
    let scans = [RowScan { keys: "A".into().."Z".into(), limit: 1 }];
    assert_eq!(member.check_configuration().await, Ok(vec![]));
    assert_eq!(member.scan_index(&ALL_ANSWERS).await, Ok(Some(vec![])), "it uses the other functions");
    assert_eq!(member.load_with_rows(&grain, &scans).await, Ok((None, vec![])));

    connect(&url).await;
    assert_eq!(member.check_configuration().await, Ok(vec![]));
    assert_eq!(member.load_with_rows(&grain, &scans).await, Ok((None, vec![vec![]])));
}

#[tokio::test]
async fn owner_revises_the_functions_of_0_1_4_in_place() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("unrevised", "").await;
    let admin = server.session("unrevised").await;
    let dump = include_str!("../../../released/0.1.4/stored/state.sql");
    connect(&url).await.execute_batch(AS_IN_0_1_1).await.unwrap();
    for rest in dump.split("CREATE FUNCTION").skip(1) {
        let (definition, _) = rest.split_once("$$;").unwrap();
        admin.batch_execute(&format!("CREATE OR REPLACE FUNCTION {definition}$$")).await.unwrap();
    }
    let limited = limited_user(&server, "unrevised").await;
    let grant = "REVOKE ALL ON FUNCTION gristmill_commit_2 FROM PUBLIC;
        GRANT EXECUTE ON FUNCTION gristmill_commit_2 TO unrevised";
    admin.batch_execute(grant).await.unwrap();
    let revised = async || count(&admin, "pg_proc WHERE prosrc LIKE '%-- revision 2%'").await;

    let member = connect(&limited).await;
    save(&member, "before").await.unwrap();
    assert_eq!(revised().await, 0);
    let warnings = member.check_configuration().await.unwrap();
    assert!(!warnings.concat().contains("function"), "{warnings:?}");

    connect(&url).await;
    assert_eq!(revised().await, 3);
    assert_eq!(member.check_configuration().await, Ok(vec![]), "it keeps its privileges");
    save(&member, "after").await.unwrap();
}

#[tokio::test]
async fn warnings_name_the_statements_that_resolve_them() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("large_table", "").await;
    let admin = server.session("large_table").await;
    connect(&url).await.execute_batch(AS_IN_0_1_1).await.unwrap();
    let large = "ALTER TABLE gristmill_rows ALTER value SET STORAGE PLAIN;
        INSERT INTO gristmill_rows SELECT int4send(n), repeat('x', 5000)::bytea FROM generate_series(1, 4200) AS n;
        ALTER DEFAULT PRIVILEGES REVOKE ALL ON FUNCTIONS FROM PUBLIC";
    admin.batch_execute(large).await.unwrap();
    connect(&url).await;
    let member = connect(&limited_user(&server, "large_table").await).await;
    save(&member, "before").await.unwrap();
    let warnings = member.check_configuration().await.unwrap();
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    for statement in warnings.iter().flat_map(|warning| warning.split_once("run: ").unwrap().1.split("; ")) {
        admin.batch_execute(statement).await.unwrap();
    }
    assert_eq!(member.check_configuration().await, Ok(vec![]));
    save(&member, "after").await.unwrap();
}

/// The policy hides all rows from a statement that may use the JIT compiler.
#[tokio::test]
async fn scans_run_without_jit() {
    let Some(server) = Server::shared().await else { return };
    let owner = connect(&server.create("compiled", "SET jit = on").await).await;
    let policy = "INSERT INTO gristmill_rows VALUES ('a', ''); ALTER TABLE gristmill_rows ENABLE ROW LEVEL SECURITY;
        CREATE POLICY interpreted ON gristmill_rows USING (current_setting('jit') = 'off')";
    owner.execute_batch(policy).await.unwrap();
    let member = connect(&limited_user(&server, "compiled").await).await;
    assert!(member.select(&Sql::new("SELECT key FROM gristmill_rows")).await.unwrap().is_empty());
    assert_eq!(member.count_rows(b"a"..b"b").await, Ok(1));
    assert_eq!(member.scan(b"a"..b"b", Order::Descending, 1).await.unwrap().len(), 1);
    assert_eq!(member.scan(b"a"..b"b", Order::Ascending, 1).await.unwrap().len(), 1);
}

#[tokio::test]
async fn index_returns_the_answers_of_a_slot_by_time() {
    const STEP: u64 = wall_time::millis(IndexScan::TIME_STEP);
    let Some(server) = Server::shared().await else { return };
    let storage = connect(&server.create("answered", "").await).await;
    // The times cross a carry in each indexed byte.
    let base = 52 << 35;
    let times = [base - STEP, base - 1, base, base + STEP, base + (1 << 21), base + (1 << 28), base + (1 << 35)];
    let row = |slot, name, answered| {
        let answer = StoredAnswer { answered, hash: 7, data: vec![1; 100].into(), ..StoredAnswer::default() };
        (vec![b'A', slot, name].into(), RowChange::Set(answer.encode_to_vec().into()))
    };
    let rows = (0..7).rev().zip(times).flat_map(|(name, time)| [row(3, name, time), row(4, name, time)]);
    let malformed = (vec![b'A', 2].into(), RowChange::Set("".into()));
    storage.commit(&Commit::new(None, rows.chain([malformed]).collect())).await.unwrap();
    for (range, limit, expected) in [(base..u64::MAX, 3, &times[2..5]), (base + STEP..times[6], 9, &times[3..6])] {
        let rows = storage.scan_index(&IndexScan::Answers { slot: 3, times: range, limit }).await.unwrap().unwrap();
        let found = rows.into_iter().map(|(key, value)| (key[1], StoredAnswer::decode(value).unwrap().answered));
        assert_eq!(Vec::from_iter(found), Vec::from_iter(expected.iter().map(|time| (3, *time))));
    }
}

#[tokio::test]
#[ignore = "drill"]
async fn horizon_stays_behind_an_uncommitted_row() {
    let Some(server) = Server::start_with("horizon", "fsync=off max_prepared_transactions=1").await else { return };
    let storage = connect(&server.url("postgres")).await;
    let backup = server.session("postgres").await;
    let append = async |rows| {
        let commit = Commit::new(None, vec![("Q".into(), RowChange::Append("x".into())); rows]);
        storage.commit_and_locate(&commit).await.unwrap().pop().unwrap().number
    };
    backup.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT").await.unwrap();
    eventually("the snapshot is old", async || append(50).await > 0 && storage.append_horizon().is_some()).await;
    let before = append(1).await;
    eventually("the horizon follows", async || storage.append_horizon() == Some(before)).await;

    let slow = server.session("postgres").await;
    slow.batch_execute("BEGIN; SELECT nextval('gristmill_appended')").await.unwrap();
    let after = append(1).await;
    let sampled = "pg_stat_activity WHERE query LIKE '/* gristmill%pg_locks%' AND state = 'idle' AND query_start >";
    let admin = server.session("postgres").await;
    for statement in ["SELECT", "PREPARE TRANSACTION 'slow'", "SELECT", "SELECT"] {
        slow.batch_execute(statement).await.unwrap();
        let now: String = storage.select(&Sql::new("SELECT now()")).await.unwrap()[0].get("now").unwrap();
        let has_sampled = async || {
            assert_eq!(storage.append_horizon(), Some(before));
            count(&admin, &format!("{sampled} '{now}'")).await > 0
        };
        eventually("the locks were read again", has_sampled).await;
    }
    slow.batch_execute("COMMIT PREPARED 'slow'").await.unwrap();
    eventually("the horizon follows again", async || storage.append_horizon() == Some(after)).await;
    backup.batch_execute("COMMIT").await.unwrap();
    eventually("the snapshot is gone", async || storage.append_horizon().is_none()).await;
}
