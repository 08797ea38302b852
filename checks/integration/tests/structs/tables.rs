//! The user's own SQL, in the commit of a change and in reads.

use gristmill::storage::{Sql, StorageError};
use gristmill::{ErrorCode, Kind, Turn};
use serde::{Deserialize, Serialize};
use tokio::spawn;
use tokio::time::sleep;

use crate::account::{Gate, SEATS, account, start};
use crate::{SECOND, becomes, builder, failure};

#[derive(Default, Clone, Serialize, Deserialize)]
struct Traveller {
    /// The seats whose timer has ticked.
    reminded: Vec<u32>,
}

#[gristmill::grain]
impl Traveller {
    fn book(&mut self, turn: &Turn<Self>, seat: u32) {
        turn.execute(Sql::new("INSERT INTO seats VALUES ($1, $2)").bind(seat).bind(turn.name()));
        turn.start_timer(SECOND, turn.me().remind(seat));
    }

    #[call(self_only)]
    fn remind(&mut self, turn: &Turn<Self>, seat: u32) {
        self.reminded.push(seat);
        turn.stop_timer(turn.me().remind(seat));
    }

    fn reminded(&self) -> Vec<u32> {
        self.reminded.clone()
    }
}

#[tokio::test(start_paused = true)]
async fn statement_commits_with_the_state() {
    let (cluster, alice, _) = start().await;
    alice.book(7).await.unwrap();
    assert_eq!((alice.balance().await, alice.seats().await), (Ok(1), Ok(vec![7])));
    assert_eq!(cluster.query(Sql::new("SELECT name FROM seats")).await[0].get("name"), Ok("alice".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn violated_constraint_undoes_the_change_without_a_reload() {
    let (cluster, alice, gate) = start().await;
    account(&cluster, "bob").book(7).await.unwrap();
    alice.visit().await.unwrap();
    alice.spawn().await.unwrap();
    let commits = Gate::before_commits(&cluster, Ok(()));
    let booking = spawn(alice.book(7));
    commits.holds(1).await;
    let read = spawn(alice.balance());
    let queued = spawn(alice.deposit(0));
    sleep(SECOND / 10).await;
    cluster.storage().heal();
    commits.open_for(1);
    assert!(failure(booking.await.unwrap(), ErrorCode::FailedPrecondition).details.contains_key("constraint"));
    assert_eq!((read.await.unwrap(), queued.await.unwrap(), alice.visits().await), (Ok(0), Ok(0), Ok(1)));
    gate.holds(1).await;
    // The index entry and the JSON to compare with were rolled back too.
    alice.book(8).await.unwrap();
    alice.as_ref().deactivate().await.unwrap();
    assert_eq!(alice.balance().await, Ok(1));
    assert_eq!(cluster.member(0).context().find(crate::account::Account::BALANCE).equal(1).count().await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn refusal_in_doubt_starts_no_timer() {
    let cluster = builder().tables(SEATS).kind(Kind::of::<Traveller>()).start().await;
    let [alice, bob] = ["alice", "bob"].map(|name| TravellerClient::new(cluster.member(0).context(), name));
    bob.book(7).await.unwrap();
    alice.book(1).await.unwrap();
    becomes(|| alice.reminded(), Ok(vec![1])).await;

    let responses = Gate::after_commits(&cluster, Err(StorageError::Failed("the connection broke".into())));
    let booking = spawn(alice.book(7).once("key"));
    responses.holds(1).await;
    cluster.storage().heal();
    responses.open_for(1);
    failure(booking.await.unwrap(), ErrorCode::FailedPrecondition);

    alice.book(2).await.unwrap();
    sleep(5 * SECOND).await;
    assert_eq!(alice.reminded().await, Ok(vec![1, 2]));
}
