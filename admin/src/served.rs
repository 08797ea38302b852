use gristmill::{ClusterConfig, ClusterContext, Health, Unhealthy};
use tokio::sync::{Mutex, MutexGuard};

use crate::refusal::Refusal;
use crate::survey::Survey;

/// The node that requests are about.
#[derive(Debug)]
pub(crate) struct Served {
    pub(crate) cluster: String,
    pub(crate) health: Health,
    survey: Mutex<Survey>,
}

pub(crate) type State = axum::extract::State<std::sync::Arc<Served>>;

impl Served {
    pub(crate) fn new(config: &ClusterConfig) -> Self {
        Self { cluster: config.name().into(), health: config.health(), survey: Mutex::default() }
    }

    pub(crate) fn context(&self) -> Result<ClusterContext, Refusal> {
        self.health.context().ok_or_else(|| self.health.ready().err().unwrap_or(Unhealthy::Starting).into())
    }

    /// A fresh one. Requests at about the same time share it.
    pub(crate) async fn survey(&self) -> Result<MutexGuard<'_, Survey>, Refusal> {
        let (context, mut survey) = (self.context()?, self.survey.lock().await);
        survey.refresh(&context).await;
        Ok(survey)
    }

    /// The next request makes a new survey, so that it shows the change.
    pub(crate) async fn changed(&self) {
        self.survey.lock().await.outdate();
    }
}
