//! A node replaces members that use the witness and are still running.

use std::time::Duration;

use futures_util::FutureExt as _;
use gristmill::{ClusterEvent, GrainStorage, MemoryStorage, SeedNodes, StorageError, Timing};
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::{FaultyStorage, StorageOperation};
use tokio::runtime::{Builder, Runtime};
use tokio::time::{advance, sleep};

use crate::state::{Account as _, AccountClient, Ledger};

/// One member on a network of its own.
async fn start(storage: impl GrainStorage + Clone, timing: Timing) -> TestCluster {
    let builder = TestCluster::builder().timing(timing).kind(Ledger::<1>::kind(Ledger::default));
    builder
        .configure(move |config| config.provider(SeedNodes::new([""; 0])).storage(storage.clone()).witness())
        .start()
        .await
}

fn account(cluster: &TestCluster) -> AccountClient {
    AccountClient::new(cluster.member(0).context(), "alice")
}

fn is_evicted(cluster: &TestCluster) -> bool {
    cluster.member(0).saw(|event| matches!(event, ClusterEvent::Fenced { .. }))
}

/// A cluster stalls while the test uses another runtime.
fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().start_paused(true).build().unwrap()
}

fn with_latency(storage: &FaultyStorage) {
    storage.after(|_| sleep(Duration::from_millis(5)).map(Ok));
}

#[tokio::test(start_paused = true)]
async fn save_of_a_replaced_member_is_not_hidden() {
    let mut hidden = Vec::new();
    // The outage ends at different points of the poll intervals.
    for offset in (0..1_000).step_by(110) {
        let database = MemoryStorage::new();
        let of_old = FaultyStorage::new(database.clone());
        let old = start(of_old.clone(), Timing::lan()).await;
        assert_eq!(account(&old).deposit(1).await, Ok(1));
        of_old.before(async |_| Err(StorageError::Unavailable("injected".into())));
        let new = start(database, Timing::lan()).await;
        assert_eq!(account(&new).balance().await, Ok(1));
        sleep(Duration::from_millis(10_000 + offset)).await;

        of_old.heal();
        with_latency(&of_old);
        let saved = account(&old).deposit(1).await;
        old.eventually("the old member has stopped", is_evicted).await;
        sleep(Duration::from_secs(30)).await;
        if saved == Ok(2) && account(&new).balance().await != Ok(2) {
            hidden.push(offset);
        }
    }
    assert_eq!(hidden, [0; 0]);
}

#[test]
fn save_that_was_in_flight_during_a_stall_is_not_hidden() {
    let stalled = runtime();
    let other = runtime();
    let database = MemoryStorage::new();
    let of_old = FaultyStorage::new(database.clone());
    let old = stalled.block_on(async {
        let old = start(of_old.clone(), Timing::lan()).await;
        assert_eq!(account(&old).deposit(1).await, Ok(1));
        with_latency(&of_old);
        of_old.before(|operation| {
            let delay = if matches!(operation, StorageOperation::Commit(_)) { 5 } else { 0 };
            sleep(Duration::from_millis(delay)).map(Ok)
        });
        account(&old).give(1).await.unwrap();
        sleep(Duration::from_millis(1)).await;
        old
    });
    let new = other.block_on(start(database, Timing::lan()));
    assert_eq!(other.block_on(async { account(&new).balance().await }), Ok(1));
    stalled.block_on(async {
        advance(Duration::from_secs(20)).await;
        old.eventually("the old member has stopped", is_evicted).await;
        sleep(Duration::from_secs(5)).await;
    });
    other.block_on(async {
        sleep(Duration::from_secs(30)).await;
        let answered = account(&new).balance().await;
        account(&new).grain().deactivate().await.unwrap();
        assert_eq!(answered, account(&new).balance().await);
    });
}

#[test]
fn member_with_slower_timing_starts_no_turn_once_replaced() {
    let stalled = runtime();
    let other = runtime();
    let database = MemoryStorage::new();
    let of_old = FaultyStorage::new(database.clone());
    let mut slow = Timing::lan();
    slow.membership.probe_interval *= 5;
    slow.membership.isolated_after *= 5;
    slow.membership.quarantine_ttl *= 5;
    let old = stalled.block_on(start(of_old.clone(), slow));
    assert_eq!(stalled.block_on(async { account(&old).deposit(1).await }), Ok(1));
    let stall = other.block_on(async {
        let begin = tokio::time::Instant::now();
        let new = start(database, Timing::lan()).await;
        assert_eq!(account(&new).deposit(1).await, Ok(2));
        begin.elapsed()
    });
    stalled.block_on(async {
        with_latency(&of_old);
        advance(stall).await;
        assert_ne!(account(&old).balance().await, Ok(1), "after a stall of {stall:?}");
    });
}

#[tokio::test(start_paused = true)]
async fn late_save_of_an_evicted_member_is_not_acknowledged() {
    let database = MemoryStorage::new();
    let of_old = FaultyStorage::new(database.clone());
    let mut cluster = start(of_old.clone(), Timing::lan()).await;
    cluster.add_member_with(|config| config.storage(database)).await;
    let name = cluster.owned_by(0, "account").next().unwrap().identity;
    let [old, new] = [0, 1].map(|member| AccountClient::new(cluster.member(member).context(), &name));
    assert_eq!(old.deposit(1).await, Ok(1));

    // The older member loses its network for five seconds, while a save is on its way.
    let until = tokio::time::Instant::now() + Duration::from_secs(5);
    of_old.before(move |_| tokio::time::sleep_until(until).map(Ok));
    with_latency(&of_old);
    cluster.partition([0], [1]);
    let take_over = async {
        cluster.eventually("the younger is alone", |it| it.member(1).context().topology().members().len() == 1).await;
        assert_eq!(new.balance().await, Ok(1));
    };
    let old = old.deadline(Duration::from_secs(30));
    let (saved, ()) = tokio::join!(async { old.deposit(1).await }, take_over);
    assert!(saved.is_err(), "the new owner answers without it");
    new.grain().deactivate().await.unwrap();
    assert_eq!(new.balance().await, Ok(2), "it was applied");
}
