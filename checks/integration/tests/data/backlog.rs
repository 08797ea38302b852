//! A backlog of durable calls leaves database connections to live callers.

use std::time::{Duration, SystemTime};

use futures_util::future::try_join_all;
use gristmill::{GrainContext, GrainError, PostgresStorage, Sql, State, Turn};
use gristmill_support::postgres::Server;
use tokio::time::{Instant, sleep};

use crate::{Database, Storage, TIMEOUT};

struct Backlog {
    /// The slow statement of each call.
    statement: &'static str,
    calls: usize,
    /// The test ends when this many calls are done.
    observed: i64,
}

/// Calls of the backlog that may finish during one live save: on PostgreSQL, three for each connection.
const MAX_OVERTAKING: i64 = 30;

#[gristmill::grain]
trait Export {
    /// The time is in seconds since 1970.
    async fn plan(&mut self, time: u64, turn: &Turn) -> Result<(), GrainError>;
    async fn run(&mut self, turn: &Turn) -> Result<(), GrainError>;
}

struct SlowExport(&'static str);

impl Export for SlowExport {
    async fn plan(&mut self, time: u64, turn: &Turn) -> Result<(), GrainError> {
        let this = ExportClient::new(turn.cluster(), turn.name());
        turn.at(SystemTime::UNIX_EPOCH + Duration::from_secs(time)).send(this.run());
        Ok(())
    }

    async fn run(&mut self, turn: &Turn) -> Result<(), GrainError> {
        turn.execute(Sql::new(self.0));
        Ok(())
    }
}

#[gristmill::grain]
trait Cart {
    async fn add(&mut self) -> Result<(), GrainError>;
}

#[derive(Default)]
struct Items(State<u64>);

impl Cart for Items {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0 = State::load(context).await?;
        Ok(())
    }

    async fn add(&mut self) -> Result<(), GrainError> {
        Ok(self.0.save(|items| *items += 1).await?)
    }
}

#[tokio::test]
#[ignore = "long"]
async fn live_saves_overtake_a_backlog_on_postgres() {
    let Some(server) = Server::shared().await else { return };
    // No pooler: the backend's own connections are the limit.
    let storage = PostgresStorage::connect(&server.create("backlog", "").await).await.unwrap();
    storage.execute_batch("CREATE TABLE exports (one INT)").await.unwrap();
    let session = server.session("backlog").await;
    let done = async || session.query_one("SELECT count(*) FROM exports", &[]).await.unwrap().get::<_, i64>(0);
    let backlog = Backlog { statement: "INSERT INTO exports SELECT 1 FROM pg_sleep(0.2)", calls: 1_000, observed: 150 };
    save_during(backlog, Storage::Postgres(storage), done).await;
}

#[tokio::test]
async fn live_saves_overtake_a_backlog_on_sqlite() {
    let database = Database::sqlite("backlog");
    database.run("CREATE TABLE exports (one INT)").await;
    let statement = "WITH RECURSIVE slow (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM slow WHERE n < 30000) \
        INSERT INTO exports SELECT count(*) FROM slow";
    let done = async || database.number("SELECT count(*) FROM exports").await;
    save_during(Backlog { statement, calls: 140, observed: 120 }, database.storage.clone(), done).await;
}

async fn save_during(Backlog { statement, calls, observed }: Backlog, storage: Storage, done: impl AsyncFn() -> i64) {
    let cluster = storage
        .cluster()
        .kind(SlowExport::kind(move || SlowExport(statement)))
        .kind(Items::kind(Items::default))
        .start()
        .await;
    let context = cluster.member(0).context();
    let cart = CartClient::new(context, "cart");
    cart.add().await.unwrap();

    let hour = Duration::from_secs(60 * 60);
    let due = (SystemTime::now() + hour).duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    let plan = async |name: usize| ExportClient::new(context, name.to_string()).plan(due).await;
    try_join_all((0..calls).map(plan)).await.unwrap();
    cluster.jump(hour);

    let deadline = Instant::now() + TIMEOUT;
    loop {
        let before = done().await;
        cart.add().await.unwrap();
        let after = done().await;
        assert!(after - before <= MAX_OVERTAKING, "a save waited for {} calls of the backlog", after - before);
        if after >= observed {
            break;
        }
        assert!(Instant::now() < deadline, "the backlog is starved: {after} calls are done");
        sleep(Duration::from_millis(20)).await;
    }
}
