//! An answer without a commit waits for a check of the version. Its grain meanwhile runs other turns, or deactivates.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use gristmill::storage::StorageError;
use gristmill::{GrainClient as _, Kind};
use gristmill_testkit::storage::StorageOperation;
use tokio::spawn;
use tokio::time::sleep;

use super::{Meter, MeterClient, Shop, TooFew};
use crate::account::{Declined, Gate, account};
use crate::{SECOND, builder};

impl Shop {
    /// Holds the response to the next load of a grain.
    fn hold_next_load(&self, name: &str) -> Gate {
        let gate = Gate::new();
        let held = gate.clone();
        let name = name.to_owned();
        let has_held = Arc::new(AtomicBool::new(false));
        self.cluster.storage().after(move |operation| {
            let is_load = matches!(operation, StorageOperation::Load(grain) if grain.identity == name);
            let gate = (is_load && !has_held.swap(true, SeqCst)).then(|| held.clone());
            async move {
                if let Some(gate) = gate {
                    gate.pass().await;
                }
                Ok(())
            }
        });
        gate
    }
}

#[tokio::test(start_paused = true)]
async fn deactivation_waits_for_the_answers() {
    let shop = Shop::start(1).await;
    let [a, b] = shop.pair().await;
    a.add(0).once("key").await.unwrap();
    let load = shop.hold_next_load("a");

    // Without a key, the caller could not retry.
    let refused = spawn(shop.context.atomically((a.spend(1), b.spend(1))));
    load.holds(1).await;
    let duplicate = spawn(a.add(0).once("key"));
    sleep(SECOND / 10).await;
    let deactivation = spawn(async move { a.as_ref().deactivate().await });
    sleep(SECOND / 10).await;
    load.open_for(1);

    assert_eq!(refused.await.unwrap(), Err(TooFew(1).into()));
    assert_eq!(duplicate.await.unwrap(), Ok(10));
    deactivation.await.unwrap().unwrap();
    assert_eq!(shop.context.metrics().unwrap().retries, 0);
}

#[tokio::test(start_paused = true)]
async fn deletion_waits_for_the_answers() {
    let shop = Shop::start(1).await;
    let [alice, bob] = ["alice", "bob"].map(|name| account(&shop.cluster, name));
    alice.deposit(10).await.unwrap();
    let load = shop.hold_next_load("alice");

    let refused = spawn(shop.context.atomically((alice.pay("carol".to_owned(), 11), bob.deposit(1))));
    load.holds(1).await;
    alice.delete().await.unwrap();
    sleep(SECOND / 10).await;
    load.open_for(1);
    assert_eq!(refused.await.unwrap(), Err(Declined::TooLittle { missing: 1 }.into()));
}

#[tokio::test(start_paused = true)]
async fn violated_constraint_of_a_later_turn_changes_no_answer() {
    let shop = Shop::start(1).await;
    let [alice, bob] = ["alice", "bob"].map(|name| account(&shop.cluster, name));
    alice.deposit(10).await.unwrap();
    bob.book(7).await.unwrap();
    let load = shop.hold_next_load("alice");

    let read = spawn(shop.context.atomically((alice.balance(), bob.balance())));
    load.holds(1).await;
    alice.book(7).await.unwrap_err();
    load.open_for(1);
    assert_eq!(read.await.unwrap(), Ok((10, 1)));
}

#[tokio::test(start_paused = true)]
async fn check_that_hangs_does_not_keep_a_grain_from_moving() {
    for is_stored in [true, false] {
        let mut shop = Shop::start_with(builder().members(2).kind(Kind::of::<Meter>()), |cards| cards).await;
        let name = shop.cluster.owned_by(1, MeterClient::KIND).next().unwrap().identity;
        let meter = MeterClient::new(&shop.context, name.clone());
        shop.context.atomically(meter.count()).await.unwrap();
        let _load = shop.hold_next_load(&name);
        shop.context.atomically(meter.ticks()).deadline(SECOND).await.unwrap_err();

        shop.cluster.storage().before(move |operation| async move {
            let StorageOperation::Commit(commit) = operation else { return Ok(()) };
            let is_flush = commit.state.is_some_and(|state| state.grain.kind == MeterClient::KIND);
            if is_flush && !is_stored { Err(StorageError::Unavailable("down".into())) } else { Ok(()) }
        });
        assert_eq!(meter.count().await, Ok(2));
        assert_eq!(shop.cluster.shutdown(1).await, Ok(()));

        shop.cluster.storage().heal();
        assert_eq!(meter.ticks().deadline(60 * SECOND).await, Ok(2));
    }
}
