//! Transactional turns: the changes and durable calls of a method take effect exactly once.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // a test fails by panicking

mod backlog;
mod backpressure;
mod bad_rows;
mod bank;
mod crash_loop;
mod discards;
mod edges;
mod failing;
mod faults;
mod hanging;
mod identity;
mod inbox;
mod journal;
mod key_ranges;
mod late_commits;
mod lateness;
mod listing;
mod named;
mod order;
mod overload;
mod poison;
mod reordering;
mod schedule;
mod scripted;
mod state_size;
mod stored;
mod sweeps;
mod upkeep;
mod waiting;

use std::time::Duration;

use gristmill::{ClusterConfigBuilder, ErrorCode, GrainStorage, MemoryStorage, RequestError, StorageError, Timing};
use gristmill_support::timing::slow_gossip;
use gristmill_support::wait::Wait;
use gristmill_testkit::TestCluster;
use tokio::time::{Instant, sleep};

use crate::bank::{Account as _, AccountClient, Ledger, Payment};
use crate::faults::{Chaos, Defect};

async fn start(members: usize) -> TestCluster {
    TestCluster::builder().members(members).timing(slow_gossip()).kind(Ledger::kind(Ledger::default)).start().await
}

/// Starts members whose timers all tick rarely.
async fn start_on(members: usize, storage: impl GrainStorage + Clone) -> TestCluster {
    let configure = move |builder: ClusterConfigBuilder| builder.storage(storage.clone());
    let builder = TestCluster::builder().members(members).timing(Timing::lan());
    builder.kind(Ledger::kind(Ledger::default)).configure(configure).start().await
}

/// Clients for these accounts, which call through member 0.
fn accounts<const N: usize>(cluster: &TestCluster, names: [&str; N]) -> [AccountClient; N] {
    names.map(|name| AccountClient::new(cluster.member(0).context(), name))
}

/// Waits until an account has this balance.
async fn has(account: &AccountClient, cents: i64) {
    Wait::up_to(Duration::from_secs(60)).becomes(async || account.balance().await, Ok(cents)).await;
}

#[tokio::test(start_paused = true)]
async fn payment_arrives_and_a_rejected_one_is_refunded() {
    let cluster = start(3).await;
    let [alice, bob, full] = accounts(&cluster, ["alice", "bob", "full"]);
    assert_eq!(alice.deposit(100).await, Ok(100));
    assert_eq!(alice.pay(Payment::new("bob", 30)).await, Ok(70));
    has(&bob, 30).await;

    assert_eq!(full.deposit(1_000_000).await, Ok(1_000_000));
    assert_eq!(alice.pay(Payment::new("full", 20)).await, Ok(50));
    has(&alice, 70).await;
    assert_eq!(full.balance().await, Ok(1_000_000));
}

#[tokio::test(start_paused = true)]
async fn a_turn_that_fails_changes_nothing() {
    let cluster = start_on(1, MemoryStorage::new()).await;
    let [alice, bob] = accounts(&cluster, ["alice", "bob"]);
    assert_eq!(alice.deposit(10).await, Ok(10));
    let paid = alice.pay(Payment::new("bob", 30)).await;
    assert!(
        matches!(&paid, Err(RequestError::Rejected(error)) if error.code == ErrorCode::FailedPrecondition),
        "{paid:?}"
    );
    assert_eq!(alice.balance().await, Ok(10));
    sleep(Duration::from_secs(10)).await;
    assert_eq!(bob.balance().await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn call_with_an_idempotency_key_runs_once() {
    let cluster = start(2).await;
    let [alice, bob] = accounts(&cluster, ["alice", "bob"]);
    assert_eq!(alice.deposit(100).await, Ok(100));
    let pay = || alice.once("order-17");
    let one = pay();
    let other = pay();
    let paid = tokio::join!(one.pay(Payment::new("bob", 30)), other.pay(Payment::new("bob", 30)));
    assert_eq!(paid, (Ok(70), Ok(70)));
    alice.grain().deactivate().await.unwrap();
    assert_eq!(pay().pay(Payment::new("bob", 30)).await, Ok(70));
    has(&bob, 30).await;
    assert_eq!(alice.balance().await, Ok(70));

    // A rejection is replayed, even if the balance would now suffice.
    let refused = alice.once("order-18").pay(Payment::new("bob", 80)).await;
    assert!(matches!(&refused, Err(RequestError::Rejected(_))), "{refused:?}");
    assert_eq!(alice.deposit(100).await, Ok(170));
    assert_eq!(alice.once("order-18").pay(Payment::new("bob", 80)).await, refused);

    let other = alice.once("order-17").pay(Payment::new("bob", 31)).await;
    assert!(
        matches!(&other, Err(RequestError::Rejected(error)) if error.code == ErrorCode::InvalidArgument),
        "{other:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn scheduled_call_can_be_rescheduled_and_cancelled() {
    let cluster = start_on(2, MemoryStorage::new()).await;
    let [alice, bob] = accounts(&cluster, ["alice", "bob"]);
    assert_eq!(alice.deposit(100).await, Ok(100));
    let begin = Instant::now();
    assert_eq!(alice.pay_later(Payment::new("bob", 1)).await, Ok(()));
    assert_eq!(alice.pay_later(Payment::new("bob", 10)).await, Ok(()));
    assert_eq!(alice.cancel(Payment::new("bob", 10)).await, Ok(()));
    sleep(Duration::from_secs(6)).await;
    assert_eq!(alice.pay_later(Payment::new("bob", 1)).await, Ok(()));
    has(&bob, 1).await;
    assert!(begin.elapsed() >= Duration::from_secs(16), "{:?}", begin.elapsed());
    sleep(Duration::from_secs(20)).await;
    assert_eq!((alice.balance().await, bob.balance().await), (Ok(99), Ok(1)));
}

#[tokio::test(start_paused = true)]
async fn rejected_call_is_dead_lettered() {
    let cluster = start(2).await;
    let [alice, full] = accounts(&cluster, ["alice", "full"]);
    assert_eq!(full.deposit(1_000_000).await, Ok(1_000_000));
    assert_eq!(alice.give(Payment::new("full", 5)).await, Ok(()));
    assert_eq!(alice.give(Payment::new("full", 6)).await, Ok(()));
    let context = cluster.member(1).context();
    let mut refused = context.refused_calls().await.unwrap();
    while refused.len() < 2 {
        sleep(Duration::from_millis(10)).await;
        refused = context.refused_calls().await.unwrap();
    }
    assert_eq!((refused[0].grain().identity, refused[0].method()), ("full".into(), "deposit"));
    assert!(refused[0].refusal().contains("the account is full"), "{}", refused[0].refusal());
    refused.pop().unwrap().remove().await.unwrap();

    let cents = <i64 as gristmill::prost::Message>::decode(refused[0].message().clone()).unwrap();
    assert_eq!(full.deposit(-10).await, Ok(999_990));
    let copy = refused[0].clone();
    refused.pop().unwrap().send_again().await.unwrap();
    has(&full, 999_990 + cents).await;
    assert_eq!(copy.remove().await, Err(StorageError::StaleWriter));
    assert!(context.refused_calls().await.unwrap().is_empty());
}

/// A plain save and the commit of a due call must be serialized.
#[tokio::test(start_paused = true)]
async fn a_save_succeeds_while_calls_are_due() {
    let cluster = start_on(2, Chaos::new(1, Defect::Slow).faulty()).await;
    let [alice, bob] = accounts(&cluster, ["alice", "bob"]);
    assert_eq!(alice.deposit(1_000).await, Ok(1_000));
    for cents in 1..=20 {
        assert_eq!(alice.pay_later(Payment::new("bob", cents)).await, Ok(()));
        sleep(Duration::from_millis(100)).await;
    }
    for _ in 0..500 {
        alice.deposit(1).await.unwrap();
        sleep(Duration::from_millis(10)).await;
    }
    has(&bob, 210).await;
    assert_eq!(alice.balance().await, Ok(1_290));
}

#[tokio::test(start_paused = true)]
async fn call_cancelled_in_time_never_runs() {
    let cluster = start_on(1, Chaos::new(2, Defect::Slow).faulty()).await;
    let [alice, bob] = accounts(&cluster, ["alice", "bob"]);
    assert_eq!(alice.deposit(1_000).await, Ok(1_000));
    let mut expected = 0;
    for cents in 1..=20 {
        alice.pay_later(Payment::new("bob", cents)).await.unwrap();
        // The cancellations are spread around the due time.
        sleep(Duration::from_millis(9_500 + 80 * u64::try_from(cents).unwrap())).await;
        let paid = 1_000 - expected - alice.balance().await.unwrap();
        alice.cancel(Payment::new("bob", cents)).await.unwrap();
        let left = alice.balance().await.unwrap();
        sleep(Duration::from_secs(5)).await;
        assert_eq!(alice.balance().await, Ok(left), "{cents} cents were paid after that was cancelled, {paid} before");
        expected = 1_000 - left;
    }
    has(&bob, expected).await;
    assert!((1..210).contains(&expected), "some were cancelled in time, and some were not: {expected}");
}
