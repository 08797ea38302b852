//! Turns share a PostgreSQL transaction only if their statements cannot observe that.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use deadpool_postgres::tokio_postgres::Client;
use futures_util::future::join_all;
use gristmill::{Commit, GrainStorage, PostgresStorage, RowChange, Sql, StorageError};
use gristmill_support::pooler::Pooler;
use gristmill_support::postgres::Server;
use gristmill_support::standby::count;
use gristmill_support::wait::eventually;

use crate::patiently;

const TURNS: i64 = 8;

const RESET: &str = "DROP SCHEMA IF EXISTS app, other CASCADE; CREATE SCHEMA app; CREATE SCHEMA other;
    CREATE TABLE t (id BIGINT PRIMARY KEY, at TIMESTAMPTZ, note TEXT);
    CREATE TABLE child (id BIGINT REFERENCES t ON DELETE CASCADE);
    CREATE TABLE parted (id BIGINT) PARTITION BY LIST (id);
    CREATE TABLE part PARTITION OF parted DEFAULT;
    CREATE VIEW v AS SELECT * FROM t;
    CREATE DOMAIN label AS TEXT;
    CREATE TABLE labelled (id BIGINT, it label);
    CREATE FUNCTION pure(BIGINT) RETURNS BIGINT IMMUTABLE RETURN $1;
    CREATE FUNCTION loud(BIGINT) RETURNS BIGINT LANGUAGE plpgsql AS 'BEGIN NOTIFY turns; RETURN $1; END';
    CREATE FUNCTION tell() RETURNS TRIGGER LANGUAGE plpgsql AS 'BEGIN NOTIFY turns; RETURN NULL; END'";

const INSERT: &str = "INSERT INTO t (id) VALUES ($1)";
const TRIGGER: &str = "CREATE TRIGGER tell AFTER INSERT ON t EXECUTE FUNCTION tell()";
const CHILD_TRIGGER: &str = "CREATE TRIGGER tell AFTER DELETE ON child EXECUTE FUNCTION tell()";

struct Database {
    server: Arc<Server>,
    url: String,
    session: Client,
}

impl Database {
    async fn new(name: &str) -> Option<Self> {
        let server = Server::shared().await?;
        let url = server.create(name, "SET search_path = public, app").await;
        let session = server.session(name).await;
        session.batch_execute("SET search_path = app, public").await.unwrap();
        Some(Self { server, url, session })
    }

    /// Creates the tables again, and returns a backend that knows nothing about them.
    async fn reset(&self, script: &str) -> PostgresStorage {
        self.session.batch_execute(&format!("{RESET}; {script}")).await.unwrap();
        PostgresStorage::connect(&self.url).await.unwrap()
    }

    /// Runs the statement in concurrent turns, and returns whether any of them shared a transaction.
    async fn shares(&self, storage: &PostgresStorage, text: &'static str, round: i64) -> bool {
        self.session.batch_execute("DELETE FROM gristmill_rows").await.unwrap();
        let ids = round * TURNS..(round + 1) * TURNS;
        for outcome in commit_all(storage, ids, |id| Sql::new(text).bind(id)).await {
            assert_eq!(outcome, Ok(()), "{text}");
        }
        count(&self.session, "(SELECT DISTINCT xmin::text FROM gristmill_rows) AS it").await < TURNS
    }

    /// A statement that is new, or was slow on a busy machine, may run alone at first.
    async fn ever_shares(&self, storage: &PostgresStorage, text: &'static str, rounds: Range<i64>) -> bool {
        for round in rounds {
            if self.shares(storage, text, round).await {
                return true;
            }
        }
        false
    }
}

async fn commit_all(
    storage: &PostgresStorage,
    ids: Range<i64>,
    sql: impl Fn(i64) -> Sql,
) -> Vec<Result<(), StorageError>> {
    let commit = async |id: i64| {
        let mut commit = Commit::new(None, vec![(id.to_string().into(), RowChange::Add("".into()))]);
        commit.sql.push(sql(id));
        storage.commit(&commit).await
    };
    patiently(join_all(ids.map(commit))).await
}

#[tokio::test]
async fn plain_statements_share_transactions() {
    let Some(database) = Database::new("sharing_plain").await else { return };
    for (script, text) in [
        ("ALTER TABLE t ADD n SERIAL CHECK (n > 0), ADD u UUID DEFAULT gen_random_uuid()", INSERT),
        ("ALTER TABLE t ALTER at SET DEFAULT statement_timestamp(), ADD UNIQUE (note) DEFERRABLE", INSERT),
        ("ALTER TABLE t ALTER at SET DEFAULT now()", "UPDATE t SET note = lower('X') WHERE id = $1"),
        ("CREATE TABLE other.t (at TIMESTAMPTZ DEFAULT now())", INSERT),
        (CHILD_TRIGGER, "INSERT INTO t VALUES ($1) ON CONFLICT (id) DO UPDATE SET note = 'again'"),
        ("", "INSERT INTO t /* loud */ VALUES ($1, NULL, 'it''s loud' || $a$ loud' $a$) -- now()"),
    ] {
        let storage = database.reset(script).await;
        assert!(database.ever_shares(&storage, text, 0..20).await, "{script}; {text}");
    }
}

#[tokio::test]
async fn comment_exempts_only_its_table_or_function() {
    let Some(database) = Database::new("sharing_comment").await else { return };
    let table = format!("{TRIGGER}; COMMENT ON TABLE t IS 'Orders. gristmill: shared transactions'");
    let call = "INSERT INTO t VALUES (loud($1))";
    for (script, text, is_shared) in [
        ("ALTER TABLE t ALTER at SET DEFAULT now()", INSERT, true),
        ("ALTER TABLE t ADD UNIQUE (note) INITIALLY DEFERRED", INSERT, false),
        ("", call, false),
        ("COMMENT ON FUNCTION loud IS 'gristmill: shared transactions'", call, true),
    ] {
        let storage = database.reset(&format!("{table}; {script}")).await;
        assert_eq!(database.ever_shares(&storage, text, 0..10).await, is_shared, "{script}; {text}");
    }
}

#[tokio::test]
async fn statements_that_observe_their_transaction_run_alone() {
    let Some(database) = Database::new("sharing_text").await else { return };
    let storage = database.reset(r#"CREATE TABLE other."My T" (id BIGINT, at TIMESTAMPTZ DEFAULT now())"#).await;
    let mut shared = Vec::new();
    for text in [
        "INSERT INTO t VALUES ($1, NOW())",
        "INSERT INTO t VALUES ($1, CURRENT_TIMESTAMP)",
        "INSERT INTO t VALUES ($1, 'now')",
        "INSERT INTO t VALUES ($1, NULL, pg_catalog.pg_current_xact_id())",
        "INSERT INTO t VALUES ($1, NULL, set_config('app.note', 'x', TRUE))",
        "INSERT INTO t SELECT $1 FROM pg_advisory_xact_lock_shared(1)",
        "UPDATE t SET note = xmin WHERE id = $1",
        "INSERT INTO t VALUES (loud($1))",
        r"INSERT INTO t VALUES ($1, NULL, E'\'' || loud(1) || E'\'')",
        "INSERT INTO t /* /* */ ' */ VALUES (loud($1)) -- '",
        r#"INSERT INTO t VALUES (U&"l\006Fud"($1))"#,
        r#"INSERT INTO other."My T" VALUES ($1)"#,
    ] {
        database.session.batch_execute("DELETE FROM t").await.unwrap();
        if database.ever_shares(&storage, text, 0..2).await {
            shared.push(text);
        }
    }
    assert!(shared.is_empty(), "{} statements: {shared:#?}", shared.len());
}

#[tokio::test]
async fn migration_ends_sharing_at_once() {
    let Some(database) = Database::new("sharing_migrated").await else { return };
    let mut shared = Vec::new();
    for (text, migration) in [
        (INSERT, TRIGGER),
        (INSERT, "CREATE RULE tell AS ON INSERT TO t DO ALSO NOTIFY turns"),
        (INSERT, "ALTER TABLE t ALTER at SET DEFAULT now()"),
        (INSERT, "ALTER TABLE t ALTER at SET DEFAULT CURRENT_TIMESTAMP"),
        (INSERT, "ALTER TABLE t ALTER at SET DEFAULT 'now'::text::timestamptz"),
        (INSERT, "ALTER TABLE t ADD tx BIGINT DEFAULT txid_current()"),
        (INSERT, "ALTER TABLE t ADD CHECK (loud(id) >= 0)"),
        (INSERT, "ALTER TABLE t ADD UNIQUE (note) INITIALLY DEFERRED"),
        (INSERT, "CREATE POLICY audited ON t WITH CHECK (loud(id) >= 0)"),
        (INSERT, "ALTER TABLE t RENAME TO old; CREATE TABLE t (id BIGINT, at TIMESTAMPTZ DEFAULT now())"),
        ("DELETE FROM t WHERE id = $1", CHILD_TRIGGER),
        ("DELETE FROM t WHERE id = $1", "ALTER TABLE child ALTER CONSTRAINT child_id_fkey INITIALLY DEFERRED"),
        ("INSERT INTO v VALUES ($1)", TRIGGER),
        ("DELETE FROM v WHERE id = $1", "CREATE OR REPLACE VIEW v AS SELECT * FROM t WHERE at < now()"),
        ("INSERT INTO labelled VALUES ($1)", "ALTER DOMAIN label SET DEFAULT txid_current()"),
        ("INSERT INTO labelled VALUES ($1)", "ALTER DOMAIN label ADD CHECK (loud(1) = 1)"),
        ("INSERT INTO t VALUES (pure($1))", "CREATE OR REPLACE FUNCTION pure(BIGINT) RETURNS BIGINT RETURN loud($1)"),
        (
            "INSERT INTO parted VALUES ($1)",
            "CREATE TABLE late PARTITION OF parted FOR VALUES IN (160, 161);
            CREATE TRIGGER tell AFTER INSERT ON late FOR EACH ROW EXECUTE FUNCTION tell()",
        ),
    ] {
        let storage = database.reset("").await;
        assert!(database.ever_shares(&storage, text, 0..20).await, "{text}");
        database.session.batch_execute(migration).await.unwrap();
        if database.shares(&storage, text, 20).await {
            shared.push(migration);
        }
    }
    assert!(shared.is_empty(), "{} migrations: {shared:#?}", shared.len());
}

#[tokio::test]
async fn replaced_schema_outside_the_path_ends_sharing() {
    let Some(database) = Database::new("sharing_schema").await else { return };
    let storage = database.reset("CREATE TABLE other.sales (id BIGINT)").await;
    let insert = "INSERT INTO other.sales VALUES ($1)";
    assert!(database.ever_shares(&storage, insert, 0..20).await);
    let migration = "ALTER SCHEMA other RENAME TO former; CREATE SCHEMA other;
        CREATE TABLE other.sales (id BIGINT, at TIMESTAMPTZ DEFAULT now())";
    database.session.batch_execute(migration).await.unwrap();
    assert!(!database.shares(&storage, insert, 20).await);
}

#[tokio::test]
async fn batch_notices_the_migration_that_it_waited_for() {
    let Some(database) = Database::new("sharing_waited").await else { return };
    let migrator = database.server.session("sharing_waited").await;
    for isolation in ["read committed", "repeatable read"] {
        let script = format!("ALTER DATABASE sharing_waited SET default_transaction_isolation = '{isolation}'");
        let storage = database.reset(&script).await;
        database.ever_shares(&storage, INSERT, 0..3).await;
        migrator.batch_execute(&format!("BEGIN; {TRIGGER}")).await.unwrap();
        let finish = async {
            let waiting = "pg_locks WHERE relation = 't'::regclass AND NOT granted";
            eventually("the batch waits", async || count(&migrator, waiting).await > 0).await;
            migrator.batch_execute("COMMIT").await.unwrap();
        };
        let (is_shared, ()) = tokio::join!(database.shares(&storage, INSERT, 3), finish);
        assert!(!is_shared, "{isolation}");
    }
}

#[tokio::test]
async fn sharing_follows_migrations_behind_a_pooler() {
    let Some(database) = Database::new("sharing_pooled").await else { return };
    let Some(pooler) = Pooler::start(&database.server, "sharing_pooled", 2).await else { return };
    database.reset("").await;
    let storage = PostgresStorage::connect(&pooler.url("sharing_pooled")).await.unwrap();
    assert!(database.ever_shares(&storage, INSERT, 0..20).await);
    database.session.batch_execute("ALTER TABLE t ADD plain INT DEFAULT 1").await.unwrap();
    assert!(database.ever_shares(&storage, INSERT, 20..40).await);
    database.session.batch_execute(TRIGGER).await.unwrap();
    assert!(!database.shares(&storage, INSERT, 40).await);
}

#[tokio::test]
async fn another_turn_cannot_satisfy_a_deferred_constraint() {
    let Some(database) = Database::new("sharing_deferred").await else { return };
    let storage = database.reset("ALTER TABLE t ADD partner BIGINT REFERENCES t INITIALLY DEFERRED").await;
    let insert = |id: i64| Sql::new("INSERT INTO t (id, partner) VALUES ($1, $2)").bind(id).bind(id ^ 1);
    for outcome in commit_all(&storage, 0..TURNS, insert).await {
        assert!(matches!(outcome, Err(StorageError::Constraint { .. })), "{outcome:?}");
    }
}

#[tokio::test]
async fn turns_run_alone_if_the_catalog_is_hidden() {
    let Some(database) = Database::new("sharing_hidden").await else { return };
    database.reset("").await;
    let script = "CREATE ROLE no_catalog LOGIN; GRANT USAGE ON SCHEMA app TO no_catalog;
        GRANT ALL ON ALL TABLES IN SCHEMA app, public TO no_catalog; GRANT ALL ON gristmill_appended TO no_catalog;
        REVOKE SELECT ON pg_trigger FROM PUBLIC";
    database.session.batch_execute(script).await.unwrap();
    let storage = PostgresStorage::connect(&database.url.replace("test@", "no_catalog@")).await.unwrap();
    assert!(!database.ever_shares(&storage, INSERT, 0..2).await);
}

/// Prints the throughput of 64 concurrent writers.
#[tokio::test]
#[ignore = "long"]
async fn concurrent_writers_commit_with_and_without_sharing() {
    let Some(database) = Database::new("sharing_speed").await else { return };
    let Some(pooler) = Pooler::start(&database.server, "sharing_speed", 10).await else { return };
    database.reset("").await;
    let mut first = 0;
    for (route, url) in [("direct", database.url.clone()), ("pooler", pooler.url("sharing_speed"))] {
        let shared = PostgresStorage::connect(&url).await.unwrap();
        let separate = shared.clone().without_shared_transactions();
        let mut times = [Duration::ZERO; 2];
        for _ in 0..50 {
            for (storage, time) in [&shared, &separate].into_iter().zip(&mut times) {
                let began = std::time::Instant::now();
                let outcomes = commit_all(storage, first..first + 64, |id| Sql::new(INSERT).bind(id)).await;
                *time += began.elapsed();
                assert_eq!(outcomes, vec![Ok(()); 64]);
                first += 64;
            }
        }
        let [shared, separate] = times.map(|time| 50.0 * 64.0 / time.as_secs_f64());
        println!("{route}: {shared:.0} turns/s in shared transactions, {separate:.0} in separate ones");
    }
}
