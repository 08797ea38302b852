//! Failed commits in combination with presence, stops, deletions, jobs and topics.

use futures_util::{Stream, StreamExt as _};
use gristmill::durable::Job;
use gristmill::pubsub::Topic;
use gristmill::{ClusterContext, Kind, Turn, View};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Internals as _};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::grains::{Game, GameClient, Ledger};
use super::with_fault;
use crate::harness::{MINUTE, SECOND, eventually, inject, metrics_of, run, run_seeds};

const DURABLE: Topic<u32> = Topic::durable("durable");
const LIVE: Topic<u32> = Topic::at_most_once("live");

#[derive(Default, Clone, Serialize, Deserialize)]
struct Room {
    revision: u32,
    saved: Vec<u32>,
    #[serde(skip)]
    readers: i32,
    #[serde(skip)]
    heard: Vec<u32>,
}

#[gristmill::grain]
impl Room {
    fn open(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&DURABLE);
        turn.subscribe(&LIVE);
    }

    fn mute(&mut self, turn: &Turn<Self>) {
        turn.unsubscribe(&DURABLE);
        turn.unsubscribe(&LIVE);
    }

    fn close(&mut self, turn: &Turn<Self>) {
        self.revision += 1;
        turn.stop();
    }

    fn watch(&self, view: &View<Self>) -> impl Stream<Item = i32> {
        view.track_presence(view.me().joined(), view.me().left());
        view.changes().map(|room| room.readers)
    }

    fn joined(&mut self) {
        self.revision += 1;
        self.readers += 1;
    }

    fn left(&mut self) {
        self.revision += 1;
        self.readers -= 1;
    }

    #[call(subscriber)]
    fn hear(&mut self, number: u32) {
        self.heard.push(number);
    }

    fn announce(&mut self, turn: &Turn<Self>) {
        for number in 0..40 {
            turn.publish(&DURABLE, &number);
        }
    }

    fn note(&mut self, number: u32) {
        self.hear(number);
    }

    fn start_counting(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().count());
    }

    async fn count(job: &Job<Self>) {
        for number in 0..20 {
            job.update("count", move |room, _| room.heard.push(number)).await;
        }
    }

    fn readers(&self) -> i32 {
        self.readers
    }

    fn numbers(&self) -> Vec<u32> {
        self.saved.iter().chain(&self.heard).copied().collect()
    }

    #[call(on_deactivate)]
    fn save(&mut self) {
        self.saved.append(&mut self.heard);
    }
}

async fn open(world: &World) -> (ClusterContext, RoomClient) {
    let context = world.start(1, [Kind::of::<Room>().idle_after(10 * MINUTE)]).await;
    let room = RoomClient::new(&context, "a");
    room.open().await.unwrap();
    world.settle().await;
    (context, room)
}

#[test]
fn reader_whose_joining_was_in_doubt_leaves() {
    run(async |world| {
        let (_, room) = open(world).await;
        drop(with_fault(world, room.watch(), "joined", Action::UnacknowledgedCommit, SECOND).await);
        sleep(MINUTE).await;
        assert_eq!(room.readers().await, Ok(0));
    });
}

#[test]
fn reader_whose_leaving_was_in_doubt_leaves_once() {
    for action in [Action::UnacknowledgedCommit, Action::FailedCommit] {
        run(async |world| {
            let (_, room) = open(world).await;
            let mut stream = room.watch().await.unwrap();
            assert_eq!(stream.next().await.unwrap().unwrap(), 1);
            with_fault(world, async { drop(stream) }, "left", action, SECOND).await;
            sleep(MINUTE).await;
            assert_eq!(room.readers().await, Ok(0), "{action:?}");
        });
    }
}

#[test]
fn undone_turn_does_not_stop_a_game_whose_moves_all_commit() {
    run(async |world| {
        let context = world.start(1, [Kind::of::<Game>(), Kind::of::<Ledger>()]).await;
        let game = GameClient::new(&context, "a");
        for _ in 0..5 {
            game.play_and_report().await.unwrap();
        }
        inject(world, Action::Outage, 0, 2 * SECOND).await;
        assert!(!game.finish().await.unwrap_err().may_have_committed());

        world.await_recovery().await;
        let counted = metrics_of(world, 0).await.lost_memory_states;
        assert_eq!(game.moves().await, Ok(5), "{counted} losses were counted");
    });
}

#[test]
fn stop_in_doubt_does_not_skip_on_deactivate() {
    run(async |world| {
        let (_, room) = open(world).await;
        room.note(1).await.unwrap();
        inject(world, Action::LoseDatabase, 0, 30 * SECOND).await;
        room.close().await.unwrap_err();

        sleep(40 * SECOND).await;
        assert_eq!(room.numbers().await, Ok(vec![1]));
    });
}

#[test]
fn undone_unsubscription_and_deletion_keep_the_subscriptions() {
    run(async |world| {
        let (context, room) = open(world).await;
        LIVE.publish(&context, &1).await.unwrap();
        sleep(SECOND).await;
        inject(world, Action::Outage, 0, 2 * SECOND).await;
        room.mute().await.unwrap_err();
        room.as_ref().clone().deadline(SECOND / 2).delete().await.unwrap_err();

        world.await_recovery().await;
        for (topic, number) in [(LIVE, 2), (DURABLE, 3)] {
            topic.publish(&context, &number).await.unwrap();
            sleep(5 * SECOND).await;
        }
        assert_eq!(room.numbers().await, Ok(vec![1, 2, 3]));
    });
}

#[test]
fn updates_of_a_job_change_the_memory_once() {
    run_seeds(3, async |world| {
        let (_, room) = open(world).await;
        room.start_counting().await.unwrap();
        inject(world, Action::UnreliableCommits, 0, 10 * SECOND).await;
        eventually(world, 2 * MINUTE, "it ends", async || room.numbers().await.is_ok_and(|all| all.contains(&19)))
            .await;
        assert_eq!(room.numbers().await, Ok(Vec::from_iter(0..20)));
    });
}

#[test]
fn durable_messages_change_the_memory_once_and_in_order() {
    run_seeds(6, async |world| {
        let (_, room) = open(world).await;
        room.announce().await.unwrap();
        inject(world, Action::UnreliableCommits, 0, 10 * SECOND).await;
        eventually(world, 2 * MINUTE, "it ends", async || room.numbers().await.is_ok_and(|all| all.contains(&39)))
            .await;
        assert_eq!(room.numbers().await, Ok(Vec::from_iter(0..40)));
    });
}
