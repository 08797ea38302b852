//! A message that leads to no method runs no hook, so a grain that was ended stays ended.

use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use gristmill::pubsub::Topic;
use gristmill::{ClusterContext, GrainRef, Kind, Turn};
use gristmill_core::transaction::{Due, DueCall, NewState, StateChange};
use gristmill_storage::Commit;
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Internals as _};
use prost::Message as _;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{CounterClient, Setup, Work, has_record, start};
use crate::harness::{SECOND, inject, run};

const DURABLE: Topic<u32> = Topic::durable("durable");
const LIVE: Topic<u32> = Topic::at_most_once("live");

/// The methods and hooks that have run.
type Log = Arc<Mutex<Vec<&'static str>>>;

macro_rules! session {
    ($name:ident, $($options:tt)*) => {
        #[derive(Default, Clone, Serialize, Deserialize)]
        struct $name {
            sum: u32,
        }

        #[gristmill::grain($($options)*)]
        impl $name {
            #[call(on_activate)]
            fn start(&mut self, turn: &Turn<Self>, log: &Log) {
                log.lock().unwrap().push("start");
                turn.subscribe(&DURABLE);
                turn.subscribe(&LIVE);
            }

            #[call(on_deactivate)]
            fn end(&mut self, turn: &Turn<Self>) {
                turn.unsubscribe(&DURABLE);
                turn.unsubscribe(&LIVE);
            }

            #[call(subscriber)]
            fn hear(&mut self, log: &Log, number: u32) {
                log.lock().unwrap().push("hear");
                self.sum += number;
            }

            fn open(&mut self) {}

            fn quit(&mut self, turn: &Turn<Self>) {
                turn.stop();
            }
        }
    };
}

session!(StoredSession, kind = "stored");
session!(MemorySession, kind = "memory", memory);

/// Opens three sessions of each kind, and returns an empty log.
async fn open(world: &World) -> (ClusterContext, Vec<GrainRef>, Log) {
    let log = Log::default();
    let kinds = [Kind::with::<StoredSession>(Arc::clone(&log)), Kind::with::<MemorySession>(Arc::clone(&log))];
    let context = world.start(2, kinds).await;
    let mut sessions = Vec::new();
    for name in ["a", "b", "c"] {
        StoredSessionClient::new(&context, name).open().await.unwrap();
        MemorySessionClient::new(&context, name).open().await.unwrap();
        sessions.extend(["stored", "memory"].map(|kind| context.grain((kind, name))));
    }
    world.settle().await;
    log.lock().unwrap().clear();
    (context, sessions, log)
}

fn count(log: &Log, event: &str) -> usize {
    log.lock().unwrap().iter().filter(|logged| **logged == event).count()
}

fn stays_ended(end: impl AsyncFn(&GrainRef) + Sync) {
    for topic in [DURABLE, LIVE] {
        run(async |world| {
            let (context, sessions, log) = open(world).await;
            let publish = async {
                for number in 0..20 {
                    topic.publish(&context, &number).await.unwrap();
                }
            };
            topic.publish(&context, &0).await.unwrap();
            tokio::join!(publish, join_all(sessions.iter().map(|session| end(session))));
            world.settle().await;
            assert_eq!(count(&log, "start"), 0, "{topic:?}");

            log.lock().unwrap().clear();
            topic.publish(&context, &0).await.unwrap();
            sleep(SECOND).await;
            assert!(log.lock().unwrap().is_empty(), "{topic:?}");
        });
    }
}

#[test]
fn deleted_subscriber_stays_ended() {
    stays_ended(async |session| session.delete().await.unwrap());
}

#[test]
fn deactivated_subscriber_stays_ended() {
    stays_ended(async |session| session.deactivate().await.unwrap());
}

#[test]
fn stopped_subscriber_stays_ended() {
    stays_ended(async |session| drop(session.request_encoded("quit", "{}".into()).await.unwrap()));
}

#[test]
fn message_for_a_subscriber_starts_it_and_is_handled() {
    for topic in [DURABLE, LIVE] {
        run(async |world| {
            let (context, sessions, log) = open(world).await;
            inject(world, Action::CrashAll, 0, SECOND).await;
            world.settle().await;
            topic.publish(&context, &1).await.unwrap();
            sleep(3 * SECOND).await;
            assert_eq!([count(&log, "start"), count(&log, "hear")], [sessions.len(); 2], "{topic:?}");
        });
    }
}

async fn wake_late(grain: &GrainRef) {
    for calls in [Vec::new(), vec![DueCall { time: 1, id: vec![7; 16].into() }]] {
        grain.notify_encoded("+wake", Due { calls, ..Due::default() }.encode_to_vec().into()).await.unwrap();
    }
}

#[test]
fn late_wake_runs_no_hook() {
    run(async |world| {
        let (_, sessions, log) = open(world).await;
        for session in &sessions {
            session.deactivate().await.unwrap();
            sleep(SECOND).await;
            wake_late(session).await;
        }
        sleep(SECOND).await;
        assert_eq!(count(&log, "start"), 0);
    });
}

#[test]
fn deletion_of_an_inactive_grain_runs_no_hook() {
    run(async |world| {
        let Setup { context, device, .. } = start(world, Work::CallOther, Work::Nothing).await;
        device.note("old".into()).await.unwrap();
        device.as_ref().deactivate().await.unwrap();
        device.as_ref().deactivate().await.unwrap();
        device.as_ref().delete().await.unwrap();
        world.settle().await;
        assert_eq!(CounterClient::new(&context, "calls").add(0).await, Ok(11));
        assert!(!has_record(world, "device").await);
    });
}

#[test]
fn hook_that_failed_is_not_repeated_after_a_deletion() {
    run(async |world| {
        let Setup { device, script, .. } = start(world, Work::Nothing, Work::Nothing).await;
        device.note("old".into()).await.unwrap();
        script.lock().unwrap().on_activate = Work::Fail;
        device.as_ref().deactivate().await.unwrap();
        device.note("new".into()).await.unwrap_err();
        world.spawn_on(0, async |context| context.grain(("device", "a")).delete().await).await.unwrap().unwrap();

        script.lock().unwrap().on_activate = Work::Log;
        wake_late(device.as_ref()).await;
        sleep(SECOND).await;
        assert!(!has_record(world, "device").await);
    });
}

#[test]
fn hook_that_failed_is_not_repeated_after_a_change() {
    run(async |world| {
        let Setup { device, script, .. } = start(world, Work::Nothing, Work::Nothing).await;
        device.note("old".into()).await.unwrap();
        script.lock().unwrap().on_activate = Work::Fail;
        device.as_ref().deactivate().await.unwrap();
        device.note("new".into()).await.unwrap_err();

        // As if the grain had run and ended on another member.
        let database = world.database().unwrap();
        let grain = device.as_ref().identity();
        let version = async || database.load(grain).await.unwrap().map(|record| record.version);
        let change = StateChange { grain: grain.clone(), old: version().await, new: NewState::Version(1) };
        database.commit(&Commit::new(Some(change), Vec::new())).await.unwrap();

        script.lock().unwrap().on_activate = Work::Log;
        wake_late(device.as_ref()).await;
        sleep(SECOND).await;
        assert_eq!(version().await, Some(1));
    });
}

#[test]
fn singleton_starts_on_an_owner_that_does_not_declare_it() {
    run(async |world| {
        let log = Log::default();
        let kind = || Kind::with::<MemorySession>(Arc::clone(&log));
        world.next_version([(0..8).fold(kind(), Kind::singleton)]);
        let context = world.start(3, [kind()]).await;
        inject(world, Action::Canary, 0, SECOND).await;
        world.await_recovery().await;
        sleep(3 * SECOND).await;
        DURABLE.publish(&context, &1).await.unwrap();
        sleep(SECOND).await;
        assert_eq!(count(&log, "hear"), 8);
    });
}
