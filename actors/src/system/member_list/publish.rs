use std::sync::Arc;
use std::time::Duration;

use gristmill_core::placement::Rendezvous;
use gristmill_core::topology::TopologyUpdated;
use gristmill_messages::TopologyHash;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::node::{DeliveryMessage, GossipMessage, Node, PidCacheMessage, PlacementMessage, Role};
use crate::runtime::tasks::spawn_boxed;
use crate::telemetry::event::{ClusterEvent, TopologyApplyError, TopologyPart};

/// How long an actor may take to apply a topology before it counts as [`ClusterEvent::TopologyApplyFailed`].
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Applies a topology to this node: stores the snapshot that all parts read, closes the connections to blocked members,
/// notifies the actors, and finally publishes the event. No lock is held, so a subscriber may call anything.
///
/// Each actor compares the new topology with the last one that it applied, and acknowledges when it is done. This
/// function does not wait; a missing acknowledgement is reported as [`ClusterEvent::TopologyApplyFailed`].
pub(super) fn publish(node: &Arc<Node>, updated: TopologyUpdated) {
    let view = Arc::new(Rendezvous::new(Arc::clone(&updated.topology)));
    let before = node.view.replace(Arc::clone(&view));
    for blocked in view.topology().blocked().iter().filter(|member| !before.topology().is_blocked(**member)) {
        node.peers.forget(*blocked, "it is blocked");
    }

    node.telemetry.statistics.add_view(&view);
    node.telemetry.metrics.members.set(view.topology().members().len() as u64);
    node.telemetry.metrics.topology_version.set(view.topology().version().get());

    notify_parts(node, &view);

    // A leaving member applies topologies that exclude it, but publishes no events for them, since it is stopping. The
    // final removal of another member matters only to placement.
    let takes_part = node.role == Role::Client || view.topology().member(node.me.id).is_some();
    if takes_part && before.topology().content_hash() != view.topology().content_hash() {
        node.telemetry.event(ClusterEvent::TopologyUpdated(Arc::new(updated)));
    }
}

type TopologyAcks = [(TopologyPart, oneshot::Receiver<Result<(), TopologyApplyError>>); 3];

fn notify_parts(node: &Arc<Node>, view: &Arc<Rendezvous>) {
    let Some(parts) = node.parts() else { return };
    let (pid_cache, cached) = oneshot::channel();
    let (gossip, gossiped) = oneshot::channel();
    let (delivery, renewed) = oneshot::channel();

    parts.placement.send(PlacementMessage::TopologyChanged(Arc::clone(view)));
    parts.pid_cache.send(PidCacheMessage::TopologyChanged(Arc::clone(view), pid_cache));
    parts.gossip.send(GossipMessage::TopologyChanged(gossip));
    // A topic may have a new owner, which does not know its subscribers.
    parts.delivery.send(DeliveryMessage::TopologyChanged(delivery));

    let answers =
        [(TopologyPart::PidCache, cached), (TopologyPart::Gossip, gossiped), (TopologyPart::Delivery, renewed)];
    spawn_boxed(await_acks(Arc::clone(node), view.topology().hash(), answers));
}

/// Reports the parts that fail to apply a topology.
async fn await_acks(node: Arc<Node>, hash: TopologyHash, answers: TopologyAcks) {
    let deadline = Instant::now() + APPLY_TIMEOUT;
    let report = |part, reason| {
        // During a shutdown or a withdrawal, parts are expected to stop.
        if node.departure.state().cause().is_none() {
            node.telemetry.event(ClusterEvent::TopologyApplyFailed { hash, part, reason });
        }
    };
    let late = TopologyApplyError::Late { after: APPLY_TIMEOUT };

    // The placement actor handles messages in order, so any reply shows that it has applied the topology.
    let counted = async { node.parts()?.placement.ask(PlacementMessage::Count).await };
    match timeout_at(deadline, counted).await {
        Ok(Some(_)) => {}
        Ok(None) => report(TopologyPart::Placement, TopologyApplyError::Ended),
        Err(_) => report(TopologyPart::Placement, late.clone()),
    }
    node.view.notify_change();

    for (part, answer) in answers {
        match timeout_at(deadline, answer).await {
            Ok(Ok(Ok(()))) => {}
            Ok(Ok(Err(reason))) => report(part, reason),
            Ok(Err(_)) => report(part, TopologyApplyError::Ended),
            Err(_) => report(part, late.clone()),
        }
    }
}

#[cfg(test)]
mod tests;
