//! Messages that this node cannot send yet, in one queue for each pair of sending task and grain.
//!
//! A queue exists only while a message waits, and then all later messages of that task to that grain join it. Each
//! message belongs to a future of its caller, which bounds the queue.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use gristmill_core::RequestId;
use gristmill_core::placement::demand::Trigger;
use gristmill_core::request::{Failure, Request};
use gristmill_messages::remote::RequestContext;
use gristmill_messages::{ActivationId, ClusterIdentity, Payload, TopologyHash};
use gristmill_transport::{CallError, Outcome, PendingCall, watch};
use rustc_hash::FxHashMap;
use smol_str::SmolStr;
use tokio::sync::oneshot;
use tokio::task;
use tokio::time::Instant;

use crate::call::{Answered, EarlierCommits};
use crate::node::Clock;
use crate::runtime::boxed::SyncFuture;
use crate::runtime::sync::lock;

/// A call takes a lock only if a grain of its shard has a queue.
const SHARDS: usize = 256;

/// The send queues of a node.
pub(crate) struct SendQueues {
    shards: Box<[QueueShard; SHARDS]>,
}

#[derive(Default)]
struct QueueShard {
    /// The number of queues.
    len: AtomicUsize,
    queues: Mutex<FxHashMap<QueueKey, Queue>>,
}

#[derive(Default)]
struct Queue {
    messages: BTreeMap<Position, Queued>,
    /// Set by [`SendQueues::poll_message`].
    waker: Option<Waker>,
}

/// The sending task and the grain of a queue.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct QueueKey {
    /// None in `block_on`.
    task: Option<task::Id>,
    hash: u64,
    grain: Arc<ClusterIdentity>,
}

/// The time at which the caller first tried to send, and two tiebreakers. A retry returns to its original position.
pub(crate) type Position = (Instant, Rank, RequestId);

/// Orders the messages that have begun at the same instant of a paused or coarse clock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// With the number of the call. Its task may see the failures of several calls in any order.
    Retry(u32),
    FirstAttempt,
}

/// A message in a queue.
pub(crate) struct Queued {
    pub(crate) message: Unsent,
    pub(crate) caller: oneshot::Sender<Dequeued>,
    pub(crate) hold: Option<Hold>,
}

/// Blocks a queue until the sender of `released` is dropped, or the time has come.
pub(crate) struct Hold {
    pub(crate) released: oneshot::Receiver<()>,
    pub(crate) until: Instant,
}

/// An encoded message and the options of its call.
pub(crate) struct Unsent {
    pub(crate) name: SmolStr,
    pub(crate) data: Payload,
    pub(crate) context: Option<Arc<RequestContext>>,
    pub(crate) trigger: Trigger,
    pub(crate) is_call: bool,
    /// It is a call with an idempotency key.
    pub(crate) is_keyed: bool,
    pub(crate) timeout: Duration,
    pub(crate) deadline: Instant,
    /// Commits of the calling grain that must finish first.
    pub(crate) earlier: Option<watch::Receiver<EarlierCommits>>,
    pub(crate) retries: Retries,
    /// The end of the backoff after the last failed attempt.
    pub(crate) retry_at: Option<Instant>,
}

/// The retry state of a call, with the clock of the node instance in which the call began.
#[derive(Clone)]
pub(crate) struct Retries {
    pub(crate) request: Request,
    pub(crate) clock: Clock,
    /// The topology at the last failure.
    pub(crate) topology: TopologyHash,
    /// The last failure that was retried, which a timeout would hide.
    pub(crate) retried: Option<Box<Failure>>,
}

/// The result that a caller receives when its message leaves the queue.
pub(crate) struct Dequeued {
    /// The outer error is final. The caller handles the inner one like any failed attempt.
    pub(crate) result: Result<Result<Dispatched, Failure>, crate::call::request_error::RequestError>,
    pub(crate) retries: Retries,
    /// The activation of the last attempt.
    pub(crate) tried: Option<ActivationId>,
}

/// A message that has been handed to a mailbox or a connection.
pub(crate) enum Dispatched {
    /// A one-way message.
    OneWay,
    /// A call to a grain of this node.
    Local { answer: oneshot::Receiver<Answered>, needs_timer: bool },
    /// A call to a grain of another member.
    Remote(PendingCall),
    /// The same, if it was addressed by the identity of the grain.
    ByIdentity(SyncFuture<'static, Result<Outcome, CallError>>),
}

/// The front of a queue.
#[expect(clippy::large_enum_variant, reason = "it is only returned, and nearly always ready")]
pub(crate) enum Front {
    Ready(Position, Queued),
    /// The [hold](Queued::hold) of the first message, which stays in the queue.
    Held(Hold),
}

impl QueueKey {
    /// The key for messages of the current task.
    pub(crate) fn current(hash: u64, grain: &Arc<ClusterIdentity>) -> Self {
        Self { task: task::try_id(), hash, grain: Arc::clone(grain) }
    }
}

impl Hash for QueueKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.task, self.hash).hash(state);
    }
}

impl Default for SendQueues {
    fn default() -> Self {
        Self { shards: Box::new(std::array::from_fn(|_| QueueShard::default())) }
    }
}

impl SendQueues {
    /// Whether earlier messages of the current task to this grain are unsent.
    #[inline]
    pub(crate) fn has(&self, hash: u64, grain: &Arc<ClusterIdentity>) -> bool {
        let shard = self.shard(hash);
        shard.len.load(Ordering::Acquire) > 0 && shard.has(hash, grain)
    }

    /// Adds a message. Returns true if the queue is new, in which case the caller has to start its task.
    pub(crate) fn push(&self, key: &QueueKey, position: Position, message: Queued) -> bool {
        let shard = self.shard(key.hash);
        let mut queues = lock(&shard.queues);
        let before = queues.len();
        let queue = queues.entry(key.clone()).or_default();
        queue.messages.insert(position, message);
        if let Some(waker) = queue.waker.take() {
            waker.wake();
        }
        shard.len.store(queues.len(), Ordering::Release);
        queues.len() > before
    }

    /// Lets the task of a queue wait until that has a message.
    pub(crate) fn poll_message(&self, key: &QueueKey, context: &Context<'_>) -> Poll<()> {
        match lock(&self.shard(key.hash).queues).get_mut(key) {
            Some(Queue { messages, waker }) if messages.is_empty() => {
                *waker = Some(context.waker().clone());
                Poll::Pending
            }
            _ => Poll::Ready(()),
        }
    }

    /// Takes the first message, or removes the queue if it is empty.
    pub(crate) fn pop(&self, key: &QueueKey) -> Option<Front> {
        let shard = self.shard(key.hash);
        let mut queues = lock(&shard.queues);
        let Some(mut first) = queues.get_mut(key)?.messages.first_entry() else {
            queues.remove(key);
            shard.len.store(queues.len(), Ordering::Release);
            return None;
        };
        Some(match first.get_mut().hold.take() {
            Some(hold) => Front::Held(hold),
            None => Front::Ready(*first.key(), first.remove()),
        })
    }

    /// Changes the messages of a queue under its lock.
    pub(crate) fn update<T>(
        &self,
        key: &QueueKey,
        change: impl FnOnce(&mut BTreeMap<Position, Queued>) -> T,
    ) -> Option<T> {
        lock(&self.shard(key.hash).queues).get_mut(key).map(|queue| change(&mut queue.messages))
    }

    /// Removes a queue, and returns its messages.
    pub(crate) fn remove(&self, key: &QueueKey) -> Vec<Queued> {
        let shard = self.shard(key.hash);
        let mut queues = lock(&shard.queues);
        let queue = queues.remove(key).unwrap_or_default();
        shard.len.store(queues.len(), Ordering::Release);
        queue.messages.into_values().collect()
    }

    #[inline]
    #[expect(clippy::indexing_slicing, reason = "the index is below the length")]
    fn shard(&self, hash: u64) -> &QueueShard {
        &self.shards[(hash % SHARDS as u64) as usize]
    }
}

impl QueueShard {
    #[cold]
    fn has(&self, hash: u64, grain: &Arc<ClusterIdentity>) -> bool {
        lock(&self.queues).contains_key(&QueueKey::current(hash, grain))
    }
}
