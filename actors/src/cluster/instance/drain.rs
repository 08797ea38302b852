//! The steps of a graceful shutdown.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gristmill_core::placement::DeactivationReason;
use gristmill_messages::logging;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::wind_down::{LastHost, find_orphaned_kinds};
use super::{DRAIN_POLL_INTERVAL, Instance, STOP_TIMEOUT, check_forced_stops};
use crate::call::ActivationHandle;
use crate::call::reserved::TOPIC_KIND;
use crate::cluster::ShutdownError;
use crate::node::{self, DeliveryMessage, GossipMessage, JobPhase, MemberListMessage, Node, PlacementMessage};
use crate::request::flush_connections;
use crate::runtime::timer::deadline_in;
use crate::system::provider::ProviderMessage;
use crate::system::storage::{ReminderMessage, StorageMessage};

/// The most that the last host of a kind withholds from the steps of its jobs.
const MAX_DRAIN_RESERVE: Duration = Duration::from_secs(5);

/// The most that a shutdown withholds from the turns of write-behind grains, for their last flush.
const MAX_FLUSH_RESERVE: Duration = Duration::from_secs(2);

/// How long a shutdown waits for the reports of the deliveries that it has aborted.
const REPORT_TIMEOUT: Duration = Duration::from_millis(500);

/// The end of the grace period that is reserved for handing over jobs whose steps are still running.
const JOB_HANDOVER_TIMEOUT: Duration = Duration::from_millis(500);

impl Instance {
    /// Hands the grains over to other members and leaves the cluster. Each step has a timeout. If the future is
    /// cancelled, [`stop`](Self::stop) does the rest.
    ///
    /// The grains are stopped when `grace` ends. Their parcels wait `extension` longer for the new owners.
    pub(in crate::cluster) async fn drain(
        &mut self,
        grace: Duration,
        extension: Duration,
    ) -> Result<(), ShutdownError> {
        let node = Arc::clone(&self.node);
        let deadline = deadline_in(grace);
        node.is_draining.store(true, Ordering::SeqCst);
        node.set_stopping();
        let Some(parts) = node.parts() else { return Ok(()) };

        let begun = Instant::now();
        let failed_before = node.telemetry.metrics.failed_deactivations.get();
        node.jobs.advance(JobPhase::Finishing);
        // The rest of the grace period is for draining the grains.
        let end_of_steps = deadline_in(grace - (grace / 4).min(MAX_DRAIN_RESERVE));
        let orphaned = find_orphaned_kinds(&node, grace / 8).await;
        // Once this member has left, no activation could record the steps of these kinds.
        let is_orphaned = |kind: &String| orphaned.iter().any(|it| it.as_str() == kind) || is_last_host(&node, kind);
        await_jobs(&node, is_orphaned, end_of_steps).await;
        let grace = grace.saturating_sub(begun.elapsed());
        let waited = await_subscribers(&node, grace / 4).await;
        let grace = grace.saturating_sub(waited);
        let flush_reserve = flush_reserve_of(grace);
        let last_host = LastHost { node: &node, parts, kinds: &self.config.kinds, grace };
        // The remaining grains get as long again as the reserve, before they are preempted.
        let waited = last_host.wind_down(orphaned, grace - 2 * flush_reserve).await;
        let grace = grace.saturating_sub(waited);

        parts.member_list.send(MemberListMessage::Leave);
        let unsubscribed = parts.delivery.ask(DeliveryMessage::Close);
        drop(timeout(STOP_TIMEOUT.min(grace), unsubscribed).await);
        let gossip = self.stop_part("gossip", GossipMessage::Stop).await;

        let is_moving = |kind: &String| !is_last_host(&node, kind);
        // The steps must be aborted in time for their handover, also if the grains or parcels take longer.
        let limit_jobs = async {
            await_jobs(&node, is_moving, deadline).await;
            pending().await
        };
        let drained = tokio::select! {
            biased;
            drained = drain_grains(&node, parts, grace, flush_reserve, extension) => drained,
            never = limit_jobs => never,
        };
        drop(timeout(STOP_TIMEOUT.min(grace), forward_backlog(&node)).await);

        let reminders = self.stop_part("reminders", ReminderMessage::Finish).await;
        self.send_to_storage(StorageMessage::StopHosting);
        await_jobs(&node, is_moving, deadline).await;
        node.jobs.advance(JobPhase::Stopped);
        flush_topics(&node, STOP_TIMEOUT.min(grace), deadline).await;
        node.wind_down.is_settled.store(true, Ordering::SeqCst);
        node.end_of_streams.cancel();
        // Not earlier: grains make calls while they deactivate, and calls from their tasks are indistinguishable from
        // the application's.
        if !node.is_restarting.load(Ordering::SeqCst) {
            node.in_flight.close();
            self.await_calls(deadline).await;
        }

        self.release_storage().await;
        drop(timeout(STOP_TIMEOUT, parts.member_list.ask(MemberListMessage::Depart)).await);
        // Not earlier: a new member that did not find this one in the registry might form a second cluster.
        let provider = self.stop_part("provider", ProviderMessage::Shutdown).await;
        let grains = node.telemetry.metrics.failed_deactivations.get() - failed_before;
        if grains > 0 {
            logging::warn!(grains, "this member has stopped grains whose on_deactivate did not succeed");
        }
        provider.and(gossip).and(drained).and(reminders)
    }

    async fn release_storage(&self) {
        let (reply, released) = oneshot::channel();
        self.send_to_storage(StorageMessage::Release(reply));
        // A member that cannot reach the backend does not wait. The others remove it from the owners.
        if !self.node.has_lost_storage() {
            drop(timeout(STOP_TIMEOUT, released).await);
        }
    }
}

/// Makes the grains of a running drain move within the grace period of a shutdown, which may end earlier.
pub(in crate::cluster) async fn shorten_drain(node: &Node, grace: Duration, cut_off: &mut usize) {
    use_flush_reserve(node, grace, flush_reserve_of(grace), cut_off).await;
}

fn is_last_host(node: &Node, kind: &str) -> bool {
    let view = node.view.load();
    !view.topology().members().iter().any(|other| other.id != node.me.id && other.kinds.contains(kind))
}

async fn drain_grains(
    node: &Node,
    parts: &node::Parts,
    grace: Duration,
    flush_reserve: Duration,
    extension: Duration,
) -> Result<(), ShutdownError> {
    let drained = parts.placement.ask(|reply| PlacementMessage::ShutDown { grace, extension, reply });
    let mut cut_off = 0;
    let enforce_grace_period = async {
        use_flush_reserve(node, grace, flush_reserve, &mut cut_off).await;
        if !extension.is_zero() {
            sleep(flush_reserve / 2).await;
            cut_off = cut_off.max(stop_grains(node));
            // Only parcels get the extension. A grain that waited for its commit would keep its callers waiting.
            node.end_of_commits.cancel();
        }
        pending().await
    };
    let outcome = tokio::select! {
        biased;
        outcome = timeout(grace.saturating_add(extension + STOP_TIMEOUT), drained) => outcome,
        never = enforce_grace_period => never,
    };

    let Ok(Some(abandoned)) = outcome else { return Err(ShutdownError::Stuck { part: "placement" }) };
    // Some of the abandoned grains may be among those that were cut off.
    check_forced_stops(abandoned.max(cut_off))
}

fn flush_reserve_of(grace: Duration) -> Duration {
    (grace / 8).min(MAX_FLUSH_RESERVE)
}

/// Preempts the grains when only the reserve is left of a grace period. `cut_off` outlasts a cancellation.
async fn use_flush_reserve(node: &Node, grace: Duration, flush_reserve: Duration, cut_off: &mut usize) {
    sleep(grace.saturating_sub(flush_reserve)).await;
    *cut_off = preempt_grains(node);
    // The other half is for the successors to fetch what is still not stored.
    sleep(flush_reserve / 2).await;
    node.end_of_flushes.cancel();
}

/// Stops the grains that would acknowledge changes until it is too late to store or move them. Returns their number.
fn preempt_grains(node: &Node) -> usize {
    let mut preempted = 0;
    for handle in activation_handles(node) {
        preempted += usize::from(handle.preempt());
    }
    preempted
}

/// Stops all grains, which can still leave their parcels. Returns their number.
fn stop_grains(node: &Node) -> usize {
    let grains = node.activations.len();
    for handle in activation_handles(node) {
        // In this order, because a grain that is stopped before it knows of its move packs no parcel.
        handle.drain(DeactivationReason::ShuttingDown);
        handle.stop();
    }
    grains
}

fn activation_handles(node: &Node) -> impl Iterator<Item = Arc<dyn ActivationHandle>> {
    let mut activations: Vec<_> = node.activations.iter().map(|handle| *handle.key()).collect();
    activations.sort_unstable();
    activations.into_iter().filter_map(|activation| node.activation_handle(activation))
}

/// Waits until the one-way messages that came too late for the drained grains have gone to the new owners.
async fn forward_backlog(node: &Arc<Node>) {
    while !node.backlog.is_empty() {
        sleep(DRAIN_POLL_INTERVAL).await;
    }
    flush_connections(node).await;
}

/// Waits until the publications of the drained grains and the state of the drained topics are on other members.
/// After `limit`, it waits only for messages, until the deadline. A delivery that is aborted then must be reported, or
/// its subscriber would stall.
async fn flush_topics(node: &Node, limit: Duration, deadline: Instant) {
    let work = &node.topics.work;
    node.topics.closing.cancel();
    drop(timeout(limit, await_topics(node, || work.is_empty())).await);
    drop(timeout_at(deadline, await_topics(node, || !work.has_messages())).await);
    node.topics.aborting.cancel();
    drop(timeout(REPORT_TIMEOUT, await_topics(node, || !work.has_messages())).await);
}

/// Waits for a condition, for as long as another member hosts topics.
async fn await_topics(node: &Node, is_done: impl Fn() -> bool) {
    while !is_done() && !is_last_host(node, TOPIC_KIND) {
        sleep(DRAIN_POLL_INTERVAL).await;
    }
}

/// On the last host of topics, lets the subscribed grains catch up, because no member could take the messages over.
/// Returns the time that it has waited.
async fn await_subscribers(node: &Node, limit: Duration) -> Duration {
    let begun = Instant::now();
    while node.topics.work.has_messages() && is_last_host(node, TOPIC_KIND) && begun.elapsed() < limit {
        sleep(DRAIN_POLL_INTERVAL).await;
    }
    begun.elapsed()
}

/// Waits until the jobs of some kinds have finished their running steps and are handed over. Shortly before the
/// deadline, it aborts the steps.
async fn await_jobs(node: &Node, of_kind: impl Fn(&String) -> bool, deadline: Instant) {
    let margin = JOB_HANDOVER_TIMEOUT.min(deadline.saturating_duration_since(Instant::now()) / 2);
    while node.jobs.running.any(&of_kind) && Instant::now() < deadline {
        if Instant::now() + margin >= deadline {
            node.jobs.advance(JobPhase::Aborting);
        }
        sleep(DRAIN_POLL_INTERVAL).await;
    }
}
