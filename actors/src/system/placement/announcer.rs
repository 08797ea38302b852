//! Announces this node's deactivations to the other members, which remove them from their PID caches and end their
//! handover.

use std::sync::Arc;

use gristmill_core::Member;
use gristmill_core::placement::wire;
use gristmill_messages::ActivationEpoch;
use gristmill_messages::remote::SystemActor;
use gristmill_transport::Lane;
use prost::Name;
use tokio::sync::mpsc;

use super::protocol::{Deactivation, Deactivations};
use crate::call::reserved::BULK_HANDOVER;
use crate::node::Node;
use crate::runtime::timer::deadline_in;

/// The capacity of the queue. Further announcements are dropped: a member that misses one learns of the deactivation on
/// its next request.
pub(super) const MAX_ANNOUNCEMENTS: usize = 65_536;

/// The size at which a batch is complete, unless the frame limit is small.
const BATCH_BYTES: usize = 32 * 1024;

pub(super) struct Announcement {
    pub(super) deactivation: Deactivation,
    /// The value of the node's epoch clock at the deactivation.
    pub(super) clock: ActivationEpoch,
}

/// Sends each announcement together with those that are waiting by then.
pub(super) async fn announce(node: Arc<Node>, mut waiting: mpsc::Receiver<Announcement>) {
    let limit = BATCH_BYTES.min(node.peers.local().config().frame_limit / 4);
    while let Some(first) = waiting.recv().await {
        // The end of a grain wakes this task ahead of all others, so each batch would have one entry.
        tokio::task::yield_now().await;
        let mut bytes = first.deactivation.max_encoded_len();
        let mut clock = first.clock;
        let mut batch = vec![first.deactivation];
        while bytes < limit
            && let Ok(next) = waiting.try_recv()
        {
            bytes += next.deactivation.max_encoded_len();
            clock = next.clock;
            batch.push(next.deactivation);
        }
        send_to_all(&node, &batch, clock).await;
    }
}

async fn send_to_all(node: &Node, batch: &[Deactivation], clock: ActivationEpoch) {
    let topology = Arc::clone(node.view.load().topology());
    let mut message = None;
    for member in topology.members().iter().filter(|member| member.id != node.me.id) {
        if member.kinds.contains(BULK_HANDOVER) {
            send(node, member, message.get_or_insert_with(|| Deactivations::new(batch, clock))).await;
            continue;
        }
        for Deactivation { location, identity, reason } in batch {
            send(node, member, &wire::to_terminated(*location, identity, *reason, &node.me.address, clock)).await;
        }
    }
}

async fn send(node: &Node, member: &Member, message: &impl Name) {
    let endpoint = node.peers.endpoint(member.id, &member.address);
    let deadline = deadline_in(node.config.timing.gossip.request_timeout);
    let sent = node.peers.tell(&endpoint, Lane::Control, SystemActor::PidCache, message, deadline).await;
    if sent.is_err() {
        node.telemetry.metrics.failed_sends.add_one();
    }
}
