//! Sends the messages of a [send queue](crate::node::SendQueues) in order.
//!
//! A message is queued if it has to wait for anything: commits of the calling grain, a lookup, a [`flush`], a
//! connection, capacity in a connection or a mailbox, or an earlier message of its task. If each future waited
//! independently, messages would be sent in whatever order their futures were polled.
//!
//! A task of the node serves the queue, so a future that is no longer polled does not block later messages. That task
//! also retries failed lookups and connection attempts, so that messages keep their positions during the backoff.
//!
//! # Limits
//! The order holds until a message is sent. After that:
//!
//! - A call that is refused and retried may be overtaken, and so may one that the transport splits into parts of
//!   64 KiB.
//! - In a burst to an activation that has already ended, one-way messages may overtake the calls. The calls stay in
//!   order, unless the node learns of the deactivation from another source meanwhile, or the task stalls for 100 ms.
//! - Relayed calls in flight may be overtaken when the link heals or the relay changes.

use std::sync::Arc;
use std::time::Duration;

use gristmill_core::placement::demand::Trigger;
use gristmill_core::request::Failure;
use gristmill_messages::{ActivationId, Payload};
use gristmill_transport::{Lane, Request, Target, watch};
use tokio::sync::oneshot;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout_at};

use super::attempt::Attempts;
use super::error::{AttemptError, is_full_mailbox, unreachable_failure};
use super::message::{Encoded, Expect};
use super::resolve::Lookup;
use super::{GrainRef, RequestError, by_identity, flush, stored};
use crate::call::by_identity::MAX_WRAPPED_BYTES;
use crate::call::metadata::{Values, with_timeout};
use crate::call::reserved::{DRAINED, METADATA};
use crate::call::{EarlierCommits, Reserved, Running};
use crate::node::{Dequeued, Dispatched, Front, Hold, Node, Pid, Position, QueueKey, Queued, Rank, Retries, Unsent};

/// A call carries its whole timeout after it has waited for more than this fraction of it.
const LONG_WAIT_DIVISOR: u32 = 10;

/// The longest time for which a retry blocks its queue if its future is not polled again.
const HOLD_TIMEOUT: Duration = Duration::from_millis(100);

/// The wait for a mailbox that the queue itself has just filled. A backoff would limit the throughput of a burst.
const REFILL_INTERVAL: Duration = Duration::from_millis(1);

/// The caller's handle to a queued message. Dropping it cancels the message.
pub(super) struct Ticket {
    node: Arc<Node>,
    key: QueueKey,
    position: Position,
    deadline: Instant,
    dequeued: oneshot::Receiver<Dequeued>,
    hold: Option<oneshot::Sender<()>>,
}

/// The reason for which a message is queued.
pub(super) enum QueueReason {
    /// The message is behind another one, or its destination is full.
    Blocked,
    /// The grain is not in the PID cache, but the message may be sent [`by_identity`].
    ByIdentity,
    /// The calling grain has commits in flight.
    Commits(watch::Receiver<EarlierCommits>),
    /// The grain is not in the PID cache.
    Lookup(Lookup),
    /// An earlier attempt has failed.
    Retry(Retries),
}

impl Attempts<'_> {
    /// Adds the message to the queue of the current task. `begun` is the time of the first attempt.
    pub(super) fn enqueue(&self, reason: QueueReason, begun: Instant) -> Ticket {
        let grain = self.grain;
        let node = grain.cluster.current_node();
        let mut earlier = None;
        let mut lookup = None;
        let mut retries = None;
        match reason {
            QueueReason::Blocked | QueueReason::ByIdentity => {}
            QueueReason::Commits(commits) => earlier = Some(commits),
            QueueReason::Lookup(begun) => lookup = Some(begun),
            QueueReason::Retry(so_far) => retries = Some(so_far),
        }

        let rank = if retries.is_some() { Rank::Retry(self.number) } else { Rank::FirstAttempt };
        let (hold, released) = retries.is_some().then(oneshot::channel).unzip();
        let message = Unsent {
            name: self.name(),
            data: self.encode(),
            context: self.context.clone(),
            trigger: self.message.trigger(),
            is_call: matches!(self.expect, Expect::Reply),
            is_keyed: self.is_keyed(),
            timeout: self.timeout,
            deadline: self.deadline,
            earlier,
            retries: retries.unwrap_or_else(|| self.retries()),
            retry_at: None,
        };
        let (caller, dequeued) = oneshot::channel();
        let queued = Queued {
            message,
            caller,
            hold: released.map(|released| Hold { released, until: Instant::now() + HOLD_TIMEOUT }),
        };

        let key = QueueKey::current(grain.hash, &grain.identity);
        let position = (begun, rank, node.request_id());
        if node.send_queues.push(&key, position, queued) {
            let sender = QueueSender::new(Arc::clone(node), key.clone(), grain.without_options(), lookup);
            node.runtime.spawn(Running::on_behalf_of(Running::sender(), sender.run()));
        }
        Ticket { node: Arc::clone(node), key, position, deadline: self.deadline, dequeued, hold }
    }
}

impl Ticket {
    /// Waits until the message has left the queue. None if the runtime of the node has shut down.
    pub(super) async fn wait(&mut self) -> Option<Dequeued> {
        if let Some(_hold) = self.hold.take() {
            // An activation that has ended rejects the calls of a burst in order, but their task may see a later
            // rejection first. The hold lasts for one complete pass of the task over its futures, in which the earlier
            // calls join the queue. That takes two yields, since `join!` starts each pass at another future.
            yield_now().await;
            yield_now().await;
        }
        if let Ok(dequeued) = timeout_at(self.deadline, &mut self.dequeued).await {
            return dequeued.ok();
        }
        match self.withdraw() {
            Some(Queued { message, .. }) => {
                Some(Dequeued { result: Ok(Err(EXPIRED)), retries: message.retries, tried: None })
            }
            // Only the task of the queue knows whether the message was sent. It observes the same deadline.
            None => (&mut self.dequeued).await.ok(),
        }
    }

    fn withdraw(&self) -> Option<Queued> {
        self.node.send_queues.update(&self.key, |queue| queue.remove(&self.position))?
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if !self.dequeued.is_terminated() {
            self.withdraw();
        }
    }
}

const EXPIRED: Failure = Failure::DeadlinePassed { sent: false };

/// The task of one queue.
struct QueueSender {
    /// The node instance that owns the queue. After a rejoin, `grain` refers to the next one.
    node: Arc<Node>,
    /// None once the queue has been removed.
    key: Option<QueueKey>,
    grain: GrainRef,
    /// The lookup in flight. It outlives a message that is cancelled or expires.
    lookup: Option<Lookup>,
    /// Set after a failure. A change of the topology ends the backoff early.
    backoff: Option<watch::Receiver<()>>,
    /// The activation of the last attempt.
    tried: Option<ActivationId>,
    /// Whether a message was sent since the last failure.
    has_sent: bool,
    /// Whether no message has been attempted yet.
    is_first: bool,
}

impl QueueSender {
    const fn new(node: Arc<Node>, key: QueueKey, grain: GrainRef, lookup: Option<Lookup>) -> Self {
        Self { node, key: Some(key), grain, lookup, backoff: None, tried: None, has_sent: false, is_first: true }
    }

    async fn run(mut self) {
        while let Some(front) = self.key.as_ref().and_then(|key| self.node.send_queues.pop(key)) {
            match front {
                Front::Held(Hold { released, until }) => drop(timeout_at(until, released).await),
                Front::Ready(position, queued) => self.serve(position, queued).await,
            }
        }
        self.key = None;
    }

    async fn serve(&mut self, position: Position, mut queued: Queued) {
        let Unsent { deadline, is_call, .. } = queued.message;
        let sent = tokio::select! {
            biased;
            () = queued.caller.closed() => return,
            sent = self.attempt(&queued.message) => sent,
        };
        let result = match sent {
            Ok(begun) => Ok(Ok(begun)),
            Err(AttemptError::Final(error)) => Err(error),
            // A call to a full mailbox leaves the queue, so that an overloaded grain sheds calls without delay.
            Err(AttemptError::Retryable(failure))
                if deadline <= Instant::now() || (is_call && is_full_mailbox(&failure)) =>
            {
                Ok(Err(failure))
            }
            Err(AttemptError::Retryable(failure)) => {
                self.retry(position, queued, &failure);
                return;
            }
        };
        self.finish(queued, result);
    }

    async fn attempt(&mut self, message: &Unsent) -> Result<Dispatched, AttemptError> {
        self.tried = None;
        in_time(message, self.await_turn(message)).await?;
        // The later calls of a burst share one lookup.
        if std::mem::take(&mut self.is_first)
            && self.lookup.is_none()
            && let Some(key) = &self.key
            && let Some(sent) = by_identity::send(&self.node, key, &self.grain, message).await
        {
            self.tried = sent.activation;
            return sent.result;
        }
        in_time(message, self.send(message)).await
    }

    /// Waits for the commits of the calling grain, and for the end of a backoff.
    async fn await_turn(&mut self, message: &Unsent) -> Result<(), AttemptError> {
        if let Some(earlier) = &message.earlier {
            stored(earlier.clone()).await.map_err(AttemptError::Final)?;
        }
        if let (Some(view), Some(retry_at)) = (&mut self.backoff, message.retry_at) {
            drop(timeout_at(retry_at, view.changed()).await);
            self.backoff = None;
        }
        Ok(())
    }

    async fn send(&mut self, message: &Unsent) -> Result<Dispatched, AttemptError> {
        let pid = self.locate(message).await?;
        self.tried = Some(pid.activation());
        flush::before_sending(&self.grain, &pid).await;

        let mut sent = self.send_to(&pid, message).await;
        if self.has_sent
            && !message.is_call
            && matches!(&sent, Err(AttemptError::Retryable(why)) if is_full_mailbox(why))
        {
            sleep(REFILL_INTERVAL).await;
            sent = self.send_to(&pid, message).await;
        }
        self.has_sent = sent.is_ok();
        sent
    }

    async fn locate(&mut self, message: &Unsent) -> Result<Pid, AttemptError> {
        let GrainRef { cluster, hash, identity, .. } = &self.grain;
        if self.lookup.is_none()
            && let Some(cached) = cluster.current_node().pids.get(*hash, identity)
        {
            return Ok(cached.pid.clone());
        }
        let look_up =
            || self.grain.look_up(Expect::of(message), message.trigger, Some((message.deadline, message.timeout)));
        let pid = self.lookup.get_or_insert_with(look_up).await;
        self.lookup = None;
        pid
    }

    async fn send_to(&mut self, pid: &Pid, message: &Unsent) -> Result<Dispatched, AttemptError> {
        let name = message.name.clone();
        let data = message.data.clone();
        let deadline = message.deadline;
        let (endpoint, target) = match pid {
            Pid::Local { handle, .. } => {
                return self.attempts(message, &Encoded(name, data)).send_here(&**handle, Instant::now());
            }
            Pid::Remote { endpoint, activation } => (endpoint, Target::Activation(*activation)),
        };
        let mut request = Request { target, message: name, data, context: message.context.clone() };
        if message.is_call {
            if let Some(data) = with_whole_timeout(self.grain.cluster.current_node(), message) {
                request.message = Reserved::WithMetadata.into();
                request.data = data;
            }
            let route = self.grain.cluster.current_node().peers.route(endpoint, Lane::Data, request, deadline);
            let (connection, request) = route.await.map_err(unreachable_failure)?;
            return Ok(Dispatched::Remote(connection.begin_call(&request, deadline).await?));
        }
        let connection = endpoint.connection(Lane::Data, deadline).await.map_err(unreachable_failure)?;
        connection.tell(request, self.grain.name(), deadline).await?;
        self.grain.cluster.current_node().pids.add_recipient(self.grain.hash, &self.grain.identity, pid);
        Ok(Dispatched::OneWay)
    }

    /// Returns a message to the queue, and applies its failure to all messages that would have failed in the same way.
    fn retry(&mut self, position: Position, queued: Queued, failure: &Failure) {
        self.backoff = Some(self.node.view.changes());
        let Some(key) = &self.key else { return };
        let given_up = self.node.send_queues.update(key, |queue| {
            // Decided under the lock, so that no message returns after its caller has tried to withdraw it.
            queue.insert(position, queued);
            // The mailbox may have capacity again by the time the next message is sent.
            let is_shared = has_not_run(failure) && !is_full_mailbox(failure);
            let last = if is_shared { queue.keys().next_back().copied() } else { Some(position) };
            let mut errors = Vec::new();
            for (position, Queued { message, .. }) in queue.range_mut(position..=last.unwrap_or(position)) {
                let encoded = Encoded(message.name.clone(), message.data.clone());
                match self.attempts(message, &encoded).backoff(&mut message.retries, failure.clone().into()) {
                    Ok(after) => message.retry_at = (!after.is_zero()).then(|| Instant::now() + after),
                    Err(error) => errors.push((*position, error)),
                }
            }
            errors.into_iter().filter_map(|(at, error)| Some((queue.remove(&at)?, error))).collect::<Vec<_>>()
        });
        for (queued, error) in given_up.into_iter().flatten() {
            self.finish(queued, Err(error));
        }
    }

    fn finish(&self, queued: Queued, result: Result<Result<Dispatched, Failure>, RequestError>) {
        // If the caller has stopped waiting, dropping the result cancels the call.
        drop(queued.caller.send(Dequeued { result, retries: queued.message.retries, tried: self.tried }));
    }

    fn attempts<'a>(&'a self, message: &Unsent, encoded: &'a Encoded) -> Attempts<'a> {
        Attempts {
            grain: &self.grain,
            message: encoded,
            expect: Expect::of(message),
            context: message.context.clone(),
            // The message is already wrapped.
            metadata: Values::default(),
            // Only used to create `Retries` and a position, which a queued message already has.
            number: 0,
            idempotent: false,
            timeout: message.timeout,
            deadline: message.deadline,
            tried: self.tried,
        }
    }
}

/// Runs a step that precedes the sending of a message, unless its deadline passes.
async fn in_time<T>(message: &Unsent, step: impl Future<Output = Result<T, AttemptError>>) -> Result<T, AttemptError> {
    if message.deadline <= Instant::now() {
        return Err(EXPIRED.into());
    }
    timeout_at(message.deadline, step).await.unwrap_or(Err(EXPIRED.into()))
}

/// Wraps the call of a method that has waited long, for `Admission::uses_whole_timeouts` of its receiver.
fn with_whole_timeout(node: &Node, Unsent { name, data, trigger, timeout, deadline, .. }: &Unsent) -> Option<Payload> {
    let waited = timeout.saturating_sub(*deadline - Instant::now());
    if waited <= *timeout / LONG_WAIT_DIVISOR || *trigger != Trigger::Call || data.len() > MAX_WRAPPED_BYTES {
        return None;
    }
    // Up to version 0.1.5, the receiver also wraps the calls that the method makes. So all members must accept that.
    let view = node.view.load();
    let mut members = view.topology().members().iter().chain(view.topology().leaving());
    let is_accepted = members.all(|member| member.kinds.contains(METADATA) || member.kinds.contains(DRAINED));
    is_accepted.then(|| with_timeout(name, data, *timeout))?
}

const fn has_not_run(failure: &Failure) -> bool {
    matches!(failure, Failure::NotDelivered(..) | Failure::Unresolved(_))
}

impl Drop for QueueSender {
    /// Fails the remaining messages if the runtime drops the task.
    fn drop(&mut self) {
        if let Some(key) = &self.key {
            for queued in self.node.send_queues.remove(key) {
                self.finish(queued, Err(RequestError::NotRunning));
            }
        }
    }
}
