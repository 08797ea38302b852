//! Whether a node lives and serves: from before its start until its end, and for a container platform over HTTP.

mod http;

use std::sync::Arc;

use arc_swap::ArcSwap;
use gristmill_transport::Listener;

use crate::node::Node;
use crate::node::context::{ClusterContext, Unhealthy};
use crate::node::settings::OnEviction;

/// Tells about a node what a container platform asks, also while the node starts: see
/// [`ClusterConfig::health`](crate::ClusterConfig::health).
#[derive(Debug, Clone, Default)]
pub struct Health(Arc<ArcSwap<Phase>>);

#[derive(Debug, Default)]
pub(crate) enum Phase {
    /// It has not joined yet.
    #[default]
    Starting,
    Running(ClusterContext),
    Ended,
}

impl Health {
    /// Whether the process should go on: it starts, runs or shuts down in order, or may recover by itself.
    ///
    /// # Errors
    /// Why it should be restarted.
    pub fn alive(&self) -> Result<(), Unhealthy> {
        match &**self.0.load() {
            Phase::Starting => Ok(()),
            Phase::Running(context) => match context.health() {
                Err(fenced @ Unhealthy::Fenced(_)) if context.node().config.on_eviction == OnEviction::Stop => {
                    Err(fenced)
                }
                _ => Ok(()),
            },
            Phase::Ended => Err(Unhealthy::NotRunning),
        }
    }

    /// Whether the node has joined and serves calls, as [`ClusterContext::health`] tells.
    ///
    /// # Errors
    /// Why it does not. This may end by itself.
    pub fn ready(&self) -> Result<(), Unhealthy> {
        match &**self.0.load() {
            Phase::Starting => Err(Unhealthy::Starting),
            Phase::Running(context) => context.health(),
            Phase::Ended => Err(Unhealthy::NotRunning),
        }
    }

    /// What is wrong although the node serves, a sentence for each: other settings on a member; a certificate that
    /// has expired, is in the last tenth of its time, or was replaced by files that cannot be used; a database that can
    /// lose commits, or on which the member lacks privileges.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        self.context().map(|context| warnings(context.node())).unwrap_or_default()
    }

    /// The node, from its join until its end.
    #[must_use]
    pub fn context(&self) -> Option<ClusterContext> {
        if let Phase::Running(context) = &**self.0.load() { Some(context.clone()) } else { None }
    }

    pub(crate) fn set(&self, phase: Phase) {
        self.0.store(Arc::new(phase));
    }

    /// Answers health checks over HTTP until it is dropped.
    pub(crate) async fn serve(self, listener: Box<dyn Listener>) {
        http::serve(listener, self).await;
    }
}

pub(crate) fn warnings(node: &Node) -> Vec<String> {
    let (view, others) = (node.view.load(), node.other_settings.load());
    let warning = |(id, differences)| Some(format!("{}: {differences}", view.topology().member(id)?.address));
    let settings = others.iter().filter_map(|(id, differences)| warning((*id, differences)));
    let storage = node.storage_warnings.load();
    storage.iter().cloned().chain(settings).chain(node.peers.local().certificate_problem()).collect()
}
