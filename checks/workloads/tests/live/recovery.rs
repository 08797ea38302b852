//! A failed commit costs only its own turns.

mod combinations;
mod grains;
mod outages;
mod watchers;

use std::time::Duration;

use futures_util::future::join_all;
use gristmill::storage::Order;
use gristmill::{ClusterContext, Kind};
use gristmill_core::transaction::keys::Table;
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Event, Fault, Internals as _};
use tokio::time::sleep;

use self::grains::{Game, GameClient, Ledger, LedgerClient, StoredGame, games};
use crate::harness::{MINUTE, SECOND, eventually, inject, metrics_of, owner_of, run, run_seeds};

/// Returns a game that has made and reported its first move, and then made four more.
async fn start(world: &World, game: &Kind) -> (ClusterContext, GameClient) {
    let context = world.start(1, [game.clone(), Kind::of::<Ledger>()]).await;
    let game = GameClient::new(&context, "a");
    game.play_and_report().await.unwrap();
    for _ in 0..4 {
        game.play().await.unwrap();
    }
    sleep(SECOND).await;
    (context, game)
}

async fn entries(world: &World, context: &ClusterContext) -> Vec<u32> {
    world.settle().await;
    LedgerClient::new(context, "all").entries().await.unwrap()
}

/// Hits the commit of the next turn of a method with a fault, which must begin within a second.
async fn hit_commit(world: &World, method: &str, action: Action, delay: Duration) {
    let position = world.position();
    let quoted = format!("{method:?}");
    let is_turn =
        |event: &Event| matches!(event, Event::Activity(activity) if format!("{activity:?}").contains(&quoted));
    world.inject(Fault::new(Action::SlowDatabase, 0, 3 * SECOND));
    while !world.history_from(position).iter().any(|entry| is_turn(&entry.event)) {
        sleep(SECOND / 1_000).await;
    }
    inject(world, action, 0, delay).await;
}

/// Makes a call, and hits the commit of `method` with a fault.
async fn with_fault<F: IntoFuture>(world: &World, call: F, method: &str, action: Action, delay: Duration) -> F::Output {
    let call = async {
        sleep(SECOND / 50).await;
        call.await
    };
    tokio::join!(biased; hit_commit(world, method, action, delay), call).1
}

#[test]
fn turn_that_fails_in_an_outage_is_undone() {
    for kind in games() {
        run(async |world| {
            let (context, game) = start(world, &kind).await;
            inject(world, Action::Outage, 0, 2 * SECOND).await;
            assert!(!game.play_and_report().await.unwrap_err().may_have_committed());
            assert_eq!(game.play().await, Ok(6));

            world.await_recovery().await;
            assert_eq!(game.play_and_report().await, Ok(7));
            assert_eq!(entries(world, &context).await, [1, 7]);
            assert_eq!(metrics_of(world, 0).await.lost_memory_states, 0);
        });
    }
}

#[test]
fn memory_and_timers_follow_an_unknown_outcome() {
    let faults = [(Action::UnacknowledgedCommit, true), (Action::FailedCommit, false), (Action::LateCommit, false)];
    for kind in games() {
        for (action, is_stored) in faults {
            run(async |world| {
                let (context, game) = start(world, &kind).await;
                let error = with_fault(world, game.start_clock(), "start_clock", action, 3 * SECOND).await.unwrap_err();
                assert!(error.may_have_committed());

                assert_eq!(game.play().await, Ok(if is_stored { 7 } else { 6 }));
                sleep(4 * SECOND).await;
                assert_eq!(game.ticks().await.unwrap() > 0, is_stored);
                assert_eq!(entries(world, &context).await, if is_stored { vec![1, 6] } else { vec![1] });
            });
        }
    }
}

#[test]
fn grain_keeps_its_memory_until_it_knows_the_outcome() {
    run(async |world| {
        let (context, game) = start(world, &Kind::of::<Game>().idle_after(10 * SECOND)).await;
        inject(world, Action::LoseDatabase, 0, 40 * SECOND).await;
        assert!(game.play_and_report().await.unwrap_err().may_have_committed());
        game.play().await.unwrap_err();

        world.await_recovery().await;
        assert_eq!(game.play().deadline(MINUTE).await, Ok(6), "a call has run after its deadline");
        assert_eq!(entries(world, &context).await, [1]);
    });
}

#[test]
fn one_way_message_that_is_undone_is_reported() {
    // Before and after the member has noticed the outage.
    for wait in [Duration::ZERO, 8 * SECOND] {
        run(async |world| {
            let (_, game) = start(world, &Kind::of::<Game>().local()).await;
            inject(world, Action::Outage, 0, wait + 2 * SECOND).await;
            sleep(wait).await;
            game.play_and_report().one_way().await.unwrap();
            assert_eq!(game.play().await, Ok(6));
            assert_eq!(metrics_of(world, 0).await.unhandled_errors, 1);
        });
    }
}

#[test]
fn move_behind_a_failing_commit_succeeds() {
    run(async |world| {
        let (_, game) = start(world, &Kind::of::<Game>()).await;
        inject(world, Action::Outage, 0, 2 * SECOND).await;
        let (failed, next) = tokio::join!(biased; game.play_and_report(), game.play());
        assert!(failed.is_err());
        assert_eq!(next, Ok(6));
    });
}

#[test]
fn turn_that_runs_on_top_of_an_undone_one_fails() {
    run(async |world| {
        let (_, game) = start(world, &Kind::of::<StoredGame>()).await;
        inject(world, Action::Outage, 0, 2 * SECOND).await;
        let (failed, next) = tokio::join!(biased; game.play_and_report(), game.think(3 * SECOND));
        assert!(failed.is_err());
        assert!(!next.unwrap_err().may_have_committed());
        assert_eq!(game.play().await, Ok(6));
    });
}

#[test]
fn undone_turn_does_not_stop_its_grain() {
    // Before and after the member has noticed the outage.
    for wait in [Duration::ZERO, 8 * SECOND] {
        run(async |world| {
            let (context, game) = start(world, &Kind::of::<Game>()).await;
            inject(world, Action::Outage, 0, wait + 2 * SECOND).await;
            sleep(wait).await;
            game.finish().await.unwrap_err();

            world.await_recovery().await;
            world.retry(|| game.finish()).await;
            assert_eq!(entries(world, &context).await, [1, 6]);
            assert_eq!(game.moves().await, Ok(0));
        });
    }
}

#[test]
fn memory_agrees_with_what_was_sent_under_random_faults() {
    for kind in games() {
        run_seeds(2, async |world| {
            let (context, game) = start(world, &kind).await;
            inject(world, Action::UnreliableCommits, 0, 5 * SECOND).await;
            let player = async || {
                let mut acknowledged = Vec::new();
                for _ in 0..10 {
                    sleep(Duration::from_millis(world.random(0..8))).await;
                    acknowledged.extend(game.play_and_report().await);
                }
                acknowledged
            };
            let acknowledged = join_all([player(), player(), player()]).await.concat();

            let entries = entries(world, &context).await;
            assert_eq!(entries[1..], Vec::from_iter(6..=game.moves().await.unwrap()));
            assert!(acknowledged.iter().all(|number| entries.contains(number)));
        });
    }
}

#[test]
fn durable_calls_change_a_memory_grain_once() {
    run_seeds(3, async |world| {
        let (context, game) = start(world, &Kind::of::<Game>()).await;
        LedgerClient::new(&context, "host").start_game(30).await.unwrap();
        inject(world, Action::UnreliableCommits, 0, 10 * SECOND).await;
        world.await_recovery().await;
        assert_eq!(entries(world, &context).await[1..], Vec::from_iter(6..=35));
        assert_eq!(game.moves().await, Ok(35));
    });
}

#[test]
fn activation_leaves_one_receipt_which_expires() {
    run(async |world| {
        let (_, game) = start(world, &Kind::of::<Game>()).await;
        for _ in 0..5 {
            game.play_and_report().await.unwrap();
        }
        let answers = Table::Answers.all();
        let database = world.database().unwrap();
        let count = async || database.scan(&answers.start..&answers.end, Order::Ascending, 9).await.unwrap().len();
        assert_eq!(count().await, 1);

        world.jump(49 * 60 * MINUTE);
        eventually(world, 20 * MINUTE, "the receipt expires", async || count().await == 0).await;
    });
}

#[test]
fn reset_by_a_move_is_counted_unlike_that_by_idleness() {
    run(async |world| {
        let context = world.start(2, [Kind::of::<Game>().idle_after(5 * SECOND)]).await;
        let game = GameClient::new(&context, "a");
        let owner = owner_of(world, &context, ("game", "a")).await;
        game.play().await.unwrap();
        eventually(world, MINUTE, "it is idle", async || metrics_of(world, owner).await.activations == 0).await;
        assert_eq!(metrics_of(world, owner).await.lost_memory_states, 0);

        game.play().await.unwrap();
        context.operator("test").drain(context.owner(("game", "a")).unwrap().id).await.unwrap();
        let is_counted = async || metrics_of(world, owner).await.lost_memory_states == 1;
        eventually(world, 4 * SECOND, "the reset is counted", is_counted).await;
    });
}
