//! A report folds repeated ticks, and shows what a commit changes in a large state.

use std::time::Duration;

use gristmill::{Kind, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Failure, Internals as _, search};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::shop::assert_in_order;

const TICK: Duration = Duration::from_millis(50);

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Game {
    rules: String,
    board: Value,
    ticks: u32,
    is_over: bool,
}

#[gristmill::grain]
impl Game {
    pub(crate) fn set(&mut self, board: Value) {
        self.rules = r#"ä, "b": {[\"#.repeat(20);
        self.board = board;
    }

    pub(crate) fn play(&mut self, turn: &Turn<Self>) {
        turn.start_timer(TICK, turn.me().tick());
    }

    fn tick(&mut self, turn: &Turn<Self>) {
        self.ticks += 1;
        self.is_over = self.ticks >= 50;
        if self.ticks == 100 {
            turn.stop_timer(turn.me().tick());
        }
    }
}

fn report_of(plan: &str, play: impl AsyncFn(&World, [GameClient; 2]) + Sync) -> Failure {
    let test = async |world: &World| {
        let context = world.start(1, [Kind::of::<Game>()]).await;
        play(world, ["a", "b"].map(|name| GameClient::new(&context, name))).await;
    };
    let run = search(World::builder(), &test).run(&plan.parse().unwrap());
    assert_eq!(run.violation, None);
    Failure { run, divergence: None }
}

#[test]
fn commits_of_an_atomic_call_are_marked() {
    let failure = report_of("0", async |world, [a, _]| {
        a.set(json!(1)).await.unwrap();
        let call = world.spawn_on(0, async |member| {
            member.atomically(["a", "b"].map(|name| GameClient::new(&member, name).set(json!(2)))).await
        });
        call.await.unwrap().unwrap();
    });
    assert_eq!(failure.to_string().matches("(atomic call)").count(), 2, "{failure}");
}

#[test]
fn ticks_are_folded_around_what_is_new() {
    let failure = report_of("0/reset-connections.0.0.0@start.any.0.4000", async |_, games| {
        games[0].set(Value::Null).await.unwrap();
        for game in games {
            game.play().await.unwrap();
        }
        sleep(110 * TICK).await;
    });
    let report = failure.to_string();
    let folded = "lines like those that follow";
    let end = "{is_over: false → true, ticks: 49 → 50}";
    assert_in_order(&report, &["{ticks: 0 → 1}", folded, end, folded, "FAULT", folded, "{ticks: 99 → 100}"]);
    assert_in_order(&report, &[r#""ticks":50,"is_over":true}"#, r#""ticks":100,"#]);
    assert!(report.lines().count() < 70, "{report}");
    assert_eq!(format!("{failure:#}").matches("turn tick (timer)").count(), 200);
}

#[test]
fn commit_of_a_large_state_shows_the_changed_fields() {
    let long = "ö".repeat(100);
    let cases = [
        (json!({"a": [{"b": 1}, {"b": 2}]}), json!({"a": [{"b": 1}, {"b": 3}]}), "{board.a[1].b: 2 → 3}"),
        (json!([]), json!(["x:y"]), r#"{board[0]: (none) → "x:y"}"#),
        (json!({"a": 1}), json!({"b": {}}), "{board.b: (none) → {}, board.a: 1 → (none)}"),
        (json!([1, 2, 3, 4, 5]), json!([2, 3, 4, 5]), "{board: [1,2,3,4,5] → [2,3,4,5]}"),
        (json!(long), json!(format!("{long}!")), r#"{board: …ööööööööööööööö" → …ööööööööööööööö!"}"#),
    ];
    let failure = report_of("0", async |_, [game, _]| {
        for (old, new, _) in cases.clone() {
            game.set(old).await.unwrap();
            game.set(new).await.unwrap();
        }
    });
    assert_in_order(&failure.to_string(), &cases.map(|(_, _, change)| change));
}

#[test]
fn lost_commit_is_not_the_base_of_the_next_change() {
    let failure = report_of("0/crash.0.0.200@commit.any.1.0", async |world, [game, _]| {
        for board in [1, 2] {
            world.retry(|| game.set(json!(board))).await;
        }
    });
    let change = "commit: state changes {board: 1 → 2}";
    assert_in_order(&failure.to_string(), &["LOST", change, change]);
}
