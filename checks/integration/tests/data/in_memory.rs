//! The application's own tables in a `TestCluster`, with paused time.

use std::time::Duration;

use gristmill::{ErrorCode, GrainContext, GrainError, Sql, State, StorageError, Turn};
use gristmill_support::wait::eventually;
use gristmill_testkit::storage::StorageOperation;
use gristmill_testkit::{TestCluster, TestClusterBuilder};
use tokio::time::{Instant, sleep};

use crate::rejection;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[gristmill::grain]
trait Passenger {
    /// Returns the number of bookings in the state.
    async fn book(&mut self, seat: i64, turn: &Turn) -> Result<u64, GrainError>;
    async fn book_tomorrow(&mut self, seat: i64, turn: &Turn) -> Result<(), GrainError>;
    /// Returns the number of bookings in the table.
    async fn count(&self, context: &GrainContext) -> Result<u64, GrainError>;
}

#[derive(Default)]
struct Bookings(State<u64>);

impl Passenger for Bookings {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0 = State::load(context).await?;
        Ok(())
    }

    async fn book(&mut self, seat: i64, turn: &Turn) -> Result<u64, GrainError> {
        self.0.save(|bookings| *bookings += 1).await?;
        turn.execute(Sql::new("INSERT INTO seats VALUES ($1, $2)").bind(seat).bind(turn.name()));
        Ok(*self.0)
    }

    async fn book_tomorrow(&mut self, seat: i64, turn: &Turn) -> Result<(), GrainError> {
        turn.after(DAY).send(PassengerClient::new(turn.cluster(), turn.name()).book(seat));
        Ok(())
    }

    async fn count(&self, context: &GrainContext) -> Result<u64, GrainError> {
        let count = Sql::new("SELECT count(*) AS n FROM seats WHERE passenger = $1").bind(&context.identity().identity);
        Ok(context.query(count).await?[0].get("n")?)
    }
}

fn builder() -> TestClusterBuilder {
    let tables = "CREATE TABLE seats (seat INT UNIQUE, passenger TEXT NOT NULL)";
    TestCluster::builder().tables(tables).kind(Bookings::kind(Bookings::default))
}

fn passenger(cluster: &TestCluster, name: &str) -> PassengerClient {
    PassengerClient::new(cluster.member(0).context(), name)
}

async fn seats(cluster: &TestCluster) -> Vec<i64> {
    let rows = cluster.query(Sql::new("SELECT seat FROM seats ORDER BY seat")).await;
    rows.iter().map(|row| row.get("seat").unwrap()).collect()
}

#[tokio::test(start_paused = true)]
async fn no_paused_time_passes_during_a_call() {
    let cluster = builder().start().await;
    let alice = passenger(&cluster, "alice");
    let began = Instant::now();
    for seat in 1..=20 {
        assert_eq!((alice.book(seat).await, alice.count().await), (Ok(seat as u64), Ok(seat as u64)));
    }
    assert_eq!(seats(&cluster).await, Vec::from_iter(1..=20));
    assert_eq!(began.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn violated_constraint_undoes_the_state_too() {
    let cluster = builder().start().await;
    let [alice, bob] = ["alice", "bob"].map(|name| passenger(&cluster, name));
    assert_eq!(alice.book(7).await, Ok(1));
    let refusal = rejection(bob.book(7).await);
    assert_eq!((refusal.code, &*refusal.details["constraint"]), (ErrorCode::FailedPrecondition, "seats.seat"));
    assert_eq!(bob.book(8).await, Ok(1));
    assert_eq!(seats(&cluster).await, [7, 8]);
}

#[tokio::test(start_paused = true)]
async fn scheduled_call_writes_after_a_jump() {
    let cluster = builder().start().await;
    passenger(&cluster, "alice").book_tomorrow(7).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    assert!(seats(&cluster).await.is_empty());
    cluster.jump(DAY);
    eventually("the seat is booked", async || seats(&cluster).await == [7]).await;
}

#[tokio::test(start_paused = true)]
async fn members_share_tables_that_survive_crashes() {
    let mut cluster = builder().members(2).start().await;
    let names = [0, 1].map(|node| cluster.owned_by(node, "passenger").next().unwrap().identity);
    for (seat, name) in (1..).zip(&names) {
        assert_eq!(passenger(&cluster, name).book(seat).await, Ok(1));
    }
    for node in [0, 1] {
        cluster.restart(node).await;
        cluster.eventually("the member has joined again", TestCluster::all_agree).await;
    }
    for (seat, name) in (3..).zip(&names) {
        let client = passenger(&cluster, name);
        assert_eq!((client.book(seat).await, client.count().await), (Ok(2), Ok(2)));
    }
    assert_eq!(seats(&cluster).await, [1, 2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn injected_faults_reach_grains_but_not_queries() {
    let cluster = builder().start().await;
    let alice = passenger(&cluster, "alice");
    cluster.storage().after(async |operation| match operation {
        StorageOperation::Commit(_) => Err(StorageError::Failed("lost response".into())),
        _ => Ok(()),
    });
    assert!(alice.book(7).await.is_err());
    cluster.storage().before(async |_| Err(StorageError::Unavailable("outage".into())));
    assert!(alice.book(8).await.is_err());
    assert_eq!(seats(&cluster).await, [7]);
    cluster.storage().heal();
    assert_eq!(alice.book(9).await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn each_cluster_runs_the_scripts_on_its_own_database() {
    let builder = builder().tables("PRAGMA journal_mode = WAL; INSERT INTO seats VALUES (1, 'crew')");
    let one = builder.clone().start().await;
    let other = builder.start().await;
    passenger(&one, "alice").book(2).await.unwrap();
    assert_eq!((seats(&one).await, seats(&other).await), (vec![1, 2], vec![1]));
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "line 2 of the script")]
async fn invalid_script_names_its_line() {
    TestCluster::builder().tables("CREATE TABLE seats (seat INT);\nCREATE TABEL coats (seat INT)").start().await;
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "call TestClusterBuilder::tables")]
async fn query_without_tables_names_the_remedy() {
    seats(&TestCluster::builder().start().await).await;
}
