//! What the server's log, `pg_stat_activity` and `pg_stat_statements` show of a backend.

mod member;

use std::ops::Range;

use deadpool_postgres::tokio_postgres::Client;
use futures_util::future::try_join_all;
use gristmill::{ClusterIdentity, Commit, GrainStorage, PostgresStorage, Sql, StorageError};
use gristmill_storage::internal::Caller;
use gristmill_support::pooler::Pooler;
use gristmill_support::postgres::Server;
use gristmill_support::standby::count;
use gristmill_support::wait::eventually;
use tokio::runtime::Runtime;
use tokio::task::spawn_blocking;

use crate::{patiently, record};

const SETTINGS: &str = "fsync=off autovacuum=off shared_preload_libraries=pg_stat_statements logging_collector=on \
    log_filename=server.log lc_messages=C";

/// `gate` takes at least 10 ms, and does not return while another session holds the lock.
const SCHEMA: &str = "CREATE EXTENSION pg_stat_statements; CREATE TABLE sales (cents BIGINT);
    CREATE FUNCTION gate(BIGINT) RETURNS BIGINT LANGUAGE plpgsql AS $$ BEGIN
        LOOP PERFORM pg_sleep(0.011); EXIT WHEN pg_try_advisory_xact_lock_shared(1); END LOOP;
        RETURN $1;
    END $$;
    COMMENT ON FUNCTION gate IS 'gristmill: shared transactions'";

struct Monitored {
    admin: Client,
    server: Server,
}

impl Monitored {
    async fn start() -> Option<Self> {
        let server = Server::start_with("monitoring", SETTINGS).await?;
        let admin = server.session("postgres").await;
        admin.batch_execute(SCHEMA).await.unwrap();
        Some(Self { admin, server })
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.server.folder.0.join("data/log/server.log")).unwrap()
    }

    /// Asserts that all three tools attribute the time of `work`, which calls `gate`, to `text`.
    async fn assert_shows(&self, text: &str, work: impl Future<Output = ()>) {
        let has_text = format!("strpos(query, '{text}') > 0");
        let logged = self.log().len();
        self.admin.batch_execute("SELECT pg_stat_statements_reset(), pg_advisory_lock(1)").await.unwrap();
        let observe = async {
            let running = format!("pg_stat_activity WHERE wait_event = 'PgSleep' AND {has_text}");
            eventually("pg_stat_activity has the text", async || count(&self.admin, &running).await > 0).await;
            self.admin.batch_execute("SELECT pg_advisory_unlock(1)").await.unwrap();
        };
        tokio::join!(work, observe);

        let slow = format!("pg_stat_statements WHERE min_exec_time >= 10 AND rows > 0 AND {has_text}");
        assert_eq!(count(&self.admin, &slow).await, 1, "{text}");
        let is_entry = |line: &str| line.contains("duration: ") && line.contains(text) && !line.contains("strpos");
        eventually("the slow log has the text", async || self.log()[logged..].lines().any(is_entry)).await;
    }

    /// Waits until all other sessions have ended, and asserts that the log has none of these words.
    async fn assert_log_lacks(&self, words: &[&str]) {
        let sessions = "pg_stat_activity WHERE backend_type = 'client backend'";
        eventually("the sessions have ended", async || count(&self.admin, sessions).await == 1).await;
        self.admin.batch_execute("DO $$ BEGIN RAISE LOG 'the end'; END $$").await.unwrap();
        eventually("the log is complete", async || self.log().contains("the end")).await;
        let log = self.log();
        assert!(!words.iter().any(|word| log.contains(word)), "{log}");
    }

    /// Asserts that no statement has many entries that differ only in their numbers or in their connection.
    async fn assert_no_variants(&self) {
        let variants = r"SELECT count(*) || ' of ' || min(query) FROM pg_stat_statements
            GROUP BY regexp_replace(query, '/\* gristmill [^*]*\*/|[0-9]', '', 'g') HAVING count(*) > 2";
        let rows = self.admin.query(variants, &[]).await.unwrap();
        let found: Vec<&str> = rows.iter().map(|row| row.get(0)).collect();
        assert!(found.is_empty(), "{found:#?}");
    }
}

/// Runs the statement in one concurrent commit for each value.
pub(crate) async fn execute_all(storage: &PostgresStorage, text: &'static str, values: Range<i64>) {
    let execute = async |value: i64| {
        let mut commit = Commit::new(None, Vec::new());
        commit.sql.push(Sql::new(text).bind(value));
        storage.commit(&commit).await
    };
    patiently(try_join_all(values.map(execute))).await.unwrap();
}

#[tokio::test]
async fn tools_show_the_text_of_queries_and_statements() {
    let Some(database) = Monitored::start().await else { return };
    database.server.configure("log_min_duration_statement", "10ms").await;
    let Some(pooler) = Pooler::start(&database.server, "postgres", 4).await else { return };
    for url in [database.server.url("postgres"), pooler.url("postgres")] {
        let storage = PostgresStorage::connect(&url).await.unwrap();
        for sql in [Sql::new("SELECT gate($1) AS cents").bind(1), Sql::new("SELECT gate(count(*)) FROM sales")] {
            database.assert_shows(sql.text(), async { drop(storage.select(&sql).await.unwrap()) }).await;
        }
        for turns in [4, 1] {
            let insert = "INSERT INTO sales VALUES (gate($1))";
            database.assert_shows(insert, execute_all(&storage, insert, 0..turns)).await;
        }
    }
}

#[tokio::test]
async fn connections_batches_and_literals_add_no_entries() {
    let Some(database) = Monitored::start().await else { return };
    for round in 2..8 {
        let storage = PostgresStorage::connect(&database.server.url("postgres")).await.unwrap();
        storage.execute_batch("DELETE FROM sales").await.unwrap();
        execute_all(&storage, "INSERT INTO sales VALUES ($1)", 0..3 * round).await;
        for sql in [
            Sql::new("SELECT * FROM sales WHERE cents < $1").bind(round),
            Sql::new("SELECT * FROM sales WHERE cents > $1").bind(round),
            Sql::new(format!("SELECT * FROM sales WHERE cents = {round};\n")),
        ] {
            storage.select(&sql).await.unwrap();
        }
    }
    database.assert_no_variants().await;
    let queries = "pg_stat_statements WHERE query ~ 'WHERE cents [<>=]' AND calls = 6 AND rows > 0";
    assert_eq!(count(&database.admin, queries).await, 3);
}

#[tokio::test]
async fn end_of_the_runtime_resets_no_encrypted_connection() {
    let Some(database) = Monitored::start().await else { return };
    let url = format!("{}?sslmode=require", database.server.url("postgres"));
    let program = move || Runtime::new().unwrap().block_on(PostgresStorage::connect(&url));
    spawn_blocking(program).await.unwrap().unwrap();
    database.assert_log_lacks(&["could not receive", "SSL", "EOF"]).await;
}

#[tokio::test]
async fn lost_race_of_the_control_plane_logs_no_error() {
    let Some(database) = Monitored::start().await else { return };
    let storage = PostgresStorage::connect(&database.server.url("postgres")).await.unwrap();
    let roster = ClusterIdentity::new("roster", "shop");
    let stale = || Err(StorageError::StaleWriter);
    for (old, new, outcome) in [(None, 1, Ok(())), (None, 2, stale()), (Some(1), 3, Ok(())), (Some(1), 4, stale())] {
        let caller = Caller { is_control_plane: true, ..Caller::default() };
        assert_eq!(caller.scope(storage.replace(&roster, old, Some(record(new, b"members")))).await, outcome);
    }
    assert_eq!(storage.load(&roster).await, Ok(Some(record(3, b"members"))));
    drop(storage);
    database.assert_log_lacks(&["ERROR"]).await;
}

#[tokio::test]
async fn query_is_one_statement_that_only_reads() {
    let Some(server) = Server::shared().await else { return };
    let storage = PostgresStorage::connect(&server.create("only_reads", "").await).await.unwrap();
    storage.execute_batch("CREATE TABLE sales (id SERIAL)").await.unwrap();
    for text in [
        "SELECT 1; SELECT 2",
        "SELECT 1; COMMIT; INSERT INTO sales DEFAULT VALUES;",
        "SELECT nextval('sales_id_seq')",
        "SELECT * INTO copied FROM sales",
        "SELECT * FROM sales FOR UPDATE",
        "SELECT $1::text",
        "WITH new AS (INSERT INTO sales DEFAULT VALUES) SELECT 1",
        "SELECT 1 */ FROM gristmill; COMMIT; INSERT INTO sales DEFAULT VALUES; /*",
    ] {
        let outcome = storage.select(&Sql::new(text)).await;
        assert!(matches!(outcome, Err(StorageError::Statement(_))), "{text}: {outcome:?}");
    }
    assert_eq!(storage.select(&Sql::new("SELECT * FROM sales")).await, Ok(Vec::new()));

    for literal in ["*/", "/*", "/*/", "*/*", "**//", "//**", ";"] {
        let sql = Sql::new(format!("SELECT /* a */ $1 || '{literal}' AS it -- /")).bind("");
        assert_eq!(storage.select(&sql).await.unwrap()[0].get::<String>("it").as_deref(), Ok(literal));
    }
}
