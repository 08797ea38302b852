//! The typed timers of struct grains.

mod idleness;

use std::time::Duration;

use gristmill::storage::Sql;
use gristmill::{CallError, Kind, Turn};
use gristmill_testkit::internal::{Action, Internals as _};
use gristmill_testkit::{TestCluster, World};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::harness::{SECOND, eventually, inject, run, run_with};
use crate::hooks::has_record;

const BUDGET: usize = 200_000;

/// The duration of a tick.
const WORK: Duration = Duration::from_millis(300);

#[derive(Default, Clone, Serialize, Deserialize)]
struct Game {
    saves: u32,
    #[serde(skip)]
    ticks: u32,
}

/// How a change ends.
#[derive(Serialize, Deserialize)]
enum End {
    InMemory,
    Commit,
    Failure,
    RejectedStatement,
}

#[gristmill::grain]
impl Game {
    #[call(on_activate)]
    fn start(&mut self, turn: &Turn<Self>) {
        turn.start_timer(SECOND, turn.me().tick(1));
    }

    #[call(self_only)]
    async fn tick(&mut self, amount: u32) {
        sleep(WORK).await;
        self.ticks += amount;
    }

    /// Starts or stops a timer after a delay, and returns the number of ticks.
    async fn set(
        &mut self,
        turn: &Turn<Self>,
        delay: Duration,
        period: Option<Duration>,
        end: End,
    ) -> Result<u32, CallError> {
        sleep(delay).await;
        match period {
            Some(period) => turn.start_timer(period, turn.me().tick(1)),
            None => turn.stop_timer(turn.me().tick(1)),
        }
        match end {
            End::InMemory => {}
            End::Commit => self.saves += 1,
            End::Failure => return Err(CallError::failed("undone")),
            End::RejectedStatement => turn.execute(Sql::new("INSERT INTO scores VALUES (NULL)")),
        }
        Ok(self.ticks)
    }

    fn start_for(&mut self, turn: &Turn<Self>, name: String) {
        turn.start_timer(SECOND, GameClient::new(turn, name).tick(100));
    }

    fn play(&mut self, turn: &Turn<Self>) {
        turn.start_timer(SECOND / 10, turn.me().step());
    }

    #[call(write_behind)]
    fn step(&mut self) {
        self.saves += 1;
    }

    fn ticks(&self) -> u32 {
        self.ticks
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Level {
    map: String,
}

#[gristmill::grain]
impl Level {
    fn draw(&mut self) {
        self.map = " ".repeat(BUDGET / 10);
    }
}

/// Activates the grain, whose timer begins now.
async fn start(world: &World, kind: Kind) -> GameClient {
    let game = GameClient::new(&world.start(1, [kind]).await, "a");
    assert_eq!(game.ticks().await, Ok(0));
    game
}

#[test]
fn ticks_do_not_drift_and_need_no_database() {
    run(async |world| {
        let game = start(world, Kind::of::<Game>()).await;
        inject(world, Action::Outage, 0, 5 * SECOND).await;
        sleep(10 * SECOND + 2 * WORK).await;
        assert_eq!(game.ticks().await, Ok(10));
        assert!(!has_record(world, "game").await);
    });
}

#[test]
fn missed_ticks_do_not_pile_up() {
    run(async |world| {
        let game = start(world, Kind::of::<Game>()).await;
        game.set(4 * SECOND, None, End::Failure).await.unwrap_err();
        sleep(3 * WORK).await;
        assert_eq!(game.ticks().await, Ok(1));
    });
}

#[test]
fn queued_tick_does_not_run_after_a_stop_or_restart() {
    run(async |world| {
        let game = start(world, Kind::of::<Game>()).await;
        for period in [None, Some(Duration::MAX)] {
            for end in [End::InMemory, End::Commit] {
                // So soon after a commit, the next turn does not wait for the second one.
                game.set(Duration::ZERO, Some(SECOND / 10), End::Commit).await.unwrap();
                game.set(SECOND / 5, period, end).await.unwrap();
                sleep(2 * SECOND).await;
                assert_eq!(game.ticks().await, Ok(0));
            }
        }
    });
}

#[test]
fn equal_call_restarts_its_timer_and_another_has_its_own() {
    run(async |world| {
        let game = start(world, Kind::of::<Game>()).await;
        for _ in 0..6 {
            assert_eq!(game.set(Duration::ZERO, Some(SECOND), End::InMemory).await, Ok(0));
            sleep(SECOND / 2).await;
        }
        game.start_for("a".into()).await.unwrap();
        eventually(world, 2 * SECOND, "both have ticked", async || game.ticks().await == Ok(101)).await;
    });
}

#[test]
fn change_that_is_undone_leaves_the_timer_as_it_was() {
    let builder = || World::builder().tables("CREATE TABLE scores (points INTEGER NOT NULL)");
    run_with(builder, async |world| {
        let game = start(world, Kind::of::<Game>()).await;
        for period in [None, Some(Duration::MAX)] {
            for end in [End::Failure, End::RejectedStatement] {
                game.set(Duration::ZERO, period, end).await.unwrap_err();
                let before = game.ticks().await.unwrap();
                eventually(world, 2 * SECOND, "it ticks", async || game.ticks().await.unwrap() > before).await;
            }
        }
    });
}

#[test]
fn timer_for_another_grain_fails_the_change() {
    run(async |world| {
        let game = start(world, Kind::of::<Game>()).await;
        let error = game.start_for("b".into()).await.unwrap_err();
        assert!(error.to_string().contains("a timer calls its own grain"), "{error}");
    });
}

#[test]
fn ticks_do_not_keep_a_grain_active() {
    run(async |world| {
        let game = start(world, Kind::of::<Game>().idle_after(5 * SECOND)).await;
        // The grain is then always busy, and has unsaved state.
        game.play().await.unwrap();
        for _ in 0..2 {
            game.set(WORK, Some(WORK / 3), End::InMemory).await.unwrap();
        }
        let start = world.position();
        sleep(20 * SECOND).await;
        assert!(world.history_from(start).iter().any(|entry| entry.to_string().contains("deactivated (idle)")));
    });
}

#[test]
fn memory_budget_deactivates_a_grain_that_only_ticks() {
    let builder = || World::builder().configure(|config| config.memory_budget(BUDGET));
    run_with(builder, async |world| {
        let context = world.start(1, [Kind::of::<Game>(), Kind::of::<Level>()]).await;
        let game = GameClient::new(&context, "a");
        game.play().await.unwrap();
        game.set(Duration::ZERO, Some(WORK / 3), End::InMemory).await.unwrap();
        for number in 0..8 {
            LevelClient::new(&context, number.to_string()).draw().await.unwrap();
            sleep(SECOND).await;
        }
        let mut lines = world.history_from(0).into_iter().map(|entry| entry.to_string());
        assert!(lines.any(|line| line.contains("game/a: deactivated") && line.contains("memory budget")));
    });
}

#[test]
fn period_of_zero_fails_the_change() {
    run(async |world| {
        let game = GameClient::new(&world.start(1, [Kind::of::<Game>()]).await, "a");
        let error = game.set(Duration::ZERO, Some(Duration::ZERO), End::Commit).await.unwrap_err();
        assert!(error.to_string().contains("must not be zero"), "{error}");
    });
}

#[tokio::test(start_paused = true)]
async fn unit_test_sees_the_timers_of_its_turn() {
    let cluster = TestCluster::builder().start().await;
    let turn = cluster.member(0).turn_for::<Game>("a").await;
    assert_eq!(turn.timer_period(turn.me().tick(1)), None);
    Game::default().start(&turn);
    assert_eq!(turn.timer_period(turn.me().tick(1)), Some(SECOND));
    assert_eq!(turn.timer_period(turn.me().tick(2)), None);
    turn.stop_timer(turn.me().tick(1));
    assert_eq!(turn.timer_period(turn.me().tick(1)), None);
}
