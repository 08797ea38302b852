//! Paces the wakes of inactive grains, so that a backlog waits in the database and not in their activations.
//!
//! A member wakes more grains of a kind while few of its own wait for a permit. Placement spreads a backlog evenly, so
//! that also shows the state of the other hosts.

use std::time::Duration;

use gristmill_core::admission::PROBE_INTERVAL;
use gristmill_core::transaction::{Due, StoredCall};
use gristmill_messages::ClusterIdentity;
use prost::Message as _;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::effects::wake;
use crate::node::context::ClusterContext;
use crate::node::{Pushed, WakeLane, WakeTarget, Work};
use crate::runtime::tasks::spawn_boxed_on;

/// The number of grains of a kind that may wait for a permit, or be about to.
const MAX_WAITING_GRAINS: usize = 256;

/// How long a wake in flight counts among them. Grains that cannot activate must not delay the others.
const DELIVERY_TIME: Duration = Duration::from_millis(100);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The least time between two wakes of a grain that the application asks for. The calls of a busy service then share
/// their commits. One commit for each call would halve the service's throughput.
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);

/// Wakes the target of a call that the application's own transaction has committed.
pub(crate) fn wake_on_request(cluster: &ClusterContext, grain: &ClusterIdentity) {
    let node = cluster.original_node();
    if !node.wakes.request(grain) {
        return;
    }
    let cluster = cluster.clone();
    let grain = grain.clone();
    spawn_boxed_on(&node.runtime, async move {
        loop {
            wake_receiver(&cluster, grain.clone(), Due::default()).await;
            sleep(REQUEST_INTERVAL).await;
            if !cluster.original_node().wakes.take_request(&grain) {
                return;
            }
        }
    });
}

/// Wakes the target of durable calls that have just been committed.
pub(super) async fn wake_receiver(cluster: &ClusterContext, grain: ClusterIdentity, due: Due) {
    if is_cached(cluster, &grain) {
        return wake(cluster.clone(), grain, &due).await;
    }
    let target = WakeTarget { grain, is_inbox: true };
    let method = StoredCall::decode(due.call.clone()).map(|call| call.method).unwrap_or_default();
    if let Pushed::InFlight(due) = enqueue(cluster, method, &target, due) {
        // The earlier wake may have missed these calls.
        wake(cluster.clone(), target.grain, &due).await;
    }
}

/// Wakes a grain that the sweeper has found, unless it has a pending wake.
pub(crate) fn wake_swept(cluster: &ClusterContext, grain: ClusterIdentity, due: Due) {
    let target = WakeTarget { grain, is_inbox: due.calls.is_empty() };
    if !is_cached(cluster, &target.grain) {
        enqueue(cluster, if target.is_inbox { Work::INBOX } else { Work::SCHEDULE }.into(), &target, due);
    } else if cluster.original_node().wakes.begin(&target) {
        send(cluster, target, due);
    }
}

/// A grain that is not cached may still be active on another member.
fn is_cached(cluster: &ClusterContext, grain: &ClusterIdentity) -> bool {
    cluster.current_node().pids.get(grain.stable_hash(), grain).is_some()
}

fn enqueue(cluster: &ClusterContext, method: String, target: &WakeTarget, due: Due) -> Pushed {
    let node = cluster.original_node();
    let lane = WakeLane { kind: target.grain.kind.clone(), method };
    let pushed = node.wakes.push(&lane, target, due);
    if pushed == Pushed::NewLane {
        spawn_boxed_on(&node.runtime, serve(cluster.clone(), lane));
    }
    pushed
}

/// Sends the wakes of a lane. Grains that always have work must not starve the others, so none waits for long.
async fn serve(cluster: ClusterContext, lane: WakeLane) {
    let node = cluster.original_node();
    let waiting = || node.admission.backlog_of(&lane.kind) + node.permits.waiting_durable_calls(&lane.kind);
    let mut in_flight = Vec::new();
    let mut last_sent = Instant::now();
    loop {
        let room = MAX_WAITING_GRAINS.saturating_sub(waiting() + in_flight.len());
        for _ in 0..room.max(usize::from(last_sent.elapsed() >= PROBE_INTERVAL)) {
            let Some((target, due)) = node.wakes.pop(&lane) else { return };
            last_sent = Instant::now();
            in_flight.push((last_sent, send(&cluster, target, due)));
        }
        sleep(POLL_INTERVAL).await;
        in_flight.retain(|(sent, wake)| !wake.is_finished() && sent.elapsed() < DELIVERY_TIME);
    }
}

fn send(cluster: &ClusterContext, target: WakeTarget, due: Due) -> JoinHandle<()> {
    let sender = cluster.clone();
    cluster.original_node().runtime.spawn(async move {
        wake(sender.clone(), target.grain.clone(), &due).await;
        sender.original_node().wakes.finish(&target);
    })
}
