//! A service that uses Gristmill alongside other crates. `.ci/neighbours` runs it with several sets of features.
//!
//! Its arguments are an empty folder, the folder of the test certificates and, optionally, the URL of a PostgreSQL
//! database.

mod actors;
mod databases;
mod json;
mod tls;

use std::path::PathBuf;

use gristmill::{ClusterActor, ClusterConfig, GrainContext, GrainError};
use gristmill_admin::{Admin, Role};
use gristmill_grpc::Gateway;
use gristmill_opentelemetry::OpenTelemetry;
use gristmill_testkit::TestCluster;

use crate::shop::{Account, AccountClient, Amount};

mod shop {
    include!(concat!(env!("OUT_DIR"), "/shop.rs"));
}

type Outcome = Result<(), Box<dyn std::error::Error>>;

#[derive(Default)]
struct Ledger(i64);

impl Account for Ledger {
    async fn deposit(&mut self, amount: Amount, _: &GrainContext) -> Result<Amount, GrainError> {
        self.0 += amount.cents;
        Ok(Amount { cents: self.0 })
    }
}

#[tokio::main]
async fn main() -> Outcome {
    let mut arguments = std::env::args().skip(1);
    let mut folder = || arguments.next().map(PathBuf::from).ok_or("run this program with .ci/neighbours");
    let data = folder()?;
    let certificates = folder()?;

    tls::between_nodes(&certificates).await?;
    if let Some(url) = arguments.next() {
        databases::postgres(&url).await?;
    }
    tls::of_the_service(&certificates)?;
    actors::run().await?;
    json::data_of_a_build_without_features_is_usable().await?;
    other_crates().await?;
    databases::sqlite(&data.join("shop.sqlite")).await
}

async fn other_crates() -> Outcome {
    let config = ClusterConfig::builder("shop").traces(OpenTelemetry).kind(Ledger::kind(Ledger::default)).build()?;
    let admin = Admin::new(&config).user("oncall", "d3e1f0a2b4c5d6e7", Role::Viewer).serve("127.0.0.1:0").await?;
    let (_cluster, context) = ClusterActor::start_member(config).await?;
    Gateway::new(&context).service::<AccountClient>().routes()?;
    assert_eq!(AccountClient::new(&context, "alice").deposit(Amount { cents: 1 }).await?.cents, 1);
    admin.stop().await;

    let cluster = TestCluster::builder().members(2).kind(Ledger::kind(Ledger::default)).start().await;
    assert_eq!(AccountClient::new(cluster.member(0).context(), "bob").deposit(Amount { cents: 2 }).await?.cents, 2);
    Ok(())
}
