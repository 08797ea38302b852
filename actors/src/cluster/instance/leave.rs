//! Does the work of each stage of a [departure](gristmill_core::departure), which decides their order and their times.

use std::sync::Arc;
use std::time::Duration;

use gristmill_core::KindName;
use gristmill_core::departure::{Input, Stage};
use gristmill_core::grace::STOP_TIMEOUT;
use gristmill_messages::logging;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

use super::wind_down::{LastHost, orphaned_kinds, survey_peers};
use super::{Instance, wait_until};
use crate::call::reserved::TOPIC_KIND;
use crate::cluster::ShutdownError;
use crate::node::{DeliveryMessage, GossipMessage, MemberListMessage, Node, Parts, PlacementMessage, Role};
use crate::request::flush_connections;
use crate::runtime::timer::deadline_in;
use crate::system::gossip::announce_losses;
use crate::system::provider::ProviderMessage;
use crate::system::storage::{ReminderMessage, StorageMessage};
use crate::telemetry::losses::Report;

/// How long halted grains may take to end and report their losses. One that blocks its thread takes longer.
const HALT_TIMEOUT: Duration = Duration::from_millis(500);

/// Without a grace period, this still lets idle grains end before they are cut off.
const MIN_STAGE_TIME: Duration = Duration::from_millis(1);

const STUCK_PLACEMENT: ShutdownError = ShutdownError::Stuck { part: "placement" };

/// What a node instance has left behind.
pub(in crate::cluster) struct LeaveOutcome {
    /// It is empty unless the departure began gracefully.
    pub(in crate::cluster) report: Report,
    /// Fails if a part that hands the grains over or leaves the cluster did not stop in time.
    pub(in crate::cluster) left: Result<(), ShutdownError>,
    /// The same for the other parts.
    pub(in crate::cluster) stopped: Result<(), ShutdownError>,
}

impl LeaveOutcome {
    /// The most serious failure.
    pub(in crate::cluster) fn result(&self) -> Result<(), ShutdownError> {
        match self.report {
            Report { lost_unsaved_states: grains @ 1.., .. } => Err(ShutdownError::UnsavedState { grains }),
            _ if self.left.is_err() => self.left.clone(),
            Report { cut_off: grains @ 1.., .. } => Err(ShutdownError::CutOff { grains }),
            _ => self.stopped.clone(),
        }
    }
}

impl Instance {
    /// Runs the stages up to and including [`Stage::Stopping`]. Only remoting is left running.
    pub(in crate::cluster) async fn leave(&mut self) -> LeaveOutcome {
        let node = Arc::clone(&self.node);
        let mut left = Ok(());
        let mut stopped = Ok(());
        let mut orphaned = Vec::new();
        loop {
            let stage = node.departure.state().stage();
            let Some(parts) = node.parts().filter(|_| stage <= Stage::Stopping) else { break };
            let done = run_stage(&node, stage, self.work(stage, &node, parts, &mut orphaned)).await;
            match (stage, done) {
                (Stage::Draining | Stage::Releasing, Some(result)) => left = left.and(result),
                (Stage::Draining, None) if node.departure.state().stage() < Stage::Stopping => {
                    left = Err(STUCK_PLACEMENT)
                }
                (_, Some(result)) => stopped = stopped.and(result),
                (_, None) => {}
            }
        }

        let report = node.telemetry.tally.report();
        if let Some(report) = report.filter(|_| node.role == Role::Member && node.hosts()) {
            log_report(report);
        }
        LeaveOutcome { report: report.unwrap_or_default(), left, stopped }
    }

    /// `orphaned` has the kinds of which this member is the last host, once it has surveyed its peers.
    async fn work(
        &mut self,
        stage: Stage,
        node: &Arc<Node>,
        parts: &Parts,
        orphaned: &mut Vec<KindName>,
    ) -> Result<(), ShutdownError> {
        let topics = &node.topics.work;
        let is_last_host_of_topics = || is_only_host(node, TOPIC_KIND);
        match stage {
            Stage::Surveying => survey_peers(node).await,
            Stage::FinishingSteps => {
                *orphaned = orphaned_kinds(node);
                await_last_steps(node, orphaned).await;
            }
            Stage::AbortingSteps => await_last_steps(node, orphaned).await,
            Stage::AwaitingSubscribers => wait_until(|| !topics.has_messages() || !is_last_host_of_topics()).await,
            Stage::WindingDown => LastHost { node, parts, kinds: &self.config.kinds }.wind_down(orphaned).await,
            Stage::AwaitingMerge => wait_until(|| !may_merge(node, parts)).await,
            Stage::Leaving => {
                parts.member_list.send(MemberListMessage::Leave);
                parts.delivery.ask(DeliveryMessage::Close).await;
            }
            Stage::Draining => {
                let gossip = self.stop_part("gossip", GossipMessage::Stop).await;
                return gossip.and(parts.placement.ask(PlacementMessage::ShutDown).await.ok_or(STUCK_PLACEMENT));
            }
            Stage::Forwarding => {
                wait_until(|| node.backlog.is_empty()).await;
                flush_connections(node).await;
            }
            Stage::StoppingReminders => {
                let reminders = self.stop_part("reminders", ReminderMessage::Finish).await;
                self.send_to_storage(StorageMessage::StopHosting);
                return reminders;
            }
            Stage::HandingOverJobs => wait_until(|| !node.job_supervisors.any(|kind| !is_only_host(node, kind))).await,
            Stage::MovingTopics => wait_until(|| topics.is_empty() || is_last_host_of_topics()).await,
            Stage::Delivering | Stage::ReportingDeliveries => {
                wait_until(|| !topics.has_messages() || is_last_host_of_topics()).await;
            }
            Stage::AwaitingCalls => self.await_calls().await,
            Stage::Releasing => {
                if node.role == Role::Member {
                    await_halted_grains(node).await;
                    announce_losses(node).await;
                }
                self.release_storage().await;
                drop(timeout(STOP_TIMEOUT, parts.member_list.ask(MemberListMessage::Depart)).await);
                // Not earlier: a new member that did not find this one in the registry might form a second cluster.
                return self.stop_part("provider", ProviderMessage::Shutdown).await;
            }
            Stage::Stopping => {
                let stopped = self.stop_actors().await;
                if node.telemetry.tally.report().is_some() {
                    await_halted_grains(node).await;
                }
                return stopped;
            }
            // These involve the next instance, and belong to the caller.
            Stage::Preparing | Stage::Rejoining | Stage::Exiting => {}
            Stage::Serving | Stage::Ended => {}
        }
        Ok(())
    }

    async fn release_storage(&self) {
        let (reply, released) = oneshot::channel();
        self.send_to_storage(StorageMessage::Release(reply));
        // A member that cannot reach the backend does not wait. The others remove it from the owners.
        if !self.node.departure.has_lost_storage() {
            drop(timeout(STOP_TIMEOUT, released).await);
        }
    }
}

/// Runs the work of a stage, and the timers of the departure. Returns `None` if the stage ends first.
pub(in crate::cluster) async fn run_stage<T>(
    node: &Arc<Node>,
    stage: Stage,
    work: impl Future<Output = T>,
) -> Option<T> {
    let output = tokio::select! {
        biased;
        output = work => output,
        () = run_timers(node, stage) => return None,
    };
    node.step_departure(Input::Completed(stage));
    Some(output)
}

async fn run_timers(node: &Arc<Node>, stage: Stage) {
    let mut changes = node.departure.changes();
    loop {
        let departure = *changes.borrow_and_update();
        if departure.stage() != stage {
            return;
        }
        let deadline = deadline_in(departure.next_deadline().since(node.clock.now()).max(MIN_STAGE_TIME));
        if timeout_at(deadline, changes.changed()).await.is_err() {
            node.step_departure(Input::Timer);
        }
    }
}

async fn await_halted_grains(node: &Node) {
    drop(timeout(HALT_TIMEOUT, wait_until(|| node.activations.is_empty())).await);
}

async fn await_last_steps(node: &Node, orphaned: &[KindName]) {
    let is_orphaned = |kind: &String| orphaned.iter().any(|it| it.as_str() == kind) || is_only_host(node, kind);
    wait_until(|| !node.job_supervisors.any(is_orphaned)).await;
}

/// After a stall, a member has no lease until another cluster has had time to contact it.
fn may_merge(node: &Node, parts: &Parts) -> bool {
    node.config.storage.is_none() && (node.lease.may_be_evicted(Instant::now()) || parts.directory.is_merging())
}

fn is_only_host(node: &Node, kind: &str) -> bool {
    let view = node.view.load();
    !view.topology().members().iter().any(|other| other.id != node.me.id && other.kinds.contains(kind))
}

fn log_report(Report { moved, stored, cut_off, lost_unsaved_states, lost_memory, failed_hooks }: Report) {
    logging::info!(
        moved,
        stored,
        cut_off,
        lost_unsaved_states,
        lost_memory,
        failed_hooks,
        "this member has ended its grains"
    );
    if failed_hooks > 0 {
        logging::warn!(grains = failed_hooks, "this member has stopped grains whose on_deactivate did not succeed");
    }
}
