//! An error that the user's SQL causes counts against its call. An outage does not.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use gristmill::durable::{DurableCallStatus, Job};
use gristmill::pubsub::Topic;
use gristmill::{Commit, GrainError, GrainStorage, Kind, PostgresStorage, Sql, SqliteStorage, StorageError, Turn};
use gristmill_support::folder::Folder;
use gristmill_support::postgres::Server;
use gristmill_support::standby::count;
use gristmill_support::target::Target;
use gristmill_support::wait::eventually;
use gristmill_testkit::TestCluster;
use serde::{Deserialize, Serialize};

use crate::patiently;

const INTERNAL_ERROR: &str = "SELECT setweight('a:1'::tsvector, 'E')";

/// A statement that is inserted into `deferred` runs during the `COMMIT`.
const OBJECTS: &str = "CREATE TABLE notes (text TEXT); CREATE TABLE deferred (text TEXT);
    CREATE FUNCTION fail(code TEXT) RETURNS INT LANGUAGE plpgsql AS $$ BEGIN RAISE USING ERRCODE = code; END $$;
    CREATE FUNCTION run() RETURNS TRIGGER LANGUAGE plpgsql AS $$ BEGIN EXECUTE new.text; RETURN new; END $$;
    CREATE CONSTRAINT TRIGGER run AFTER INSERT ON deferred INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION run()";

async fn execute(storage: &dyn GrainStorage, statements: &[Sql]) -> Result<(), StorageError> {
    let mut commit = Commit::default();
    commit.sql.extend_from_slice(statements);
    storage.commit(&commit).await
}

async fn connect(server: &Server, name: &str) -> PostgresStorage {
    let storage = PostgresStorage::connect(&server.create(name, "SET temp_file_limit = 0").await).await.unwrap();
    storage.execute_batch(OBJECTS).await.unwrap();
    storage
}

/// Runs the statement in a commit, a query and a deferred trigger. Returns the results that do not blame it.
async fn misjudged(storage: &PostgresStorage, text: &str) -> Vec<String> {
    let sql = [Sql::new(text.to_owned())];
    let deferred = [Sql::new("INSERT INTO deferred VALUES ($1)").bind(text)];
    let all = async { tokio::join!(execute(storage, &sql), storage.select(&sql[0]), execute(storage, &deferred)) };
    let (commit, query, trigger) = patiently(all).await;
    [("commit", commit), ("query", query.map(drop)), ("trigger", trigger)]
        .into_iter()
        .filter(|(_, result)| !matches!(result, Err(StorageError::Statement(_) | StorageError::Constraint { .. })))
        .map(|(place, result)| format!("{text} in a {place}: {result:?}"))
        .collect()
}

#[tokio::test]
#[ignore = "drill"]
async fn no_sqlstate_of_a_statement_is_an_outage() {
    let Some(server) = Server::shared().await else { return };
    let storage = connect(&server, "sqlstates").await;
    let codes = "08006 25006 26000 40001 40003 40P01 53100 53300 55P03 57014 57P01 58030 GM001 XX000 XX001";
    let mut texts = Vec::from_iter(codes.split(' ').map(|code| format!("SELECT fail('{code}')")));
    texts.push(INTERNAL_ERROR.into());
    texts.push("SELECT pg_read_file('missing')".into());
    texts.push("SELECT count(*) FROM generate_series(1, 1000000)".into());
    let found = join_all(texts.iter().map(|text| misjudged(&storage, text))).await.concat();
    assert!(found.is_empty(), "{} results: {found:#?}", found.len());
}

#[tokio::test]
#[ignore = "long"]
async fn errors_of_a_statement_are_no_outage_on_citus() {
    let Some(server) = Server::shared().await else { return };
    let target = Target::own(server, "citus_errors", true).await;
    let storage = target.connect().await;
    storage.execute_batch(OBJECTS).await.unwrap();
    for text in ["SELECT 1 / 0", "SELECT fail('XX000')", "SELECT fail('08006')"] {
        assert_eq!(misjudged(&storage, text).await, [""; 0]);
    }
    let result = patiently(execute(&storage, &[Sql::new(INTERNAL_ERROR)])).await;
    assert!(matches!(result, Err(StorageError::Statement(_))), "{result:?}");
}

#[tokio::test]
#[ignore = "long"]
async fn statement_that_always_ends_its_session_fails() {
    let Some(server) = Server::shared().await else { return };
    let storage = connect(&server, "ends_session").await;
    let sql = [Sql::new("SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(1)")];
    for result in [patiently(execute(&storage, &sql)).await, patiently(storage.select(&sql[0])).await.map(drop)] {
        assert!(matches!(result, Err(StorageError::Statement(_))), "{result:?}");
    }
}

#[tokio::test]
#[ignore = "long"]
async fn statements_within_their_timeouts_commit() {
    let Some(server) = Server::shared().await else { return };
    let storage = connect(&server, "slow_in_total").await;
    assert_eq!(execute(&storage, &vec![Sql::new("SELECT pg_sleep(0.5)"); 9]).await, Ok(()));
}

#[tokio::test]
#[ignore = "long"]
async fn lock_and_shutdown_do_not_count_against_a_statement() {
    let Some(mut server) = Server::start("shutdown").await else { return };
    let storage = connect(&server, "shutdown").await;
    let admin = server.session("shutdown").await;
    admin.batch_execute("BEGIN; LOCK notes").await.unwrap();
    let result = execute(&storage, &[Sql::new("DELETE FROM notes")]).await;
    assert!(matches!(result, Err(StorageError::Unavailable(_))), "{result:?}");
    admin.batch_execute("COMMIT").await.unwrap();

    let slow = vec![Sql::new("SELECT pg_sleep(1)"); 30];
    let (result, ()) = tokio::join!(execute(&storage, &slow), async {
        eventually("it runs", async || count(&admin, "pg_stat_activity WHERE wait_event = 'PgSleep'").await == 1).await;
        server.stop();
    });
    assert!(matches!(result, Err(StorageError::Unavailable(_) | StorageError::Failed(_))), "{result:?}");
}

#[gristmill::grain]
trait Clerk {
    async fn delegate(&mut self, text: String, turn: &Turn) -> Result<(), GrainError>;
    async fn execute(&mut self, text: String, turn: &Turn) -> Result<(), GrainError>;
}

struct SqlClerk;

impl Clerk for SqlClerk {
    async fn delegate(&mut self, text: String, turn: &Turn) -> Result<(), GrainError> {
        turn.send(ClerkClient::new(turn.cluster(), "bob").execute(text));
        Ok(())
    }

    async fn execute(&mut self, text: String, turn: &Turn) -> Result<(), GrainError> {
        turn.execute(Sql::new(text));
        Ok(())
    }
}

#[tokio::test]
async fn durable_call_with_an_internal_error_is_failing() {
    let Some(server) = Server::shared().await else { return };
    let storage = connect(&server, "failing_call").await;
    let cluster = TestCluster::builder().configure(move |config| config.storage(storage.clone()));
    let cluster = cluster.kind(SqlClerk::kind(|| SqlClerk)).start().await;
    let context = cluster.member(0).context();
    for text in [INTERNAL_ERROR, "INSERT INTO notes VALUES ('behind it')"] {
        ClerkClient::new(context, "alice").delegate(text.into()).await.unwrap();
    }
    let admin = server.session("failing_call").await;
    eventually("the next call has run", async || count(&admin, "notes").await == 1).await;
    let failing = context.durable_calls(DurableCallStatus::Failing).page(10).await.unwrap().calls;
    assert!(matches!(&*failing, [call] if call.last_error().unwrap().contains("weight")), "{failing:?}");
}

const NOTICES: Topic<String> = Topic::durable("notices");

static NOTICE_ATTEMPTS: AtomicUsize = AtomicUsize::new(0);

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Editor {}

/// The statement fails with an internal error until the weight is corrected.
fn weighted_note(text: String) -> Sql {
    Sql::new("INSERT INTO notes SELECT $1 FROM weights WHERE length(setweight('a:1', weight)) = 1").bind(text)
}

#[gristmill::grain]
impl Editor {
    pub(crate) fn start_job(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().revise());
    }

    pub(crate) fn schedule(&mut self, turn: &Turn<Self>) {
        turn.after(Duration::from_millis(10)).send(turn.me().note("scheduled".into()));
    }

    pub(crate) fn follow(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&NOTICES);
    }

    pub(crate) fn note(&mut self, turn: &Turn<Self>, text: String) {
        turn.execute(weighted_note(text));
    }

    #[call(subscriber)]
    fn notice(&mut self, turn: &Turn<Self>, text: String) {
        NOTICE_ATTEMPTS.fetch_add(1, Ordering::Relaxed);
        turn.execute(weighted_note(text));
    }

    async fn revise(job: &Job<Self>) {
        job.update("note", |_, turn| turn.execute(weighted_note("updated".into()))).await;
    }
}

#[tokio::test]
#[ignore = "drill"]
async fn background_work_is_retried_after_an_internal_error() {
    let Some(server) = Server::shared().await else { return };
    let storage = connect(&server, "failing_work").await;
    let admin = server.session("failing_work").await;
    admin.batch_execute(r#"CREATE TABLE weights AS SELECT 'E'::"char" AS weight"#).await.unwrap();
    let cluster = TestCluster::builder().configure(move |config| config.storage(storage.clone()));
    let cluster = cluster.kind(Kind::of::<Editor>()).start().await;
    let context = cluster.member(0).context();
    EditorClient::new(context, "alice").start_job().await.unwrap();
    EditorClient::new(context, "bob").schedule().await.unwrap();
    EditorClient::new(context, "carol").follow().await.unwrap();
    NOTICES.publish(context, &"published".to_owned()).await.unwrap();

    let failing = async || context.durable_calls(DurableCallStatus::Failing).page(10).await.unwrap().calls;
    eventually("the job and the scheduled call are listed with their error", async || {
        let calls = failing().await;
        calls.iter().filter(|call| call.last_error().is_some_and(|error| error.contains("weight"))).count() == 2
    })
    .await;
    eventually("the handler is retried", async || NOTICE_ATTEMPTS.load(Ordering::Relaxed) > 1).await;
    // The subscriber still accepts other changes.
    EditorClient::new(context, "carol").follow().await.unwrap();

    admin.batch_execute("UPDATE weights SET weight = 'A'").await.unwrap();
    eventually("all three have run", async || count(&admin, "(SELECT DISTINCT text FROM notes) AS it").await == 3)
        .await;
    eventually("none is failing", async || failing().await.is_empty()).await;
    assert_eq!(count(&admin, "notes").await, 3);
}

#[tokio::test]
async fn misused_virtual_table_of_sqlite_is_no_outage() {
    let folder = Folder::new("misused");
    let storage = SqliteStorage::open(folder.0.join("state")).unwrap();
    let tables = "CREATE TABLE notes (text TEXT); CREATE VIRTUAL TABLE search USING fts5(text, content = notes)";
    storage.execute_batch(tables).await.unwrap();
    let delete = Sql::new("INSERT INTO search (search, rowid, text) VALUES ('delete', 1, 'never indexed')");
    let result = execute(&storage, &[delete]).await;
    assert!(matches!(result, Err(StorageError::Statement(_))), "{result:?}");
}

#[tokio::test]
async fn sqlite_reads_table_valued_functions() {
    let folder = Folder::new("table-valued");
    let storage = SqliteStorage::open(folder.0.join("state")).unwrap();
    let tables = "CREATE TABLE notes (text TEXT); CREATE INDEX by_text ON notes (text);
        CREATE VIRTUAL TABLE search USING fts5(text); CREATE VIRTUAL TABLE old_search USING fts4(text);
        CREATE VIRTUAL TABLE boxes USING rtree(id, low, high)";
    storage.execute_batch(tables).await.unwrap();
    let sources = "pragma_table_info('notes') PRAGMA_TABLE_XINFO('notes','main') pragma_table_list('notes')
        pragma_index_list('notes') pragma_index_info('by_text') pragma_index_xinfo('by_text')
        pragma_foreign_key_list('notes') pragma_foreign_key_check('notes') pragma_integrity_check('notes')
        pragma_quick_check(1) pragma_user_version json_each('[1]') search('word') old_search boxes dbstat";
    for source in sources.split_whitespace() {
        let sql = Sql::new(format!("SELECT * FROM {source}"));
        assert_eq!(storage.select(&sql).await.map(drop), Ok(()), "{source}");
        assert_eq!(execute(&storage, &[sql]).await, Ok(()), "{source}");
    }
    let columns = Sql::new("SELECT name FROM pragma_table_info($1)").bind("notes");
    assert_eq!(storage.select(&columns).await.unwrap()[0].get::<String>("name").unwrap(), "text");
}
