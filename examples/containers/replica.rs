use std::env;
use std::time::Duration;

use gristmill::storage::PostgresStorage;
use gristmill::{ClusterActor, ClusterConfig, Kind, Shutdown};
use serde::{Deserialize, Serialize};
use tokio::signal::ctrl_c;
#[cfg(unix)]
use tokio::signal::unix::{SignalKind, signal};

#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Account {
    cents: i64,
}

#[gristmill::grain]
impl Account {
    /// Adds to the balance and returns it.
    pub fn deposit(&mut self, cents: i64) -> i64 {
        self.cents += cents;
        self.cents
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
    let url = env::var("DATABASE_URL").map_err(|_| "DATABASE_URL is not set")?;
    let mut storage = PostgresStorage::builder(&url);
    if let Ok(path) = env::var("DATABASE_PASSWORD_FILE") {
        storage = storage.password_file(path); // read for each connection, so it can be rotated
    }

    let mut config = ClusterConfig::builder("shop")
        .storage(storage.connect().await?)
        .witness() // members find each other through the database, and it decides who continues after a failure
        .listen(variable("LISTEN", "127.0.0.1:0"))
        .health_checks(variable("HEALTH", "")) // the address that serves /livez and /readyz
        .warm_up(Duration::from_secs(warm_up)) // an early crash loses no grain of the other members
        .kind(Kind::of::<Account>());
    let secret = variable("SECRET", ""); // required for an address other than localhost
    if !secret.is_empty() {
        config = config.secret(secret).require_encryption();
    }
    if let Ok(member) = env::var("SAME_DATABASE_AS") {
        config = config.same_database_as(member.parse().map_err(|_| "SAME_DATABASE_AS must be the id of a member")?);
    }
    if let Ok(limit) = env::var("MEMORY_LIMIT") {
        let bytes: usize = limit.parse().map_err(|_| "MEMORY_LIMIT must be a number of bytes")?;
        config = config.memory_budget(bytes / 2);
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
