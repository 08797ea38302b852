//! A member that starts during an outage asks its peers for the generation of the storage ownership.
//!
//! Without it, the member would later take its predecessors in the record for another cluster.

use std::future::ready;
use std::sync::Arc;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use gristmill_core::Member;
use gristmill_core::ownership::STORAGE_TIMEOUT;
use gristmill_core::topology::Topology;
use gristmill_messages::remote::SystemActor;
use gristmill_transport::Lane;

use crate::call::schema::ownership::{GenerationRequest, GenerationResponse};
use crate::node::Node;
use crate::runtime::timer::deadline_in;

/// The first generation that a member of the topology reports.
pub(super) async fn ask_for_generation(node: Arc<Node>, topology: Arc<Topology>) -> Option<u64> {
    let peers = topology.members().iter().chain(topology.leaving()).filter(|peer| peer.id != node.me.id);
    let answers: FuturesUnordered<_> = peers.map(|peer| ask(&node, peer)).collect();
    answers.filter_map(ready).next().await
}

async fn ask(node: &Node, peer: &Member) -> Option<u64> {
    let deadline = deadline_in(STORAGE_TIMEOUT);
    let asked = node.peers.ask(peer, Lane::Control, SystemActor::MemberList, &GenerationRequest {}, deadline);
    let response: GenerationResponse = asked.await.ok()?;
    response.generation
}
