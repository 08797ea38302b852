//! Write-behind, hooks, timers, presence and live topics, in virtual time.

use std::sync::Arc;

use gristmill::hosting::DeactivationReason;
use gristmill::pubsub::ReceiveError;
use gristmill::storage::{MemoryStorage, StorageError};
use gristmill::{ClusterActor, ClusterConfig, MemoryNetwork, Shutdown, ShutdownError, Timing};
use gristmill_testkit::TestCluster;
use tokio::time::sleep;

use super::van::*;
use crate::becomes;

#[tokio::test(start_paused = true)]
async fn write_behind_is_stored_within_five_seconds() {
    let (cluster, van) = start(Log::default().kind()).await;
    assert_eq!(van.advance().await, Ok(1));
    assert_eq!(van.position().await, Ok(1));
    assert_eq!(stored_position(cluster.storage()).await, 0);
    sleep(5 * SECOND).await;
    assert_eq!(stored_position(cluster.storage()).await, 1);
}

#[tokio::test(start_paused = true)]
async fn changes_keys_and_shutdowns_store_the_unsaved_state() {
    let (mut cluster, van) = start(Log::default().kind().write_behind_delay(3_600 * SECOND)).await;
    van.advance().await.unwrap();
    sleep(6 * SECOND).await;
    assert_eq!(stored_position(cluster.storage()).await, 0);
    van.deliver().await.unwrap();
    assert_eq!(stored_position(cluster.storage()).await, 11);
    van.advance().once("key").await.unwrap();
    assert_eq!(stored_position(cluster.storage()).await, 12);
    van.advance().await.unwrap();
    cluster.shutdown(0).await.unwrap();
    assert_eq!(stored_position(cluster.storage()).await, 13);
}

#[tokio::test(start_paused = true)]
async fn live_grain_and_topic_continue_in_an_outage() {
    let (mut cluster, van) = start(Log::default().kind()).await;
    let mut positions = POSITIONS.subscribe(cluster.member(0).context()).await.unwrap();
    van.position().await.unwrap();
    cluster.storage().before(|_| async { Err(StorageError::Unavailable("down".into())) });
    for position in 1..=3 {
        assert_eq!(van.advance().await, Ok(position));
        assert_eq!(positions.receive().await, Some(Ok(position)));
        sleep(4 * SECOND).await;
    }
    assert_eq!(positions.missed(), 0);
    assert!(matches!(cluster.shutdown(0).await, Err(ShutdownError::UnsavedState { grains: 1 })));
}

#[tokio::test(start_paused = true)]
async fn crash_of_a_publisher_is_reported_as_a_gap() {
    let mut cluster = TestCluster::builder().members(3).timing(Timing::lan()).start().await;
    let mut positions = POSITIONS.subscribe(cluster.member(0).context()).await.unwrap();
    POSITIONS.publish(cluster.member(2).context(), &1).await.unwrap();
    assert_eq!(positions.receive().await, Some(Ok(1)));
    cluster.crash(2).await;
    let received = tokio::time::timeout(60 * SECOND, positions.receive()).await.unwrap();
    assert!(matches!(received, Some(Err(ReceiveError::Missed(1..)))), "{received:?}");
    assert!(positions.missed() > 0);
}

#[tokio::test(start_paused = true)]
async fn timer_ticks_from_a_successful_change_until_it_is_stopped() {
    let (cluster, van) = start(Log::default().kind()).await;
    van.drive(true).await.unwrap_err();
    sleep(2 * SECOND).await;
    van.drive(false).await.unwrap();
    sleep(3 * SECOND + SECOND / 2).await;
    van.park().await.unwrap();
    sleep(2 * SECOND).await;
    assert_eq!(van.position().await, Ok(3));

    let turn = cluster.member(0).turn_for::<Van>("other").await;
    Van::default().drive(&turn, false).unwrap();
    assert_eq!(turn.timer_period(turn.me().advance()), Some(SECOND));
}

#[tokio::test(start_paused = true)]
async fn timer_does_not_keep_its_grain_active() {
    let log = Log::default();
    let (_cluster, van) = start(log.kind().idle_after(3 * SECOND)).await;
    van.drive(false).await.unwrap();
    becomes(async || log.reasons.lock().unwrap().clone(), [DeactivationReason::Idle]).await;
}

#[tokio::test(start_paused = true)]
async fn presence_counts_streams_and_a_follower_joins_again() {
    let (cluster, van) = start(Log::default().kind()).await;
    let mut follower = van.viewers().follow().await.unwrap();
    let mut sees = async |viewers| {
        let skip_others = async { while follower.next().await.unwrap().unwrap() != viewers {} };
        tokio::time::timeout(60 * SECOND, skip_others).await.unwrap();
    };
    let second = van.viewers().await.unwrap();
    sees(2).await;
    drop(second);
    sees(1).await;
    let _interrupted = van.viewers().await.unwrap();
    sees(2).await;
    cluster.member(0).context().grain(("van", "van")).deactivate().await.unwrap();
    sees(1).await;
}

#[tokio::test(start_paused = true)]
async fn on_stop_makes_the_stop_of_ractor_graceful() {
    let log = Log::default();
    let storage = MemoryStorage::new();
    let config = ClusterConfig::builder("fleet").network(Arc::new(MemoryNetwork::new().host("localhost")));
    let config = config.listen("localhost:1").storage(storage.clone()).kind(log.kind());
    let config = config.on_stop(Shutdown::graceful(10 * SECOND)).build().unwrap();
    let (cluster, context) = ClusterActor::start_member(config).await.unwrap();
    VanClient::new(&context, "van").advance().await.unwrap();
    cluster.actor().stop_and_wait(None, None).await.unwrap();
    assert_eq!(stored_position(&storage).await, 1);
    assert_eq!(log.reasons.lock().unwrap().len(), 1);
}
