//! The errors of struct grains.

use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use gristmill::pubsub::Topic;
use gristmill::query::Index;
use gristmill::{CallError, Turn, View};
use gristmill_testkit::internal::Action;
use serde::{Deserialize, Serialize};

use super::*;
use crate::harness::inject;

const READINGS: Topic<u32> = Topic::at_most_once("readings");

#[derive(Default, Clone, Serialize, Deserialize)]
struct Device {
    ratio: f64,
    breaks_index: bool,
    #[serde(skip)]
    guard: Guard,
}

/// Panics when it is dropped, if it is armed. A clone is not armed.
#[derive(Default)]
struct Guard(bool);

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("{CAUSE}")]
struct Offline;

impl Clone for Guard {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if self.0 {
            bug();
        }
    }
}

#[gristmill::grain]
impl Device {
    const ALL: Index<DeviceClient, Self, u64> =
        Index::new("all", |state| if state.breaks_index { bug() } else { None });

    fn idle(&mut self) {}

    fn refuse(&mut self) -> Result<(), Offline> {
        Err(Offline)
    }

    fn tick(&mut self, panics: bool) -> Result<(), Offline> {
        if panics { bug() } else { Err(Offline) }
    }

    fn start(&mut self, turn: &Turn<Self>, period: Duration, panics: bool) {
        turn.start_timer(period, turn.me().tick(panics));
    }

    fn send_with_fallback(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().refuse()).or(turn.me().idle());
    }

    fn break_index(&mut self) {
        self.breaks_index = true;
    }

    fn arm(&mut self) {
        self.guard.0 = true;
    }

    #[call(write_behind)]
    fn divide(&mut self, by: f64) {
        self.ratio = 1.0 / by;
    }

    fn listen(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&READINGS);
    }

    #[call(subscriber)]
    fn hear(&mut self, reading: u32) -> Result<(), CallError> {
        if reading == 0 { Err(CallError::failed(CAUSE)) } else { Ok(()) }
    }

    fn watch(&self, view: &View<Self>, is_welcome: bool) -> impl Stream<Item = u32> {
        if is_welcome {
            view.track_presence(view.me().idle(), view.me().refuse());
        } else {
            view.track_presence(view.me().refuse(), view.me().idle());
        }
        stream::pending()
    }

    fn panicking_items(&self) -> impl Stream<Item = u32> {
        stream::repeat_with(|| bug())
    }

    fn guarded_items(&self) -> impl Stream<Item = bool> {
        stream::iter([Guard(true)]).take(0).map(|guard| guard.0)
    }
}

fn device(context: &ClusterContext) -> DeviceClient {
    DeviceClient::new(context, "a")
}

#[test]
fn refusal_of_a_one_way_message_is_reported() {
    assert_reported_once(Kind::of::<Device>, async |context| device(context).refuse().one_way().await.unwrap());
}

#[test]
fn one_way_change_that_fails_after_returning_is_reported() {
    run(async |world| {
        let context = start(world, Kind::of::<Device>()).await;
        device(&context).start(Duration::ZERO, false).one_way().await.unwrap();
        assert_eq!(reported(world, "must not be zero").await, 1);
    });
}

#[test]
fn tick_is_reported() {
    for panics in [false, true] {
        assert_reported_once(Kind::of::<Device>, async |context| {
            device(context).start(SECOND * 3 / 2, panics).await.unwrap();
        });
    }
}

#[test]
fn presence_call_is_reported() {
    assert_reported_once(Kind::of::<Device>, async |context| drop(device(context).watch(true).await.unwrap()));
}

#[test]
fn panic_of_a_stream_is_reported() {
    assert_reported_once(Kind::of::<Device>, async |context| {
        device(context).panicking_items().await.unwrap().next().await.unwrap().unwrap_err();
    });
}

#[test]
fn destructor_of_a_stream_is_reported() {
    assert_reported_once(Kind::of::<Device>, async |context| drop(device(context).guarded_items().await));
}

#[test]
fn index_function_is_reported() {
    assert_reported_once(Kind::of::<Device>, async |context| device(context).break_index().await.unwrap());
}

#[test]
fn destructor_of_a_state_is_reported() {
    assert_reported_once(Kind::of::<Device>, async |context| {
        device(context).arm().await.unwrap();
        device(context).idle().await.unwrap();
    });
    assert_reported_once(Kind::of::<Device>, async |context| {
        device(context).arm().await.unwrap();
        context.grain(("device", "a")).deactivate().await.unwrap();
    });
}

#[test]
fn handler_of_a_live_topic_is_reported() {
    run(async |world| {
        let context = start(world, Kind::of::<Device>()).await;
        device(&context).listen().await.unwrap();
        READINGS.publish(&context, &0).await.unwrap();
        assert_eq!(reported(world, CAUSE).await, 1);
        problem(world, "topic_messages_missed").await;
    });
}

#[test]
fn handler_of_an_untyped_topic_is_reported() {
    run(async |world| {
        let context = start(world, Kind::of::<Device>()).await;
        context.subscribe_grain("untyped", ("device", "a")).await.unwrap();
        context.publish("untyped", 1_u32).await.unwrap();
        assert_eq!(reported(world, "UInt32Value").await, 1);
    });
}

#[test]
fn invalid_state_is_a_problem_until_after_its_loss() {
    run(async |world| {
        let context = start(world, Kind::of::<Device>().write_behind_delay(SECOND)).await;
        device(&context).divide(0.0).await.unwrap();
        for _ in 0..14 {
            sleep(5 * SECOND).await;
            assert_ne!(dashboard(world).await["level"], "well");
        }
        context.grain(("device", "a")).deactivate().await.unwrap();
        sleep(40 * SECOND).await;
        problem(world, "state_lost").await;
    });
}

#[test]
fn handled_errors_and_a_deploy_are_no_problem() {
    run(async |world| {
        let context = world.start(2, [Kind::of::<Device>().singleton("a")]).await;
        device(&context).listen().await.unwrap();
        inject(world, Action::RollingRestart, 0, SECOND / 2).await;
        world.await_recovery().await;

        READINGS.publish(&context, &1).await.unwrap();
        device(&context).refuse().await.unwrap_err();
        device(&context).send_with_fallback().one_way().await.unwrap();
        assert!(device(&context).watch(false).await.is_err());
        sleep(20 * SECOND).await;
        assert_healthy(world).await;
    });
}
