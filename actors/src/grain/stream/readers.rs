//! Watches the nodes that read this member's streams. [`Liveness`](gristmill_core::stream::Liveness) decides when one
//! is gone.

use std::sync::Arc;
use std::time::Duration;

use gristmill_core::stream::{Contact, HEARTBEAT_INTERVAL};
use gristmill_messages::MemberId;
use tokio::time::sleep;

use crate::node::context::ClusterContext;
use crate::node::{Node, ReaderNode};
use crate::runtime::sync::lock;

/// Completes when the node of a reader is gone.
pub(super) async fn departure(node: &Arc<Node>, reader: MemberId) {
    let entry = node.stream_readers.hold(reader, || {
        node.runtime.spawn(watch(ClusterContext::new(Arc::clone(node)), reader));
    });
    node.stream_readers.heard(reader);
    entry.gone.cancelled().await;
}

/// A cluster that is configured to tolerate longer stalls of its members tolerates those of its readers too.
pub(super) fn check_interval(node: &Node) -> Duration {
    HEARTBEAT_INTERVAL.max(node.config.timing.membership.probe_interval)
}

async fn watch(cluster: ClusterContext, reader: MemberId) {
    let node = cluster.instance();
    let check = |entry: &ReaderNode| {
        let is_alive = lock(&entry.liveness).check(contact(&cluster, reader));
        if !is_alive {
            entry.gone.cancel();
        }
        is_alive
    };
    while node.stream_readers.retain(reader, check) {
        if node.end_of_streams.run_until_cancelled(sleep(check_interval(node))).await.is_none() {
            return;
        }
    }
}

fn contact(cluster: &ClusterContext, reader: MemberId) -> Contact {
    if cluster.is_alive(reader) {
        Contact::Member
    } else if cluster.instance().peers.known(reader).is_some_and(|endpoint| endpoint.is_connected()) {
        Contact::Connected
    } else {
        Contact::Disconnected
    }
}
