use std::time::Duration;

use tokio::task::{JoinSet, yield_now};
use tokio::time::timeout;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn receivers_wake_in_the_order_in_which_they_waited() {
    let sender = Sender::new(());
    let mut tasks = JoinSet::new();
    for number in 0..50 {
        let mut receiver = sender.subscribe();
        tasks.spawn(async move {
            receiver.changed().await.unwrap();
            number
        });
        yield_now().await;
    }
    sender.send_replace(());
    assert_eq!(tasks.join_all().await, Vec::from_iter(0..50));
}

#[tokio::test(start_paused = true)]
async fn seen_or_unmodified_value_is_no_change() {
    let sender = Sender::new(0);
    sender.send_replace(1);
    let mut receiver = sender.subscribe();
    sender.send_if_modified(|_| false);
    timeout(TIMEOUT, receiver.changed()).await.unwrap_err();

    sender.send_replace(2);
    assert_eq!(*receiver.borrow_and_update(), 2);
    timeout(TIMEOUT, receiver.changed()).await.unwrap_err();
}

#[tokio::test]
async fn last_value_outlives_the_sender() {
    let sender = Sender::new(0);
    let mut receiver = sender.subscribe();
    sender.send_replace(1);
    drop(sender);
    assert_eq!(receiver.changed().await, Ok(()));
    assert_eq!(receiver.changed().await, Err(Closed));
    assert_eq!(*receiver.wait_for(|value| *value == 1).await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn each_side_notices_that_the_other_is_dropped() {
    let sender = Sender::new(false);
    drop(sender.subscribe());
    assert!(sender.is_closed());

    let mut receiver = sender.subscribe();
    assert!(!sender.is_closed());
    let waiting = tokio::spawn(async move { receiver.wait_for(|value| *value).await.map(drop) });
    yield_now().await;
    drop(sender);
    assert_eq!(timeout(TIMEOUT, waiting).await.unwrap().unwrap(), Err(Closed));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_change_is_missed_between_threads() {
    let ping = Sender::new(0);
    let pong = Sender::new(0);
    let mut pings = ping.subscribe();
    let mut pongs = pong.subscribe();
    tokio::spawn(async move {
        while pings.changed().await.is_ok() {
            pong.send_replace(*pings.borrow_and_update());
        }
    });
    for round in 1..5_000 {
        ping.send_replace(round);
        drop(timeout(TIMEOUT, pongs.wait_for(|value| *value == round)).await.unwrap().unwrap());
    }
}
