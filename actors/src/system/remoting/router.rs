use std::sync::{Arc, OnceLock, Weak};

use gristmill_core::placement::{DeactivationReason, Location, wire};
use gristmill_core::request::NotDeliveredReason;
use gristmill_messages::remote::SystemActor;
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, MemberId};
use gristmill_transport::{
    CloseReason, Connection, Handler, IncomingRequest, Lane, Peer, Refusal, RefusalKind, Target,
};
use prost::Message as _;
use ractor::{ActorRef, MessagingErr};

use super::event::ConnectionEvent;
use super::{RemotingMessage, by_identity, relay};
use crate::call::outcome::Outcome;
use crate::call::{ActivationHandle, Deadline, Envelope, Origin, ReplyTo, Reserved, SHED};
use crate::node::{
    Block, DeliveryMessage, GossipMessage, MemberListMessage, Node, PidCacheMessage, PlacementMessage, not_delivered,
};
use crate::request::{reject_or_flush, serve_backlog};
use crate::runtime::tasks::spawn_boxed_on;
use crate::runtime::timer::deadline_in;
use crate::telemetry::losses::MessageLoss;
use crate::telemetry::throttle::Throttle;

/// Dispatches messages from peers to a grain or to the inbox of a system actor. It runs in the reader tasks of the
/// connections.
#[derive(Debug, Default)]
pub(crate) struct Router {
    node: Weak<Node>,
    actor: OnceLock<ActorRef<RemotingMessage>>,
    /// Unauthenticated peers must not flood the events. The metrics count all refusals.
    refusals: Throttle,
}

impl Router {
    pub(crate) fn new(node: Weak<Node>) -> Self {
        Self { node, ..Self::default() }
    }

    /// Sets the actor that receives connection events. Called once, before the first connection.
    pub(super) fn report_to(&self, actor: ActorRef<RemotingMessage>) {
        self.actor.get_or_init(|| actor);
    }

    /// The actor closes the remaining connections when it stops, so their events are applied directly.
    fn report(&self, event: ConnectionEvent) {
        let Some(actor) = self.actor.get() else { return };
        let sent = actor.cast(RemotingMessage::Connection(event));
        if let Err(MessagingErr::SendErr(RemotingMessage::Connection(event))) = sent
            && let Some(node) = self.node.upgrade()
        {
            event.apply(&node);
        }
    }
}

impl Handler for Router {
    fn request(&self, peer: &Peer, request: IncomingRequest) {
        let Some(node) = self.node.upgrade() else {
            request.responder.respond(not_delivered(NotDeliveredReason::ShuttingDown, ""));
            return;
        };
        // A member that was declared dead must still be able to learn of it.
        let is_exempt = matches!(request.target, Target::System(SystemActor::MemberList));
        if !is_exempt && node.view.load().topology().is_blocked(peer.member) {
            request.responder.respond(not_delivered(NotDeliveredReason::Blocked, ""));
            return;
        }
        match request.target {
            Target::Activation(activation) => match node.activations.get(activation) {
                Some(handle) => deliver(&node, &*handle, envelope(&node, request)),
                None => match Reserved::of(&request.message) {
                    Some(Reserved::Heartbeat) => node.streams.readers.heard(peer.member),
                    Some(Reserved::ByIdentity) => by_identity::receive(&node, peer, request),
                    Some(Reserved::IsActive) => by_identity::answer_if_active(&node, request),
                    Some(Reserved::Relay) => {
                        if let Some((caller, request)) = relay::receive(&node, peer, request) {
                            self.request(&caller, request);
                        }
                    }
                    _ => reject_or_flush(&node, request),
                },
            },
            Target::System(actor) => deliver_to_actor(&node, peer, actor, request),
        }
    }

    fn tell(&self, peer: &Peer, request: IncomingRequest, grain: &[u8]) {
        let Some(node) = self.node.upgrade() else { return };
        let Target::Activation(activation) = request.target else {
            self.request(peer, request);
            return;
        };
        if node.view.load().topology().is_blocked(peer.member) {
            return;
        }
        if let Some(handle) = node.activations.get(activation) {
            deliver(&node, &*handle, envelope(&node, request));
            return;
        }
        match ClusterIdentity::decode(grain) {
            Ok(grain) if grain.validate().is_ok() => {
                let grain = Arc::new(grain);
                if !node.backlog.has(&grain) {
                    notify_deactivated(&node, peer.member, activation, Arc::clone(&grain));
                }
                forward(&node, &grain, envelope(&node, request));
            }
            _ => node.telemetry.metrics.malformed.add_one(),
        }
    }

    fn admit(&self, peer: &Peer) -> Result<(), Refusal> {
        let node = self.node.upgrade().ok_or_else(|| Refusal::new(RefusalKind::ShuttingDown, super::CLOSING))?;
        if !node.view.load().topology().is_blocked(peer.member) {
            return Ok(());
        }
        let detail = match node.view.block_of(peer.member) {
            Some(Block { reason, until }) => {
                format!("{reason}; for {:.1?} more", until.since(node.clock.now()))
            }
            None => String::from("it is dead"),
        };
        Err(Refusal::new(RefusalKind::Blocked, detail))
    }

    fn connected(&self, connection: &Connection) {
        let Some(node) = self.node.upgrade() else { return };
        let Peer { member, address, .. } = connection.peer();
        // Not left to the actor: the first request on this connection may need the table entry.
        if address.is_none() {
            node.peers.client_connected(connection);
        } else {
            node.peers.member_connected(connection);
        }
        let address = address.as_ref().map(ToString::to_string).unwrap_or_default();
        self.report(ConnectionEvent::Connected { peer: *member, address });
    }

    fn refused(&self, remote: &str, reason: &str) {
        let Some(node) = self.node.upgrade() else { return };
        node.telemetry.metrics.refused_connections.add_one();
        if self.refusals.admit() {
            self.report(ConnectionEvent::Refused { from: remote.into(), reason: reason.into() });
        }
    }

    fn disconnected(&self, peer: &Peer, reason: &CloseReason) {
        self.report(ConnectionEvent::Disconnected(peer.clone(), reason.clone()));
    }
}

#[inline(always)]
fn envelope(node: &Node, request: IncomingRequest) -> Envelope {
    let IncomingRequest { message, data, context, received, timeout, responder, .. } = request;
    let deadline = timeout.map(|timeout| Deadline { begin: received, end: received + timeout });
    let reply = if timeout.is_some() { ReplyTo::remote(responder) } else { ReplyTo::default() };
    let mut envelope = Envelope { message, data, origin: Origin::new(deadline, context), reply };
    if let Some(timeout) = envelope.unwrap_metadata()
        && node.admission.uses_whole_timeouts()
        && let Some(deadline) = &mut envelope.origin.deadline
        && let Some(begin) = deadline.end.checked_sub(timeout)
    {
        deadline.begin = begin.min(received);
    }
    envelope
}

/// Delivers a message to a grain. A refused call is reported to its caller. A one-way message for a grain that is
/// stopping is forwarded to the next activation.
#[inline(always)]
fn deliver(node: &Arc<Node>, handle: &dyn ActivationHandle, envelope: Envelope) {
    let grain = handle.identity();
    if node.cpu.sheds(|| envelope.timeout_if_external(grain)) {
        envelope.refuse(SHED);
        return;
    }
    if node.backlog.has(grain) {
        forward(node, grain, envelope);
        return;
    }
    match handle.deliver(envelope) {
        Ok(()) => {}
        Err((NotDeliveredReason::Stopping, envelope)) if envelope.is_one_way() => forward(node, grain, *envelope),
        Err((reason, envelope)) => {
            if envelope.is_one_way() {
                node.telemetry.failure(grain, &envelope.message, Outcome::Overloaded, &"a one-way message was lost");
                node.telemetry.report_lost_messages(MessageLoss::OneWay { grain }, 1, &format_args!("{reason:?}"));
            }
            envelope.refuse(reason);
        }
    }
}

fn deliver_to_actor(node: &Node, peer: &Peer, actor: SystemActor, request: IncomingRequest) {
    let Some(parts) = node.parts() else {
        request.responder.respond(not_delivered(NotDeliveredReason::NotStarted, ""));
        return;
    };
    let accepted = match actor {
        SystemActor::MemberList => parts.member_list.pass_on(peer, request, MemberListMessage::FromPeer),
        SystemActor::Placement => parts.placement.pass_on(peer, request, PlacementMessage::FromPeer),
        SystemActor::Delivery => parts.delivery.pass_on(peer, request, DeliveryMessage::FromPeer),
        // Clients may not use these actors.
        SystemActor::Gossip if peer.address.is_some() => parts.gossip.pass_on(peer, request, GossipMessage::FromPeer),
        SystemActor::PidCache if peer.address.is_some() => {
            parts.pid_cache.pass_on(peer, request, PidCacheMessage::FromPeer)
        }
        SystemActor::Gossip | SystemActor::PidCache => {
            request.responder.respond(not_delivered(NotDeliveredReason::Unauthorized, "not for clients"));
            true
        }
        SystemActor::NoSystemActor => {
            request.responder.respond(not_delivered(NotDeliveredReason::UnknownActor, ""));
            node.telemetry.metrics.malformed.add_one();
            true
        }
    };
    if !accepted {
        node.telemetry.metrics.shed.add_one();
    }
}

/// Forwards a message to the next activation of its grain.
fn forward(node: &Arc<Node>, grain: &Arc<ClusterIdentity>, envelope: Envelope) {
    node.backlog.add(grain, envelope);
    serve_backlog(node, grain);
}

/// Notifies the sender of a message that this activation has stopped, so that it looks the grain up again.
fn notify_deactivated(node: &Arc<Node>, sender: MemberId, activation: ActivationId, grain: Arc<ClusterIdentity>) {
    let Some(endpoint) = node.peers.known(sender) else { return };
    let node = Arc::clone(node);
    spawn_boxed_on(&node.runtime.clone(), async move {
        let location = Location { member: node.me.id, activation, epoch: ActivationEpoch::default() };
        let reason = DeactivationReason::Unspecified;
        let clock = ActivationEpoch::default();
        let message = wire::to_terminated(location, &grain, reason, &node.me.address, clock);
        let deadline = deadline_in(node.config.timing.gossip.request_timeout);
        let sent = node.peers.tell(&endpoint, Lane::Control, SystemActor::PidCache, &message, deadline).await;
        if sent.is_err() {
            node.telemetry.metrics.failed_sends.add_one();
        }
    });
}

#[cfg(test)]
mod tests;
