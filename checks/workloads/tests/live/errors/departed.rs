//! The remaining members show the losses of one that has left or died.

use gristmill::{CallError, GrainError};
use gristmill_testkit::internal::Action;

use super::*;
use crate::harness::{MINUTE, inject, owner_of};

#[derive(Default, Clone)]
struct Draft;

#[gristmill::grain(memory)]
impl Draft {
    fn edit(&mut self) {}

    #[call(on_deactivate)]
    fn save(&mut self) -> Result<(), CallError> {
        Err(GrainError::internal(CAUSE).into())
    }
}

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Board {
    moves: u32,
}

#[gristmill::grain(memory, movable)]
impl Board {
    fn play(&mut self) {
        self.moves += 1;
    }
}

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Odometer {
    metres: u32,
}

#[gristmill::grain]
impl Odometer {
    #[call(write_behind)]
    fn advance(&mut self) {
        self.metres += 1;
    }
}

async fn start_three(world: &World) -> ClusterContext {
    world.start(3, [Kind::of::<Draft>(), Kind::of::<Board>(), Kind::of::<Odometer>().write_behind_delay(MINUTE)]).await
}

async fn replace(world: &World, action: Action, member: usize) {
    inject(world, action, member, SECOND).await;
    world.await_recovery().await;
    sleep(3 * SECOND).await;
}

async fn assert_on_all_members(world: &World, name: &str, value: f64) {
    for member in 0..3 {
        let metric = metrics_of(world, member).await.iter().find(|metric| metric.name == name);
        assert_eq!(metric.map(|metric| metric.value), Some(value), "{name} of member {member}");
    }
}

#[test]
fn loss_in_a_shutdown_outlasts_the_whole_rollout() {
    run(async |world| {
        let context = start_three(world).await;
        DraftClient::new(&context, "a").edit().await.unwrap();
        let owner = owner_of(world, &context, ("draft", "a")).await;
        for member in owner..owner + 3 {
            replace(world, Action::Restart, member % 3).await;
        }
        let text = "has not completed the on_deactivate of 1 grain";
        assert_eq!(problem(world, "deactivation_failed").await["text"], text);
        assert_on_all_members(world, "departed_failed_deactivations", 1.0).await;
        assert_on_all_members(world, "failed_deactivations", 0.0).await;

        world.jump(5 * MINUTE);
        sleep(3 * SECOND).await;
        assert_on_all_members(world, "departed_failed_deactivations", 0.0).await;
    });
}

#[test]
fn loss_counts_once_although_its_member_rejoins_twice() {
    run(async |world| {
        let context = start_three(world).await;
        DraftClient::new(&context, "a").edit().await.unwrap();
        let owner = owner_of(world, &context, ("draft", "a")).await;
        context.operator("test").drain(context.owner(("draft", "a")).unwrap().id).await.unwrap();
        sleep(5 * SECOND).await;
        assert!(!problem(world, "deactivation_failed").await["effect"].as_str().unwrap().contains("other node"));
        replace(world, Action::Restart, owner).await;
        assert_on_all_members(world, "departed_failed_deactivations", 1.0).await;
    });
}

#[test]
fn only_a_crash_counts_the_states_that_a_member_has_held() {
    let cases = [
        ("board", "play", "moved_state_lost", "departed_lost_moved_states"),
        ("odometer", "advance", "state_lost", "departed_lost_unsaved_states"),
    ];
    for (kind, method, condition, metric) in cases {
        run(async |world| {
            let context = start_three(world).await;
            for (action, lost) in [(Action::Restart, 0.0), (Action::Crash, 1.0)] {
                // The first change of a stored grain may be written at once.
                for _ in 0..2 {
                    context.grain((kind, "a")).request_encoded(method, "{}".into()).await.unwrap();
                }
                sleep(3 * SECOND).await;
                replace(world, action, owner_of(world, &context, (kind, "a")).await).await;
                assert_on_all_members(world, metric, lost).await;
            }
            problem(world, condition).await;
        });
    }
}
