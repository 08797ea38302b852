//! Keeps messages behind earlier one-way messages that another member still has to forward.
//!
//! A member forwards one-way messages for an activation that has ended, whereas their sender soon learns of the next
//! activation and sends there directly. Before it does, it flushes the old path:
//!
//! ```text
//! sender ── one-way ──> former member ── one-way ──> new member
//! sender ── flush ────> former member ── flush ────> new member     each behind the messages, on the data lane
//! sender <─────────────────────────── answers ───────┘
//! sender ── next message ──────────────────────────> new member
//! ```
//!
//! A flush is a call to an activation id that is never assigned. Every version rejects such a call as soon as it has
//! dispatched the frames before it. This version first waits for its backlog of the grain, and flushes the members to
//! which it has sent one-way messages itself. Forwarding never waits for a flush, so flushes cannot deadlock.
//!
//! The activation of a local grain forwards nothing, and may run alongside the next one. Its member therefore also
//! waits until it has handled the messages in its mailbox.
//!
//! # Limits
//! A flush normally delays the sender by one or two round trips. Forwarded messages can still be overtaken if the
//! former member does not confirm them within half of the request timeout, if its backlog is full, if the sender's full
//! PID cache evicts the grain, or if they are forwarded more than three times. They can also be lost if that member
//! dies or leaves first, or if the sending node rejoins.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use gristmill_core::request::NotDeliveredReason;
use gristmill_messages::{ActivationId, ClusterIdentity, MemberId, Payload};
use gristmill_transport::{IncomingRequest, Lane, Request};
use prost::Message;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};

use super::GrainRef;
use super::redeliver::serve_backlog;
use crate::call::{Answered, Envelope, ReplyTo, Reserved};
use crate::node::peers::NO_ACTIVATION;
use crate::node::{Node, Pid, not_delivered};
use crate::runtime::tasks::spawn_boxed_on;
use crate::runtime::timer::deadline_in;

/// The maximum number of forwarding members through which a flush follows the messages. The limit breaks cycles.
const MAX_HOPS: u32 = 3;

const END_POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Clone, PartialEq, Message)]
struct Flush {
    /// None flushes only the connection.
    #[prost(message, optional, tag = "1")]
    grain: Option<ClusterIdentity>,
    /// The number of further members to which the flush may be forwarded.
    #[prost(uint32, tag = "2")]
    hops: u32,
    /// The activation to which the messages were sent. Zero if it is not known.
    #[prost(uint64, tag = "3")]
    activation: u64,
}

/// Waits until a message to `next` can no longer overtake this node's earlier one-way messages to the grain.
pub(super) async fn before_sending(grain: &GrainRef, next: &Pid) {
    let GrainRef { cluster, hash, identity, .. } = grain;
    let node = cluster.current_node();
    // A message to a local activation joins the backlog instead.
    if matches!(next, Pid::Remote { .. }) {
        await_backlog(node, identity).await;
    }

    let former = node.pids.begin_flush(*hash, identity, next, || flush_deadline(node));
    if former.is_empty() {
        return;
    }
    if let Pid::Local { handle, .. } = next {
        // After an early answer the activation waits for its first message, and the former member waits for it.
        handle.begin();
    }
    for recipient in &former {
        let flush = Flush { grain: Some((**identity).clone()), hops: MAX_HOPS, activation: recipient.activation.get() };
        send(node, recipient.member, &flush, recipient.flush_deadline.unwrap_or_else(Instant::now)).await;
    }
    node.pids.end_flush(*hash, identity, &former, next);
    // The lookup could not cache the activation.
    node.cache_pid(Arc::clone(identity), next.clone());
}

/// Waits until other members have read this node's one-way messages. A member does so before it leaves, since the
/// senders of the messages that it has forwarded cannot flush it afterwards.
pub(crate) async fn flush_connections(node: &Node) {
    let flush = Flush::default();
    let deadline = flush_deadline(node);
    join_all(node.pids.all_recipients().into_iter().map(|member| send(node, member, &flush, deadline))).await;
}

/// Rejects a call to an activation that this node does not have. The rejection of a flush may be delayed.
#[cold]
pub(crate) fn reject_or_flush(node: &Arc<Node>, request: IncomingRequest) {
    let IncomingRequest { target, message, data, timeout, responder, .. } = request;
    let reject = || responder.respond(not_delivered(NotDeliveredReason::NoSuchActivation, ""));
    let flush = (target == NO_ACTIVATION && message == Reserved::Flush.name()).then(|| data.decode::<Flush>());
    let (Some(Ok(Flush { grain: Some(grain), hops, activation })), Some(timeout)) = (flush, timeout) else {
        reject();
        return;
    };

    let deadline = deadline_in(timeout.min(node.config.request_timeout));
    let runtime = &node.runtime;
    let node = Arc::clone(node);
    let grain = Arc::new(grain);
    spawn_boxed_on(runtime, async move {
        if let Some(activation) = NonZeroU64::new(activation)
            && node.hosts_locally(&grain.kind)
        {
            drop(timeout_at(deadline, await_mailbox(&node, ActivationId::new(activation))).await);
        }
        drop(timeout_at(deadline, await_backlog(&node, &grain)).await);
        if let Some(hops) = hops.min(MAX_HOPS).checked_sub(1) {
            let flush = Flush { grain: Some((*grain).clone()), hops, activation: 0 };
            for member in node.pids.recipients(&grain) {
                send(&node, member, &flush, deadline).await;
            }
        }
        reject();
    });
}

/// Half of the request timeout, so that a call still succeeds if the former member does not answer.
fn flush_deadline(node: &Node) -> Instant {
    deadline_in(node.config.request_timeout / 2)
}

/// Waits until the messages that are now in the grain's backlog have been delivered, forwarded or dropped.
async fn await_backlog(node: &Arc<Node>, grain: &Arc<ClusterIdentity>) {
    if node.backlog.has(grain) {
        let (envelope, reached) = marker();
        node.backlog.add(grain, envelope);
        serve_backlog(node, grain);
        drop(reached.await);
    }
}

/// Waits until an activation has handled the messages that are now in its mailbox, or has ended.
async fn await_mailbox(node: &Node, activation: ActivationId) {
    while let Some(handle) = node.activations.get(activation) {
        let (envelope, reached) = marker();
        if handle.deliver_late(envelope).is_ok() {
            drop(reached.await);
            return;
        }
        sleep(END_POLL_INTERVAL).await;
    }
}

/// A call that is rejected or dropped when it reaches the front of its queue.
fn marker() -> (Envelope, oneshot::Receiver<Answered>) {
    let (caller, reached) = oneshot::channel();
    let mut envelope = Envelope::new(Reserved::Flush.into(), Payload::default());
    envelope.reply = ReplyTo::local(caller);
    (envelope, reached)
}

/// Sends a flush and waits for any outcome. It does not dial, because ordering holds only within a connection.
async fn send(node: &Node, member: MemberId, flush: &Flush, deadline: Instant) {
    if let Some(connection) = node.peers.known(member).and_then(|endpoint| endpoint.connected(Lane::Data)) {
        let request = Request {
            target: NO_ACTIVATION,
            message: Reserved::Flush.into(),
            data: Payload::encode(flush),
            context: None,
        };
        drop(connection.call(request, deadline).await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flush_keeps_its_bytes() {
        let flush = Flush { grain: Some(ClusterIdentity::new("k", "a")), hops: 3, activation: 0 };
        assert_eq!(
            (Reserved::Flush.name(), &*flush.encode_to_vec()),
            ("+flush", &b"\x0a\x06\x0a\x01a\x12\x01k\x10\x03"[..])
        );
        assert_eq!(Flush { activation: 7, ..Flush::default() }.encode_to_vec(), b"\x18\x07");
    }
}
