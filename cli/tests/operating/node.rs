//! Test nodes.

use std::time::Duration;

use gristmill::{Cluster, ClusterActor, ClusterConfig, ClusterConfigBuilder, ClusterContext, GrainError, StartError};
use gristmill_admin::{Admin, Role};
use gristmill_support::wait::Wait;

use crate::server::TestServer;

/// Exceeds the time for which a pause on a loaded machine is reported as a problem.
pub(crate) const DEADLINE: Duration = Duration::from_secs(90);
pub(crate) const WAIT: Wait = Wait::up_to(DEADLINE).every(Duration::from_millis(50));

pub(crate) const PASSWORD: &str = "correct:horse";

#[gristmill::grain]
pub(crate) trait Account {
    async fn deposit(&mut self, cents: i64) -> Result<i64, GrainError>;
    async fn fail(&mut self, text: String) -> Result<(), GrainError>;
}

#[derive(Default)]
struct Ledger(i64);

impl Account for Ledger {
    async fn deposit(&mut self, cents: i64) -> Result<i64, GrainError> {
        self.0 += cents;
        Ok(self.0)
    }

    async fn fail(&mut self, text: String) -> Result<(), GrainError> {
        Err(GrainError::internal(text))
    }
}

pub(crate) struct Node {
    pub(crate) config: ClusterConfig,
    pub(crate) context: ClusterContext,
    pub(crate) address: String,
    /// An admin server without authentication, and with data access.
    pub(crate) server: TestServer,
    pub(crate) cluster: Cluster,
}

pub(crate) fn member() -> ClusterConfigBuilder {
    let config = ClusterConfig::builder("shop").listen("127.0.0.1:0").version("2.14.1");
    config.request_timeout(DEADLINE).kind(Ledger::kind(Ledger::default))
}

impl Node {
    pub(crate) async fn start(config: ClusterConfigBuilder) -> Self {
        let config = config.build().unwrap();
        Self::serve(config.clone(), ClusterActor::start_member(config)).await
    }

    pub(crate) async fn start_client(config: ClusterConfigBuilder) -> Self {
        let config = config.build().unwrap();
        Self::serve(config.clone(), ClusterActor::start_client(config)).await
    }

    async fn serve(
        config: ClusterConfig,
        start: impl Future<Output = Result<(Cluster, ClusterContext), StartError>>,
    ) -> Self {
        let server = TestServer::serve(Admin::new(&config).data_access("localhost")).await;
        let (cluster, context) = start.await.unwrap();
        Self { config, address: context.address().to_string(), context, server, cluster }
    }

    /// Starts an admin server with the operator `oncall` and the viewer `guest`.
    pub(crate) async fn server_with_users(&self) -> TestServer {
        let admin = Admin::new(&self.config).user("oncall", PASSWORD, Role::Operator);
        TestServer::serve(admin.user("guest", PASSWORD, Role::Viewer)).await
    }

    pub(crate) fn account(&self, name: &str) -> AccountClient {
        AccountClient::new(&self.context, name)
    }
}

/// Awaits a call where the test cannot, as in a closure.
pub(crate) fn block_on<T>(call: impl IntoFuture<Output = T>) -> T {
    tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(call.into_future()))
}
