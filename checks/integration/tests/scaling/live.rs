//! Timers, streams, presence and at-most-once topics.

use std::time::Duration;

use futures_util::future::try_join_all;
use futures_util::{Stream, stream};
use gristmill::pubsub::Topic;
use gristmill::{Kind, Turn, View};
use serde::{Deserialize, Serialize};

use crate::meter::{Member, assert_linear, count_handled, until_handled};

const NEWS: Topic<u64> = Topic::at_most_once("news");

#[derive(Default, Clone, Serialize, Deserialize)]
struct Room {
    #[serde(skip)]
    last: u64,
}

#[gristmill::grain]
impl Room {
    fn note(&mut self, number: u64) {
        self.last = number;
        count_handled();
    }

    fn start_timers(&mut self, turn: &Turn<Self>, count: usize) {
        for number in 0..count as u64 {
            turn.start_timer(Duration::from_millis(100), turn.me().note(number));
        }
    }

    fn watch(&self, view: &View<Self>) -> impl Stream<Item = u64> {
        view.track_presence(view.me().note(1), view.me().note(0));
        stream::pending()
    }

    fn listen(&mut self, turn: &Turn<Self>, topics: usize) {
        for key in 0..topics {
            turn.subscribe(&NEWS.with_key(key));
        }
    }

    fn leave(&mut self, turn: &Turn<Self>) {
        turn.unsubscribe(&NEWS.with_key(0));
    }

    #[call(subscriber)]
    fn heard(&mut self, number: u64) {
        self.note(number);
    }
}

fn room(member: &Member, number: usize) -> RoomClient {
    RoomClient::new(&member.context(), number.to_string())
}

async fn subscribe_rooms(member: &Member, count: usize) {
    try_join_all((0..count).map(async |number| room(member, number).listen(1).await)).await.unwrap();
    NEWS.with_key(0).publish(&member.context(), &1).await.unwrap();
    until_handled(count).await;
}

/// The search for ticks allocates nothing, so `search_for_ticks_visits_each_message_once` checks it instead.
#[test]
fn allocations_for_timers_of_one_grain() {
    assert_linear(Kind::of::<Room>, 200, async |member, size| {
        room(member, 0).start_timers(size).await.unwrap();
        until_handled(3 * size).await;
    });
}

#[test]
fn streams_with_presence_of_one_grain() {
    assert_linear(Kind::of::<Room>, 100, async |member, size| {
        let room = room(member, 0);
        drop(try_join_all((0..size).map(async |_| room.watch().await)).await.unwrap());
        until_handled(2 * size).await;
    });
}

/// It does not check the time to remove a stream from its feed, which allocates nothing.
#[test]
fn allocations_for_streams_of_one_topic() {
    assert_linear(Kind::of::<Room>, 200, async |member, size| {
        let context = member.context();
        let topic = NEWS;
        let _streams = try_join_all((0..size).map(|_| topic.subscribe(&context))).await.unwrap();
        topic.publish(&context, &1).await.unwrap();
    });
}

#[test]
fn grains_that_subscribe_to_one_topic() {
    assert_linear(Kind::of::<Room>, 100, async |member, size| subscribe_rooms(member, size).await);
}

#[test]
fn grains_that_leave_one_topic_in_turn() {
    assert_linear(Kind::of::<Room>, 100, async |member, size| {
        subscribe_rooms(member, size).await;
        member.end_setup();
        for number in 0..size {
            room(member, number).leave().await.unwrap();
        }
    });
}

#[test]
fn subscriptions_of_one_grain() {
    assert_linear(Kind::of::<Room>, 30, async |member, size| {
        room(member, 0).listen(size).await.unwrap();
        let context = member.context();
        try_join_all((0..size).map(|key| NEWS.with_key(key).publish(&context, &1))).await.unwrap();
        until_handled(size).await;
    });
}
