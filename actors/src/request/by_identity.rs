//! Sends a call with an idempotency key to the owner of its grain, without a lookup.
//!
//! The activation then finds the key in its mailbox, and reads the stored reply together with its state. The reply
//! names the activation for the PID cache. If the owner's directory cannot answer at once, as in a handover, the owner
//! refuses the call, and the sender looks the grain up as usual. Design decision 74 has the reasons.
//!
//! The call keeps the front of its [send queue](super::send_queue) until it is answered, so that a refusal does not
//! change its order. If later messages wait, it leaves as soon as it is known to be in the mailbox of an active grain.

use std::future::{poll_fn, ready};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use gristmill_core::Member;
use gristmill_core::request::{Failure, NotDeliveredReason};
use gristmill_messages::remote::not_delivered::Reason;
use gristmill_messages::{ActivationId, Payload};
use gristmill_transport::{CallError, Connection, Lane, Outcome, PendingCall, Request};
use tokio::task::unconstrained;
use tokio::time::{Instant, sleep};

use super::GrainRef;
use super::error::AttemptError;
use crate::call::Reserved;
use crate::call::by_identity::{Answer, CallByIdentity, MAX_WRAPPED_BYTES};
use crate::call::reserved::CALLS_BY_IDENTITY;
use crate::node::peers::{Endpoint, NO_ACTIVATION};
use crate::node::{Dispatched, Node, Pid, QueueKey, Unsent, not_delivered};

/// Calls by identity may wait long for a slow database. They may use only one part in this many of a connection's
/// window, so that calls to active grains still pass.
const WINDOW_DIVISOR: usize = 8;

/// The interval at which the owner is asked whether the grain is active. It doubles up to the maximum.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(1);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The result of an attempt, and the activation that has the call if that is known.
pub(super) struct Sent {
    pub(super) result: Result<Dispatched, AttemptError>,
    pub(super) activation: Option<ActivationId>,
}

/// Applies `inspect` to the owner of a grain, if that is another member which accepts calls by identity.
pub(super) fn with_owner<T>(node: &Node, grain: &GrainRef, inspect: impl FnOnce(&Member) -> T) -> Option<T> {
    if node.hosts_locally(&grain.identity.kind) {
        return None;
    }
    let accepts = |owner: &&Member| owner.id != node.me.id && owner.kinds.contains(CALLS_BY_IDENTITY);
    node.view.load().owner(&grain.identity).filter(accepts).map(inspect)
}

/// Sends the message that was taken from the front of `queue`, and returns by its deadline. Returns `None` if the
/// message has not run, and needs a lookup.
pub(super) async fn send(node: &Node, queue: &QueueKey, grain: &GrainRef, message: &Unsent) -> Option<Sent> {
    if !is_suitable(message) {
        return None;
    }
    let (endpoint, connection) = route(node, grain)?;
    let queued = connection.try_send(&wrap(grain, message), true, message.deadline, Instant::now());
    let Some(Ok(Some(mut call))) = queued else { return None };

    let active = async {
        poll_fn(|context| node.send_queues.poll_message(queue, context)).await;
        // Boxed, because most calls have no message behind them.
        Box::pin(await_activation(grain, &connection, message.deadline)).await
    };
    let sent = tokio::select! {
        biased;
        outcome = &mut call => interpret(outcome),
        // A refusal precedes the answer on the connection, but may have arrived since the call was polled.
        activation = active => match unconstrained(&mut call).now_or_never() {
            Some(outcome) => interpret(outcome),
            None => Some(Sent::dispatched(late_outcome(call), Some(activation))),
        },
    }?;
    if let Some(activation) = sent.activation {
        node.cache_pid(Arc::clone(&grain.identity), Pid::Remote { activation, endpoint });
    }
    Some(sent)
}

/// A call is suitable in its first attempt, and after it has found a stale activation. After any other failure, a
/// lookup gives the caller the cause, and the certainty that the call has not run.
fn is_suitable(Unsent { is_keyed, data, retries, .. }: &Unsent) -> bool {
    let failure = retries.retried.as_deref();
    let is_early = matches!(failure, None | Some(Failure::NotDelivered(NotDeliveredReason::NoSuchActivation, _)));
    *is_keyed && is_early && data.len() <= MAX_WRAPPED_BYTES
}

/// Returns the open connection to the owner, unless the grain is cached, or needs a [`flush`](super::flush) first.
fn route(node: &Node, grain: &GrainRef) -> Option<(Arc<Endpoint>, Arc<Connection>)> {
    let GrainRef { identity, hash, .. } = grain;
    let is_cached = node.pids.get(*hash, identity).is_some();
    let needs_flush = node.backlog.has(identity) || !node.pids.recipients(identity).is_empty();
    if is_cached || needs_flush || node.departure.fenced().is_some() || identity.validate().is_err() {
        return None;
    }
    let endpoint = with_owner(node, grain, |owner| node.peers.endpoint(owner.id, &owner.address))?;
    let connection = endpoint.connected(Lane::Data)?;
    let limit = node.peers.local().config().window / WINDOW_DIVISOR;
    (connection.pending_calls() < limit).then_some((endpoint, connection))
}

fn wrap(grain: &GrainRef, Unsent { name, data, context, .. }: &Unsent) -> Request {
    let identity = (*grain.identity).clone();
    let call = CallByIdentity { grain: Some(identity), message: name.as_str().into(), data: data.into() };
    let message = Reserved::ByIdentity.into();
    Request { target: NO_ACTIVATION, message, data: Payload::encode(&call), context: context.clone() }
}

/// Asks until the grain is active. Unlike a lookup, this follows the call on its connection, and also finds an
/// activation that is draining, which may be waiting for that call.
async fn await_activation(grain: &GrainRef, connection: &Connection, deadline: Instant) -> ActivationId {
    let data = Payload::encode(&*grain.identity);
    let mut interval = MIN_POLL_INTERVAL;
    loop {
        let message = Reserved::IsActive.into();
        let request = Request { target: NO_ACTIVATION, message, data: data.clone(), context: None };
        if let Ok(Answer::Call(_, Some(activation))) = connection.call(request, deadline).await.map(Answer::from) {
            return activation;
        }
        sleep(interval).await;
        interval = MAX_POLL_INTERVAL.min(2 * interval);
    }
}

fn interpret(outcome: Result<Outcome, CallError>) -> Option<Sent> {
    let error = match outcome.map(Answer::from).map_err(AttemptError::from) {
        // An expired call may have been part of a deadlock, which its caller must learn.
        Ok(Answer::Call(Outcome::NotDelivered { reason, .. }, _)) if reason != Reason::Expired => return None,
        Ok(Answer::Call(Outcome::UnknownOutcome { detail }, _)) => Failure::UnknownOutcome(detail).into(),
        Ok(Answer::Call(outcome, activation)) => return Some(Sent::dispatched(ready(Ok(outcome)), activation)),
        Ok(Answer::Unresolved(unresolved)) => Failure::Unresolved(unresolved).into(),
        Err(AttemptError::Retryable(Failure::NotDelivered(..)) | AttemptError::Final(_)) => return None,
        Err(error) => error,
    };
    Some(Sent { result: Err(error), activation: None })
}

/// The outcome of a call that has left its queue.
async fn late_outcome(call: PendingCall) -> Result<Outcome, CallError> {
    Ok(match Answer::from(call.await?) {
        Answer::Call(outcome, _) => outcome,
        Answer::Unresolved(_) => not_delivered(NotDeliveredReason::Stopping, ""),
    })
}

impl Sent {
    fn dispatched(
        outcome: impl Future<Output = Result<Outcome, CallError>> + Send + Sync + 'static,
        activation: Option<ActivationId>,
    ) -> Self {
        Self { result: Ok(Dispatched::ByIdentity(Box::pin(outcome))), activation }
    }
}
