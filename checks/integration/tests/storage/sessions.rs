//! The user's SQL neither changes the sessions that other work uses nor depends on the settings of the server.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use deadpool_postgres::tokio_postgres::NoTls;
use deadpool_postgres::{Hook, Manager, Pool};
use gristmill::{Commit, GrainStorage, PostgresStorage, Sql, SqlRow, StorageError};
use gristmill_support::pooler::Pooler;
use gristmill_support::postgres::{Server, programs};

use crate::databases::save;
use crate::suite;

/// Selects all session state that the scripts below change.
const SESSION: &str = "SELECT concat_ws(' ', current_user, session_user, current_setting('search_path'),
    current_setting('TimeZone'), current_setting('default_transaction_read_only'), to_regclass('pg_temp.scratch'),
    nullif(current_setting('app.tenant', true), ''), (SELECT count(*) FROM pg_listening_channels()),
    (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid())) AS session";

async fn one_row(storage: &PostgresStorage, sql: impl Into<String>) -> SqlRow {
    storage.select(&Sql::new(sql.into())).await.unwrap().remove(0)
}

async fn execute(storage: &PostgresStorage, sql: Sql) -> Result<(), StorageError> {
    let mut commit = Commit::default();
    commit.sql.push(sql);
    storage.commit(&commit).await
}

/// The backend has one connection to the server, so that a change would be seen.
async fn sql_leaves_the_session_unchanged(storage: &PostgresStorage, role: &str) {
    let session = async || one_row(storage, SESSION).await.get::<String>("session").unwrap();
    storage.execute_batch(&format!("CREATE ROLE {role}; CREATE TABLE notes (text TEXT)")).await.unwrap();
    let before = session().await;
    let set_role = format!("SET ROLE {role}");
    let set_user = format!("SET SESSION AUTHORIZATION {role}");
    for (script, succeeds) in [
        ("SET search_path = ''", true),
        ("SELECT pg_catalog.set_config('search_path', '', false) -- without a line break", true),
        ("SET TimeZone = 'Asia/Tokyo'; SET default_transaction_read_only = on; SET app.tenant = 'a'", true),
        (&set_role, true),
        (&set_user, true),
        ("CREATE TEMP TABLE scratch (); LISTEN news; SELECT pg_advisory_lock(1)", true),
        ("PREPARE seed AS SELECT 1", true),
        ("PREPARE seed AS SELECT 2", true),
        ("BEGIN; SET search_path = ''; COMMIT; SET TimeZone = 'Asia/Tokyo'", true),
        ("BEGIN; INSERT INTO notes VALUES ('the script has no COMMIT')", true),
        ("SELECT pg_advisory_lock(1); INSERT INTO notes VALUES ('undone'); SELECT 1 / 0", false),
        ("SET search_path = ''; COMMIT; SELECT 1 / 0", false),
    ] {
        let done = storage.execute_batch(script).await;
        assert_eq!(done.is_ok(), succeeds, "{script}: {done:?}");
        assert_eq!(session().await, before, "{script}");
    }
    for statement in ["SELECT set_config('search_path', '', false)", "SELECT pg_advisory_lock(1)"] {
        execute(storage, Sql::new(statement)).await.unwrap();
        assert_eq!(session().await, before, "in a commit: {statement}");
        one_row(storage, statement).await;
        assert_eq!(session().await, before, "in a query: {statement}");
    }
    execute(storage, Sql::new("UPDATE pg_settings SET setting = '' WHERE name = 'search_path'")).await.unwrap();
    assert_eq!(session().await, before, "after an update of pg_settings");
    let notes = one_row(storage, "SELECT string_agg(text, ', ') AS notes FROM notes").await;
    assert_eq!(notes.get::<String>("notes").unwrap(), "the script has no COMMIT");
    save(storage, "alice").await.unwrap();
}

#[tokio::test]
async fn sql_leaves_own_connections_unchanged() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("session_own", "").await;
    let storage = PostgresStorage::builder(&url).connections(1).connect().await.unwrap();
    sql_leaves_the_session_unchanged(&storage, "of_own").await;
}

#[tokio::test]
async fn sql_leaves_the_connections_of_a_pooler_unchanged() {
    let Some(server) = Server::shared().await else { return };
    server.create("session_pooler", "").await;
    let Some(pooler) = Pooler::start(&server, "session_pooler", 1).await else { return };
    let storage = PostgresStorage::connect(&pooler.url("session_pooler")).await.unwrap();
    sql_leaves_the_session_unchanged(&storage, "of_pooler").await;
}

#[tokio::test]
async fn sql_preserves_the_settings_of_a_pool_hook() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("session_pool", "").await;
    let hook = Hook::async_fn(|client, _| {
        Box::pin(async move {
            client.batch_execute("SET TimeZone = 'Europe/Oslo'; SET app.tenant = 'shop'").await.unwrap();
            Ok(())
        })
    });
    let pool = Pool::builder(Manager::new(url.parse().unwrap(), NoTls)).max_size(1).post_create(hook);
    let storage = PostgresStorage::with_pool(pool.build().unwrap()).await.unwrap();
    assert!(one_row(&storage, SESSION).await.get::<String>("session").unwrap().contains("Europe/Oslo off shop"));
    sql_leaves_the_session_unchanged(&storage, "of_pool").await;
}

#[tokio::test]
async fn a_failed_reset_does_not_undo_or_repeat_the_commit() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("reset_fails", "").await;
    // The reset calls this function.
    let setup = "CREATE ROLE unlucky LOGIN; GRANT ALL ON SCHEMA public TO unlucky;
        REVOKE ALL ON FUNCTION pg_advisory_unlock_all FROM PUBLIC;
        CREATE TABLE payments AS SELECT 0 AS count; GRANT ALL ON payments TO unlucky";
    PostgresStorage::connect(&url).await.unwrap().execute_batch(setup).await.unwrap();
    server
        .session("reset_fails")
        .await
        .batch_execute("GRANT ALL ON ALL TABLES IN SCHEMA public TO unlucky")
        .await
        .unwrap();
    let storage = PostgresStorage::connect(&url.replace("test@", "unlucky@")).await.unwrap();
    let pay = Sql::new("UPDATE payments SET count = count + 1 WHERE set_config('app.user', 'a', false) = 'a'");
    assert_eq!(execute(&storage, pay).await, Ok(()));
    assert_eq!(one_row(&storage, "SELECT count FROM payments").await.get("count"), Ok(1));
}

#[tokio::test]
async fn a_script_of_pg_dump_runs() {
    let Some(server) = Server::shared().await else { return };
    let source = server.create("dumped", "").await;
    let table = "CREATE TABLE users (name TEXT PRIMARY KEY); INSERT INTO users VALUES ('alice')";
    server.session("dumped").await.batch_execute(table).await.unwrap();
    let dump = std::process::Command::new(programs().unwrap().join("pg_dump")).args(["--inserts", &source]).output();
    let storage =
        PostgresStorage::builder(&server.create("restored", "").await).connections(1).connect().await.unwrap();
    storage.execute_batch(&String::from_utf8(dump.unwrap().stdout).unwrap()).await.unwrap();
    assert_eq!(one_row(&storage, "SELECT name FROM users").await.get::<String>("name").unwrap(), "alice");
    save(&storage, "alice").await.unwrap();
}

#[tokio::test]
async fn values_do_not_depend_on_the_settings_of_the_server() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("formats", "SET extra_float_digits = 0").await;
    let admin = server.session("formats").await;
    for setting in ["DateStyle = 'German, DMY'", "bytea_output = escape", "TimeZone = 'Asia/Kathmandu'"] {
        admin.batch_execute(&format!("ALTER DATABASE formats SET {setting}")).await.unwrap();
    }
    let storage = PostgresStorage::connect(&url).await.unwrap();
    storage
        .execute_batch("CREATE TABLE samples (real FLOAT8, text TEXT, time TIMESTAMPTZ, bytes BYTEA)")
        .await
        .unwrap();
    let real = 0.1 + 0.2;
    let time = SystemTime::UNIX_EPOCH + Duration::from_micros(1_000_000_000_000_001);
    let insert = Sql::new("INSERT INTO samples VALUES ($1, $1::float8::text, $2, $3)");
    execute(&storage, insert.bind(real).bind(time).bind(&b"\\x\0"[..])).await.unwrap();
    let row = one_row(&storage, "SELECT * FROM samples").await;
    assert_eq!((row.get("real"), row.get("text")), (Ok(real), Ok(real)));
    assert_eq!((row.get("time"), row.get("bytes")), (Ok(time), Ok(b"\\x\0".to_vec())));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pooler_in_session_mode_runs_everything() {
    let Some(server) = Server::shared().await else { return };
    server.create("session_mode", "").await;
    let Some(pooler) = Pooler::start_in("session", &server, "session_mode", 10).await else { return };
    let storage = PostgresStorage::connect(&pooler.url("session_mode")).await.unwrap();
    assert_eq!(execute(&storage, Sql::new("SELECT 1")).await, Ok(()));
    assert_eq!(one_row(&storage, "SELECT 1 AS one").await.get("one"), Ok(1));
    suite(Arc::new(storage)).await;
}

#[tokio::test]
async fn a_pooler_in_statement_mode_is_named_as_the_cause() {
    let Some(server) = Server::shared().await else { return };
    server.create("statement_mode", "").await;
    let Some(pooler) = Pooler::start_in("statement", &server, "statement_mode", 2).await else { return };
    let storage = PostgresStorage::connect(&pooler.url("statement_mode")).await.unwrap();
    storage.execute_batch("CREATE TABLE users (name TEXT)").await.unwrap();
    let sql = Sql::new("SELECT 1");
    for refused in [storage.select(&sql).await.map(drop), execute(&storage, sql).await] {
        let Err(StorageError::Statement(text)) = refused else { panic!("{refused:?}") };
        assert!(text.contains("transaction or session mode"), "{text}");
    }
    save(&storage, "alice").await.unwrap();
}
