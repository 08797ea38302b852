//! Sends a call with an idempotency key to the owner of its grain, without a lookup.
//!
//! The activation then finds the key in its mailbox, and reads the stored reply together with its state. The reply
//! names the activation for the PID cache. If the owner's directory cannot answer at once, as in a handover, the owner
//! refuses the call, and the sender looks the grain up as usual. Design decision 74 has the reasons.
//!
//! The call keeps the front of its [send queue](super::send_queue) until it is answered, so that a refusal does not
//! change its order. If later messages wait, it leaves as soon as it is known to be in the mailbox of an active grain.

use std::future::{pending, poll_fn, ready};
use std::sync::Arc;

use gristmill_core::request::{Failure, NotDeliveredReason};
use gristmill_messages::remote::not_delivered::Reason;
use gristmill_messages::{ActivationId, Payload};
use gristmill_transport::{CallError, Connection, Lane, Outcome, PendingCall, Request};
use smol_str::SmolStr;
use tokio::time::Instant;

use super::GrainRef;
use super::error::AttemptError;
use super::message::Expect;
use crate::call::by_identity::{Answer, CallByIdentity, MAX_WRAPPED_BYTES};
use crate::call::reserved::{BY_IDENTITY, CALLS_BY_IDENTITY, PING};
use crate::node::peers::{Endpoint, NO_ACTIVATION};
use crate::node::{Dispatched, Node, Pid, QueueKey, Unsent, not_delivered};

/// The result of an attempt. `None` if the call has not run, and needs a lookup.
type Attempted = Option<Result<Dispatched, AttemptError>>;

/// Whether another member owns the grain, so that [`send`] may save its lookup.
pub(super) fn has_remote_owner(node: &Node, grain: &GrainRef) -> bool {
    let is_remote = || node.view.load().owner(&grain.identity).is_some_and(|owner| owner.id != node.me.id);
    !node.hosts_locally(&grain.identity.kind) && is_remote()
}

/// Sends the message that was taken from the front of `queue`. It returns by the message's deadline.
pub(super) async fn send(node: &Node, queue: &QueueKey, grain: &GrainRef, message: &Unsent) -> Attempted {
    let endpoint = direct_route(node, grain).filter(|_| is_suitable(message))?;
    let connection = endpoint.connected(Lane::Data)?;
    let mut call = connection.try_send(&wrap(grain, message), true, message.deadline, Instant::now())?.ok()??;

    let later_message = poll_fn(|context| node.send_queues.poll_message(queue, context));
    let accepted = async {
        later_message.await;
        // Boxed, because most calls have no message behind them.
        Box::pin(await_acceptance(grain, &connection, message.deadline)).await;
    };
    let outcome = tokio::select! {
        biased;
        outcome = &mut call => outcome,
        () = accepted => return Some(Ok(Dispatched::ByIdentity(Box::pin(late_outcome(call))))),
    };
    let cache = |activation| node.cache_pid(Arc::clone(&grain.identity), Pid::Remote { activation, endpoint });
    interpret(outcome, cache)
}

/// After any other failure, a lookup gives the caller its cause, and the certainty that the call has not run.
fn is_suitable(message: &Unsent) -> bool {
    let is_stale =
        |failure: &Failure| matches!(failure, Failure::NotDelivered(NotDeliveredReason::NoSuchActivation, _));
    message.is_keyed
        && message.data.len() <= MAX_WRAPPED_BYTES
        && message.retries.retried.as_deref().is_none_or(is_stale)
}

/// Returns the owner, unless the grain is cached, or the call would have to wait for a [`flush`](super::flush).
fn direct_route(node: &Node, GrainRef { identity, hash, .. }: &GrainRef) -> Option<Arc<Endpoint>> {
    let may_send = node.fenced().is_none() && !node.hosts_locally(&identity.kind) && identity.validate().is_ok();
    let needs_flush = node.backlog.has(identity) || !node.pids.recipients(identity).is_empty();
    if !may_send || needs_flush || node.pids.get(*hash, identity).is_some() {
        return None;
    }
    let view = node.view.load();
    let owner =
        view.owner(identity).filter(|owner| owner.id != node.me.id && owner.kinds.contains(CALLS_BY_IDENTITY))?;
    Some(node.peers.endpoint(owner.id, &owner.address))
}

fn wrap(grain: &GrainRef, Unsent { name, data, context, .. }: &Unsent) -> Request {
    let call =
        CallByIdentity { grain: Some((*grain.identity).clone()), message: name.as_str().into(), data: data.into() };
    let message = SmolStr::new_static(BY_IDENTITY);
    Request { target: NO_ACTIVATION, message, data: Payload::encode(&call), context: context.clone() }
}

/// Waits until the grain is active, and any refusal of the call has arrived. After a failure, only the outcome of the
/// call can tell, so this never returns.
async fn await_acceptance(grain: &GrainRef, connection: &Connection, deadline: Instant) {
    let ping =
        Request { target: NO_ACTIVATION, message: SmolStr::new_static(PING), data: Payload::default(), context: None };
    if grain.look_up(Expect::Reply).await.is_err() || connection.call(ping, deadline).await.is_err() {
        pending::<()>().await;
    }
}

fn interpret(outcome: Result<Outcome, CallError>, cache: impl FnOnce(ActivationId)) -> Attempted {
    let (outcome, activation) = match outcome.map(Answer::from_outcome).map_err(AttemptError::from) {
        Ok(Answer::Call(outcome, activation)) => (outcome, activation),
        Ok(Answer::Unresolved(unresolved)) => return Some(Err(Failure::Unresolved(unresolved).into())),
        Err(AttemptError::Retryable(Failure::NotDelivered(..)) | AttemptError::Final(_)) => return None,
        Err(error) => return Some(Err(error)),
    };
    if let Some(activation) = activation {
        cache(activation);
    }
    match outcome {
        // An expired call may have been part of a deadlock, which its caller must learn.
        Outcome::NotDelivered { reason, .. } if reason != Reason::Expired => None,
        Outcome::UnknownOutcome { detail } => Some(Err(Failure::UnknownOutcome(detail).into())),
        outcome => Some(Ok(Dispatched::ByIdentity(Box::pin(ready(Ok(outcome)))))),
    }
}

/// The outcome of a call that has left its queue. The lookup has already cached the activation.
async fn late_outcome(call: PendingCall) -> Result<Outcome, CallError> {
    Ok(match Answer::from_outcome(call.await?) {
        Answer::Call(outcome, _) => outcome,
        Answer::Unresolved(_) => not_delivered(NotDeliveredReason::Stopping, ""),
    })
}
