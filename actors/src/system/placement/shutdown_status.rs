//! Lets the members that shut down at the same time find each other.
//!
//! A member asks only after its own shutdown has begun. Of any two, at least one therefore learns of the other.

use gristmill_core::Member;
use gristmill_core::departure::wind_down::ShutdownStatus;
use gristmill_messages::remote::SystemActor;
use gristmill_transport::Lane;
use tokio::time::Instant;

use super::protocol::{DrainRequest, DrainResponse};
use crate::call::reserved::BULK_HANDOVER;
use crate::node::{MemberListMessage, Node, PeerRequest};

/// Returns `None` if the member does not respond in time.
pub(crate) async fn ask_shutdown_status(node: &Node, member: &Member, deadline: Instant) -> Option<ShutdownStatus> {
    if !member.kinds.contains(BULK_HANDOVER) {
        return Some(ShutdownStatus::Staying);
    }
    let query = DrainRequest::SHUTDOWN_STATUS;
    let asked = node.peers.ask(member, Lane::Control, SystemActor::Placement, &query, deadline).await;
    let DrainResponse { is_shutting_down, is_settled, .. } = asked.ok()?;
    if !is_shutting_down {
        return Some(ShutdownStatus::Staying);
    }
    node.wind_down.add_stopping_peer(member.id);
    Some(if is_settled { ShutdownStatus::Settled } else { ShutdownStatus::Deactivating })
}

pub(super) fn answer_shutdown_status(node: &Node, query: PeerRequest) {
    if let Some(parts) = node.parts().filter(|_| node.is_warming_up()) {
        parts.member_list.send(MemberListMessage::PeerDeparts(query.from));
    }
    let departure = node.departure.state();
    let status = node.wind_down.rounds().status(&departure);
    let is_shutting_down = status != ShutdownStatus::Staying;
    if is_shutting_down {
        node.wind_down.add_stopping_peer(query.from);
    }
    let is_settled = status == ShutdownStatus::Settled;
    query.answer(&DrainResponse { is_shutting_down, is_settled, ..DrainResponse::default() });
}
