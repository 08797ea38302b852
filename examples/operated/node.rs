//! A member or a gateway of a shop. `start` sets up the dashboard, the metrics and the health checks.

use std::time::Duration;

use gristmill::{ClusterActor, ClusterConfig, ClusterContext, GrainError};
use gristmill_admin::{Admin, Role};

use crate::Failure;

#[gristmill::grain]
pub(crate) trait Account {
    async fn deposit(&mut self, cents: i64) -> Result<i64, GrainError>;
    /// Fails with this text.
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

/// Starts a node. Returns its context and the URL of its dashboard.
pub(crate) async fn start(is_member: bool, seeds: &str) -> Result<(ClusterContext, String), Failure> {
    let config = ClusterConfig::builder("shop").seeds([seeds]).version(env!("CARGO_PKG_VERSION"));
    let config = if is_member { config.kind(Ledger::kind(Ledger::default)) } else { config }.build()?;
    let mut admin = Admin::new(&config);
    if let Ok(password) = std::env::var("ADMIN_PASSWORD") {
        admin = admin.user("oncall", password, Role::Operator); // required for an address other than localhost
    }
    let dashboard = format!("http://{}", admin.serve("127.0.0.1:0").await?.address());
    let (_, context) =
        if is_member { ClusterActor::start_member(config).await? } else { ClusterActor::start_client(config).await? };
    Ok((context, dashboard))
}

/// Calls 200 accounts in turn, 50 per second.
pub(crate) async fn customers(context: ClusterContext) {
    for number in (0..200).cycle() {
        let account = AccountClient::new(&context, format!("customer-{number}"));
        tokio::spawn(async move { account.deposit(1).await });
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
