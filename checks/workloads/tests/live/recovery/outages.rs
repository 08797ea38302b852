//! An outage delays only what needs the database, and memory that cannot be stored yet is kept.

use gristmill::Kind;
use gristmill_testkit::TestCluster;
use gristmill_testkit::internal::{Action, Internals as _};
use tokio::time::{Instant, sleep, sleep_until};

use super::grains::{Counter, CounterClient, Game, GameClient, Ledger, Lookup, Page, PageClient, Van, VanClient};
use super::{entries, start, with_fault};
use crate::harness::{MINUTE, SECOND, eventually, inject, metrics_of, run};

#[test]
fn tick_that_reads_in_an_outage_delays_no_report() {
    for lookup in [Lookup::Row, Lookup::Query] {
        run(async |world| {
            let context = world.start(1, [Kind::of::<Van>(), Kind::of::<Ledger>()]).await;
            let van = VanClient::new(&context, "a");
            van.start(lookup).await.unwrap();
            inject(world, Action::LoseDatabase, 0, 28 * SECOND).await;
            for count in 1..=50 {
                assert_eq!(van.report().deadline(SECOND / 10).await, Ok(count));
                sleep(SECOND / 2).await;
            }
            assert_eq!(van.lookups().await, Ok(0));
            eventually(world, MINUTE, "a tick succeeds", async || van.lookups().await == Ok(1)).await;
        });
    }
}

#[test]
fn commits_in_a_known_outage_delay_no_move_of_a_game() {
    run(async |world| {
        let (_, game) = start(world, &Kind::of::<Game>()).await;
        inject(world, Action::LoseDatabase, 0, 20 * SECOND).await;
        sleep(6 * SECOND).await;
        let keyed = game.play().once("key").deadline(SECOND);
        let (sent, keyed, next) =
            tokio::join!(biased; game.play_and_report(), keyed, game.play().deadline(SECOND / 10));
        assert!(!sent.unwrap_err().may_have_committed());
        assert!(keyed.is_err());
        assert_eq!(next, Ok(6));
    });
}

#[tokio::test(start_paused = true)]
async fn one_way_message_of_a_memory_grain_outlasts_an_outage() {
    let cluster = TestCluster::builder().members(1).kind(Kind::of::<Game>()).kind(Kind::of::<Ledger>()).start().await;
    let game = GameClient::new(cluster.member(0).context(), "a");
    game.play().await.unwrap();
    let end = Instant::now() + 10 * SECOND;
    cluster.storage().before(move |_| async move {
        sleep_until(end).await;
        Ok(())
    });

    sleep(6 * SECOND).await;
    game.play_and_report().await.unwrap_err();
    game.play_and_report().one_way().await.unwrap();
    assert_eq!(game.play().deadline(MINUTE).await, Ok(3));
}

#[test]
fn batch_that_becomes_idle_in_an_outage_is_stored() {
    for action in [Action::Outage, Action::LoseDatabase] {
        run(async |world| {
            let context = world.start(1, [Kind::of::<Counter>().local(), Kind::of::<Ledger>()]).await;
            inject(world, action, 0, 90 * SECOND).await;
            for _ in 0..20 {
                CounterClient::new(&context, "a").count().await.unwrap();
            }
            sleep(85 * SECOND).await;
            if action == Action::Outage {
                CounterClient::new(&context, "b").count().await.unwrap();
                CounterClient::new(&context, "a").count().deadline(SECOND / 10).await.unwrap();
            }

            sleep(15 * SECOND).await;
            let total: u32 = entries(world, &context).await.iter().sum();
            assert_eq!(total, if action == Action::Outage { 22 } else { 20 });
        });
    }
}

#[test]
fn on_deactivate_is_stored_after_an_outage() {
    for action in [Action::Outage, Action::LoseDatabase] {
        run(async |world| {
            let context = world.start(1, [Kind::of::<Counter>(), Kind::of::<Page>(), Kind::of::<Ledger>()]).await;
            let page = PageClient::new(&context, "a");
            page.visit().await.unwrap();
            // It outlasts the deactivation timeout.
            inject(world, action, 0, 30 * SECOND).await;
            page.leave().await.unwrap();
            sleep(6 * SECOND).await;
            CounterClient::new(&context, "a").count_and_stop().await.unwrap();

            sleep(35 * SECOND).await;
            assert_eq!(entries(world, &context).await, [1]);
            assert_eq!(page.stored().await, Ok(1));
            let metrics = metrics_of(world, 0).await;
            assert_eq!((metrics.failed_deactivations, metrics.lost_memory_states), (0, 0));
        });
    }
}

#[test]
fn on_deactivate_with_an_unknown_outcome_is_stored_once() {
    for action in [Action::FailedCommit, Action::UnacknowledgedCommit, Action::LateCommit] {
        run(async |world| {
            let context = world.start(1, [Kind::of::<Counter>(), Kind::of::<Ledger>()]).await;
            with_fault(world, CounterClient::new(&context, "a").count_and_stop(), "stop", action, SECOND)
                .await
                .unwrap();
            sleep(5 * SECOND).await;
            world.await_recovery().await;
            assert_eq!(entries(world, &context).await, [1]);
        });
    }
}
