//! Lets the members that shut down at the same time find each other.
//!
//! A member asks only after its own shutdown has begun. Of any two, at least one therefore learns of the other.

use std::sync::atomic::Ordering;

use gristmill_core::Member;
use gristmill_core::departure::Stage;
use gristmill_messages::remote::SystemActor;
use gristmill_transport::Lane;
use tokio::time::Instant;

use super::protocol::{DrainRequest, DrainResponse};
use crate::call::reserved::BULK_HANDOVER;
use crate::node::{Node, PeerRequest};

/// No activation has this id. Version 0.1.3 answers a [`DrainRequest`] for it like a member that stays.
pub(super) const STATUS_QUERY: u64 = u64::MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ShutdownStatus {
    Staying,
    /// It shuts down, and its grains may still make calls.
    Deactivating,
    Settled,
}

/// Returns `None` if the member does not respond in time.
pub(crate) async fn ask_shutdown_status(node: &Node, member: &Member, deadline: Instant) -> Option<ShutdownStatus> {
    if !member.kinds.contains(BULK_HANDOVER) {
        return Some(ShutdownStatus::Staying);
    }
    let query = DrainRequest { activation: STATUS_QUERY };
    let asked = node.peers.ask(member, Lane::Control, SystemActor::Placement, &query, deadline).await;
    let DrainResponse { is_shutting_down, is_settled, .. } = asked.ok()?;
    if !is_shutting_down {
        return Some(ShutdownStatus::Staying);
    }
    node.wind_down.add_stopping_peer(member.id);
    Some(if is_settled { ShutdownStatus::Settled } else { ShutdownStatus::Deactivating })
}

pub(super) fn answer_shutdown_status(node: &Node, query: PeerRequest) {
    let is_shutting_down = node.departure.has_stopped_serving();
    if is_shutting_down {
        node.wind_down.add_stopping_peer(query.from);
    }
    let is_settled =
        node.wind_down.is_settled.load(Ordering::SeqCst) || node.departure.state().stage() >= Stage::AwaitingCalls;
    query.answer(&DrainResponse { is_shutting_down, is_settled, ..DrainResponse::default() });
}
