//! Watches the nodes that read streams with presence. [`Liveness`](gristmill_core::stream::Liveness) decides when one
//! is gone. Other streams tolerate a longer silence, until they [expire](gristmill_core::stream::EXPIRY).
#![cfg_attr(not(feature = "serde"), allow(dead_code, reason = "only struct grains track presence"))]

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::departure::Activity;
use gristmill_core::stream::{Contact, HEARTBEAT_INTERVAL, MAX_SILENT_CHECKS};
use gristmill_messages::MemberId;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::Opening;
use crate::grain::GrainContext;
use crate::node::context::ClusterContext;
use crate::node::{Node, ReaderNode};
use crate::runtime::sync::lock;

impl Opening {
    /// Makes the reply ask the reader for heartbeats. The future completes when the reader is gone.
    pub(crate) fn watch_reader(&self, context: &GrainContext) -> impl Future<Output = ()> + use<> {
        let (sender, first_pull) = oneshot::channel();
        lock(&self.inbox).first_pull = Some(sender);
        let node = Arc::clone(context.cluster.original_node());
        async move {
            match timeout(check_interval(&node) * MAX_SILENT_CHECKS, first_pull).await {
                Ok(Ok(Some(reader))) => departure(&node, reader).await,
                // The reader is on this node, or its version sends no heartbeats.
                Ok(_) => pending().await,
                // The reply was lost, or the caller has given up.
                Err(_) => {}
            }
        }
    }
}

async fn departure(node: &Arc<Node>, reader: MemberId) {
    let entry = node.streams.readers.hold(reader, || {
        node.runtime.spawn(watch(ClusterContext::new(Arc::clone(node)), reader));
    });
    node.streams.readers.heard(reader);
    entry.gone.cancelled().await;
}

/// A cluster that is configured to tolerate longer stalls of its members tolerates those of its readers too.
fn check_interval(node: &Node) -> Duration {
    HEARTBEAT_INTERVAL.max(node.config.timing.membership.probe_interval)
}

async fn watch(cluster: ClusterContext, reader: MemberId) {
    let node = cluster.original_node();
    let check = |entry: &ReaderNode| {
        let is_alive = lock(&entry.liveness).check(contact(&cluster, reader));
        if !is_alive {
            entry.gone.cancel();
        }
        is_alive
    };
    while node.streams.readers.retain(reader, check) {
        if node.departure.during(Activity::Streams, sleep(check_interval(node))).await.is_none() {
            return;
        }
    }
}

fn contact(cluster: &ClusterContext, reader: MemberId) -> Contact {
    if cluster.is_alive(reader) {
        Contact::Member
    } else if cluster.original_node().peers.known(reader).is_some_and(|endpoint| endpoint.is_connected()) {
        Contact::Connected
    } else {
        Contact::Disconnected
    }
}
