use gristmill::{ClusterConfig, ClusterContext, Health, Unhealthy};
use tokio::sync::{Mutex, MutexGuard};

use crate::error::ApiError;
use crate::view::ClusterView;

/// The state that all request handlers share.
#[derive(Debug)]
pub(crate) struct AdminState {
    pub(crate) cluster: String,
    pub(crate) health: Health,
    view: Mutex<ClusterView>,
}

pub(crate) type SharedState = axum::extract::State<std::sync::Arc<AdminState>>;

impl AdminState {
    pub(crate) fn new(config: &ClusterConfig) -> Self {
        Self { cluster: config.name().into(), health: config.health(), view: Mutex::default() }
    }

    pub(crate) fn context(&self) -> Result<ClusterContext, ApiError> {
        self.health.context().ok_or_else(|| self.health.ready().err().unwrap_or(Unhealthy::Starting).into())
    }

    /// Returns an up-to-date view of the cluster. Requests that arrive close together share one poll.
    pub(crate) async fn view(&self) -> Result<MutexGuard<'_, ClusterView>, ApiError> {
        let context = self.context()?;
        let mut view = self.view.lock().await;
        view.refresh(&context).await;
        Ok(view)
    }

    /// Makes the next request poll again, so that it sees the effect of a command.
    pub(crate) async fn invalidate(&self) {
        self.view.lock().await.invalidate();
    }
}
