//! Slow grains, failed commits, crashes and shutdowns.

use futures_util::future::join_all;
use gristmill::report::Wanted;
use gristmill::storage::StorageError;
use gristmill::{ErrorCode, GrainClient as _, Kind, RequestError};
use gristmill_support::log::{capture_log, count_logged};
use gristmill_testkit::storage::StorageOperation;
use tokio::time::{Instant, advance, sleep, timeout};

use super::{CardClient, Shop};
use crate::account::{Account, Gate, account};
use crate::{SECOND, becomes, builder, failure};

#[derive(Clone, Copy)]
pub(super) enum When {
    BeforeApplying,
    AfterApplying,
}

impl Shop {
    /// Holds the commits of atomic calls. They then end with `result`.
    pub(super) fn hold_commits(&self, when: When, result: Result<(), StorageError>) -> Gate {
        let gate = Gate::new();
        let held = gate.clone();
        let hook = move |operation| {
            let gate = held.clone();
            let result = result.clone();
            async move {
                if !matches!(operation, StorageOperation::CommitAll(_)) {
                    return Ok(());
                }
                gate.pass().await;
                result
            }
        };
        match when {
            When::BeforeApplying => self.cluster.storage().before(hook),
            When::AfterApplying => self.cluster.storage().after(hook),
        }
        gate
    }

    fn fences(&self, member: usize) -> u64 {
        self.cluster.member(member).context().metrics().unwrap().atomic_fences
    }
}

#[tokio::test(start_paused = true)]
async fn operator_sees_which_grain_a_part_waits_for() {
    capture_log();
    let shop = Shop::start(1).await;
    let [a, b] = shop.pair().await;
    let busy = tokio::spawn(b.add_slowly().deadline(600 * SECOND));
    shop.probe.gate.holds(1).await;

    let call = tokio::spawn(shop.context.atomically((a.spend(1), b.add(1))).deadline(600 * SECOND));
    let is_shown = async || {
        let diagnostics = shop.context.report(Wanted::default().diagnostics()).await.diagnostics.unwrap();
        diagnostics.running.iter().any(|it| it.grain.identity == "a" && it.method == "spend (waiting for card/b)")
    };
    becomes(is_shown, true).await;
    becomes(async || shop.fences(0) > 0 && shop.context.metrics().unwrap().atomic_retries > 0, true).await;
    assert!(count_logged("card/a has waited too long for card/b") > 0);

    shop.probe.gate.open_for(1);
    assert_eq!((busy.await.unwrap(), call.await.unwrap()), (Ok(1), Ok((9, 2))));
    shop.assert_points([&a, &b], [9, 2]).await;
}

#[tokio::test(start_paused = true)]
async fn blocked_grain_blocks_no_other_beyond_the_deadline() {
    let shop = Shop::start(3).await;
    let [a, b] = shop.pair_on([1, 2]).await;
    let busy = tokio::spawn(b.add_slowly().deadline(600 * SECOND));
    shop.probe.gate.holds(1).await;

    let began = Instant::now();
    let error = shop.context.atomically((a.spend(1), b.add(1))).deadline(4 * SECOND).await.unwrap_err();
    assert!(!error.may_have_committed() && error.to_string().contains(b.grain_name()), "{error}");
    assert_eq!(a.add(1).await, Ok(11));
    assert!(began.elapsed() <= 5 * SECOND);

    shop.probe.gate.open_for(1);
    busy.await.unwrap().unwrap();
    shop.assert_points([&a, &b], [11, 1]).await;
}

#[tokio::test(start_paused = true)]
async fn part_may_take_a_third_of_the_deadline() {
    let shop = Shop::start(1).await;
    let [a, b] = shop.pair().await;
    assert_eq!(shop.context.atomically((a.spend(1), b.add_after(5 * SECOND / 3))).await, Ok((9, 1)));
}

#[tokio::test(start_paused = true)]
async fn failed_duplicate_does_not_deny_the_commit() {
    let shop = Shop::start(1).await;
    let [a, b] = shop.pair().await;
    let give = || shop.context.atomically((a.spend(1), b.add(1))).once("key");
    give().await.unwrap();
    let _busy = tokio::spawn(b.add_slowly().deadline(600 * SECOND));
    shop.probe.gate.holds(1).await;
    assert!(give().await.unwrap_err().may_have_committed());
}

#[tokio::test(start_paused = true)]
async fn refused_retry_without_a_key_does_not_deny_the_commit() {
    let mut shop = Shop::start(3).await;
    let [a, b] = shop.pair_on([1, 2]).await;
    let responses = shop.hold_commits(When::AfterApplying, Ok(()));
    let parts = (a.spend(10).idempotent(), b.add(10).idempotent());
    let call = tokio::spawn(shop.context.atomically(parts).deadline(120 * SECOND));
    responses.holds(1).await;

    shop.cluster.crash(2).await;
    assert!(call.await.unwrap().unwrap_err().may_have_committed());
}

#[tokio::test(start_paused = true)]
async fn slow_read_does_not_end_its_activation() {
    let gate = Gate::new();
    let accounts = Kind::with::<Account>(gate).turn_timeout(SECOND);
    let cluster = builder().members(1).kind(accounts).start().await;
    let alice = account(&cluster, "alice");
    assert_eq!(alice.visit().await, Ok(1));
    cluster.member(0).context().atomically(alice.slow_balance()).await.unwrap_err();
    assert_eq!(alice.visit().await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn late_commit_is_fenced_and_the_call_applies_once() {
    let shop = Shop::start(3).await;
    let [a, b] = shop.pair_on([1, 2]).await;
    let commits = shop.hold_commits(When::BeforeApplying, Ok(()));
    let call = tokio::spawn(shop.context.atomically((a.spend(1), b.add(1))));
    // The second attempt shows that the fence is stored.
    becomes(async || shop.context.metrics().unwrap().atomic_retries > 0, true).await;
    assert_eq!(shop.fences(1), 1);

    commits.open_for(100);
    assert_eq!(call.await.unwrap(), Ok((9, 1)));
    shop.assert_points([&a, &b], [9, 1]).await;
}

#[tokio::test(start_paused = true)]
async fn slow_or_lost_response_does_not_repeat_the_call() {
    for result in [Ok(()), Err(StorageError::Failed("the connection broke".into()))] {
        let shop = Shop::start(3).await;
        let [a, b] = shop.pair_on([1, 2]).await;
        let responses = shop.hold_commits(When::AfterApplying, result);
        let call = tokio::spawn(shop.context.atomically((a.spend(1), b.add(1))));
        responses.holds(1).await;
        // The first grain is free once it has found its write.
        assert_eq!(a.add(0).await, Ok(9));

        responses.open_for(1);
        assert_eq!(call.await.unwrap(), Ok((9, 1)));
        shop.assert_points([&a, &b], [9, 1]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn failed_commit_keeps_what_is_only_in_memory() {
    let shop = Shop::start(1).await;
    let [alice, bob] = ["alice", "bob"].map(|name| account(&shop.cluster, name));
    assert_eq!((alice.visit().await, bob.visit().await), (Ok(1), Ok(1)));
    for error in [StorageError::NotSaved("full".into()), StorageError::Failed("broken".into())] {
        shop.hold_commits(When::BeforeApplying, Err(error)).open_for(1_000);
        failure(shop.context.atomically((alice.visit(), bob.deposit(1))).await, ErrorCode::Aborted);
    }
    shop.cluster.storage().heal();
    assert_eq!(shop.context.atomically((alice.visit(), bob.visit())).await, Ok((2, 2)));
}

#[tokio::test(start_paused = true)]
async fn backoff_that_outlasts_the_deadline_keeps_the_outcome_known() {
    let shop = Shop::start(1).await;
    let [a, b] = shop.pair().await;
    let commits = shop.hold_commits(When::BeforeApplying, Err(StorageError::NotSaved("full".into())));
    let call = tokio::spawn(shop.context.atomically((a.spend(1), b.add(1))).deadline(SECOND));
    commits.holds(1).await;
    commits.open_for(1_000);
    // The attempt has failed by then, and the shortest backoff has not ended.
    sleep(SECOND / 100).await;
    advance(SECOND).await;
    failure(call.await.unwrap(), ErrorCode::Aborted);
    assert_eq!(shop.context.metrics().unwrap().atomic_retries, 0);
}

#[tokio::test(start_paused = true)]
async fn crash_of_either_member_applies_a_keyed_call_once() {
    for crashed in [1, 2] {
        for when in [When::BeforeApplying, When::AfterApplying] {
            let mut shop = Shop::start(3).await;
            let [a, b] = shop.pair_on([1, 2]).await;
            let commits = shop.hold_commits(when, Ok(()));
            let call = tokio::spawn(shop.context.atomically((a.spend(1), b.add(1))).once("k").deadline(120 * SECOND));
            commits.holds(1).await;

            shop.cluster.crash(crashed).await;
            commits.open_for(1_000);
            assert_eq!(call.await.unwrap(), Ok((9, 1)));
            shop.assert_points([&a, &b], [9, 1]).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn crash_without_a_key_reports_an_unknown_outcome() {
    let mut shop = Shop::start(3).await;
    let [a, b] = shop.pair_on([1, 2]).await;
    let responses = shop.hold_commits(When::AfterApplying, Ok(()));
    let call = tokio::spawn(shop.context.atomically((a.spend(1), b.add(1))).deadline(120 * SECOND));
    responses.holds(1).await;

    shop.cluster.crash(2).await;
    assert!(call.await.unwrap().unwrap_err().may_have_committed());
    assert_eq!(shop.context.atomically((a.points(), b.points())).deadline(120 * SECOND).await, Ok((9, 1)));
}

#[tokio::test(start_paused = true)]
async fn dropped_call_blocks_nothing() {
    let shop = Shop::start(3).await;
    let [a, b] = shop.pair_on([1, 2]).await;
    timeout(SECOND / 10, shop.context.atomically((a.spend(1), b.add_slowly()))).await.unwrap_err();
    assert_eq!(a.add(0).deadline(SECOND).await, Ok(10));

    shop.probe.gate.open_for(1);
    sleep(SECOND).await;
    shop.assert_points([&a, &b], [10, 0]).await;
}

#[tokio::test(start_paused = true)]
async fn shutdown_waits_for_the_part() {
    for leaving in [1, 2] {
        let mut shop = Shop::start(3).await;
        let [a, b] = shop.pair_on([1, 2]).await;
        let call = tokio::spawn(shop.context.atomically((a.spend(1), b.add_slowly())).deadline(120 * SECOND));
        shop.probe.gate.holds(1).await;

        let gate = shop.probe.gate.clone();
        let release = async {
            sleep(SECOND / 10).await;
            gate.open_for(100);
        };
        tokio::join!(shop.cluster.shutdown(leaving), release).0.unwrap();
        assert_eq!(call.await.unwrap(), Ok((9, 1)));
        shop.assert_points([&a, &b], [9, 1]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn shutdown_of_the_caller_waits_for_later_attempts() {
    let mut shop = Shop::start(3).await;
    let [a, b] = shop.pair_on([1, 2]).await;
    let busy = tokio::spawn(CardClient::new(shop.cluster.member(2).context(), b.grain_name()).add_after(3 * SECOND));
    sleep(SECOND / 100).await;
    let call = tokio::spawn(shop.context.atomically((a.spend(1), b.add(1))).deadline(60 * SECOND));
    sleep(SECOND / 100).await;

    shop.cluster.shutdown(0).await.unwrap();
    assert_eq!((busy.await.unwrap(), call.await.unwrap()), (Ok(1), Ok((9, 2))));
    assert!(shop.fences(1) > 0, "the first attempt has succeeded");
    assert_eq!(shop.context.atomically((a.spend(1), b.add(1))).await, Err(RequestError::NotRunning.into()));
}

#[tokio::test(start_paused = true)]
async fn forced_stop_fences_the_part() {
    let hasty = |cards: Kind| cards.deactivation_timeout(SECOND / 100);
    let shop = Shop::start_with(builder().members(3), hasty).await;
    let [a, b] = shop.pair_on([1, 2]).await;
    let commits = shop.hold_commits(When::BeforeApplying, Ok(()));
    let call = tokio::spawn(shop.context.atomically((a.spend(1), b.add(1))));
    commits.holds(1).await;

    drop(a.as_ref().deactivate().await);
    assert_eq!(a.points().await, Ok(10));
    commits.open_for(1);
    assert!(call.await.unwrap().is_err());
    sleep(SECOND).await;
    shop.assert_points([&a, &b], [10, 0]).await;
}

#[tokio::test(start_paused = true)]
async fn turn_that_awaits_an_earlier_grain_does_not_deadlock() {
    let shop = Shop::start(1).await;
    let [alice, zoe] = ["alice", "zoe"].map(|name| account(&shop.cluster, name));
    // Zoe's turn reads herself through "mirror", which the atomic call holds while it waits for Zoe.
    let turn = tokio::spawn(zoe.deposit_and_look());
    shop.probe.gate.holds(1).await;
    let held = account(&shop.cluster, "mirror");
    let call = tokio::spawn(shop.context.atomically((alice.deposit(1), held.deposit(1), zoe.deposit(1))));
    sleep(SECOND / 10).await;

    shop.probe.gate.open_for(1);
    assert_eq!((turn.await.unwrap(), call.await.unwrap()), (Ok(0), Ok((1, 1, 2))));
    assert!(shop.fences(0) > 0, "only the wait limit ends the cycle");
}

#[tokio::test(start_paused = true)]
async fn deleted_grain_takes_part_as_a_new_one() {
    let shop = Shop::start(2).await;
    let [a, b]: [CardClient; 2] = shop.pair().await;
    shop.context.atomically((a.spend(1), b.add(1))).await.unwrap();
    b.as_ref().delete().await.unwrap();
    assert_eq!(shop.context.atomically((a.spend(1), b.add(1))).await, Ok((8, 1)));
}

/// Lets 100 callers change pairs of ten cards, in either order. Each call must succeed within the default deadline.
async fn change_hot_cards(shop: &Shop) {
    let cards: [_; 10] = std::array::from_fn(|number| shop.card(&number.to_string()));
    let caller = async |caller: usize| {
        for round in 0..20 {
            let first = (caller + round * 3) % 10;
            let second = (first + 1 + (caller / 10 + round * 7) % 9) % 10;
            shop.context.atomically((cards[first].add(1), cards[second].add(1))).await.unwrap();
        }
    };
    join_all((0..100).map(caller)).await;

    let points = shop.context.atomically(cards.each_ref().map(CardClient::points)).await.unwrap();
    assert_eq!(points.iter().sum::<u64>(), 4_000);
}

#[tokio::test(start_paused = true)]
async fn calls_to_hot_grains_do_not_deadlock() {
    // Commits take no time here, so only a deadlock can reach the wait limit. With slow commits, a long queue can too.
    let shop = Shop::start(3).await;
    change_hot_cards(&shop).await;
    assert_eq!([0, 1, 2].map(|member| shop.fences(member)), [0; 3]);
}

#[tokio::test(start_paused = true)]
async fn no_caller_of_hot_grains_starves() {
    let shop = Shop::start(3).await;
    shop.cluster.storage().before(async |operation| {
        if matches!(operation, StorageOperation::CommitAll(_) | StorageOperation::Commit(_)) {
            sleep(SECOND / 500).await;
        }
        Ok(())
    });
    change_hot_cards(&shop).await;
}
