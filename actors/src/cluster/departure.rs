//! Ends a node instance, and starts what [follows](gristmill_core::departure::Next) it.
//!
//! The next member has a new id and the same address. An id never loses a kind, so members of any version
//! understand a drain as well as an eviction.
//!
//! # Drains
//! A drain ends the instance as a graceful shutdown does, and starts one without kinds. The member refuses it unless it
//! knows another host for each of its kinds, and for topics. Hosts that answer that they drain or shut down do not
//! count, so at least one of the last two refuses. A member that keeps memory counts only hosts that have answered
//! within the last second.
//!
//! The grains are stopped when the grace period ends. A member that keeps memory then waits without a limit until its
//! parcels are fetched, and any other for at most 10 s. If the other hosts are gone, it hosts again and loses the
//! parcels. While some member is up, those first wait for a new host, until 10 s after the grace period.
//!
//! The operator cannot tell a shutdown during the drain from a slow rejoin, and gets `NotBack` after its timeout.

mod withdrawal;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gristmill_core::Member;
use gristmill_core::departure::{Activity, Cause, Stage};
use gristmill_messages::logging;
use ractor::ActorRef;
use tokio::time::sleep;

use crate::cluster::config::ClusterConfig;
use crate::cluster::instance::{Instance, LeaveOutcome, run_stage};
use crate::cluster::{ClusterMessage, ShutdownError, StartError};
use crate::node::{Node, Role};
use crate::system::admin::request::command::confirm_other_hosts;
use crate::system::shutdown_status::SilentHost;
use crate::telemetry::event::FenceReason;
use crate::telemetry::statistics::{Level, Note, Subject};

/// How a departure has ended.
#[derive(Debug)]
pub(super) enum Departed {
    Rejoined(Box<Instance>),
    Exited(Result<(), ShutdownError>),
}

/// Carries out the departure of an instance, whose first cause this is.
pub(super) async fn depart(root: ActorRef<ClusterMessage>, instance: Box<Instance>, cause: Cause) -> Departed {
    let member = Arc::clone(&instance.node);
    let rejoin = Rejoin { root, member: Arc::clone(&member) };
    match cause {
        Cause::Command { grace, .. } => rejoin.after_command(instance, grace).await,
        Cause::Withdrawal(fault) => rejoin.after_withdrawal(instance, fault).await,
        Cause::Eviction if member.departure.state().exit_cause().is_none() => rejoin.after_eviction(instance).await,
        Cause::Eviction
        | Cause::StorageConflict
        | Cause::Shutdown(_)
        | Cause::Replacement(_)
        | Cause::ImmediateShutdown => exit(instance).await,
    }
}

async fn exit(mut instance: Box<Instance>) -> Departed {
    let left = instance.leave().await.result();
    let stopped = instance.stop().await;
    Departed::Exited(check_exit_cause(&instance.node).and(left).and(stopped))
}

fn check_exit_cause(Node { departure, .. }: &Node) -> Result<(), ShutdownError> {
    let error = departure.state().exit_cause().and_then(|cause| match cause {
        Cause::Eviction => departure.fenced().cloned().map(ShutdownError::Fenced),
        Cause::StorageConflict => departure.storage_users().cloned().map(|by| ShutdownError::StorageInUse { by }),
        Cause::Shutdown(_)
        | Cause::Replacement(_)
        | Cause::ImmediateShutdown
        | Cause::Command { .. }
        | Cause::Withdrawal(_) => None,
    });
    error.map_or(Ok(()), Err)
}

struct Rejoin {
    root: ActorRef<ClusterMessage>,
    /// The instance that departs. A shutdown goes to it until the next member has started.
    member: Arc<Node>,
}

impl Rejoin {
    async fn after_eviction(self, mut instance: Box<Instance>) -> Departed {
        let old = &self.member;
        let config = instance.config.clone();
        instance.leave().await;
        drop(instance.stop().await);
        drop(instance);
        let Some(next) = self.join(old, &config, &members(old)).await else { return Departed::Exited(Ok(())) };
        old.succeeded_by(&next.node);
        Departed::Rejoined(next)
    }

    /// Keeps the outbound connections. This process sends its calls over them until the next instance has started, and
    /// calls in flight complete on them.
    async fn after_command(self, mut instance: Box<Instance>, grace: Duration) -> Departed {
        let old = &self.member;
        let before = members(old);
        let grains = old.activations.len();
        let outcome = leave_and_free_port(&mut instance).await;
        if old.hosts() {
            record_drain(old, grains, &outcome);
        }

        // If no other member remains, its own address is among the seeds, so that it can form a new cluster.
        let remaining = members(old);
        let known = if remaining.is_empty() { before } else { remaining };
        let Some(mut next) = self.join(old, &instance.config, &known).await else {
            return self.exit_instead(instance, outcome.result()).await;
        };
        old.succeeded_by(&next.node);
        next.retain_previous(instance);

        // The other hosts may have left meanwhile, or may be waiting for a successor.
        if !next.node.hosts() && confirm_other_hosts(&next.node, &old.me, SilentHost::Stays).await.is_err() {
            let note = Note::new(Subject::Operators, Level::Warning, "resumed hosting", "no other host was left");
            old.telemetry.events.log.add(note);
            next.node.depart(Cause::Command { hosts: true, grace });
        }
        Departed::Rejoined(next)
    }

    /// Stops the member, or the client that follows it, after a shutdown has cancelled the rejoin.
    async fn exit_instead(&self, mut last: Box<Instance>, left: Result<(), ShutdownError>) -> Departed {
        // A client has not heard of the shutdown. The member's deadline applies to both.
        last.node.depart(Cause::Shutdown(Duration::MAX));
        run_stage(&self.member, Stage::Exiting, last.await_calls()).await;
        let stopped = last.stop().await;
        Departed::Exited(check_exit_cause(&self.member).and(left).and(stopped))
    }

    async fn unless_cancelled<F: Future>(&self, work: F) -> Option<F::Output> {
        self.member.departure.during(Activity::Rejoining, work).await
    }

    /// Retries until the node has joined or a shutdown begins.
    ///
    /// After an eviction, it forms a cluster only with other members of the losing side: the surviving side may just be
    /// unreachable.
    async fn join(&self, old: &Node, config: &ClusterConfig, known: &[Member]) -> Option<Box<Instance>> {
        let membership = &config.settings.timing.membership;
        let (cut_off, mut backoff) = match old.departure.fenced() {
            // Waits until the other members of the losing side have fenced themselves.
            Some(FenceReason::Partition(fence)) => {
                (Some((old.me.id, fence.members.clone())), membership.probe_interval * 4)
            }
            // The members that declared it dead are still running.
            Some(FenceReason::DeclaredDead { .. }) => (Some((old.me.id, Vec::new())), Duration::ZERO),
            // The members that it has left are still running, so it must not form a cluster alone.
            None if old.departure.is_withdrawn() && !config.settings.witness => {
                (Some((old.me.id, Vec::new())), Duration::ZERO)
            }
            None => (None, Duration::ZERO),
        };

        loop {
            self.unless_cancelled(sleep(backoff)).await?;
            backoff = membership.join_retry_max;

            let hosts = self.member.departure.state().next_hosts();
            let statistics = Arc::clone(&old.telemetry.statistics);
            let mut next = match Instance::listen(&self.root, config.clone(), Role::Member, hosts, statistics).await {
                Ok(next) => next,
                Err(error) => {
                    report_failed_attempt(old, &error);
                    continue;
                }
            };
            match self.unless_cancelled(next.join(&self.root, known, cut_off.clone())).await {
                Some(Ok(())) => return Some(Box::new(next)),
                Some(Err(error)) => report_failed_attempt(old, &error),
                None => {}
            }
            drop(next.stop().await);
        }
    }
}

/// Stops everything but the outbound connections.
async fn leave_and_free_port(instance: &mut Instance) -> LeaveOutcome {
    let LeaveOutcome { report, left, stopped } = instance.leave().await;
    LeaveOutcome { report, left, stopped: stopped.and(instance.free_port().await) }
}

fn record_drain(node: &Node, grains: usize, outcome: &LeaveOutcome) {
    node.telemetry.statistics.cut_off.store(outcome.report.cut_off as u64, Ordering::Relaxed);
    node.telemetry.events.log.add(match outcome.result() {
        Ok(()) => {
            Note::new(Subject::Grains, Level::Info, "was drained gracefully", format!("grains deactivated: {grains}"))
        }
        Err(error) => {
            logging::warn!(%error, "this member was not drained gracefully");
            Note::new(Subject::Grains, Level::Warning, "was not drained gracefully", error)
        }
    });
}

fn report_failed_attempt(old: &Node, error: &StartError) {
    logging::warn!(%error, "failed to rejoin; retrying");
    if old.departure.has_lost_storage() {
        old.departure.update_withdrawal(error.to_string());
    }
    // A withdrawn or fenced node already reports itself as unhealthy.
    if !old.departure.is_withdrawn() && old.departure.fenced().is_none() && old.isolated().is_none() {
        old.set_isolated(Some(error.to_string()));
    }
}

fn members(node: &Node) -> Vec<Member> {
    node.view.load().topology().members().to_vec()
}
