//! Asks all hosts for their broken links: see `proto/internal/links.proto`.

use std::sync::Arc;

use futures_util::future::join_all;
use gristmill_core::Member;
use gristmill_core::departure::Fault;
use gristmill_core::membership::links::{Host, LinkReport};
use gristmill_messages::MemberId;
use gristmill_messages::remote::SystemActor;
use gristmill_transport::Lane;
use tokio::time::Instant;

use crate::call::reserved::{DRAINED, RELAYS, is_marker};
pub(crate) use crate::call::schema::links::LinksRequest;
use crate::call::schema::links::LinksResponse;
use crate::node::{Node, PeerRequest, Role, refuse_unknown};

pub(crate) fn answer_survey(node: &Node, request: PeerRequest) {
    let Ok(LinksRequest { is_lasting }) = request.decode() else {
        refuse_unknown(node, request);
        return;
    };
    if is_lasting {
        node.links.machine().peer_reported_break();
    }
    let LinkReport { broken, is_steady, is_candidate } = own_report(node);
    let broken = broken.into_iter().map(|peer| peer.to_bytes().to_vec().into()).collect();
    request.answer(&LinksResponse { broken, is_steady, is_candidate });
}

pub(super) async fn withdraw_if_elected(node: &Arc<Node>, deadline: Instant) {
    let topology = Arc::clone(node.view.load().topology());
    let is_needed = is_serving(node) && node.links.machine().needs_survey();
    let mut hosts = Vec::new();
    if is_needed {
        let members = topology.members().iter().filter(|member| !member.kinds.contains(DRAINED));
        hosts = join_all(members.map(|member| survey(node, member, deadline))).await;
    }
    let is_elected = node.links.machine().surveyed(node.me.id, &hosts);
    if is_elected && is_serving(node) {
        let own = own_report(node).broken;
        let peers = hosts.iter().filter(|host| own.contains(&host.id) || host.report.broken.contains(&node.me.id));
        let peers: Vec<_> = peers.filter_map(|host| Some(topology.member(host.id)?.address.as_str())).collect();
        node.withdraw(Fault::BrokenLink, peers.join(", "));
    }
}

async fn survey(node: &Node, member: &Member, deadline: Instant) -> Host {
    let report = if member.id == node.me.id { Some(own_report(node)) } else { ask(node, member, deadline).await };
    let kinds = member.kinds.iter().filter(|kind| !is_marker(kind.as_str())).cloned().collect();
    Host { id: member.id, kinds, report: report.unwrap_or_default() }
}

async fn ask(node: &Node, member: &Member, deadline: Instant) -> Option<LinkReport> {
    // An older member could not take over the memory of grains either.
    if !member.kinds.contains(RELAYS) {
        return None;
    }
    let request = LinksRequest { is_lasting: node.links.machine().is_lasting(member.id) };
    let asked = node.peers.ask(member, Lane::Control, SystemActor::MemberList, &request, deadline);
    let LinksResponse { broken, is_steady, is_candidate } = asked.await.ok()?;
    let broken = broken.iter().map(|peer| MemberId::try_from(&**peer).ok()).collect::<Option<_>>()?;
    Some(LinkReport { broken, is_steady, is_candidate })
}

fn own_report(node: &Node) -> LinkReport {
    node.links.machine().report(is_serving(node))
}

/// Whether this node hosts grains, and knows of no other fault or departure.
fn is_serving(node: &Node) -> bool {
    let stays = node.departure.state().cause().is_none();
    let is_healthy = node.isolated().is_none() && node.witness.outage().is_none();
    node.role == Role::Member && node.hosts() && stays && is_healthy && node.view.load().topology().leaving().is_empty()
}
