//! Tests of movable grains.

use gristmill::Kind;
use gristmill_testkit::{World, WorldBuilder};
use serde::{Deserialize, Serialize};

use crate::shop::{assert_in_order, failure};

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Match {
    score: u32,
    #[serde(skip)]
    bonus: u32,
}

#[gristmill::grain(memory, movable)]
impl Match {
    pub(crate) fn hit(&mut self) {
        self.score += 1;
        self.bonus += 1;
    }

    pub(crate) fn score(&self) -> u32 {
        self.score
    }

    pub(crate) fn bonus(&self) -> u32 {
        self.bonus
    }
}

fn deploys() -> WorldBuilder {
    World::builder().without_database().only_rolling_restarts()
}

async fn hit_once(world: &World, members: usize) -> MatchClient {
    let game = MatchClient::new(&world.start(members, [Kind::of::<Match>()]).await, "final");
    game.hit().await.unwrap();
    world.settle().await;
    game
}

#[test]
fn rolling_restarts_keep_a_movable_state() {
    deploys().seeds(3).simulate(async |world| assert_eq!(hit_once(world, 2).await.score().await, Ok(1)));
}

#[test]
fn surges_keep_a_movable_state() {
    deploys().surges().seeds(3).simulate(async |world| assert_eq!(hit_once(world, 2).await.score().await, Ok(1)));
}

#[test]
fn finds_a_field_that_does_not_move() {
    let report = failure(deploys().seeds(0), async |world| assert_eq!(hit_once(world, 2).await.bonus().await, Ok(1)));
    assert_in_order(&report, &["match/final: deactivated", "match/final: receives its moved state", "after 1 fault:"]);
}

#[test]
fn history_shows_why_a_state_has_not_moved() {
    let report = failure(deploys().seeds(0), async |world| assert_eq!(hit_once(world, 1).await.score().await, Ok(1)));
    assert_in_order(
        &report,
        &["restarts gracefully", "match/final: the memory of a moving grain was dropped: ", "after 1 fault:"],
    );
}

#[test]
fn finds_that_a_crash_resets_a_movable_state() {
    let builder = World::builder().without_database().seeds(0);
    let report = failure(builder, async |world| assert_eq!(hit_once(world, 3).await.score().await, Ok(1)));
    assert_in_order(&report, &["after 1 fault:", "crashes"]);
}
