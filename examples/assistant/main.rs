//! A chat assistant for several tenants. It streams the answers of a model, keeps a token budget, and pays a refund
//! once a user has approved it. This command serves its page, with a mock model and a mock payment provider:
//!
//! ```text
//! $ cargo run -p gristmill-examples --example assistant -- assistant.sqlite 127.0.0.1:8080
//! the assistant is at http://127.0.0.1:8080
//! ```
//!
//! Start with `grains.rs`. `README.md` describes the design, the settings, and how to run several replicas.

mod grains;
mod mocks;
mod services;
mod web;

use std::env;
use std::time::Duration;

use gristmill::storage::{PostgresStorage, SqliteStorage};
use gristmill::{ClusterActor, ClusterConfig, Kind, Shutdown};
use tokio::net::TcpListener;
use tokio::signal::ctrl_c;
#[cfg(unix)]
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::grains::{Chat, Tenant};
use crate::services::Services;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Longer than an answer takes, so that a shutdown interrupts none.
const GRACE: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let ended = serve().await;
    if let Err(error) = &ended {
        eprintln!("{error}");
    }
    std::process::exit(i32::from(ended.is_err()))
}

async fn serve() -> Result<(), Failure> {
    #[cfg(unix)]
    let mut terminated = signal(SignalKind::terminate())?;
    #[cfg(windows)]
    let mut terminated = tokio::signal::windows::ctrl_shutdown()?;
    let arguments: Vec<_> = env::args().skip(1).collect();
    let [database, address] = &arguments[..] else { return Err("arguments: DATABASE ADDRESS".into()) };
    let listener = TcpListener::bind(address).await?;
    let config = configure(database).await?;
    let (cluster, context) = tokio::select! {
        started = ClusterActor::start_member(config) => started?,
        _ = terminated.recv() => return Ok(()),
    };

    let stop = CancellationToken::new();
    let routes = web::routes(&context, stop.clone())?;
    println!("the assistant is at http://{}", listener.local_addr()?);
    let server = axum::serve(listener, routes).with_graceful_shutdown(stop.clone().cancelled_owned());
    let server = tokio::spawn(server.into_future());
    tokio::select! {
        _ = terminated.recv() => {}
        _ = ctrl_c() => {}
        _ = cluster.ended() => {} // for example after an eviction
    }

    // Browsers reconnect to another replica. The timeout is for one that has stalled in the middle of a request.
    stop.cancel();
    drop(tokio::time::timeout(Duration::from_secs(5), server).await);
    // The grains move at once. Requests to the model finish here, and their results are recorded.
    Ok(cluster.shutdown(Shutdown::graceful(GRACE)).await?)
}

async fn configure(database: &str) -> Result<ClusterConfig, Failure> {
    let variable = |name, default: &str| env::var(name).unwrap_or_else(|_| default.into());
    let services_url = match env::var("SERVICES_URL") {
        Ok(url) => url,
        Err(_) => mocks::start().await?,
    };
    let seconds = variable("APPROVAL_SECONDS", "86400").parse().map_err(|_| "APPROVAL_SECONDS must be a number")?;

    let mut config = ClusterConfig::builder("assistant")
        .listen(variable("LISTEN", "127.0.0.1:0"))
        .health_checks(variable("HEALTH", ""))
        .kind(Kind::with::<Chat>(Services::new(services_url, Duration::from_secs(seconds))))
        .kind(Kind::of::<Tenant>())
        .intercept(web::own_tenant);
    let secret = variable("SECRET", ""); // required for an address other than localhost
    if !secret.is_empty() {
        config = config.secret(secret).require_encryption();
    }
    if let Ok(limit) = env::var("MEMORY_LIMIT") {
        let bytes: usize = limit.parse().map_err(|_| "MEMORY_LIMIT must be a number of bytes")?;
        config = config.memory_budget(bytes / 2);
    }
    let config = if database.contains("://") {
        let mut storage = PostgresStorage::builder(database);
        if let Ok(path) = env::var("DATABASE_PASSWORD_FILE") {
            storage = storage.password_file(path); // read for each connection, so it can be rotated
        }
        config.storage(storage.connect().await?).witness()
    } else {
        config.storage(SqliteStorage::open(database)?)
    };
    Ok(config.build()?)
}
