//! The batching producer.

use std::sync::OnceLock;

use futures_util::FutureExt as _;
use gristmill::pubsub::{OnFailure, PendingMessage, Producer, ProducerConfig, ProducerError};
use tokio::time::timeout;

use super::*;

/// Only a full batch is sent.
fn patient() -> ProducerConfig {
    ProducerConfig::default().linger(1_000_000 * SECOND)
}

async fn is_published(message: &mut PendingMessage) -> bool {
    timeout(5 * SECOND, message).await.is_ok_and(|result| result.is_ok())
}

// proves PS-2
#[tokio::test(start_paused = true)]
async fn batch_is_sent_by_count_by_size_and_by_time() {
    let (cluster, _) = start(1).await;
    let context = cluster.member(0).context();
    let reader = follower(context, "reader", true).await;
    for (config, first) in [(patient().max_messages(3), 10), (patient().max_bytes(6), 13)] {
        let producer = Producer::new(context, &NEWS, config);
        let mut pending = producer.send(&first).await.unwrap();
        producer.send(&(first + 1)).await.unwrap();
        assert!(!is_published(&mut pending).await);
        producer.send(&(first + 2)).await.unwrap();
        assert!(is_published(&mut pending).await);
    }
    let producer = Producer::new(context, &NEWS, patient().linger(7 * SECOND));
    let mut pending = producer.send(&16).await.unwrap();
    assert_eq!([is_published(&mut pending).await, is_published(&mut pending).await], [false, true]);

    let producer = Producer::new(context, &NEWS, patient());
    for number in 17..1_100 {
        producer.send(&number).await.unwrap();
    }
    timeout(5 * SECOND, producer.close()).await.unwrap().unwrap();
    has(&reader, 10..1_100).await;
}

// proves PS-2
#[tokio::test(start_paused = true)]
async fn queue_is_bounded_and_a_message_can_be_cancelled() {
    let (cluster, _) = start(1).await;
    let context = cluster.member(0).context();
    let reader = follower(context, "reader", true).await;
    cluster.storage().before(async |_| sleep(SECOND / 10).map(Ok).await);
    let producer = Producer::new(context, &NEWS, patient().max_messages(1).capacity(2));
    let sent = producer.send(&1).await.unwrap();
    let queued = producer.send(&2).await.unwrap();
    let last = producer.send(&3).await.unwrap();
    assert!(producer.send(&4).now_or_never().is_none(), "the queue is full");
    assert_eq!([sent.cancel(), queued.cancel()], [false, true]);
    last.await.unwrap();
    has(&reader, [1, 3]).await;
}

/// Fails the next batch for longer than the deadline of a call. If it is stored, the producer cannot learn that.
fn fail_next_batch(cluster: &TestCluster, is_stored: bool) {
    let key_of = |operation: &StorageOperation| match operation {
        StorageOperation::Commit(commit) => commit.rows.iter().map(|row| row.0.clone()).find(|key| key[0] == b'A'),
        _ => None,
    };
    let injected = |fails| async move { if fails { Err(StorageError::Failed("injected".into())) } else { Ok(()) } };
    let first = Arc::new(OnceLock::new());
    let end = Instant::now() + 12 * SECOND;
    if is_stored {
        let stored = Arc::clone(&first);
        cluster
            .storage()
            .after(move |operation| injected(key_of(&operation).is_some_and(|key| stored.set(key).is_ok())));
        cluster.storage().before(move |_| injected(first.get().is_some() && Instant::now() < end));
    } else {
        let is_first = move |key: bytes::Bytes| *first.get_or_init(|| key.clone()) == key;
        cluster.storage().before(move |operation| injected(key_of(&operation).is_some_and(&is_first)));
    }
}

// proves PS-2
#[tokio::test(start_paused = true)]
async fn failed_batch_is_retried_skipped_or_stops_the_producer() {
    for policy in [OnFailure::Retry, OnFailure::Skip, OnFailure::Stop] {
        let (cluster, _) = start(1).await;
        let context = cluster.member(0).context();
        let reader = follower(context, "reader", true).await;
        NEWS.publish(context, &0).await.unwrap();
        has(&reader, [0]).await;
        fail_next_batch(&cluster, policy == OnFailure::Retry);
        let producer = Producer::new(context, &NEWS, patient().max_messages(1).on_failure(policy));
        let first = producer.send(&1).await.unwrap();
        let second = producer.send(&2).await.unwrap();
        let first = first.await;
        let second = second.await;
        let third = producer.send(&3).await.map(drop);
        assert_eq!(matches!(first, Err(ProducerError::Failed(_))), policy != OnFailure::Retry, "{first:?}");
        let later = if policy == OnFailure::Stop { Err(ProducerError::Stopped) } else { Ok(()) };
        assert_eq!((&second, &third), (&later, &later));
        assert_eq!(producer.close().await, if policy == OnFailure::Stop { first } else { Ok(()) });
        NEWS.publish(context, &4).await.unwrap();
        match policy {
            OnFailure::Retry => has(&reader, [0, 1, 2, 3, 4]).await,
            OnFailure::Skip => has(&reader, [0, 2, 3, 4]).await,
            _ => has(&reader, [0, 4]).await,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn retrying_ends_with_the_node() {
    let (mut cluster, _) = start(1).await;
    let producer = Producer::new(cluster.member(0).context(), &NEWS, ProducerConfig::default());
    cluster.shutdown(0).await.unwrap();
    assert_eq!(producer.send(&1).await.unwrap().await, Err(RequestError::NotRunning.into()));
}
