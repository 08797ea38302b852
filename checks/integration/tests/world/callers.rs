//! A caller that crashes during its calls, and between them.

use std::cell::Cell;

use gristmill::Kind;
use gristmill_testkit::internal::{Action, search};
use gristmill_testkit::{FaultKind, World};

use crate::shop::{Shop, Wallet, WalletClient, assert_in_order, failure};

/// Both wallets get a bonus, or neither.
fn pays_both(pay: impl AsyncFn(&World, &[WalletClient; 2]) + Sync) -> impl AsyncFn(&World) + Sync {
    async move |world| {
        let context = world.start(1, [Kind::of::<Wallet>()]).await;
        let wallets = ["alice", "bob"].map(|name| WalletClient::new(&context, name));
        pay(world, &wallets).await;
        world.settle().await;
        assert_eq!(wallets[0].balance().await.unwrap(), wallets[1].balance().await.unwrap());
    }
}

async fn deposit_each(world: &World, wallets: &[WalletClient; 2], key: &str) {
    for wallet in wallets {
        world.retry(|| wallet.deposit(5).once(key)).await;
    }
}

async fn in_two_calls(world: &World, wallets: &[WalletClient; 2]) {
    world.may_crash(deposit_each(world, wallets, "bonus")).await;
}

#[test]
fn finds_two_calls_that_should_be_one_transaction() {
    let report = failure(World::builder(), pays_both(in_two_calls));
    assert_in_order(&report, &["wallet/alice: commit", "after 1 fault:", "the caller crashes", "left: 5", "right: 0"]);
    assert!(!report.contains("not deterministic"), "{report}");

    let (_, plan) = report.split_once("GRISTMILL_REPLAY=").unwrap();
    assert!(search(World::builder(), &pays_both(in_two_calls)).run(&plan.parse().unwrap()).violation.is_some());
}

#[test]
fn finds_a_crash_between_a_service_and_a_call() {
    let report = failure(World::builder().seeds(0), async |world| {
        let shop = Shop::start(world, 1).await;
        // The next request then needs no lookup, and is queued in the same poll in which the charge returns.
        world.retry(|| shop.wallet.balance()).await;
        let top_up = async {
            shop.bank.charge(None, 500).await;
            world.retry(|| shop.wallet.deposit(500).once("top-up")).await;
        };
        world.may_crash(top_up).await;
        world.settle().await;
        assert_eq!(shop.wallet.balance().await, Ok(shop.bank.total()));
    });
    assert_in_order(&report, &["after 1 fault:", "the caller crashes", "left: Ok(0)", "right: Ok(500)"]);
}

#[test]
fn finds_a_key_that_changes_when_the_caller_restarts() {
    let test = pays_both(async |world, wallets| {
        let starts = Cell::new(0);
        let handler = async || {
            starts.set(starts.get() + 1);
            deposit_each(world, wallets, &starts.get().to_string()).await;
        };
        while world.may_crash(handler()).await.is_none() {}
    });
    assert_in_order(&failure(World::builder(), test), &["after 1 fault:", "the caller crashes", "left: 10"]);
}

#[test]
#[ignore = "drill"]
fn accepts_one_transaction_or_a_restart_with_the_same_key() {
    World::builder().seeds(4).simulate(pays_both(async |world, [alice, _]| {
        world.may_crash(world.retry(|| alice.deposit_for_both(5).once("bonus"))).await;
    }));
    World::builder().seeds(4).simulate(pays_both(async |world, wallets| {
        while world.may_crash(deposit_each(world, wallets, "bonus")).await.is_none() {}
    }));
}

#[test]
fn seeds_crash_the_caller_unless_crashes_are_excluded() {
    let test = async |world: &World| {
        Shop::start(world, 1).await;
        world.may_crash(async {}).await;
    };
    let crashes = |builder| {
        let mut search = search(builder, &test);
        search.check_without_faults().unwrap();
        (0..6).any(|seed| search.run_seed(seed).plan.actions().contains(&Action::CallerCrash))
    };
    assert!(crashes(World::builder()));
    assert!(!crashes(World::builder().without_fault(FaultKind::Crash)));
}
