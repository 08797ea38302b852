//! Pings a member on both lanes, directly or through a relay.
//!
//! A ping is a call to no activation, which the reader of a connection rejects at once in every version.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use gristmill_core::Member;
use gristmill_messages::remote::not_delivered::Reason;
use gristmill_messages::{MemberId, Payload};
use gristmill_transport::{CallError, Lane, Outcome, Request};
use tokio::time::{Instant, sleep};

use crate::call::Reserved;
use crate::call::reserved::RELAYS;
use crate::node::Node;
use crate::node::peers::{ContactError, Endpoint, NO_ACTIVATION, RelayedCall};
use crate::runtime::environment::random_range;

const LANES: [Lane; 2] = [Lane::Data, Lane::Control];

/// The members that are tried in one round, as for an indirect probe.
const MAX_RELAY_CANDIDATES: usize = 3;

/// The time that a relay gets to open a connection that it has not needed before.
const RELAY_DIAL_WAIT: Duration = Duration::from_millis(250);

pub(super) struct LaneFailure {
    pub(super) lane: Lane,
    pub(super) error: ContactError,
}

pub(super) async fn failed_lanes(node: &Node, peer: &Member, deadline: Instant) -> Vec<LaneFailure> {
    let endpoint = node.peers.endpoint(peer.id, &peer.address);
    if endpoint.relay().is_some() {
        // The peer is running, and a backoff would make a short break look like a lasting one.
        endpoint.end_backoff();
    }
    let results = join_all(LANES.map(|lane| ping_directly(&endpoint, lane, deadline))).await;
    LANES.into_iter().zip(results).filter_map(|(lane, it)| Some(LaneFailure { lane, error: it.err()? })).collect()
}

async fn ping_directly(endpoint: &Arc<Endpoint>, lane: Lane, deadline: Instant) -> Result<(), ContactError> {
    let connection = endpoint.connection(lane, deadline).await?;
    let reads = connection.activity().reads;
    match connection.call(ping(), deadline).await {
        // Under load, the ping may wait behind other calls.
        Ok(_) | Err(CallError::Overloaded) => Ok(()),
        Err(CallError::Expired { .. }) if connection.activity().reads != reads => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Returns a member through which the peer responds. It keeps the `current` one if it can, and with it the order of
/// calls.
pub(super) async fn find_relay(
    node: &Node,
    peer: &Member,
    current: Option<Member>,
    deadline: Instant,
) -> Option<Member> {
    if !peer.kinds.contains(RELAYS) {
        return None;
    }
    // Most checks succeed directly in this time.
    sleep(deadline.saturating_duration_since(Instant::now()) / 4).await;

    let topology = Arc::clone(node.view.load().topology());
    let may_relay = |member: &&Member| ![node.me.id, peer.id].contains(&member.id) && member.kinds.contains(RELAYS);
    let is_current = |member: &&Member| current.as_ref().is_some_and(|current| current.id == member.id);
    let (mut candidates, mut others): (Vec<_>, Vec<_>) =
        topology.members().iter().filter(may_relay).partition(is_current);
    while candidates.len() < MAX_RELAY_CANDIDATES && !others.is_empty() {
        candidates.push(others.swap_remove(random_range(0..others.len())));
    }
    let results = join_all(candidates.iter().map(|relay| can_relay(node, relay, peer.id, deadline))).await;
    candidates.into_iter().zip(results).find(|(_, works)| *works).map(|(relay, _)| relay.clone())
}

async fn can_relay(node: &Node, relay: &Member, peer: MemberId, deadline: Instant) -> bool {
    let endpoint = &node.peers.endpoint(relay.id, &relay.address);
    let responds = |lane| async move {
        let Ok(connection) = endpoint.connection(lane, deadline).await else { return false };
        loop {
            match connection.call(RelayedCall::wrap(peer, ping()), deadline).await {
                Ok(Outcome::NotDelivered { reason: Reason::NoSuchActivation, .. }) => return true,
                Ok(Outcome::NotDelivered { reason: Reason::Overloaded, .. }) => sleep(RELAY_DIAL_WAIT).await,
                _ => return false,
            }
        }
    };
    join_all(LANES.map(responds)).await == [true; 2]
}

fn ping() -> Request {
    Request { target: NO_ACTIVATION, message: Reserved::Ping.into(), data: Payload::default(), context: None }
}
