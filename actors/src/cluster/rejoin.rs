//! Replaces a member's node instance with one that has a new id and the same address. This happens after an eviction,
//! after a [`withdrawal`], for a drain, and to resume hosting. The kinds of an id never change, so members of any
//! version understand all four.

mod withdrawal;

use std::future::pending;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use gristmill_core::Address;
use gristmill_core::placement::moves::GRACE_EXTENSION;
use gristmill_messages::logging;
use ractor::ActorRef;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::cluster::config::ClusterConfig;
use crate::cluster::instance::{
    Instance, check_forced_stops, check_interrupted_drain, check_lost_states, shorten_drain,
};
use crate::cluster::{ClusterMessage, ShutdownError, StartError};
use crate::node::{Change, Node, Role};
use crate::runtime::timer::deadline_in;
use crate::system::admin::request::command::may_drain;
use crate::telemetry::event::FenceReason;
use crate::telemetry::statistics::{Level, Note, Subject};

/// The next instance. None after a shutdown, or an error if that shutdown was not clean.
pub(super) type RejoinResult = Result<Option<Box<Instance>>, ShutdownError>;

#[derive(Debug, Clone, Copy)]
pub(super) enum RejoinCause {
    Eviction,
    Withdrawal,
    Command(Change),
}

pub(super) struct Rejoin {
    pub(super) root: ActorRef<ClusterMessage>,
    /// Cancelled when a shutdown begins: no further instance is started.
    pub(super) end: CancellationToken,
    /// The grace period of that shutdown, if it has one. It is set before `end` is cancelled.
    pub(super) shutdown_grace: Arc<OnceLock<Duration>>,
    /// Cancelled when that period expires.
    pub(super) grace_expired: CancellationToken,
}

impl Rejoin {
    pub(super) async fn after_eviction(self, mut instance: Box<Instance>) -> RejoinResult {
        let old = Arc::clone(&instance.node);
        let config = instance.config.clone();
        drop(instance.stop().await);
        drop(instance);
        let Some(next) = self.join(&old, &config, old.hosts(), &addresses(&old)).await else { return Ok(None) };
        old.succeeded_by(&next.node);
        Ok(Some(next))
    }

    /// Leaves as in a graceful shutdown, but keeps the outbound connections. This process sends its calls over them
    /// until the next instance has started, and calls in flight complete on them.
    pub(super) async fn after_drain(
        self,
        mut instance: Box<Instance>,
        Change { hosts, grace }: Change,
    ) -> RejoinResult {
        let old = Arc::clone(&instance.node);
        let before = addresses(&old);
        let grains = old.activations.len();
        let ended = self.leave(&mut instance, grace).await;
        if !hosts {
            record_drain(&old, grains, &ended);
        }

        // If no other member remains, its own address is among the seeds, so that it can form a new cluster.
        let remaining = addresses(&old);
        let known = if remaining.is_empty() { before } else { remaining };
        let Some(mut next) = self.join(&old, &instance.config, hosts, &known).await else {
            self.finish_calls(&mut instance).await;
            return ended.map(|()| None);
        };
        old.succeeded_by(&next.node);
        next.retain_previous(instance);

        // The other hosts may have been drained concurrently.
        if !hosts
            && may_drain(next.node.view.load().topology(), &old.me).is_err()
            && let Some(parts) = next.node.parts()
        {
            old.telemetry.events.log.add(Note::new(
                Subject::Operators,
                Level::Warning,
                "resumed hosting",
                "no other host was left",
            ));
            (parts.change)(Change { hosts: true, grace });
        }
        Ok(Some(next))
    }

    /// Hands over the grains, and stops everything but the outbound connections.
    async fn leave(&self, instance: &mut Instance, grace: Duration) -> Result<(), ShutdownError> {
        let lost_before = instance.node.telemetry.metrics.lost_unsaved_states.get();
        let node = Arc::clone(&instance.node);
        let mut cut_off = 0;
        let drain = async { self.grace_expired.run_until_cancelled(instance.drain(grace, GRACE_EXTENSION)).await };
        let enforce_shutdown = async {
            self.end.cancelled().await;
            if let Some(grace) = self.shutdown_grace.get() {
                shorten_drain(&node, *grace, &mut cut_off).await;
            }
            pending().await
        };
        let drained = tokio::select! {
            biased;
            drained = drain => drained,
            never = enforce_shutdown => never,
        };
        let drained = drained.unwrap_or_else(|| check_interrupted_drain(&instance.node));
        let drained = drained.and(check_forced_stops(cut_off));
        let stopped = instance.stop_actors().await;
        let freed = instance.free_port().await;
        drained.and(check_lost_states(&instance.node, lost_before)).and(stopped).and(freed)
    }

    /// Gives the calls in flight the grace period of a shutdown that has cancelled the rejoin.
    async fn finish_calls(&self, instance: &mut Instance) {
        instance.node.end_of_streams.cancel();
        instance.node.in_flight.close();
        self.grace_expired.run_until_cancelled(instance.await_calls(deadline_in(Duration::MAX))).await;
    }

    /// Retries until the node has joined or a shutdown begins.
    ///
    /// After an eviction, it forms a cluster only with other members of the losing side: the surviving side may just be
    /// unreachable.
    async fn join(&self, old: &Node, config: &ClusterConfig, hosts: bool, known: &[Address]) -> Option<Box<Instance>> {
        let membership = &config.settings.timing.membership;
        let (cut_off, mut backoff) = match old.fenced() {
            // Waits until the other members of the losing side have fenced themselves.
            Some(FenceReason::Partition(fence)) => {
                (Some((old.me.id, fence.members.clone())), membership.probe_interval * 4)
            }
            // The members that declared it dead are still running.
            Some(FenceReason::DeclaredDead { .. }) => (Some((old.me.id, Vec::new())), Duration::ZERO),
            // The members that it has left are still running, so it must not form a cluster alone.
            None if old.is_withdrawn() && !config.settings.witness => (Some((old.me.id, Vec::new())), Duration::ZERO),
            None => (None, Duration::ZERO),
        };

        loop {
            self.end.run_until_cancelled(sleep(backoff)).await?;
            backoff = membership.join_retry_max;

            let statistics = Arc::clone(&old.telemetry.statistics);
            let mut next = match Instance::listen(&self.root, config.clone(), Role::Member, hosts, statistics).await {
                Ok(next) => next,
                Err(error) => {
                    report_failed_attempt(old, &error);
                    continue;
                }
            };
            match self.end.run_until_cancelled(next.join(&self.root, known, cut_off.clone())).await {
                Some(Ok(())) => return Some(Box::new(next)),
                Some(Err(error)) => report_failed_attempt(old, &error),
                None => {}
            }
            drop(next.stop().await);
        }
    }
}

fn record_drain(node: &Node, grains: usize, ended: &Result<(), ShutdownError>) {
    let cut_off = if let Err(ShutdownError::CutOff { grains }) = ended { *grains } else { 0 };
    node.telemetry.statistics.cut_off.store(cut_off as u64, Ordering::Relaxed);
    node.telemetry.events.log.add(match ended {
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
    if old.has_lost_storage() {
        old.update_withdrawal(error.to_string());
    }
    // A withdrawn or fenced node already reports itself as unhealthy.
    if !old.is_withdrawn() && old.fenced().is_none() && old.isolated().is_none() {
        old.set_isolated(Some(error.to_string()));
    }
}

fn addresses(node: &Node) -> Vec<Address> {
    node.view.load().topology().members().iter().map(|member| member.address.clone()).collect()
}
