//! The heartbeats by which a member knows that the readers of its streams on this node still exist.

use std::sync::Arc;

use gristmill_core::departure::Activity;
use gristmill_core::stream::HEARTBEAT_INTERVAL;
use gristmill_messages::{MemberId, Payload};
use gristmill_transport::{Lane, Request};
use tokio::time::{Instant, sleep_until};

use crate::call::Reserved;
use crate::node::peers::{ContactError, NO_ACTIVATION};
use crate::node::{Node, SourceNode};
use crate::runtime::tasks::spawn_boxed_on;
use crate::runtime::timer::deadline_in;

/// Sends heartbeats to a member until the result is dropped. All streams from that member share them.
pub(super) fn start(node: &Arc<Node>, member: MemberId) -> Arc<SourceNode> {
    node.streams.sources.hold(member, || {
        let owner = Arc::clone(node);
        let heartbeats = run(Arc::clone(node), member);
        spawn_boxed_on(&node.runtime, async move { owner.departure.during(Activity::Streams, heartbeats).await });
    })
}

async fn run(node: Arc<Node>, member: MemberId) {
    while node.streams.sources.retain(member, |_| true) {
        let next = deadline_in(HEARTBEAT_INTERVAL);
        if send(&node, member, next).await.is_err() {
            node.telemetry.metrics.failed_sends.add_one();
        }
        sleep_until(next).await;
    }
}

/// Uses the control lane, because calls may fill the data lane for a long time.
async fn send(node: &Node, member: MemberId, deadline: Instant) -> Result<(), ContactError> {
    let Some(endpoint) = node.peers.known(member) else { return Ok(()) };
    let message = Reserved::Heartbeat.into();
    let request = Request { target: NO_ACTIVATION, message, data: Payload::default(), context: None };
    let (connection, request) = node.peers.route(&endpoint, Lane::Control, request, deadline).await?;
    Ok(connection.notify(request, deadline).await?)
}
