//! A loss stays on the dashboard for a while.

use std::num::NonZeroUsize;

use super::trait_grains::{notify, worker};
use super::*;
use crate::harness::MINUTE;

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
