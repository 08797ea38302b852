use gristmill_messages::MemberId;
use gristmill_transport::{CloseReason, Peer};

use crate::node::{MemberListMessage, Node};
use crate::telemetry::event::ClusterEvent;

/// A change in the life cycle of a connection.
pub(crate) enum ConnectionEvent {
    Connected {
        peer: MemberId,
        address: String,
    },
    Disconnected(Peer, CloseReason),
    /// A handshake has failed.
    Refused {
        from: String,
        reason: String,
    },
}

impl ConnectionEvent {
    /// Publishes the event, and updates the peer table and the member list.
    pub(super) fn apply(self, node: &Node) {
        match self {
            Self::Connected { peer, address } => node.telemetry.event(ClusterEvent::PeerConnected { peer, address }),
            Self::Disconnected(peer, reason) => disconnected(node, &peer, &reason),
            Self::Refused { from, reason } => node.telemetry.event(ClusterEvent::ConnectionRefused { from, reason }),
        }
    }
}

fn disconnected(node: &Node, peer: &Peer, reason: &CloseReason) {
    node.telemetry.event(ClusterEvent::PeerDisconnected { peer: peer.member, reason: reason.to_string() });
    if peer.address.is_none() {
        node.peers.client_disconnected(peer.member);
        return;
    }
    node.peers.member_disconnected(peer.member);
    let has_other_lane = node.peers.known(peer.member).is_some_and(|endpoint| endpoint.is_connected());
    if !has_other_lane && let Some(parts) = node.parts() {
        parts.member_list.send(MemberListMessage::Disconnected(peer.member));
    }
}
