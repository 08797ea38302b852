//! The liveness and readiness of a node over its entire life cycle, as an API and over HTTP.

mod http;

use std::sync::Arc;

use arc_swap::ArcSwap;
use gristmill_transport::Listener;

use crate::node::Node;
use crate::node::context::{ClusterContext, Unhealthy};
use crate::runtime::watchdog::Heartbeat;

/// Reports the liveness and readiness of a node, even during startup. Returned by
/// [`ClusterConfig::health`](crate::ClusterConfig::health).
#[derive(Debug, Clone, Default)]
pub struct Health(Arc<ArcSwap<HealthPhase>>);

#[derive(Debug, Default)]
pub(crate) enum HealthPhase {
    /// The node has not joined yet.
    #[default]
    Starting,
    Running(ClusterContext),
    Ended,
}

impl Health {
    /// The liveness check: succeeds while the node is starting, running or shutting down gracefully, or can recover on
    /// its own.
    ///
    /// # Errors
    /// Returns the reason that the process should be restarted.
    #[doc(alias = "liveness")]
    pub fn alive(&self) -> Result<(), Unhealthy> {
        match &**self.0.load() {
            HealthPhase::Starting => Ok(()),
            HealthPhase::Running(context) => match context.health() {
                Err(fenced @ Unhealthy::Fenced(_))
                    if context.current_node().departure.state().exit_cause().is_some() =>
                {
                    Err(fenced)
                }
                _ => Ok(()),
            },
            HealthPhase::Ended => Err(Unhealthy::NotRunning),
        }
    }

    /// The readiness check: succeeds while the node has joined and serves calls. See [`ClusterContext::health`].
    ///
    /// # Errors
    /// Returns the reason that the node is not ready, which may be temporary.
    #[doc(alias = "readiness")]
    pub fn ready(&self) -> Result<(), Unhealthy> {
        match &**self.0.load() {
            HealthPhase::Starting => Err(Unhealthy::Starting),
            HealthPhase::Running(context) => context.health(),
            HealthPhase::Ended => Err(Unhealthy::NotRunning),
        }
    }

    /// Problems that do not keep the node from serving, one sentence each:
    /// - A member has different settings, or this node cannot reach it.
    /// - The certificate has expired, is in the last tenth of its validity period, or was replaced with unusable files.
    /// - Grains cannot start from their moved state.
    /// - The database can lose commits, or the member lacks privileges on it.
    /// - The [witness](crate::ClusterConfigBuilder::witness) is unavailable, or the member has
    ///   [withdrawn](Unhealthy::Withdrawn).
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        self.context().map(|context| warnings(context.current_node())).unwrap_or_default()
    }

    /// The node's context. None before the node has joined, and after it has stopped.
    #[must_use]
    pub fn context(&self) -> Option<ClusterContext> {
        if let HealthPhase::Running(context) = &**self.0.load() { Some(context.clone()) } else { None }
    }

    pub(crate) fn set(&self, phase: HealthPhase) {
        self.0.store(Arc::new(phase));
    }

    /// Serves health checks over HTTP until the future is dropped.
    pub(crate) async fn serve(self, listener: Box<dyn Listener>, heartbeat: Heartbeat) {
        http::serve(listener, self, heartbeat).await;
    }
}

pub(crate) fn warnings(node: &Node) -> Vec<String> {
    let view = node.view.load();
    let other_settings = node.checks.other_settings();
    let mut warnings = node.checks.storage_warnings();

    let outage = node.witness.outage();
    if let Some(withdrawal) = node.departure.withdrawal() {
        warnings.push(Unhealthy::Withdrawn(withdrawal.explanation()).to_string());
    } else if let Some(reason) = outage {
        warnings.push(format!("the witness is unavailable, so a failure would pause all members: {reason}"));
    }

    for (id, differences) in other_settings.iter() {
        if let Some(member) = view.topology().member(*id) {
            warnings.push(format!("{}: {differences}", member.address));
        }
    }
    warnings.extend(node.checks.failed_arrivals().map(|failed| failed.to_string()));
    warnings.extend(node.links.broken().values().map(ToString::to_string));
    warnings.extend(node.peers.local().certificate_problem());
    warnings
}
