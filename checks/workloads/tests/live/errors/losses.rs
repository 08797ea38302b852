//! A loss stays on the dashboard for a while.

use std::num::NonZeroUsize;

use gristmill_testkit::internal::{Action, Fault};

use super::trait_grains::{notify, worker};
use super::*;
use crate::harness::{MINUTE, run_with};

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Canvas {
    pixels: String,
}

#[gristmill::grain(memory, movable)]
impl Canvas {
    fn fill(&mut self, len: usize) {
        self.pixels = "x".repeat(len);
    }
}

#[test]
fn memory_that_cannot_move_is_a_problem() {
    run(async |world| {
        let context = world.start(2, [Kind::of::<Canvas>()]).await;
        CanvasClient::new(&context, "a").fill(16 << 20).await.unwrap();
        context.operator("test").drain(context.owner(("canvas", "a")).unwrap().id).await.unwrap();
        sleep(2 * SECOND).await;
        assert_eq!(problem(world, "moved_state_lost").await["text"], "has dropped the memory of 1 moving grain");
    });
}

#[test]
fn merge_is_a_problem_only_if_it_costs_a_state() {
    for overlaps in [false, true] {
        run_with(
            || World::builder().without_database(),
            async |world| {
                let context = world.start(2, [Kind::of::<Canvas>()]).await;
                CanvasClient::new(&context, "a").fill(1).await.unwrap();
                world.inject(Fault::new(Action::LateNetwork, 0, 6 * SECOND));
                sleep(5 * SECOND).await;
                let name = if overlaps { "a" } else { "b" };
                let fill = async move |context| CanvasClient::new(&context, name).fill(2).await;
                world.spawn_on(2, fill).await.unwrap().unwrap();

                sleep(4 * SECOND).await;
                if overlaps {
                    let problem = problem(world, "moved_state_lost").await;
                    assert_eq!(problem["text"], "has dropped the memory of 1 moving grain");
                } else {
                    assert_healthy(world).await;
                }
            },
        );
    }
}

#[test]
fn lost_message_is_a_problem_for_five_minutes() {
    run(async |world| {
        let context = start(world, worker().mailbox(NonZeroUsize::MIN)).await;
        for _ in 0..5 {
            notify(&context, "work").await;
            sleep(SECOND / 10).await;
        }
        sleep(4 * MINUTE).await;
        assert_eq!(problem(world, "messages_lost").await["text"], "has lost 3 one-way messages");
        assert!(take_log().contains("one-way messages were lost"));
        sleep(MINUTE).await;
        assert_healthy(world).await;
    });
}

#[test]
fn gap_in_the_stream_of_a_client_is_a_problem() {
    run(async |world| {
        let context = start(world, worker()).await;
        let _unread = context.subscribe::<u32>("untyped").await.unwrap();
        context.publish_batch("untyped", 0..1_024_u32).await.unwrap();
        context.publish_batch("untyped", 0..5_u32).await.unwrap();
        assert_eq!(problem(world, "topic_messages_missed").await["text"], "may have missed 5 topic messages");
    });
}
