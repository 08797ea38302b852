//! Typed timers move with the state.

use tokio::time::{Instant, sleep_until};

use super::grains::USER;
use super::*;

const PERIOD: Duration = Duration::from_secs(10);

#[test]
fn timer_keeps_its_call_metadata_period_and_phase() {
    run_with(without_database, async |world| {
        let site = Site::start(world, plain).await;
        site.room.run(vec![Step::StartTimer('a', PERIOD)]).with(USER, " of ann".into()).await.unwrap();
        let started = Instant::now();
        sleep(PERIOD / 2).await;
        site.begin_move().await;
        for tick in 1..=2 {
            sleep_until(started + tick * PERIOD - SECOND).await;
            assert!(site.events.take().is_empty());
            sleep(2 * SECOND).await;
            assert_eq!(site.events.take(), ["a of ann"]);
        }
    });
}

#[test]
fn last_turns_start_and_stop_timers() {
    run(async |world| {
        let site = Site::start(world, hooked).await;
        let start = |label| Step::StartTimer(label, PERIOD);
        let hook = Step::OnDeactivate(vec![Step::StopTimer('a'), start('A')]);
        site.run([start('a'), start('b'), start('c'), start('d'), hook]).await;
        site.enqueue([Step::Sleep(3 * SECOND), Step::StopTimer('b'), start('B')]).await;
        site.enqueue([Step::StopTimer('c'), start('C'), Step::Refuse]).await;
        // Its commit ends after the tasks of the timers.
        site.enqueue([Step::StopTimer('d'), start('D'), Step::Report]).await;
        site.begin_move().await;
        sleep(PERIOD + 5 * SECOND).await;

        let mut events = site.events.take();
        events.sort();
        assert_eq!(events, ["A", "B", "D", "c", "start 1"]);
    });
}

#[test]
fn hung_turn_changes_no_timer() {
    run_with(without_database, async |world| {
        let site = Site::start(world, |events| plain(events).turn_timeout(3 * SECOND)).await;
        site.run([Step::StartTimer('a', PERIOD)]).await;
        site.enqueue([Step::StopTimer('a'), Step::StartTimer('b', SECOND), Step::Hang]).await;
        site.begin_move().await;
        sleep(PERIOD + SECOND).await;
        assert_eq!(site.events.take(), ["a"]);
    });
}

#[test]
fn on_activate_restarts_and_stops_moved_timers() {
    run_with(without_database, async |world| {
        let site = Site::start(world, hooked).await;
        let hook = vec![Step::Sleep(3 * SECOND), Step::StartTimer('a', PERIOD), Step::StopTimer('b')];
        site.run([Step::StartTimer('a', 2 * SECOND), Step::StartTimer('b', 2 * SECOND), Step::OnActivate(hook)]).await;
        site.begin_move().await;
        sleep(PERIOD + 5 * SECOND).await;
        assert_eq!(site.events.take(), ["start 1", "a"]);
    });
}

#[test]
fn on_activate_does_not_postpone_an_equal_timer() {
    run_with(without_database, async |world| {
        let site = Site::start(world, hooked).await;
        site.run([Step::StartTimer('a', PERIOD), Step::OnActivate(vec![Step::StartTimer('a', PERIOD)])]).await;
        let started = Instant::now();
        sleep(PERIOD / 2).await;
        site.begin_move().await;
        sleep_until(started + PERIOD + SECOND).await;
        assert_eq!(site.events.take(), ["start 1", "a"]);
    });
}
