//! Passes calls on between two nodes whose [link is broken](gristmill_core::membership::links).
//!
//! A call takes one relay at most, and keeps its lane and its order. The receiver treats it like a direct call, so a
//! client gains no privilege, and a blocked member stays blocked.

use std::sync::Arc;

use gristmill_core::request::NotDeliveredReason;
use gristmill_messages::{MemberId, Payload};
use gristmill_transport::{CallError, IncomingRequest, Lane, Outcome, Peer, Request};
use tokio::time::Instant;

use crate::call::Reserved;
use crate::node::peers::{Endpoint, RelayedCall};
use crate::node::{Node, not_delivered};
use crate::runtime::tasks::spawn_boxed;

/// Forwards a relayed call or, if it is for this node, returns it with its caller.
#[cold]
pub(super) fn receive(node: &Node, from: &Peer, request: IncomingRequest) -> Option<(Peer, IncomingRequest)> {
    let Some((peer, mut call)) = decode(from, &request) else {
        node.telemetry.metrics.malformed.add_one();
        request.responder.respond(not_delivered(NotDeliveredReason::Malformed, "an invalid relayed call"));
        return None;
    };
    if let Some(address) = &call.caller_address {
        let caller = Peer { member: peer, address: (!address.is_empty()).then(|| address.as_str().into()), ..*from };
        let target = call.target();
        return Some((
            caller,
            IncomingRequest { target, message: call.message.into(), data: call.data.into(), ..request },
        ));
    }
    call.peer = from.member.to_bytes().to_vec().into();
    call.caller_address = Some(from.address.as_ref().map(ToString::to_string).unwrap_or_default());
    forward(node, peer, from.lane, IncomingRequest { data: Payload::encode(&call), ..request });
    None
}

fn decode(from: &Peer, request: &IncomingRequest) -> Option<(MemberId, RelayedCall)> {
    let call: RelayedCall = request.data.decode().ok()?;
    // Only a member may speak for another node.
    let is_allowed = call.caller_address.is_none() || from.address.is_some();
    let peer = MemberId::try_from(&*call.peer).ok()?;
    (is_allowed && call.message != Reserved::Relay.name()).then_some((peer, call))
}

/// The window of the connection to the receiver bounds the tasks.
fn forward(node: &Node, receiver: MemberId, lane: Lane, request: IncomingRequest) {
    let IncomingRequest { target, message, data, context, received, timeout, responder } = request;
    let Some(endpoint) = endpoint_of(node, receiver) else {
        responder.respond(not_delivered(NotDeliveredReason::ShuttingDown, "the relay does not know the member"));
        return;
    };
    let request = Request { target, message, data, context };
    let sent = match timeout {
        Some(timeout) => endpoint.try_call(lane, &request, received + timeout, Instant::now()),
        None => endpoint.try_tell(lane, &request, &[], None),
    };
    match sent {
        Some(Ok(Some(pending))) => spawn_boxed(async move { responder.respond(pending.await.unwrap_or_else(failed)) }),
        Some(Err(error)) => responder.respond(failed(error)),
        Some(Ok(None)) => {}
        None => {
            endpoint.begin_dial(lane);
            responder.respond(not_delivered(NotDeliveredReason::Overloaded, "the relay has no free connection"));
        }
    }
}

fn endpoint_of(node: &Node, id: MemberId) -> Option<Arc<Endpoint>> {
    let view = node.view.load();
    let member = view.topology().member(id).or_else(|| view.topology().leaving().iter().find(|it| it.id == id))?;
    Some(node.peers.endpoint(id, &member.address))
}

fn failed(error: CallError) -> Outcome {
    let detail = format!("at the relay: {error}");
    match error {
        CallError::NotSent { .. } => not_delivered(NotDeliveredReason::ShuttingDown, detail),
        // With a text, the caller would report a deadlock.
        CallError::Expired { sent: false } => not_delivered(NotDeliveredReason::Expired, ""),
        CallError::TooLarge { .. } => not_delivered(NotDeliveredReason::Malformed, detail),
        _ => Outcome::unknown(detail),
    }
}
