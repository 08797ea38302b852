//! Publishes many messages in batches: [`Producer`].

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use gristmill_core::backoff::Backoff;
use gristmill_core::topic::live::Publication;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout_at};

use super::topic::{ErasedTopic, Topic, encode};
use crate::call::json::Value;
use crate::call::request_error::RequestError;
use crate::node::context::ClusterContext;
use crate::runtime::environment::random;
use crate::runtime::timer::deadline_in;
use crate::system::topic::live::compat;
use crate::system::topic::live::sender::{Sender, lost_with_member};
use crate::telemetry::warn_throttled;

/// The limits of a batch, which a durable topic stores as one durable call.
const MAX_MESSAGES: usize = 1_024;
const MAX_BYTES: usize = 256 * 1024;

const MAX_CAPACITY: usize = 1 << 20;

/// The backoff after the first failure of a batch, which doubles up to the maximum.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

/// Publishes messages to a [`Topic`] in batches, in the order in which they were sent.
///
/// ```
/// use gristmill::ClusterContext;
/// use gristmill::pubsub::{Producer, ProducerConfig, ProducerError, Topic};
///
/// const READINGS: Topic<f64> = Topic::durable("readings");
///
/// async fn import(context: &ClusterContext, readings: &[f64]) -> Result<(), ProducerError> {
///     let producer = Producer::new(context, &READINGS, ProducerConfig::default());
///     for reading in readings {
///         producer.send(reading).await?;
///     }
///     producer.close().await
/// }
/// ```
///
/// Its queue is in memory, and is lost with the process. If it is dropped, it still publishes what is queued.
#[doc(alias("batch", "BatchingProducer"))]
pub struct Producer<M> {
    queue: mpsc::Sender<Queued>,
    task: JoinHandle<Result<(), ProducerError>>,
    message: PhantomData<fn(M)>,
}

/// The settings of a [`Producer`]. It sends a batch as soon as that reaches one of the first three limits.
#[derive(Debug, Clone)]
#[must_use]
pub struct ProducerConfig {
    max_messages: usize,
    max_bytes: usize,
    linger: Duration,
    capacity: usize,
    on_failure: OnFailure,
}

/// What a [`Producer`] does with a batch whose call has failed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnFailure {
    /// Sends it again, with a backoff of up to 5 s, until the topic accepts it. It is published once, unless
    /// the retries outlast `idempotency_retention`. A permanent error, such as the shutdown of this node, stops the
    /// producer. For a durable topic, it keeps retrying while no member has a storage backend with transactions. An
    /// at-most-once topic may lose the batch that is in flight when its member fails.
    #[default]
    Retry,
    /// Fails its messages, and continues with the next batch.
    Skip,
    /// Fails its messages, and all later ones.
    Stop,
}

/// The error of a message that was given to a [`Producer`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProducerError {
    /// The message is invalid, or the call with its batch has failed. If that [may have
    /// run](RequestError::may_have_run), the message may be published.
    #[error(transparent)]
    Failed(#[from] RequestError),
    /// The message was not published, because an earlier batch has stopped the producer. Create a new one.
    #[error("the producer has stopped after a failed batch")]
    Stopped,
}

/// A message in the queue of a [`Producer`]. Await it to learn whether the topic has accepted it. Dropping it does not
/// cancel the message.
#[derive(Debug)]
pub struct PendingMessage {
    result: oneshot::Receiver<Result<(), RequestError>>,
    is_taken: Arc<AtomicBool>,
}

struct Queued {
    message: Bytes,
    result: oneshot::Sender<Result<(), RequestError>>,
    /// Set by whichever comes first: its batch, or its cancellation.
    is_taken: Arc<AtomicBool>,
}

impl<M: Value> Producer<M> {
    /// Starts a producer, as a task on the node's runtime.
    #[must_use]
    pub fn new(cluster: &ClusterContext, topic: &Topic<M>, config: ProducerConfig) -> Self {
        let (queue, queued) = mpsc::channel(config.capacity);
        let task = spawn(cluster, &topic.erased, config, queued);
        Self { queue, task, message: PhantomData }
    }

    /// Queues a message. It waits while the queue is full.
    ///
    /// # Errors
    /// The message is too large or has no JSON, or the producer has stopped.
    pub fn send(&self, message: &M) -> impl Future<Output = Result<PendingMessage, ProducerError>> + Send + use<'_, M> {
        let message = encode(message);
        async move {
            let (sender, result) = oneshot::channel();
            let is_taken = Arc::default();
            let queued = Queued { message: message?, result: sender, is_taken: Arc::clone(&is_taken) };
            self.queue.send(queued).await.map_err(|_| ProducerError::Stopped)?;
            Ok(PendingMessage { result, is_taken })
        }
    }

    /// Publishes what is queued without further delay, and waits for that.
    ///
    /// # Errors
    /// The error of the batch that has stopped the producer.
    pub async fn close(self) -> Result<(), ProducerError> {
        drop(self.queue);
        self.task.await.unwrap_or(Err(ProducerError::Stopped))
    }
}

impl<M> fmt::Debug for Producer<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer").finish_non_exhaustive()
    }
}

impl Default for ProducerConfig {
    fn default() -> Self {
        Self {
            max_messages: MAX_MESSAGES,
            max_bytes: MAX_BYTES,
            linger: Duration::from_millis(5),
            capacity: 4_096,
            on_failure: OnFailure::default(),
        }
    }
}

impl ProducerConfig {
    /// Sets the number of messages in a batch. It is clamped to 1 to 1,024, which is the default.
    pub fn max_messages(self, messages: usize) -> Self {
        Self { max_messages: messages.clamp(1, MAX_MESSAGES), ..self }
    }

    /// Sets the size at which a batch takes no further message. It is clamped to 256 KiB, which is the default.
    pub fn max_bytes(self, bytes: usize) -> Self {
        Self { max_bytes: bytes.min(MAX_BYTES), ..self }
    }

    /// Sets how long a batch waits for further messages. The default is 5 ms, which is not tuned by measurement.
    pub const fn linger(self, linger: Duration) -> Self {
        Self { linger, ..self }
    }

    /// Sets the number of messages that may wait behind the current batch. It is clamped to 1 to 1,048,576; the default
    /// is 4,096.
    pub fn capacity(self, messages: usize) -> Self {
        Self { capacity: messages.clamp(1, MAX_CAPACITY), ..self }
    }

    /// Sets the policy for a failed batch. The default is [`OnFailure::Retry`].
    pub const fn on_failure(self, policy: OnFailure) -> Self {
        Self { on_failure: policy, ..self }
    }
}

impl PendingMessage {
    /// Withdraws the message. Returns `false` if its batch has already been sent.
    #[must_use = "the message may be published anyway"]
    pub fn cancel(self) -> bool {
        !self.is_taken.swap(true, Ordering::Relaxed)
    }
}

impl Future for PendingMessage {
    type Output = Result<(), ProducerError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.result.poll_unpin(context).map(|result| Ok(result.map_err(|_| ProducerError::Stopped)??))
    }
}

fn spawn(
    cluster: &ClusterContext,
    topic: &ErasedTopic,
    config: ProducerConfig,
    queue: mpsc::Receiver<Queued>,
) -> JoinHandle<Result<(), ProducerError>> {
    cluster.current_node().runtime.spawn(run(cluster.clone(), topic.clone(), config, queue))
}

/// Sends one batch at a time, which keeps them in order.
async fn run(
    cluster: ClusterContext,
    topic: ErasedTopic,
    config: ProducerConfig,
    mut queue: mpsc::Receiver<Queued>,
) -> Result<(), ProducerError> {
    let mut sender = Sender::new(&cluster, &topic.name);
    while let Some(first) = queue.recv().await {
        let mut batch = fill_batch(first, &mut queue, &config).await;
        batch.retain(|queued| !queued.is_taken.swap(true, Ordering::Relaxed));
        if batch.is_empty() {
            continue;
        }

        let result = publish(&cluster, &topic, &mut sender, &batch, config.on_failure).await;
        sender.publisher.advance(batch.len());
        let stops = result.is_err() && config.on_failure != OnFailure::Skip;
        if stops {
            queue.close();
        }
        for queued in batch {
            let _ = queued.result.send(result.clone());
        }
        if stops {
            return Ok(result?);
        }
    }
    Ok(())
}

/// Adds messages to the first one until the batch reaches a limit.
async fn fill_batch(first: Queued, queue: &mut mpsc::Receiver<Queued>, config: &ProducerConfig) -> Vec<Queued> {
    let end = deadline_in(config.linger);
    let mut bytes = first.message.len();
    let mut batch = vec![first];
    while batch.len() < config.max_messages
        && bytes < config.max_bytes
        && let Ok(Some(next)) = timeout_at(end, tokio::task::unconstrained(queue.recv())).await
    {
        bytes += next.message.len();
        batch.push(next);
    }
    batch
}

async fn publish(
    cluster: &ClusterContext,
    topic: &ErasedTopic,
    sender: &mut Sender,
    batch: &[Queued],
    policy: OnFailure,
) -> Result<(), RequestError> {
    // Decided once, because neither way recognizes a duplicate from the other.
    let is_live = topic.is_live(cluster.current_node());
    let key = random();
    let mut backoff = BACKOFF.delay(0);
    loop {
        let messages = batch.iter().map(|queued| queued.message.clone()).collect();
        let result = if is_live {
            send_live(cluster, sender, messages, policy).await
        } else {
            topic.send(cluster, messages, key).await
        };
        let Err(error) = result else { return Ok(()) };
        let is_retried = policy == OnFailure::Retry && !is_permanent(&error);
        let topic = &*topic.name;
        warn_throttled!(cluster.current_node(), topic, %error, is_retried, "a producer failed to publish a batch");
        if !is_retried {
            return Err(error);
        }
        sleep(backoff).await;
        backoff = BACKOFF.after(backoff);
    }
}

async fn send_live(
    cluster: &ClusterContext,
    sender: &mut Sender,
    messages: Vec<Bytes>,
    policy: OnFailure,
) -> Result<(), RequestError> {
    let node = cluster.current_node();
    compat::resumed(&node.topics.outbox).await;
    let messages = messages.into_iter().map(|json| Publication { json, ..Publication::default() }).collect();
    let in_doubt = sender.send(messages, deadline_in(node.config.request_timeout)).await?;
    // No retry can help, and the readers are told. It is as if the topic had failed just after its answer.
    if in_doubt == 0 || policy == OnFailure::Retry { Ok(()) } else { Err(lost_with_member()) }
}

const fn is_permanent(error: &RequestError) -> bool {
    match error {
        RequestError::Rejected(error) => error.is_final(),
        _ => {
            matches!(error, RequestError::NotRunning | RequestError::InvalidIdentity(_) | RequestError::TooLarge { .. })
        }
    }
}
