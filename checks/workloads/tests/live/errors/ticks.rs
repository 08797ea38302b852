//! The dashboard shows the streams and ticks of a kind, and the timers that lag.

use std::time::Duration;

use futures_util::{Stream, StreamExt as _};
use gristmill::{Kind, Turn, View};
use gristmill_support::log::take_log;
use gristmill_testkit::World;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{assert_healthy, dashboard, problem, start};
use crate::harness::{MINUTE, SECOND, run_with, without_database};

const PERIOD: Duration = Duration::from_millis(250);

#[derive(Default, Clone, Serialize, Deserialize)]
struct Room {
    work: Duration,
}

#[gristmill::grain(memory, movable)]
impl Room {
    fn play(&mut self, turn: &Turn<Self>, work: Duration) {
        self.work = work;
        turn.start_timer(PERIOD, turn.me().step());
    }

    async fn step(&mut self) {
        sleep(self.work).await;
    }

    async fn block(&mut self, time: Duration) {
        sleep(time).await;
    }

    fn watch(&self, view: &View<Self>) -> impl Stream<Item = Duration> {
        view.changes().map(|room| room.work)
    }
}

async fn rooms(world: &World) -> Value {
    dashboard(world).await["kinds"][0].take()
}

#[test]
fn room_with_a_third_of_its_ticks_is_a_problem() {
    run_with(without_database, async |world| {
        let context = start(world, Kind::of::<Room>().idle_after(None)).await;
        for name in ["a", "b", "c"] {
            RoomClient::new(&context, name).play(Duration::ZERO).await.unwrap();
        }
        let slow = RoomClient::new(&context, "slow");
        slow.play(3 * PERIOD).await.unwrap();
        sleep(20 * SECOND).await;

        let problem = problem(world, "ticks_missed").await;
        assert!(problem["effect"].as_str().unwrap().contains("step of room/slow ran 21 of 63 ticks"), "{problem}");
        assert!(take_log().contains("a timer keeps missing ticks"));
        let kind = rooms(world).await;
        assert!((12.0..15.0).contains(&kind["ticks"].as_f64().unwrap()), "{kind}");
        assert!((0.14..0.2).contains(&kind["missed_ticks"].as_f64().unwrap()), "{kind}");

        slow.play(Duration::ZERO).await.unwrap();
        sleep(MINUTE).await;
        assert_healthy(world).await;
        assert_eq!(rooms(world).await["missed_ticks"], 0.0);
    });
}

#[test]
fn one_long_gap_is_counted_but_is_no_problem() {
    run_with(without_database, async |world| {
        let room = RoomClient::new(&start(world, Kind::of::<Room>()).await, "a");
        room.play(Duration::ZERO).await.unwrap();
        room.block(20 * SECOND).deadline(MINUTE).await.unwrap();
        assert!(rooms(world).await["missed_ticks"].as_f64().unwrap() > 0.9);
        sleep(20 * SECOND).await;
        assert_healthy(world).await;
    });
}

#[test]
fn moves_are_no_lag() {
    run_with(without_database, async |world| {
        let context = world.start(3, [Kind::of::<Room>()]).await;
        RoomClient::new(&context, "a").play(Duration::ZERO).await.unwrap();
        for _ in 0..2 {
            context.operator("test").drain(context.owner(("room", "a")).unwrap().id).await.unwrap();
            sleep(2 * SECOND).await;
        }
        sleep(16 * SECOND).await;
        assert_eq!(dashboard(world).await["problems"], json!([]));
        assert!(rooms(world).await["ticks"].as_f64().unwrap() > 3.5);
    });
}

#[test]
fn open_streams_are_summed_over_the_members() {
    run_with(without_database, async |world| {
        let context = world.start(3, [Kind::of::<Room>()]).await;
        let mut streams = Vec::new();
        for number in 0..10 {
            streams.push(RoomClient::new(&context, number.to_string()).watch().await.unwrap());
        }
        assert_eq!(rooms(world).await["streams"], 10);
        assert_eq!(rooms(world).await["missed_ticks"], Value::Null);

        streams.truncate(3);
        sleep(SECOND).await;
        assert_eq!(rooms(world).await["streams"], 3);
    });
}
