//! Drives [`Links`](gristmill_core::membership::links): finds the members that this node cannot reach, reports them,
//! chooses relays, and makes a member withdraw.
//!
//! It runs on the application's runtime, like the data lane.

mod check;
mod survey;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use gristmill_core::Member;
use gristmill_core::membership::links::{LinkCheck, LinkState, Probation};
use gristmill_messages::{MemberId, logging};
use tokio::time::{Instant, sleep_until};

use self::check::{failed_lanes, find_relay};
pub(crate) use self::survey::{LinksRequest, answer_survey};
use crate::node::{Node, Role};
use crate::runtime::clock::wall_clock;
use crate::runtime::timer::deadline_in;
use crate::telemetry::statistics::{BrokenLink, Level, Note, Subject};

/// Unlike probes, the checks wait behind calls, so they do not follow a shorter `probe_interval`.
const MIN_ROUND: Duration = Duration::from_secs(1);

/// Runs as long as the node instance does, because its last handover may need a relay.
pub(crate) async fn watch_links(node: Arc<Node>) {
    loop {
        let end = end_of_round(&node);
        let topology = Arc::clone(node.view.load().topology());
        let peers = topology.members().iter().chain(topology.leaving()).filter(|peer| peer.id != node.me.id);
        let activity = peers.clone().filter_map(|peer| Some((peer.id, node.peers.known(peer.id)?.activity())));
        let due = node.links.machine().begin_round(activity);

        let checks = peers.filter(|peer| due.contains(&peer.id)).map(|peer| check(&node, peer, end));
        let broken = join_all(checks).await;
        report(&node, broken.into_iter().flatten().collect());
        survey::withdraw_if_elected(&node, end_of_round(&node)).await;
        sleep_until(end).await;
    }
}

/// Waits until the client of a withdrawn member should try to join. If it reaches no member at all, it may have to
/// replace them, which only a join can decide.
pub(crate) async fn links_restored(node: &Node, probation: &mut Probation) {
    while node.role == Role::Client && node.isolated().is_none() {
        let end = end_of_round(node);
        let topology = Arc::clone(node.view.load().topology());
        let failures = join_all(topology.members().iter().map(|member| failed_lanes(node, member, end))).await;
        if probation.checked(failures.iter().all(Vec::is_empty)) {
            return;
        }
        sleep_until(end).await;
    }
}

/// Spares the client of a withdrawn member the failed calls by which it would find the broken links again.
pub(crate) fn inherit_relays(client: &Node, member: &Node) {
    for peer in client.view.load().topology().members() {
        let relay = member.peers.known(peer.id).and_then(|endpoint| endpoint.relay());
        client.peers.endpoint(peer.id, &peer.address).set_relay(relay);
    }
}

fn end_of_round(node: &Node) -> Instant {
    deadline_in(node.config.timing.membership.probe_interval.max(MIN_ROUND))
}

/// Checks a link and sets its relay. Returns what is to be reported.
async fn check(node: &Node, peer: &Member, deadline: Instant) -> Option<(MemberId, BrokenLink)> {
    let endpoint = node.peers.known(peer.id)?;
    let mut direct = std::pin::pin!(failed_lanes(node, peer, deadline));
    let mut search = std::pin::pin!(find_relay(node, peer, endpoint.relay(), deadline));
    let (failures, relay) = tokio::select! {
        biased;
        failures = &mut direct => if failures.is_empty() { (failures, None) } else { (failures, search.await) },
        relay = &mut search => (direct.await, relay),
    };

    let Some(first) = failures.first() else {
        endpoint.set_relay(None);
        node.links.machine().checked(peer.id, LinkCheck::Direct);
        return None;
    };
    endpoint.set_relay(relay.clone());
    let check = if relay.is_some() { LinkCheck::Relayed } else { LinkCheck::Failed };
    let state = node.links.machine().checked(peer.id, check);
    match state {
        LinkState::Working => return None,
        LinkState::Unreachable => {}
        LinkState::Broken => {
            for hung in failures.iter().filter_map(|failure| endpoint.connected(failure.lane)) {
                hung.close("it carries no data");
            }
        }
    }
    let link = BrokenLink {
        peer: peer.address.to_string(),
        since: node.links.broken().get(&peer.id).map_or_else(wall_clock, |link| link.since),
        error: first.error.to_string(),
        relay: relay.map(|relay| relay.address.to_string()),
    };
    Some((peer.id, link))
}

/// Publishes the broken links, and logs the changes.
fn report(node: &Node, broken: BTreeMap<MemberId, BrokenLink>) {
    let before = node.links.broken();
    if *before == broken {
        return;
    }
    let log = &node.telemetry.events.log;
    for (_, BrokenLink { peer, error, relay, .. }) in broken.iter().filter(|(id, _)| !before.contains_key(id)) {
        let relay = relay.as_deref().unwrap_or("none");
        logging::warn!(%peer, %error, relay, "this node cannot reach a member");
        log.add(Note::new(Subject::Members, Level::Warning, format!("cannot reach {peer}"), error));
    }
    for (id, BrokenLink { peer, .. }) in before.iter() {
        if !broken.contains_key(id) && node.view.load().topology().member(*id).is_some() {
            logging::info!(%peer, "this node reaches a member again");
            log.add(Note::new(Subject::Members, Level::Info, format!("reaches {peer} again"), ""));
        }
    }
    node.links.set_broken(broken);
}
