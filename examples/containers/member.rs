use std::env;
use std::time::Duration;

use gristmill::{ClusterActor, ClusterConfig, Kind, Shutdown};
use tokio::signal::ctrl_c;
#[cfg(unix)]
use tokio::signal::unix::{SignalKind, signal};

/// A player's points in a running match. They survive a deploy, but not a crash or an idle minute.
#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
pub struct Account {
    points: i64,
}

#[gristmill::grain(memory, movable)]
impl Account {
    /// Adds to the points and returns them.
    pub fn deposit(&mut self, points: i64) -> i64 {
        self.points += points;
        self.points
    }
}

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc; // faster than the default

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
    #[cfg(unix)]
    let mut terminated = signal(SignalKind::terminate())?;
    #[cfg(windows)]
    let mut terminated = tokio::signal::windows::ctrl_shutdown()?;
    let variable = |name, default: &str| env::var(name).unwrap_or_else(|_| default.into());
    let warm_up = variable("WARM_UP_SECONDS", "10").parse().map_err(|_| "WARM_UP_SECONDS must be a whole number")?;

    let mut config = ClusterConfig::builder("shop")
        .listen(variable("LISTEN", "127.0.0.1:7711"))
        .seeds([variable("SEEDS", "")]) // without seeds, it forms its own cluster
        .health_checks(variable("HEALTH", "")) // the address that serves /livez and /readyz
        .warm_up(Duration::from_secs(warm_up)) // an early crash loses no grain of the other members
        .kind(Kind::of::<Account>());
    let secret = variable("SECRET", ""); // required for an address other than localhost
    if !secret.is_empty() {
        config = config.secret(secret).require_encryption();
    }

    let (cluster, _context) = tokio::select! {
        started = ClusterActor::start_member(config.build()?) => started?,
        _ = terminated.recv() => return Ok(()),
    };

    let graceful = Shutdown::graceful(Duration::from_secs(17));
    let shutdown = tokio::select! {
        _ = terminated.recv() => graceful.wait_for_successor(), // the container is being stopped
        _ = ctrl_c() => graceful,
        _ = cluster.ended() => graceful, // the member stopped on its own, as after an eviction
    };
    // Other members take over the grains. After an eviction this returns an error, so the container is restarted.
    Ok(cluster.shutdown(shutdown).await?)
}
