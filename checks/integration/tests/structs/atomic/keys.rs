//! A key has one answer, whichever grain is visited first.

use gristmill::{ErrorCode, GrainClient as _};
use tokio::spawn;

use super::faults::When;
use super::{BOTH_ORDERS, Shop, TooFew};
use crate::account::Ending;
use crate::{SECOND, failure};

#[tokio::test(start_paused = true)]
async fn duplicate_ignores_the_error_of_a_deleted_grain() {
    for names in BOTH_ORDERS {
        for if_empty in [Ending::Refuse, Ending::Fail, Ending::Panic] {
            let shop = Shop::start(2).await;
            let [coupon, wallet] = names.map(|name| shop.card(name));
            coupon.add(5).await.unwrap();
            for _ in 0..3 {
                let call = shop.context.atomically((coupon.redeem(if_empty), wallet.add(5))).once("key");
                assert_eq!(call.await, Ok((5, 5)), "{names:?}, {if_empty:?}");
                shop.await_deletion(&coupon).await;
            }
            shop.assert_points([&wallet], [5]).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn retry_after_a_crash_and_a_deletion_gets_the_results() {
    let mut shop = Shop::start(3).await;
    let [coupon, wallet] = shop.pair_on([1, 2]).await;
    let responses = shop.hold_commits(When::AfterApplying, Ok(()));
    let parts = (wallet.add(10), coupon.redeem(Ending::Refuse));
    let call = spawn(shop.context.atomically(parts).once("key").deadline(120 * SECOND));
    responses.holds(1).await;
    shop.await_deletion(&coupon).await;

    shop.cluster.crash(2).await;
    assert_eq!(call.await.unwrap(), Ok((10, 10)));
    shop.assert_points([&coupon, &wallet], [0, 10]).await;
}

#[tokio::test(start_paused = true)]
async fn retry_with_other_arguments_is_not_refused() {
    for names in BOTH_ORDERS {
        let shop = Shop::start(2).await;
        let [order, payer] = names.map(|name| shop.card(name));
        payer.add(5).await.unwrap();
        let pay = |timestamp| shop.context.atomically((order.add(timestamp), payer.spend(5))).once("key");
        assert_eq!(pay(1).await, Ok((1, 0)));
        let error = failure(pay(2).await, ErrorCode::InvalidArgument);
        assert!(error.message.contains(&format!("card/{}", order.grain_name())), "{error}");
        assert_eq!(pay(1).await, Ok((1, 0)));
    }
}

#[tokio::test(start_paused = true)]
async fn refusal_stays_with_the_owner_of_the_key() {
    for names in BOTH_ORDERS {
        let shop = Shop::start(2).await;
        let [order, payer] = names.map(|name| shop.card(name));
        let pay = |points| shop.context.atomically((order.add(1), payer.spend(points))).once("key");
        assert_eq!(pay(5).await, Err(TooFew(5).into()));

        payer.as_ref().delete().await.unwrap();
        payer.add(5).await.unwrap();
        failure(pay(4).await, ErrorCode::InvalidArgument);
        assert_eq!(pay(5).await, Err(TooFew(5).into()));
        shop.assert_points([&order, &payer], [0, 5]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn refusal_does_not_need_a_later_grain() {
    let shop = Shop::start(2).await;
    let [a, b] = shop.pair().await;
    let _busy = spawn(b.add_slowly().deadline(600 * SECOND));
    shop.probe.gate.holds(1).await;
    assert_eq!(shop.context.atomically((b.add(11), a.spend(11))).once("key").await, Err(TooFew(1).into()));
}

#[tokio::test(start_paused = true)]
async fn reordered_duplicate_finds_the_key_of_a_condition() {
    for names in BOTH_ORDERS {
        let shop = Shop::start(2).await;
        let [branch, card] = names.map(|name| shop.card(name));
        assert_eq!(shop.context.atomically((branch.points(), card.add(1))).once("key").await, Ok((0, 1)));
        card.as_ref().delete().await.unwrap();
        assert_eq!(shop.context.atomically((card.add(1), branch.points())).once("key").await, Ok((1, 0)));
        shop.assert_points([&card], [0]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn condition_keeps_the_results_of_a_deleted_owner() {
    for names in BOTH_ORDERS {
        let shop = Shop::start(2).await;
        let [coupon, branch] = names.map(|name| shop.card(name));
        coupon.add(5).await.unwrap();
        let redeem = |ending| shop.context.atomically((coupon.redeem(ending), branch.points())).once("key");
        assert_eq!(redeem(Ending::Succeed).await, Ok((5, 0)));
        shop.await_deletion(&coupon).await;
        assert_eq!(redeem(Ending::Succeed).await, Ok((5, 0)));

        // The new coupon takes this for another call.
        assert_eq!(redeem(Ending::Refuse).await, Err(TooFew(1).into()));
        assert_eq!(redeem(Ending::Succeed).await, Ok((5, 0)));
    }
}
