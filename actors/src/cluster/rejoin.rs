//! From one instance of a member to the next, which has a new id at the same address: after an eviction, to be drained, or
//! to host again. The kinds of an id never change, so members of any version understand all three.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gristmill_core::Address;
use ractor::ActorRef;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::cluster::config::ClusterConfig;
use crate::cluster::instance::{Instance, cut_off};
use crate::cluster::{ClusterMessage, ShutdownError, StartError};
use crate::node::{Change, Node};
use crate::runtime::timer::deadline_in;
use crate::system::admin::request::command::may_drain;
use crate::telemetry::event::FenceReason;
use crate::telemetry::statistics::{Level, Note, Subject};

/// The next instance; none after a shutdown, or an error if that has cut grains off.
pub(super) type Next = Result<Option<Box<Instance>>, ShutdownError>;

pub(super) struct Rejoin {
    pub(super) root: ActorRef<ClusterMessage>,
    /// A shutdown has begun: no instance follows.
    pub(super) end: CancellationToken,
    /// Its grace period is over.
    pub(super) hurry: CancellationToken,
}

impl Rejoin {
    pub(super) async fn after_eviction(self, mut instance: Box<Instance>) -> Next {
        let (old, config) = (Arc::clone(&instance.node), instance.config.clone());
        drop(instance.stop().await);
        drop(instance);
        Ok(self.join(&old, &config, old.hosts(), &addresses(&old)).await)
    }

    /// Leaves as in a graceful shutdown, but keeps the connections that it has dialed: calls of this process go on over
    /// them until the next instance has begun, and those under way end there.
    pub(super) async fn after_drain(self, mut instance: Box<Instance>, Change { hosts, grace }: Change) -> Next {
        let old = Arc::clone(&instance.node);
        let (before, grains) = (addresses(&old), old.activations.len());
        let drained = self
            .hurry
            .run_until_cancelled(instance.drain(grace))
            .await
            .unwrap_or_else(|| cut_off(old.activations.len()));
        let ended = drained.and(instance.stop_actors().await).and(instance.free_port().await);
        if !hosts {
            record_drain(&old, grains, &ended);
        }
        // If no other member has stayed, its own address is among the seeds, so that it may form the cluster anew.
        let known = Some(addresses(&old)).filter(|others| !others.is_empty()).unwrap_or(before);
        let Some(mut next) = self.join(&old, &instance.config, hosts, &known).await else {
            old.in_flight.close();
            self.hurry.run_until_cancelled(instance.await_calls(deadline_in(Duration::MAX))).await;
            return ended.map(|()| None);
        };
        next.follow(instance);
        // The other hosts may have been drained at the same moment.
        if !hosts
            && may_drain(next.node.view.load().topology(), &old.me).is_err()
            && let Some(parts) = next.node.parts()
        {
            old.telemetry.events.log.add(Note::new(
                Subject::Operators,
                Level::Warning,
                "hosts again",
                "no other host was left",
            ));
            (parts.change)(Change { hosts: true, grace });
        }
        Ok(Some(next))
    }

    /// Retries until it has joined, or a shutdown begins.
    ///
    /// After an eviction it forms a cluster only with other members that were cut off: the side that goes on may just
    /// be unreachable.
    async fn join(&self, old: &Node, config: &ClusterConfig, hosts: bool, known: &[Address]) -> Option<Box<Instance>> {
        let membership = &config.settings.timing.membership;
        let (cut_off, mut pause) = match old.fenced() {
            // Later than the other members of a losing side fence themselves.
            Some(FenceReason::Partition(fence)) => {
                (Some((old.me.id, fence.members.clone())), membership.probe_interval * 4)
            }
            // The members that declared it dead go on.
            Some(FenceReason::DeclaredDead { .. }) => (Some((old.me.id, Vec::new())), Duration::ZERO),
            None => (None, Duration::ZERO),
        };
        loop {
            self.end.run_until_cancelled(sleep(pause)).await?;
            pause = membership.join_retry_max;
            let mut next = match Instance::listen(
                &self.root,
                config.clone(),
                old.role,
                hosts,
                Arc::clone(&old.telemetry.statistics),
            )
            .await
            {
                Ok(next) => next,
                Err(error) => {
                    not_yet(old, &error);
                    continue;
                }
            };
            match self.end.run_until_cancelled(next.join(&self.root, known, cut_off.clone())).await {
                Some(Ok(())) => {
                    old.succeeded_by(&next.node);
                    return Some(Box::new(next));
                }
                Some(Err(error)) => not_yet(old, &error),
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
            Note::new(Subject::Grains, Level::Info, "was drained in order", format!("activations ended: {grains}"))
        }
        Err(error) => {
            tracing::warn!(%error, "this member was not drained in order");
            Note::new(Subject::Grains, Level::Warning, "was not drained in order", error)
        }
    });
}

fn not_yet(old: &Node, error: &StartError) {
    tracing::warn!(%error, "not rejoined yet");
    // A node that was fenced tells that already.
    if old.fenced().is_none() && old.isolated().is_none() {
        old.set_isolated(Some(error.to_string()));
    }
}

fn addresses(node: &Node) -> Vec<Address> {
    node.view.load().topology().members().iter().map(|member| member.address.clone()).collect()
}
