use std::env;
use std::time::Duration;

use gristmill::{ClusterActor, ClusterConfig, GrainError, Shutdown};
use tokio::signal::ctrl_c;
use tokio::signal::unix::{SignalKind, signal};

#[gristmill::grain]
pub trait Account {
    /// Adds to the balance and returns it.
    async fn deposit(&mut self, cents: i64) -> Result<i64, GrainError>;
}

#[derive(Default)]
struct Ledger {
    cents: i64,
}

impl Account for Ledger {
    async fn deposit(&mut self, cents: i64) -> Result<i64, GrainError> {
        self.cents += cents;
        Ok(self.cents)
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().init(); // logs joins, leaves, deaths and evictions
    let mut terminated = signal(SignalKind::terminate())?;
    let variable = |name, default: &str| env::var(name).unwrap_or_else(|_| default.into());

    let config = ClusterConfig::builder("shop")
        .listen(variable("LISTEN", "127.0.0.1:7711"))
        .seeds(variable("SEEDS", "").split_terminator(',')) // without any, it forms a cluster
        .secret(variable("SECRET", "")) // required for an address other than localhost
        .kind(Ledger::kind(Ledger::default))
        .build()?;
    let (cluster, _context) = tokio::select! {
        started = ClusterActor::start_member(config) => started?,
        _ = terminated.recv() => return Ok(()),
    };

    tokio::select! {
        _ = terminated.recv() => {} // the container is stopped
        _ = ctrl_c() => {}
        _ = cluster.ended() => {} // by itself: the member was evicted, for example
    }
    // Other members take over the grains. After an eviction this is an error, so that the container is started again.
    let ended = cluster.shutdown(Shutdown::graceful(Duration::from_secs(8))).await;
    if let Err(error) = &ended {
        eprintln!("{error}");
    }
    std::process::exit(i32::from(ended.is_err())) // does not wait for a grain that blocks its thread
}
