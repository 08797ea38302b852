//! Streams that open themselves again.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::{Stream, StreamExt as _};
use gristmill::calls::{MetadataKey, ReplyStream};
use gristmill::hosting::IncomingCall;
use gristmill::{CallError, ClusterContext, GrainError, Kind, RequestError, View};
use gristmill_testkit::TestCluster;
use gristmill_testkit::internal::{Action, Internals as _};
use tokio::time::{sleep, timeout};

use crate::harness::{MINUTE, SECOND, eventually, inject, run, run_with, with_rejoin};
use crate::presence::{NoEntry, Room, RoomClient, Setup, await_log, start};

const TOKEN: MetadataKey<String> = MetadataKey::new("token");

type Logs = ReplyStream<Vec<String>, NoEntry>;

#[derive(Default, Clone)]
struct Relay;

#[gristmill::grain(memory)]
impl Relay {
    async fn watch(&self, view: &View<Self>) -> impl Stream<Item = Result<Vec<String>, CallError<NoEntry>>> {
        follow(&RoomClient::new(view, "a")).await
    }
}

async fn follow(room: &RoomClient) -> Logs {
    let mut logs = room.watch("ann".into()).follow().await.unwrap();
    assert_joins(&mut logs, SECOND).await;
    logs
}

async fn assert_joins(logs: &mut Logs, limit: Duration) {
    assert_eq!(timeout(limit, logs.next()).await.unwrap().unwrap().unwrap(), ["+ann"]);
}

async fn last_error(logs: Logs) -> CallError<NoEntry> {
    timeout(5 * SECOND, logs.collect::<Vec<_>>()).await.unwrap().pop().unwrap().unwrap_err()
}

#[test]
fn follower_joins_again_right_after_a_move() {
    run(async |world| {
        let Setup { room, owner, .. } = start(world, 2, Kind::of::<Room>()).await;
        let mut logs = follow(&room).await;
        inject(world, Action::Restart, owner, SECOND).await;
        assert_joins(&mut logs, SECOND / 2).await;
    });
}

#[test]
fn follower_outlasts_an_outage_and_a_crash_of_all() {
    run(async |world| {
        let Setup { room, .. } = start(world, 1, Kind::of::<Room>()).await;
        let mut logs = follow(&room).await;
        inject(world, Action::Outage, 0, 20 * SECOND).await;
        room.as_ref().deactivate().await.unwrap();
        assert_joins(&mut logs, 25 * SECOND).await;
        inject(world, Action::CrashAll, 0, 30 * SECOND).await;
        assert_joins(&mut logs, MINUTE).await;
    });
}

#[test]
fn follower_outlasts_the_rejoin_of_its_own_node() {
    for action in [Action::Stall, Action::LoseDatabase] {
        run_with(with_rejoin, async |world| {
            let Setup { room, other, .. } = start(world, 3, Kind::of::<Room>()).await;
            let id = async || world.spawn_on(other, async |context| context.id()).await.unwrap();
            let first_id = id().await;
            drop(world.spawn_on(other, async |context: ClusterContext| {
                let _logs = follow(&RoomClient::new(&context, "a")).await;
                pending::<()>().await;
            }));
            sleep(SECOND).await;

            inject(world, action, other, 25 * SECOND).await;
            world.await_recovery().await;
            assert_ne!(id().await, first_id);
            // Until the streams of its earlier instances have left.
            sleep(5 * SECOND).await;
            eventually(world, 10 * SECOND, "it is present", async || room.log().await.unwrap().len() % 2 == 1).await;
        });
    }
}

#[test]
fn follower_that_is_not_read_joins_again() {
    run(async |world| {
        let Setup { room, .. } = start(world, 1, Kind::of::<Room>()).await;
        let pages = room.pages(9).follow().await.unwrap();
        sleep(SECOND).await;
        room.as_ref().deactivate().await.unwrap();
        await_log(world, &room, 11 * SECOND, &["+ann"]).await;
        drop(pages);
        await_log(world, &room, SECOND, &["+ann", "-ann"]).await;
    });
}

#[test]
fn completion_or_a_refusal_ends_a_follower() {
    run(async |world| {
        let Setup { room, .. } = start(world, 1, Kind::of::<Room>()).await;
        let logs = follow(&room).await;
        assert_eq!(room.pages(1).follow().await.unwrap().take(2).count().await, 1);
        room.close().await.unwrap();
        room.as_ref().deactivate().await.unwrap();
        assert_eq!(last_error(logs).await, CallError::Refused(NoEntry));
    });
}

#[test]
fn follower_keeps_inherited_metadata_until_it_is_denied() {
    run(async |world| {
        let is_revoked = Arc::new(AtomicBool::new(false));
        let revoked = Arc::clone(&is_revoked);
        let check = move |call: &IncomingCall<'_>| match call.metadata(TOKEN) {
            Some(_) if !revoked.load(Ordering::SeqCst) => Ok(()),
            _ => Err(GrainError::permission_denied("no valid token")),
        };
        let context = world.start(1, [Kind::of::<Room>().intercept(check), Kind::of::<Relay>()]).await;
        let mut logs = RelayClient::new(&context, "a").watch().with(TOKEN, "t".into()).await.unwrap();
        let room = context.grain(("room", "a"));
        room.deactivate().await.unwrap();
        assert_joins(&mut logs, SECOND).await;

        is_revoked.store(true, Ordering::SeqCst);
        room.deactivate().await.unwrap();
        assert!(last_error(logs).await.to_string().contains("no valid token"));
    });
}

#[tokio::test(start_paused = true)]
async fn shutdown_of_its_own_node_ends_a_follower() {
    let mut cluster = TestCluster::builder().kind(Kind::of::<Room>()).start().await;
    let client = cluster.add_client().await;
    let logs = follow(&RoomClient::new(cluster.member(client).context(), "a")).await;
    timeout(5 * SECOND, cluster.shutdown(client)).await.unwrap().unwrap();
    assert!(matches!(last_error(logs).await, CallError::Failed(RequestError::StreamInterrupted { .. })));
}
