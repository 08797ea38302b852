//! Hooks that always write must not bring back a deleted grain.

use gristmill::pubsub::Topic;
use gristmill::{Kind, Turn};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{CounterClient, Setup, Work, has_record, start};
use crate::harness::{SECOND, eventually, run};

const NEWS: Topic<u32> = Topic::durable("news");

#[derive(Default, Clone, Serialize, Deserialize)]
struct Reader {
    events: u32,
}

#[gristmill::grain]
impl Reader {
    #[call(on_activate)]
    fn start(&mut self, turn: &Turn<Self>) {
        self.events += 1;
        turn.subscribe(&NEWS);
    }

    #[call(on_deactivate)]
    fn end(&mut self) {
        self.events += 1;
    }

    #[call(subscriber)]
    fn add(&mut self, events: u32) {
        self.events += events;
    }

    fn invite(&mut self, turn: &Turn<Self>, name: String) {
        turn.send(ReaderClient::new(turn, name).triple());
    }

    fn triple(&mut self) {
        self.events *= 3;
    }

    async fn leave_slowly(&mut self, turn: &Turn<Self>) {
        sleep(SECOND).await;
        turn.delete_grain();
    }

    fn events(&self) -> u32 {
        self.events
    }
}

#[test]
fn late_message_of_a_topic_runs_no_hook() {
    run(async |world| {
        let context = world.start(2, [Kind::of::<Reader>().idle_after(5 * SECOND)]).await;
        let reader = ReaderClient::new(&context, "a");
        reader.events().await.unwrap();
        world.settle().await;

        let (left, published) = tokio::join!(reader.leave_slowly(), NEWS.publish(&context, &10));
        assert!(left.is_ok() && published.is_ok());
        world.settle().await;
        reader.as_ref().deactivate().await.unwrap();
        world.settle().await;
        assert!(!has_record(world, "reader").await);
    });
}

#[test]
fn repeated_deletion_runs_no_hook() {
    run(async |world| {
        let Setup { context, device, .. } = start(world, Work::CallOther, Work::CallOther).await;
        device.note("old".into()).await.unwrap();
        device.as_ref().delete().await.unwrap();
        device.as_ref().delete().await.unwrap();
        world.settle().await;
        assert_eq!(CounterClient::new(&context, "calls").add(0).await, Ok(11));
    });
}

#[test]
fn each_kind_of_first_call_follows_on_activate() {
    run(async |world| {
        let context = world.start(2, [Kind::of::<Reader>()]).await;
        let reader = |name: &str| ReaderClient::new(&context, name);
        reader("keyed").triple().once("first").await.unwrap();
        reader("one-way").triple().one_way().await.unwrap();
        reader("keyed").invite("durable".into()).await.unwrap();
        world.settle().await;
        for name in ["keyed", "one-way", "durable"] {
            assert_eq!(reader(name).events().await, Ok(3), "{name}");
        }
    });
}

#[test]
fn singleton_runs_on_activate_without_a_call() {
    run(async |world| {
        world.start(1, [Kind::of::<Reader>().singleton("a")]).await;
        eventually(world, 5 * SECOND, "the hook is stored", async || has_record(world, "reader").await).await;
    });
}
