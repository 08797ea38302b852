use std::time::{Duration, SystemTime};

use futures_util::future::join_all;
use gristmill::{Commit, Downing, ErrorCode, GrainContext, GrainError, Sql, State, StorageError, Turn};
use gristmill_support::wait::eventually;
use gristmill_testkit::TestCluster;

use crate::{Database, rejection};

const SEATS: &str = "CREATE TABLE seats (seat INT CONSTRAINT one_guest UNIQUE, guest TEXT NOT NULL,
    CONSTRAINT in_hall CHECK (seat < 1000))";

#[gristmill::grain]
trait Guest {
    /// Returns how many seats the guest has.
    async fn book(&mut self, seat: i64, turn: &Turn) -> Result<u64, GrainError>;
    /// Books this seat for Bob by a durable call, with the next seat as the fallback.
    async fn invite(&mut self, seat: i64, turn: &Turn) -> Result<(), GrainError>;
    /// Books seat 999, and runs this statement.
    async fn execute(&mut self, text: String, turn: &Turn) -> Result<(), GrainError>;
    /// Checks that the table agrees.
    async fn seats(&self, context: &GrainContext) -> Result<u64, GrainError>;
}

/// Without `HAS_STATE`, the table is the grain's only persistent data.
#[derive(Default)]
struct Visitor<const HAS_STATE: bool> {
    seats: u64,
    state: State<u64>,
}

async fn in_table(context: &GrainContext) -> Result<u64, GrainError> {
    let count = Sql::new("SELECT count(*) AS seats FROM seats WHERE guest = $1").bind(&context.identity().identity);
    Ok(context.query(count).await?[0].get("seats")?)
}

impl<const HAS_STATE: bool> Guest for Visitor<HAS_STATE> {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        if HAS_STATE {
            self.state = State::load(context).await?;
        }
        self.seats = if State::is_saved(&self.state) { *self.state } else { in_table(context).await? };
        Ok(())
    }

    async fn book(&mut self, seat: i64, turn: &Turn) -> Result<u64, GrainError> {
        self.seats += 1;
        if HAS_STATE {
            self.state.save(|seats| *seats = self.seats).await?;
        }
        turn.execute(
            Sql::new("-- a seat\ninsert INTO seats (guest, seat) VALUES ($2, $1);").bind(seat).bind(turn.name()),
        );
        Ok(self.seats)
    }

    async fn invite(&mut self, seat: i64, turn: &Turn) -> Result<(), GrainError> {
        let bob = GuestClient::new(turn.cluster(), "bob");
        turn.send(bob.book(seat)).or(bob.book(seat + 1));
        Ok(())
    }

    async fn execute(&mut self, text: String, turn: &Turn) -> Result<(), GrainError> {
        self.book(999, turn).await?;
        turn.execute(Sql::new(text));
        Ok(())
    }

    async fn seats(&self, context: &GrainContext) -> Result<u64, GrainError> {
        assert_eq!(in_table(context).await?, self.seats);
        Ok(self.seats)
    }
}

async fn start(database: &Database) -> (TestCluster, [GuestClient; 2]) {
    database.run(SEATS).await;
    let cluster = database.member(Visitor::<true>::kind(Visitor::default)).await;
    let guests = ["alice", "bob"].map(|name| GuestClient::new(cluster.member(0).context(), name));
    (cluster, guests)
}

pub(crate) async fn commit(database: &Database, sql: Sql) -> Result<(), StorageError> {
    let mut commit = Commit::default();
    commit.sql.push(sql);
    database.storage().commit(&commit).await
}

on_each_database!(
    violated_constraint_rejects_only_its_call,
    rejected_durable_call_sends_its_fallback,
    a_wrong_statement_stores_nothing,
    a_stale_activation_writes_nothing,
    state_is_initialized_from_an_existing_row,
    values_of_each_column_type_round_trip,
    deferred_constraint_rejects_only_its_commit,
    type_mismatch_is_not_a_constraint_violation,
);

async fn violated_constraint_rejects_only_its_call(database: &Database) {
    let (cluster, [alice, bob]) = start(database).await;
    assert_eq!(bob.book(7).await, Ok(1));
    let (mut answers, _) = tokio::join!(join_all((0..20).map(|seat| alice.book(seat))), async {
        alice.seats().await.unwrap();
    });
    let refusal = rejection(answers.remove(7));
    assert_eq!(refusal.code, ErrorCode::FailedPrecondition);
    assert_eq!(refusal.details["constraint"], if database.is_postgres() { "one_guest" } else { "seats.seat" });
    assert!(answers.iter().all(Result::is_ok), "{answers:?}");
    assert_eq!(rejection(alice.book(1_000).await).details["constraint"], "in_hall");

    assert_eq!(rejection(alice.once("key").book(7).await), refusal);
    database.run("DELETE FROM seats WHERE seat = 7").await;
    assert_eq!(rejection(alice.once("key").book(7).await), refusal, "the rejection is the stored answer");
    assert_eq!(alice.seats().await, Ok(19));
    assert_eq!(cluster.member(0).context().metrics().unwrap().retries, 0, "the mailbox survives a rejection");
}

async fn rejected_durable_call_sends_its_fallback(database: &Database) {
    let (cluster, [alice, bob]) = start(database).await;
    for seat in [1, 2] {
        alice.book(seat).await.unwrap();
    }
    for seat in [1, 2, 10] {
        alice.invite(seat).await.unwrap();
    }
    eventually("bob has two seats", async || bob.seats().await == Ok(2)).await;
    assert_eq!(database.number("SELECT sum(seat) FROM seats WHERE guest = 'bob'").await, 3 + 10);
    let dead_letters = async || cluster.member(0).context().refused_calls().await.unwrap();
    eventually("the rejected fallback is dead-lettered", async || !dead_letters().await.is_empty()).await;
    let refused = dead_letters().await;
    assert!(matches!(&refused[..], [call] if call.refusal().contains("constraint")), "{refused:?}");
}

async fn a_wrong_statement_stores_nothing(database: &Database) {
    let (_cluster, [alice, _]) = start(database).await;
    let wrong = [
        "DELETE FROM chairs",
        "SELECT FROM FROM",
        "SELECT $1",
        "/**/ COMMIT",
        "/* /* */ SELECT */ COMMIT",
        "/*/ SELECT */ COMMIT",
        "SELECT 1; PRAGMA query_only = ON",
        "WITH RECURSIVE endless (n) AS (SELECT 1 UNION ALL SELECT n FROM endless) SELECT count(*) FROM endless",
        "SELECT 1; COMMIT",
        "",
        "SELECT \0",
    ];
    for text in wrong {
        let error = rejection(alice.execute(text.into()).await);
        assert!(error.code == ErrorCode::Internal && error.message.starts_with("a statement has failed"), "{error}");
        assert_eq!(alice.seats().await, Ok(0), "{text}");
    }
    let changes = Sql::new("INSERT INTO seats VALUES (1, 'alice') RETURNING seat");
    assert!(matches!(database.storage().select(&changes).await, Err(StorageError::Statement(_))));
    assert!(database.storage().select(&Sql::new("SELECT $1").bind(u64::MAX)).await.is_err());
    assert_eq!(alice.execute("SELECT * FROM seats".into()).await, Ok(()));
    assert_eq!(alice.seats().await, Ok(1));
}

async fn a_stale_activation_writes_nothing(database: &Database) {
    database.run(SEATS).await;
    let storage = database.storage.clone();
    let configure = move |config| storage.add_to(config).downing(Downing::Off).request_timeout(crate::TIMEOUT);
    let cluster = TestCluster::builder().configure(configure);
    let cluster = cluster.members(2).kind(Visitor::<false>::kind(Visitor::default)).start().await;
    cluster.partition([0], [1]);
    let is_alone = |cluster: &TestCluster| cluster.running().all(|node| node.context().topology().members().len() == 1);
    cluster.eventually("each member is alone", is_alone).await;
    for guest in 0..10 {
        let [one, other] = [0, 1].map(|node| GuestClient::new(cluster.member(node).context(), guest.to_string()));
        assert_eq!((one.seats().await, other.seats().await), (Ok(0), Ok(0)));
        assert_eq!(one.book(2 * guest).await, Ok(1));
        let booked = other.book(2 * guest + 1).await;
        // A member that notices the other cluster discards its activations, and the next one is not stale.
        if booked != Ok(2) {
            assert_eq!(rejection(booked).code, ErrorCode::Aborted);
            return assert_eq!(other.seats().await, Ok(1));
        }
    }
    panic!("no activation was stale");
}

async fn state_is_initialized_from_an_existing_row(database: &Database) {
    let (_cluster, [alice, _]) = start(database).await;
    database.run("INSERT INTO seats VALUES (1, 'alice')").await;
    assert_eq!(alice.book(2).await, Ok(2));
    assert_eq!(database.number("SELECT sum(seat) FROM seats").await, 3);
}

async fn values_of_each_column_type_round_trip(database: &Database) {
    if database.is_postgres() {
        database.run("CREATE TYPE mood AS ENUM ('glad')").await;
    }
    database
        .run(
            "CREATE TABLE things (a BOOL, b SMALLINT, c FLOAT8, d TEXT, e BYTEA, f TIMESTAMPTZ, g TIMESTAMP, h UUID,
            i JSONB, j mood, k NUMERIC, l INT)",
        )
        .await;
    let time = SystemTime::UNIX_EPOCH + Duration::from_micros(1_800_000_000_123_456);
    let text = "'; --ä\\";
    let id = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
    let sql = Sql::new("INSERT INTO things VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12)");
    let sql = sql.bind(true).bind(-3).bind(0.1).bind(text).bind(vec![0, 255]).bind(time).bind(time);
    commit(database, sql.bind(id).bind("[1]").bind("glad").bind("12.5").bind(None::<i32>)).await.unwrap();
    let sql = Sql::new("SELECT * FROM things WHERE h = $1 AND f = $2 LIMIT $3;").bind(id).bind(time).bind(1);
    let row = &database.storage().select(&sql).await.unwrap()[0];
    assert_eq!((row.get("a"), row.get("b"), row.get("c")), (Ok(true), Ok(-3), Ok(0.1)));
    assert_eq!((row.get("e"), row.get("f"), row.get("g")), (Ok(vec![0, 255]), Ok(time), Ok(time)));
    assert_eq!(["d", "h", "i", "j"].map(|column| row.get::<String>(column).unwrap()), [text, id, "[1]", "glad"]);
    assert_eq!((row.get("k"), row.get("l")), (Ok(12.5), Ok(None::<i64>)));
    assert!(row.get::<u64>("b").is_err() && row.get::<i64>("l").is_err() && row.get::<i64>("z").is_err());
}

async fn deferred_constraint_rejects_only_its_commit(database: &Database) {
    database.run(SEATS).await;
    database.run("CREATE TABLE coats (seat INT REFERENCES seats (seat) DEFERRABLE INITIALLY DEFERRED)").await;
    database.run("INSERT INTO seats VALUES (0, 'alice')").await;
    let coats = (0..50).map(|coat| commit(database, Sql::new("INSERT INTO coats VALUES ($1)").bind(coat % 10 / 9)));
    for (coat, stored) in join_all(coats).await.into_iter().enumerate() {
        assert!(
            matches!((coat % 10, &stored), (9, Err(StorageError::Constraint { .. })) | (0..9, Ok(()))),
            "{stored:?}"
        );
    }
    assert_eq!(database.number("SELECT count(*) FROM coats").await, 45);
}

async fn type_mismatch_is_not_a_constraint_violation(database: &Database) {
    let (_cluster, [alice, _]) = start(database).await;
    database
        .run(&format!("CREATE TABLE coats (seat INT) {}", if database.is_postgres() { "" } else { "STRICT" }))
        .await;
    let error = rejection(alice.execute("INSERT INTO coats VALUES ('red')".into()).await);
    assert!(error.code == ErrorCode::Internal && error.message.starts_with("a statement has failed"), "{error}");
    assert_eq!(alice.seats().await, Ok(0));
}

#[tokio::test]
async fn sqlite_names_each_kind_of_constraint() {
    let database = Database::sqlite("constraints");
    let (_cluster, [alice, _]) = start(&database).await;
    let tables = "CREATE TABLE coats (id INTEGER PRIMARY KEY CHECK (id > 0), seat INT REFERENCES seats (seat)) STRICT;
        CREATE TRIGGER closed BEFORE INSERT ON coats BEGIN
            SELECT RAISE(ABORT, 'abort') WHERE new.id = 1;
            SELECT RAISE(FAIL, 'fail') WHERE new.id = 2;
            SELECT RAISE(ROLLBACK, 'rollback') WHERE new.id = 3;
        END";
    database.run(tables).await;
    for (insert, name) in [
        ("seats VALUES (1, NULL)", "seats.guest"),
        ("coats VALUES (0, NULL)", "id > 0"),
        ("coats VALUES (4, NULL), (4, NULL)", "coats.id"),
        ("coats VALUES (4, 1)", "FOREIGN KEY"),
        ("coats VALUES (1, NULL)", "abort"),
        ("coats VALUES (2, NULL)", "fail"),
        ("coats VALUES (3, NULL)", "rollback"),
    ] {
        let error = rejection(alice.execute(format!("INSERT INTO {insert}")).await);
        assert_eq!((error.code, &*error.details["constraint"]), (ErrorCode::FailedPrecondition, name));
        assert_eq!(alice.seats().await, Ok(0), "{insert}");
    }
}

#[tokio::test(start_paused = true)]
async fn backend_without_sql_reports_it() {
    let cluster = TestCluster::builder().kind(Visitor::<true>::kind(Visitor::default)).start().await;
    let error = GuestClient::new(cluster.member(0).context(), "alice").book(1).await.unwrap_err();
    assert!(error.to_string().contains("does not support SQL: use SqliteStorage"), "{error}");
}
