//! A read among the parts of a change.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use gristmill::storage::{Commit, GrainStorage, MemoryStorage, Order, Record, StorageError, StorageFuture};
use gristmill::{CallError, ClusterIdentity, GrainClient as _};
use tokio::spawn;
use tokio::time::{Instant, sleep};

use super::faults::When;
use super::{BOTH_ORDERS, CardClient, Shop};
use crate::account::{Ending, account};
use crate::{SECOND, becomes, builder, store, stored};

#[tokio::test(start_paused = true)]
async fn condition_holds_up_changes_but_no_read() {
    for [branch, customer] in BOTH_ORDERS {
        let shop = Shop::start(1).await;
        let [branch, customer] = [branch, customer].map(|name| account(&shop.cluster, name));
        branch.change_everything(Ending::Succeed).await.unwrap();
        let commits = shop.hold_commits(When::BeforeApplying, Ok(()));
        let sale = spawn(shop.context.atomically((customer.deposit(5), branch.balance())));
        commits.holds(1).await;

        let change = spawn(branch.deposit(1));
        sleep(SECOND / 100).await;
        let began = Instant::now();
        assert_eq!(branch.balance().await, Ok(1));
        assert_eq!(branch.log().await.unwrap().len(), 1);
        assert_eq!(began.elapsed(), Duration::ZERO);

        commits.open_for(1);
        assert_eq!(sale.await.unwrap(), Ok((5, 1)));
        assert_eq!(change.await.unwrap(), Ok(2));
    }
}

#[tokio::test(start_paused = true)]
async fn condition_does_not_bring_back_an_erased_grain() {
    for [erased, customer] in BOTH_ORDERS {
        let shop = Shop::start(2).await;
        let [erased, customer] = [erased, customer].map(|name| shop.card(name));
        erased.add(1).await.unwrap();
        erased.as_ref().delete().await.unwrap();
        let sell = || shop.context.atomically((customer.add(1), erased.points()));
        assert_eq!(sell().await, Ok((1, 0)));
        assert_eq!(sell().once("key").await, Ok((2, 0)));

        assert_eq!(shop.context.find_all::<CardClient>().count().await, Ok(1));
        assert_eq!(erased.add(1).await, Ok(1));
    }
}

#[tokio::test(start_paused = true)]
async fn condition_without_a_record_fences_a_late_commit() {
    let shop = Shop::start(1).await;
    let [ghost, customer] = ["a", "z"].map(|name| shop.card(name));
    let commits = shop.hold_commits(When::BeforeApplying, Ok(()));
    let sale = spawn(shop.context.atomically((customer.add(1), ghost.points())));
    becomes(async || shop.context.metrics().unwrap().atomic_retries > 0, true).await;

    commits.open_for(100);
    assert_eq!(sale.await.unwrap(), Ok((1, 0)));
    shop.assert_points([&customer], [1]).await;
    assert_eq!(stored(&shop.cluster, CardClient::KIND, "a").await, None);
}

#[tokio::test(start_paused = true)]
async fn condition_without_a_record_resolves_a_lost_response() {
    let shop = Shop::start(1).await;
    let [customer, ghost] = ["a", "z"].map(|name| shop.card(name));
    shop.hold_commits(When::AfterApplying, Err(StorageError::Failed("broken".into()))).open_for(1);
    assert_eq!(shop.context.atomically((customer.add(1), ghost.points())).await, Ok((1, 0)));
    assert_eq!(stored(&shop.cluster, CardClient::KIND, "z").await, None);
}

#[tokio::test(start_paused = true)]
async fn condition_sees_a_record_that_a_late_commit_creates() {
    for [ghost, customer] in BOTH_ORDERS {
        let shop = Shop::start(1).await;
        assert_eq!(shop.card(ghost).points().await, Ok(0));
        store(&shop.cluster, CardClient::KIND, ghost, r#"{"points":7}"#).await;
        let sale = shop.context.atomically((shop.card(customer).add(1), shop.card(ghost).points()));
        assert_eq!(sale.await, Ok::<_, CallError>((1, 7)));
    }
}

/// A backend that was written for version 0.1.4.
#[derive(Debug, Clone, Default)]
struct Custom(MemoryStorage);

impl GrainStorage for Custom {
    fn load<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Option<Record>> {
        self.0.load(grain)
    }

    fn commit<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, ()> {
        self.0.commit(commit)
    }

    fn commit_all<'a>(&'a self, commits: &'a [Commit]) -> StorageFuture<'a, ()> {
        self.0.commit_all(commits)
    }

    fn scan<'a>(&'a self, keys: Range<&'a [u8]>, order: Order, limit: usize) -> StorageFuture<'a, Vec<(Bytes, Bytes)>> {
        self.0.scan(keys, order, limit)
    }
}

#[tokio::test(start_paused = true)]
async fn custom_backend_need_not_lock_a_missing_record() {
    let backend = Custom::default();
    let shared = backend.clone();
    let custom = builder().members(1).configure(move |config| config.storage(shared.clone()));
    let shop = Shop::start_with(custom, |cards| cards).await;
    assert_eq!(shop.context.atomically((shop.card("a").add(1), shop.card("b").points())).await, Ok((1, 0)));
    assert!(backend.load(&("card", "b").into()).await.unwrap().is_some());
}
