//! How a grain learns that the readers of its streams come and go.

use std::future::pending;
use std::num::NonZeroUsize;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use gristmill::{CallError, ClusterContext, Kind, View};
use gristmill_core::stream::Pull;
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Internals as _};
use prost::Message as _;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::harness::{MINUTE, SECOND, eventually, inject, owner_of, run};
use crate::hooks::has_record;

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Room {
    is_closed: bool,
    /// `+user` and `-user`.
    #[serde(skip)]
    log: Vec<String>,
}

#[derive(Debug, PartialEq, thiserror::Error, Serialize, Deserialize)]
#[error("no entry")]
pub(crate) struct NoEntry;

#[gristmill::grain]
impl Room {
    pub(crate) fn watch(&self, view: &View<Self>, user: String) -> Result<impl Stream<Item = Vec<String>>, NoEntry> {
        view.track_presence(view.me().joined(user.clone()), view.me().left(user));
        if self.is_closed { Err(NoEntry) } else { Ok(view.changes().map(|room| room.log.clone())) }
    }

    /// Each item fills a batch.
    pub(crate) fn pages(&self, view: &View<Self>, count: usize) -> impl Stream<Item = String> {
        view.track_presence(view.me().joined("ann".into()), view.me().left("ann".into()));
        stream::repeat(" ".repeat(64 * 1024)).take(count)
    }

    #[call(self_only)]
    fn joined(&mut self, user: String) -> Result<(), NoEntry> {
        self.log.push(format!("+{user}"));
        if user == "banned" { Err(NoEntry) } else { Ok(()) }
    }

    #[call(self_only)]
    fn left(&mut self, user: String) {
        self.log.push(format!("-{user}"));
    }

    pub(crate) fn close(&mut self) {
        self.is_closed = true;
    }

    async fn work(&mut self, duration: Duration) {
        sleep(duration).await;
    }

    pub(crate) fn log(&self) -> Vec<String> {
        self.log.clone()
    }
}

pub(crate) struct Setup {
    pub(crate) room: RoomClient,
    pub(crate) owner: usize,
    /// Another member, if there is one.
    pub(crate) other: usize,
}

pub(crate) async fn start(world: &World, members: usize, kind: Kind) -> Setup {
    let context = world.start(members, [kind]).await;
    let owner = owner_of(world, &context, ("room", "a")).await;
    Setup { room: RoomClient::new(&context, "a"), owner, other: (owner + 1) % members }
}

pub(crate) async fn await_log(world: &World, room: &RoomClient, limit: Duration, expected: &[&str]) {
    eventually(world, limit, &expected.join(" "), async || room.log().await.is_ok_and(|log| log == expected)).await;
}

#[test]
fn reader_joins_before_its_first_item_and_leaves_once() {
    run(async |world| {
        let Setup { room, .. } = start(world, 1, Kind::of::<Room>()).await;
        let mut stream = room.watch("bob".into()).await.unwrap();
        assert_eq!(stream.next().await.unwrap().unwrap(), ["+bob"]);
        assert_eq!(room.pages(1).await.unwrap().count().await, 1);
        await_log(world, &room, SECOND, &["+bob", "+ann", "-ann"]).await;
        drop(stream);
        await_log(world, &room, SECOND, &["+bob", "+ann", "-ann", "-bob"]).await;
        assert!(!has_record(world, "room").await);
    });
}

#[test]
fn refused_reader_neither_joins_nor_leaves() {
    run(async |world| {
        let Setup { room, .. } = start(world, 1, Kind::of::<Room>()).await;
        assert_eq!(room.watch("banned".into()).await.unwrap_err(), CallError::Refused(NoEntry));
        room.close().await.unwrap();
        assert_eq!(room.watch("ann".into()).await.unwrap_err(), CallError::Refused(NoEntry));
        room.work(SECOND).await.unwrap();
        assert!(room.log().await.unwrap().is_empty());
    });
}

#[test]
fn full_mailbox_and_cancelled_opening_lose_no_call() {
    run(async |world| {
        let Setup { room, .. } = start(world, 1, Kind::of::<Room>().mailbox(NonZeroUsize::MIN)).await;
        let stream = room.watch("ann".into()).await.unwrap();
        for _ in 0..2 {
            room.work(2 * SECOND).one_way().await.unwrap();
            sleep(SECOND / 10).await;
        }
        room.watch("bob".into()).deadline(SECOND / 2).await.unwrap_err();
        drop(stream);
        await_log(world, &room, 5 * SECOND, &["+ann", "+bob", "-ann", "-bob"]).await;
    });
}

#[test]
fn reader_that_never_pulls_leaves() {
    run(async |world| {
        let Setup { room, .. } = start(world, 1, Kind::of::<Room>()).await;
        room.as_ref().request_encoded("watch", r#"{"user":"ann"}"#.into()).await.unwrap();
        await_log(world, &room, 9 * SECOND, &["+ann", "-ann"]).await;
    });
}

#[test]
fn reader_leaves_with_its_member() {
    for (action, seconds) in [(Action::Crash, 3), (Action::Restart, 3), (Action::Stall, 9)] {
        run(async |world| {
            let Setup { room, other, .. } = start(world, 3, Kind::of::<Room>()).await;
            drop(world.spawn_on(other, async |context: ClusterContext| {
                let _stream = RoomClient::new(&context, "a").watch("ann".into()).await.unwrap();
                pending::<()>().await;
            }));
            await_log(world, &room, SECOND, &["+ann"]).await;
            sleep(SECOND / 2).await;

            inject(world, action, other, MINUTE).await;
            await_log(world, &room, seconds * SECOND, &["+ann", "-ann"]).await;
        });
    }
}

#[test]
fn stopped_reader_stays_across_a_broken_connection() {
    run(async |world| {
        let Setup { room, owner, .. } = start(world, 2, Kind::of::<Room>()).await;
        let pages = room.pages(6).await.unwrap();
        sleep(SECOND).await;
        inject(world, Action::ResetConnections, owner, Duration::ZERO).await;
        sleep(12 * SECOND).await;
        assert_eq!(room.log().await.unwrap(), ["+ann"]);
        assert_eq!(pages.map(Result::unwrap).count().await, 6);
    });
}

#[test]
fn reader_of_an_older_version_needs_no_heartbeats() {
    run(async |world| {
        let Setup { room, .. } = start(world, 1, Kind::of::<Room>()).await;
        let opened = room.as_ref().request_encoded("watch", r#"{"user":"ann"}"#.into()).await.unwrap();
        let pull = Pull::new(Pull::decode(opened.data()).unwrap().stream, 1, None);
        room.as_ref().request_encoded("+pull", pull.encode_to_vec().into()).await.unwrap();
        sleep(25 * SECOND).await;
        assert_eq!(room.log().await.unwrap(), ["+ann"]);
        await_log(world, &room, 10 * SECOND, &["+ann", "-ann"]).await;
    });
}

#[test]
fn left_never_reaches_the_next_activation() {
    run(async |world| {
        let Setup { room, .. } = start(world, 1, Kind::of::<Room>()).await;
        let stream = room.watch("ann".into()).await.unwrap();
        room.work(SECOND).one_way().await.unwrap();
        room.log().await.unwrap();
        room.as_ref().deactivate().await.unwrap();
        drop(stream);
        room.work(SECOND).await.unwrap();
        world.settle().await;
        assert!(room.log().await.unwrap().is_empty());
    });
}
