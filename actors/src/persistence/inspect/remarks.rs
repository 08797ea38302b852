//! Explains the effects that a command's count omits, such as calls that still cannot run.

use bytes::Bytes;
use gristmill_core::transaction::inspection::{Item, Status};
use gristmill_messages::ClusterIdentity;
use tokio::time::{Instant, timeout_at};

use crate::call::Reserved;
use crate::node::context::ClusterContext;
use crate::telemetry::statistics::truncated;

pub(super) fn of_discard(item: &Item) -> Option<String> {
    item.recurrence.as_ref().map(|_| "A discarded recurring call sends no further runs.".into())
}

pub(super) fn of_retry(cluster: &ClusterContext, item: &Item) -> Option<String> {
    let is_waiting = item.status() == Status::Waiting;
    let order = is_waiting.then(|| "A waiting call was already due, and keeps its place in the queue.".into());
    missing_host(cluster, &item.grain.kind).or(order)
}

/// Wakes the grain that stores retried calls. Returns the reason if it cannot run them.
pub(super) async fn wake(cluster: &ClusterContext, holder: &ClusterIdentity, deadline: Instant) -> Option<String> {
    if let Some(remark) = missing_host(cluster, &holder.kind) {
        return Some(remark);
    }
    let grain = cluster.grain(holder);
    let woken = timeout_at(deadline, grain.notify_encoded(Reserved::Wake.name(), Bytes::new())).await;
    let error = truncated(woken.ok()?.err()?);
    Some(format!("The calls of {holder} wait, because it could not be woken: {error}."))
}

fn missing_host(cluster: &ClusterContext, kind: &str) -> Option<String> {
    let has_host = cluster.current_node().view.has_running_host(kind);
    (!has_host).then(|| format!("No member hosts the kind {kind}, so its calls wait: host it, or discard them."))
}
