//! Accepts a call that names its grain instead of an activation. `request/by_identity.rs` is its sender.

use std::sync::Arc;

use gristmill_core::placement::demand::Demand;
use gristmill_core::request::NotDeliveredReason;
use gristmill_messages::{ActivationId, ClusterIdentity, Payload};
use gristmill_transport::{IncomingRequest, Lane, Outcome, Peer};
use smol_str::SmolStr;

use crate::call::by_identity::{Answer, CallByIdentity};
use crate::call::{Deadline, Envelope, Origin, ReplyTo, SHED};
use crate::node::{Node, not_delivered};

/// Puts the call into the grain's mailbox, which starts the activation, or refuses it at once.
#[inline(never)]
pub(super) fn receive(node: &Arc<Node>, from: &Peer, request: IncomingRequest) {
    let IncomingRequest { data, context, received, timeout, responder, .. } = request;
    let call = data.decode::<CallByIdentity>().unwrap_or_default();
    // A kind's factory must not run on the control thread.
    let grain = call.grain.filter(|grain| grain.validate().is_ok() && from.lane == Lane::Data);
    let (Some(grain), Some(timeout)) = (grain, timeout) else {
        node.telemetry.metrics.malformed.add_one();
        responder.respond(not_delivered(NotDeliveredReason::Malformed, "an invalid call by identity"));
        return;
    };
    let origin = Origin::new(Some(Deadline { begin: received, end: received + timeout }), context);
    let mut envelope =
        Envelope { message: call.message.into(), data: call.data.into(), origin, reply: ReplyTo::default() };
    envelope.unwrap_metadata();
    if node.cpu.sheds(|| envelope.timeout_if_external(&grain)) {
        responder.respond(not_delivered(SHED, ""));
        return;
    }

    let found = locate_at_once(node, Arc::new(grain));
    let Some((activation, handle)) = found.and_then(|id| Some((id, node.activations.get(id)?))) else {
        responder.respond(not_delivered(NotDeliveredReason::NoSuchActivation, ""));
        return;
    };

    envelope.reply = ReplyTo::by_identity(responder, activation);
    if let Err((reason, envelope)) = handle.deliver(envelope) {
        handle.begin();
        envelope.refuse(reason);
    }
}

/// Names the activation of a grain once that has become active, even if it is draining.
#[inline(never)]
pub(super) fn answer_if_active(node: &Node, request: IncomingRequest) {
    let is_active = |id: &ActivationId| node.activations.get(*id).is_some_and(|it| !it.status().is_activating);
    let find = |grain| node.parts()?.directory.find(&grain).filter(is_active);
    request.responder.respond(match request.data.decode().ok().and_then(find) {
        Some(activation) => {
            let empty = Outcome::Response { message: SmolStr::default(), data: Payload::default() };
            Answer::Call(empty, Some(activation)).into_outcome()
        }
        None => not_delivered(NotDeliveredReason::NoSuchActivation, ""),
    });
}

/// The activation may be waiting for its first message.
fn locate_at_once(node: &Arc<Node>, grain: Arc<ClusterIdentity>) -> Option<ActivationId> {
    if node.wind_down.is_closed(&grain.kind) || node.backlog.has(&grain) {
        return None;
    }
    let directory = &node.parts()?.directory;
    let (request, mut located) = directory.locate(node, grain, Demand::default(), true);
    let Ok(located) = located.try_recv() else {
        directory.withdraw(node, request);
        return None;
    };
    Some(located.ok()?.activation)
}
