//! Lets the members that shut down or drain at the same time find each other.
//!
//! A member asks only once it no longer answers that it stays. Of any two, at least one therefore learns of the other.

use futures_util::future::join_all;
use gristmill_core::departure::wind_down::ShutdownStatus;
use gristmill_core::grace::SURVEY_TIMEOUT;
use gristmill_core::{KindName, Member};
use gristmill_messages::MemberId;
use gristmill_messages::remote::SystemActor;
use gristmill_transport::Lane;
use tokio::time::Instant;

use crate::call::reserved::{BULK_HANDOVER, DRAINED, TOPIC_KIND, is_reserved_kind};
use crate::call::schema::placement::{DrainRequest, DrainResponse};
use crate::node::{MemberListMessage, Node, PeerRequest};
use crate::runtime::timer::deadline_in;

/// No activation has this id. Version 0.1.3 answers like a member that stays.
pub(super) static STATUS_QUERY: DrainRequest = DrainRequest { activation: u64::MAX, outdated: Vec::new() };

/// Asks a member during a departure, and records its answer. Returns `None` if it does not respond in time.
pub(crate) async fn ask_shutdown_status(node: &Node, member: &Member, deadline: Instant) -> Option<ShutdownStatus> {
    let was_stopping = node.wind_down.is_stopping_peer(member.id);
    let status = ask(node, member, deadline).await?;
    // A query of that member may have overtaken its answer.
    if was_stopping == node.wind_down.is_stopping_peer(member.id) {
        node.wind_down.record_peer(member.id, status);
    }
    Some(status)
}

/// What is assumed of a host that does not answer in time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SilentHost {
    Stays,
    Stops,
}

/// The other hosts of the kinds of `host` that do not stay.
pub(super) async fn find_stopping_peers(node: &Node, host: &Member, silent: SilentHost) -> Vec<MemberId> {
    let deadline = deadline_in(SURVEY_TIMEOUT);
    let mut peers = node.view.load().topology().members().to_vec();
    // The query would end the warm-up of a member, although the drain may be refused.
    let has_grains = |kind: &KindName| !is_reserved_kind(kind.as_str()) || kind.as_str() == TOPIC_KIND;
    let shares_kinds = |peer: &Member| peer.kinds.intersection(&host.kinds).any(has_grains);
    peers.retain(|peer| peer.id != host.id && !peer.kinds.contains(DRAINED) && shares_kinds(peer));
    let answers = join_all(peers.iter().map(|peer| ask(node, peer, deadline))).await;
    // If this member has stalled, a host may have failed since it answered.
    let is_current = Instant::now() < deadline + SURVEY_TIMEOUT;
    let stops = |answer| match answer {
        Some(ShutdownStatus::Staying) if is_current => false,
        Some(ShutdownStatus::Staying) | None => silent == SilentHost::Stops,
        Some(_) => true,
    };
    peers.iter().zip(answers).filter_map(|(peer, answer)| stops(answer).then_some(peer.id)).collect()
}

pub(super) fn answer_shutdown_status(node: &Node, query: PeerRequest) {
    if let Some(parts) = node.parts().filter(|_| node.is_warming_up()) {
        parts.member_list.send(MemberListMessage::PeerDeparts(query.from));
    }
    // In this order, because the intent ends after the departure has begun.
    let intends_to_drain = node.wind_down.intends_to_drain();
    let departure = node.departure.state();
    let status = node.wind_down.rounds().status(&departure);
    let is_departing = status != ShutdownStatus::Staying;
    if is_departing {
        node.wind_down.record_peer(query.from, ShutdownStatus::Deactivating);
    }
    let is_shutting_down = is_departing || intends_to_drain;
    let is_settled = status == ShutdownStatus::Settled;
    query.answer(&DrainResponse { is_shutting_down, is_settled, ..DrainResponse::default() });
}

async fn ask(node: &Node, member: &Member, deadline: Instant) -> Option<ShutdownStatus> {
    if !member.kinds.contains(BULK_HANDOVER) {
        return Some(ShutdownStatus::Staying);
    }
    let asked = node.peers.ask(member, Lane::Control, SystemActor::Placement, &STATUS_QUERY, deadline).await;
    Some(match asked.ok()? {
        DrainResponse { is_shutting_down: false, .. } => ShutdownStatus::Staying,
        DrainResponse { is_settled: false, .. } => ShutdownStatus::Deactivating,
        DrainResponse { .. } => ShutdownStatus::Settled,
    })
}
