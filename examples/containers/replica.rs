use std::env;
use std::time::Duration;

use gristmill::storage::PostgresStorage;
use gristmill::{ClusterActor, ClusterConfig, GrainContext, GrainError, Shutdown, State};
use tokio::signal::ctrl_c;
use tokio::signal::unix::{SignalKind, signal};

#[gristmill::grain]
pub trait Account {
    /// Adds to the balance and returns it.
    async fn deposit(&mut self, cents: i64) -> Result<i64, GrainError>;
}

#[derive(Clone, PartialEq, prost::Message)]
struct Balance {
    #[prost(int64, tag = "1")]
    cents: i64,
}

#[derive(Default)]
struct Ledger {
    balance: State<Balance>,
}

impl Account for Ledger {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.balance = State::load(context).await?;
        Ok(())
    }

    async fn deposit(&mut self, cents: i64) -> Result<i64, GrainError> {
        self.balance.save(|balance| balance.cents += cents).await?;
        Ok(self.balance.cents)
    }
}

#[tokio::main]
async fn main() {
    tracing_subscriber::fmt().init(); // logs joins, leaves, deaths and evictions
    let ended = serve().await;
    if let Err(error) = &ended {
        eprintln!("{error}");
    }
    std::process::exit(i32::from(ended.is_err())) // does not wait for a grain that blocks its thread
}

async fn serve() -> Result<(), Box<dyn std::error::Error>> {
    let mut terminated = signal(SignalKind::terminate())?;
    let variable = |name, default: &str| env::var(name).unwrap_or_else(|_| default.into());
    let url = env::var("DATABASE_URL").map_err(|_| "DATABASE_URL is not set")?;

    let config = ClusterConfig::builder("shop")
        .storage(PostgresStorage::connect(&url).await?)
        .witness() // members find each other through the database, and it decides who continues after a failure
        .listen(variable("LISTEN", "127.0.0.1:0"))
        .secret(variable("SECRET", "")) // required for an address other than localhost
        .health_checks(variable("HEALTH", "")) // the address that serves /livez and /readyz
        .kind(Ledger::kind(Ledger::default))
        .build()?;
    let (cluster, _context) = tokio::select! {
        started = ClusterActor::start_member(config) => started?,
        _ = terminated.recv() => return Ok(()),
    };

    tokio::select! {
        _ = terminated.recv() => {} // the container is being stopped
        _ = ctrl_c() => {}
        _ = cluster.ended() => {} // the member stopped on its own, for example after an eviction
    }
    // Other members take over the grains. After an eviction this returns an error, so the container is restarted.
    Ok(cluster.shutdown(Shutdown::graceful(Duration::from_secs(8))).await?)
}
