//! The user's own SQL, in the commit of a change and in reads.

use gristmill::ErrorCode;
use gristmill::storage::Sql;
use tokio::spawn;
use tokio::time::sleep;

use crate::account::{Gate, account, start};
use crate::{SECOND, failure};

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
