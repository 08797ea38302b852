use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use gristmill_core::placement::{DeactivationReason, Location, wire};
use gristmill_core::request::NotDeliveredReason;
use gristmill_messages::remote::SystemActor;
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, MemberId};
use gristmill_transport::{
    CloseReason, Connection, Handler, IncomingRequest, Lane, Peer, Refusal, RefusalKind, Target,
};
use prost::Message as _;
use tokio::time::Instant;

use crate::call::{Deadline, Door, Envelope, Origin, ReplyTo};
use crate::event::ClusterEvent;
use crate::node::{
    Block, DeliveryMessage, GossipMessage, MemberListMessage, Node, PidCacheMessage, PlacementMessage, not_delivered,
};
use crate::record::Outcome;
use crate::request::{reject_or_flush, serve_backlog};
use crate::sync::lock;
use crate::timer::deadline_in;

/// Refused connections that are published in a second; the metrics count all. Strangers must not flood the events.
const REPORTS_PER_SECOND: u32 = 10;

/// Passes the messages of peers on, in the reader tasks of their connections: to a grain, or to the inbox of a system
/// actor.
#[derive(Debug, Default)]
pub(crate) struct Router {
    node: Weak<Node>,
    /// The begin of the current second, and the number of events since.
    reported: Mutex<Option<(Instant, u32)>>,
}

impl Router {
    pub(crate) fn new(node: Weak<Node>) -> Self {
        Self { node, reported: Mutex::default() }
    }

    fn may_report(&self) -> bool {
        let mut reported = lock(&self.reported);
        let recent = reported.filter(|(since, _)| since.elapsed() < Duration::from_secs(1));
        let (since, count) = recent.unwrap_or_else(|| (Instant::now(), 0));
        *reported = Some((since, count.saturating_add(1)));
        count < REPORTS_PER_SECOND
    }
}

impl Handler for Router {
    fn request(&self, peer: &Peer, request: IncomingRequest) {
        let Some(node) = self.node.upgrade() else {
            return request.responder.respond(not_delivered(NotDeliveredReason::ShuttingDown, ""));
        };
        // A member that was declared dead still has to hear of it.
        let may_speak = matches!(request.target, Target::System(SystemActor::MemberList));
        if !may_speak && node.view.load().topology().is_blocked(peer.member) {
            return request.responder.respond(not_delivered(NotDeliveredReason::Blocked, ""));
        }
        match request.target {
            Target::Activation(activation) => match node.door(activation) {
                Some(door) => deliver(&node, &*door, envelope(request)),
                None => reject_or_flush(&node, request),
            },
            Target::System(actor) => {
                let Some(parts) = node.parts() else {
                    return request.responder.respond(not_delivered(NotDeliveredReason::NotStarted, ""));
                };
                let passed_on = match actor {
                    SystemActor::MemberList => parts.member_list.pass_on(peer, request, MemberListMessage::FromPeer),
                    SystemActor::Placement => parts.placement.pass_on(peer, request, PlacementMessage::FromPeer),
                    SystemActor::Delivery => parts.delivery.pass_on(peer, request, DeliveryMessage::FromPeer),
                    // A client takes no part in these.
                    SystemActor::Gossip if peer.address.is_some() => {
                        parts.gossip.pass_on(peer, request, GossipMessage::FromPeer)
                    }
                    SystemActor::PidCache if peer.address.is_some() => {
                        parts.pid_cache.pass_on(peer, request, PidCacheMessage::FromPeer)
                    }
                    SystemActor::Gossip | SystemActor::PidCache => {
                        request.responder.respond(not_delivered(NotDeliveredReason::Unauthorized, "not for clients"));
                        true
                    }
                    SystemActor::NoSystemActor => {
                        request.responder.respond(not_delivered(NotDeliveredReason::UnknownActor, ""));
                        node.metrics.malformed.add_one();
                        true
                    }
                };
                if !passed_on {
                    node.metrics.shed.add_one();
                }
            }
        }
    }

    fn tell(&self, peer: &Peer, request: IncomingRequest, grain: &[u8]) {
        let Some(node) = self.node.upgrade() else { return };
        let Target::Activation(activation) = request.target else { return self.request(peer, request) };
        if node.view.load().topology().is_blocked(peer.member) {
            return;
        }
        if let Some(door) = node.door(activation) {
            return deliver(&node, &*door, envelope(request));
        }
        match ClusterIdentity::decode(grain) {
            Ok(grain) if grain.validate().is_ok() => {
                let grain = Arc::new(grain);
                if !node.backlog.has(&grain) {
                    tell_ended(&node, peer.member, activation, Arc::clone(&grain));
                }
                pass_on(&node, &grain, envelope(request));
            }
            _ => node.metrics.malformed.add_one(),
        }
    }

    fn admit(&self, peer: &Peer) -> Result<(), Refusal> {
        let node = self.node.upgrade().ok_or_else(|| Refusal::new(RefusalKind::ShuttingDown, "the node shuts down"))?;
        if !node.view.load().topology().is_blocked(peer.member) {
            return Ok(());
        }
        let detail = match node.blocks.load().get(&peer.member) {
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
        if address.is_none() {
            node.remoting.client_connected(connection);
        } else {
            node.remoting.member_connected(connection);
        }
        let address = address.as_ref().map(ToString::to_string).unwrap_or_default();
        node.events.publish(ClusterEvent::PeerConnected { peer: *member, address });
    }

    fn refused(&self, remote: &str, reason: &str) {
        let Some(node) = self.node.upgrade() else { return };
        node.metrics.refused_connections.add_one();
        if self.may_report() {
            let (from, reason) = (remote.to_owned(), reason.to_owned());
            node.events.publish(ClusterEvent::ConnectionRefused { from, reason });
        }
    }

    fn disconnected(&self, peer: &Peer, reason: &CloseReason) {
        if let Some(node) = self.node.upgrade() {
            node.events.publish(ClusterEvent::PeerDisconnected { peer: peer.member, reason: reason.to_string() });
            if peer.address.is_none() {
                return node.remoting.client_disconnected(peer.member);
            }
            node.remoting.member_disconnected(peer.member);
            let lanes_left = node.remoting.known(peer.member).is_some_and(|endpoint| endpoint.is_connected());
            if let Some(parts) = node.parts().filter(|_| !lanes_left) {
                parts.member_list.send(MemberListMessage::Disconnected(peer.member));
            }
        }
    }
}

#[inline(always)]
fn envelope(request: IncomingRequest) -> Envelope {
    let IncomingRequest { message, data, context, received, timeout, responder, .. } = request;
    let deadline = timeout.map(|timeout| Deadline { begin: received, end: received + timeout });
    let reply = if timeout.is_some() { ReplyTo::remote(responder) } else { ReplyTo::default() };
    Envelope { message, data, origin: Origin { deadline, context }, reply }
}

/// Hands a message to a grain. A caller is told if it is refused, and a one-way message goes to the next activation.
#[inline(always)]
fn deliver(node: &Arc<Node>, door: &dyn Door, envelope: Envelope) {
    let grain = door.identity();
    if node.backlog.has(grain) {
        return pass_on(node, grain, envelope);
    }
    match door.deliver(envelope) {
        Ok(()) => {}
        Err((NotDeliveredReason::Stopping, envelope)) if envelope.is_one_way() => pass_on(node, grain, *envelope),
        Err((reason, envelope)) => {
            if envelope.is_one_way() {
                node.metrics.lost_messages.add_one();
                node.records.failures.add(grain, &envelope.message, Outcome::Overloaded, &"a one-way message was lost");
            }
            envelope.refuse(reason);
        }
    }
}

/// Brings a message to the next activation of its grain.
fn pass_on(node: &Arc<Node>, grain: &Arc<ClusterIdentity>, envelope: Envelope) {
    node.backlog.add(grain, envelope);
    serve_backlog(node, grain);
}

/// Tells the sender of a message that this activation has ended, so that it looks the grain up again.
fn tell_ended(node: &Arc<Node>, sender: MemberId, activation: ActivationId, grain: Arc<ClusterIdentity>) {
    let Some(endpoint) = node.remoting.known(sender) else { return };
    let node = Arc::clone(node);
    node.runtime.clone().spawn(async move {
        let location = Location { member: node.me.id, activation, epoch: ActivationEpoch::default() };
        let (reason, clock) = (DeactivationReason::Unspecified, ActivationEpoch::default());
        let message = wire::to_terminated(location, &grain, reason, &node.me.address, clock);
        let deadline = deadline_in(node.config.timing.gossip.request_timeout);
        let told = node.remoting.tell(&endpoint, Lane::Control, SystemActor::PidCache, &message, deadline).await;
        if told.is_err() {
            node.metrics.failed_sends.add_one();
        }
    });
}

#[cfg(test)]
mod tests;
