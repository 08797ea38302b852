//! Mistakes that compile and pass without faults. The default search finds each, and accepts its correction.

use gristmill::Kind;
use gristmill::calls::Request;
use gristmill_testkit::{FaultKind, World, simulate};

use crate::shop::{Bank, OrderClient, Shop, Wallet, WalletClient, assert_in_order, failure};

fn charges_once(place: fn(&OrderClient) -> Request<()>) -> impl AsyncFn(&World) + Sync {
    async move |world| {
        let shop = Shop::start(world, 3).await;
        world.retry(|| place(&shop.order)).await;
        world.settle().await;
        assert_eq!(shop.bank.total(), 500);
    }
}

fn keeps_balance(next: fn() -> Kind) -> impl AsyncFn(&World) + Sync {
    async move |world| {
        world.next_version([next()]);
        let wallet = WalletClient::new(&world.start(3, [Kind::of::<Wallet>()]).await, "alice");
        world.retry(|| wallet.deposit(500).once("salary")).await;
        world.settle().await;
        assert_eq!(world.retry(|| wallet.balance()).await, 500);
    }
}

macro_rules! next_wallet {
    ($module:ident, $($attribute:tt)*) => {
        mod $module {
            #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
            pub(super) struct Wallet {
                $($attribute)*
                amount: u64,
            }

            #[gristmill::grain]
            impl Wallet {
                pub(super) fn deposit(&mut self, cents: u64) -> u64 {
                    self.amount += cents;
                    self.amount
                }

                pub(super) fn balance(&self) -> u64 {
                    self.amount
                }
            }
        }
    };
}

next_wallet!(renamed,);
next_wallet!(renamed_with_default, #[serde(default)]);
next_wallet!(with_alias, #[serde(alias = "cents")]);
next_wallet!(compatible, #[serde(rename = "cents")]);

#[test]
fn finds_an_awaited_call_that_should_be_durable() {
    let report = failure(World::builder(), async |world| {
        let shop = Shop::start(world, 3).await;
        world.retry(|| shop.order.refund_awaited(500).once("17")).await;
        world.settle().await;
        assert_eq!(shop.wallet.balance().await, Ok(500));
    });
    let deposit = "wallet/alice: turn deposit {";
    assert_in_order(&report, &[deposit, "crashes", "order/17: LOST commit", deposit, "after 1 fault:", "Ok(1000)"]);
}

#[test]
fn finds_a_retry_without_once() {
    let report = failure(World::builder(), charges_once(|order| order.place(500)));
    let start = "starts job pay";
    assert_in_order(&report, &[start, "the outcome is unknown", start, "after 1 fault:", "left: 1000"]);
    assert!(!report.contains("not deterministic"), "{report}");
}

#[test]
fn finds_a_step_that_ignores_its_key() {
    let report = failure(World::builder(), charges_once(|order| order.place_without_key(500).once("17")));
    let step = "step \"charge\" of job pay_without_key returns";
    assert_in_order(&report, &[step, "crashes", step, "after 1 fault:", "left: 1000"]);
}

#[test]
fn finds_a_clock_read_between_steps() {
    let report = failure(World::builder(), charges_once(|order| order.place_with_clock(500).once("17")));
    assert_in_order(&report, &["after 1 fault:", "left: 1000", "not deterministic", "SystemTime::now"]);
}

#[test]
fn finds_an_effect_in_a_spawned_task() {
    let report = failure(World::builder(), charges_once(|order| order.place_in_task(500).once("17")));
    assert_in_order(&report, &["after 1 fault:", "crashes, but its commit is applied", "left: 0"]);
}

#[test]
fn finds_a_renamed_field_that_fails_to_load() {
    let report = failure(World::builder(), keeps_balance(Kind::of::<renamed::Wallet>));
    assert_in_order(&report, &["after 1 fault:", "upgraded", "keeps failing", "amount"]);
}

#[test]
fn finds_a_renamed_field_that_loses_its_value() {
    let report = failure(World::builder(), keeps_balance(Kind::of::<renamed_with_default::Wallet>));
    assert_in_order(&report, &["after 1 fault:", "upgraded", "left: 0"]);
}

#[test]
fn finds_a_rename_that_only_a_rollback_breaks() {
    let test = || keeps_balance(Kind::of::<with_alias::Wallet>);
    let report = failure(World::builder(), test());
    assert_in_order(&report, &["after 2 faults:", "upgrade", "rolled back", "left: 0"]);
    World::builder().without_fault(FaultKind::Rollback).seeds(0).simulate(test());
}

#[test]
fn finds_a_step_that_cannot_be_interrupted() {
    let report = failure(World::builder().seeds(0), charges_once(|order| order.place_in_parts(500).once("17")));
    assert_in_order(&report, &["after 1 fault:", "left: 250"]);
}

#[test]
fn finds_a_mistake_of_a_plain_call_after_settle() {
    let report = failure(World::builder().seeds(0), async |world| {
        let shop = Shop::start(world, 1).await;
        world.settle().await;
        while shop.order.place(500).await.is_err() {}
        world.settle().await;
        assert_eq!(shop.bank.total(), 500);
    });
    assert_in_order(&report, &["after 1 fault:", "left: 1000"]);
}

#[test]
fn finds_a_mistake_that_only_the_next_version_has() {
    #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
    struct WithFee {
        cents: u64,
    }

    #[gristmill::grain(kind = "wallet")]
    impl WithFee {
        pub(crate) async fn deposit(&mut self, bank: &Bank, cents: u64) -> u64 {
            bank.charge(None, 1).await;
            self.cents += cents;
            self.cents
        }
    }

    let report = failure(World::builder().seeds(0), async |world| {
        let bank = Bank::default();
        world.next_version([Kind::with::<WithFee>(bank.clone())]);
        let wallet = WalletClient::new(&world.start(1, [Kind::of::<Wallet>()]).await, "alice");
        world.retry(|| wallet.deposit(500).once("salary")).await;
        assert!(bank.total() <= 1);
    });
    assert_in_order(&report, &["after 2 faults:", "upgrade", "crashes"]);
}

#[test]
fn finds_a_retry_without_a_database() {
    #[derive(Default, Clone)]
    struct Score(u64);

    #[gristmill::grain(memory)]
    impl Score {
        pub(crate) fn add(&mut self) -> u64 {
            self.0 += 1;
            self.0
        }
    }

    let report = failure(World::builder().without_database(), async |world| {
        let score = ScoreClient::new(&world.start(3, [Kind::of::<Score>()]).await, "alice");
        assert_eq!(world.retry(|| score.add()).await, 1);
    });
    assert_in_order(&report, &["after 1 fault:", "are reset", "left: 2"]);
}

#[test]
fn finds_a_mistake_in_a_test_with_random_names() {
    let report = failure(World::builder().seeds(0), async |world| {
        let context = world.start(3, [Kind::of::<Wallet>()]).await;
        let wallet = WalletClient::new(&context, rand::random::<u64>().to_string());
        assert_eq!(world.retry(|| wallet.deposit(1)).await, 1);
    });
    assert_in_order(&report, &["after 1 fault:", "left: 2", "not deterministic"]);
}

#[test]
#[ignore = "long"]
fn accepts_the_corrections() {
    simulate(async |world| {
        let shop = Shop::start(world, 3).await;
        world.retry(|| shop.order.place(500).once("17")).await;
        world.retry(|| shop.order.refund(500).once("17")).await;
        world.settle().await;
        assert_eq!(shop.bank.total(), 500);
        assert_eq!(shop.wallet.balance().await, Ok(500));
    });
    simulate(keeps_balance(Kind::of::<compatible::Wallet>));
}
