//! Whether a node lives and serves: from before its start until its end, and for a container platform over HTTP.

mod http;

use std::io;
use std::sync::Arc;

use arc_swap::ArcSwap;
use gristmill_transport::Network;
use tokio::task::JoinSet;

use crate::context::{ClusterContext, Unhealthy};
use crate::node::Node;
use crate::settings::OnEviction;

/// Tells about a node what a container platform asks, also while the node starts: see
/// [`ClusterConfig::health`](crate::ClusterConfig::health).
#[derive(Debug, Clone, Default)]
pub struct Health(Arc<ArcSwap<Life>>);

#[derive(Debug, Default)]
pub(crate) enum Life {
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
            Life::Starting => Ok(()),
            Life::Running(context) => match context.health() {
                Err(fenced @ Unhealthy::Fenced(_)) if context.node().config.on_eviction == OnEviction::Stop => {
                    Err(fenced)
                }
                _ => Ok(()),
            },
            Life::Ended => Err(Unhealthy::NotRunning),
        }
    }

    /// Whether the node has joined and serves calls, as [`ClusterContext::health`] tells.
    ///
    /// # Errors
    /// Why it does not. This may end by itself.
    pub fn ready(&self) -> Result<(), Unhealthy> {
        match &**self.0.load() {
            Life::Starting => Err(Unhealthy::Starting),
            Life::Running(context) => context.health(),
            Life::Ended => Err(Unhealthy::NotRunning),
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
        if let Life::Running(context) = &**self.0.load() { Some(context.clone()) } else { None }
    }

    pub(crate) fn set(&self, life: Life) {
        self.0.store(Arc::new(life));
    }

    /// Answers `GET /alive` and `GET /ready` until the result is dropped.
    pub(crate) async fn serve(&self, network: &dyn Network, address: &str) -> io::Result<JoinSet<()>> {
        let listener = network.listen(address).await?;
        let mut serving = JoinSet::new();
        serving.spawn(http::serve(listener, self.clone()));
        Ok(serving)
    }
}

pub(crate) fn warnings(node: &Node) -> Vec<String> {
    let (view, others) = (node.view.load(), node.other_settings.load());
    let warning = |(id, differences)| Some(format!("{}: {differences}", view.topology().member(id)?.address));
    let settings = others.iter().filter_map(|(id, differences)| warning((*id, differences)));
    let storage = node.storage_warnings.load();
    storage.iter().cloned().chain(settings).chain(node.remoting.local().certificate_problem()).collect()
}
