//! The gRPC health service, which reads the node's status on demand.

use std::collections::HashMap;
use std::time::Duration;

use futures_util::stream::{BoxStream, unfold};
use gristmill::{ClusterContext, Unhealthy};
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse, health_server};

/// The interval at which `Watch` polls the node's status.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone)]
pub(crate) struct Health {
    pub(crate) cluster: ClusterContext,
    /// The grain kind of each service, keyed by service name.
    pub(crate) kinds: HashMap<&'static str, &'static str>,
}

impl Health {
    /// The empty name refers to the node. A service is healthy only if a member also hosts its kind.
    fn status(&self, service: &str) -> ServingStatus {
        let is_hosted = match self.kinds.get(service) {
            Some(kind) => self.cluster.topology().members().iter().any(|member| member.kinds.contains(*kind)),
            None if service.is_empty() => true,
            None => return ServingStatus::ServiceUnknown,
        };
        if is_hosted && self.cluster.health().is_ok() { ServingStatus::Serving } else { ServingStatus::NotServing }
    }
}

#[tonic::async_trait]
impl health_server::Health for Health {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(&self, request: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        match self.status(&request.get_ref().service) {
            ServingStatus::ServiceUnknown => Err(Status::not_found("unknown service")),
            status => Ok(Response::new(HealthCheckResponse { status: status.into() })),
        }
    }

    /// The stream ends when the node stops, because a graceful server shutdown waits for open streams.
    async fn watch(&self, request: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let watch = Watch { health: self.clone(), service: request.into_inner().service, reported: None };
        let changes = unfold(watch, |mut watch| async move {
            let status = watch.next_change().await?;
            Some((Ok(HealthCheckResponse { status: status.into() }), watch))
        });
        Ok(Response::new(Box::pin(changes)))
    }
}

/// The state of one `Watch` stream.
struct Watch {
    health: Health,
    service: String,
    reported: Option<ServingStatus>,
}

impl Watch {
    /// Returns `None` once the node has stopped and its last status is reported.
    async fn next_change(&mut self) -> Option<ServingStatus> {
        loop {
            let has_stopped = self.health.cluster.health() == Err(Unhealthy::NotRunning);
            let status = self.health.status(&self.service);
            if self.reported != Some(status) {
                self.reported = Some(status);
                return Some(status);
            }
            if has_stopped {
                return None;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
