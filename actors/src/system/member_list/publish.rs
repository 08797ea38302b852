use std::sync::Arc;
use std::time::Duration;

use gristmill_core::placement::Rendezvous;
use gristmill_core::topology::TopologyUpdated;
use gristmill_messages::TopologyHash;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::node::{Applied, DeliveryMessage, GossipMessage, Node, PidCacheMessage, PlacementMessage, Role};
use crate::telemetry::event::{ClusterEvent, TopologyApplyError, TopologyPart};

/// How long an actor may take to apply a topology before it counts as [`ClusterEvent::TopologyApplyFailed`].
const APPLIED_WITHIN: Duration = Duration::from_secs(5);

/// Applies a topology to this node: first the snapshot that all parts read, then the connections to blocked members,
/// which are closed, then the actors, then the event. No lock is held, so a subscriber of the event may call anything.
///
/// Each actor compares the new topology with the last one that it applied, and answers when it is done. Nothing waits
/// for the answers; a missing one is told as [`ClusterEvent::TopologyApplyFailed`].
pub(super) fn publish(node: &Arc<Node>, updated: TopologyUpdated) {
    let view = Arc::new(Rendezvous::new(Arc::clone(&updated.topology)));
    let before = node.view.swap(Arc::clone(&view));
    for blocked in view.topology().blocked().iter().filter(|member| !before.topology().is_blocked(**member)) {
        node.peers.forget(*blocked, "it is blocked");
    }
    node.telemetry.statistics.add_view(&view);
    node.telemetry.metrics.members.set(view.topology().members().len() as u64);
    node.telemetry.metrics.topology_version.set(view.topology().version().get());
    if let Some(parts) = node.parts() {
        let ([pid_cache, gossip, delivery], answers) = channels();
        parts.placement.send(PlacementMessage::TopologyChanged(Arc::clone(&view)));
        parts.pid_cache.send(PidCacheMessage::TopologyChanged(Arc::clone(&view), pid_cache));
        parts.gossip.send(GossipMessage::TopologyChanged(gossip));
        // A topic may have a new owner, which knows no subscriber.
        parts.delivery.send(DeliveryMessage::TopologyChanged(delivery));
        tokio::spawn(await_answers(Arc::clone(node), view.topology().hash(), answers));
    }
    // A member that leaves goes by the topology without itself, but no longer tells of topologies: it is stopping. That
    // another one has left completely matters to the placement only.
    let takes_part = node.role == Role::Client || view.topology().member(node.me.id).is_some();
    if takes_part && before.topology().content_hash() != view.topology().content_hash() {
        node.telemetry.event(ClusterEvent::TopologyUpdated(Arc::new(updated)));
    }
}

type Answers = [(TopologyPart, oneshot::Receiver<Result<(), TopologyApplyError>>); 3];

fn channels() -> ([Applied; 3], Answers) {
    let (pid_cache, cached) = oneshot::channel();
    let (gossip, told) = oneshot::channel();
    let (delivery, renewed) = oneshot::channel();
    let answers = [(TopologyPart::PidCache, cached), (TopologyPart::Gossip, told), (TopologyPart::Delivery, renewed)];
    ([pid_cache, gossip, delivery], answers)
}

/// Tells which parts do not go by a topology that they were handed.
async fn await_answers(node: Arc<Node>, hash: TopologyHash, answers: Answers) {
    let deadline = Instant::now() + APPLIED_WITHIN;
    let tell = |part, reason| {
        // The parts of a node that stops end in order.
        if !node.is_stopping() {
            node.telemetry.event(ClusterEvent::TopologyApplyFailed { hash, part, reason });
        }
    };
    let late = TopologyApplyError::Late { after: APPLIED_WITHIN };
    // The placement handles messages in order: its answer shows that it has applied the topology.
    let counted = async { node.parts()?.placement.ask(PlacementMessage::Count).await };
    match timeout_at(deadline, counted).await {
        Ok(Some(_)) => {}
        Ok(None) => tell(TopologyPart::Placement, TopologyApplyError::Ended),
        Err(_) => tell(TopologyPart::Placement, late.clone()),
    }
    node.view_applied.send_replace(());
    for (part, answer) in answers {
        match timeout_at(deadline, answer).await {
            Ok(Ok(Ok(()))) => {}
            Ok(Ok(Err(reason))) => tell(part, reason),
            Ok(Err(_)) => tell(part, TopologyApplyError::Ended),
            Err(_) => tell(part, late.clone()),
        }
    }
}

#[cfg(test)]
mod tests;
