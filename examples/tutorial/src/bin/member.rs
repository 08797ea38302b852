use std::env;
use std::time::Duration;

use axum::http::request::Parts;
use gristmill::storage::PostgresStorage;
use gristmill::{ClusterActor, ClusterConfig, Shutdown};
use gristmill_http::Api;
use shop::{Account, Courier, Order, USER};
use tokio::signal::unix::{SignalKind, signal};

fn user(request: &Parts) -> Option<String> {
    Some(request.headers.get("x-user")?.to_str().ok()?.to_owned())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().init();
    let mut terminate = signal(SignalKind::terminate())?;
    let variable = |name| env::var(name).map_err(|_| format!("{name} is not set"));
    let mut storage = PostgresStorage::builder(&variable("DATABASE_URL")?);
    if let Ok(path) = variable("DATABASE_PASSWORD_FILE") {
        storage = storage.password_file(path); // read for each connection, so it can be rotated
    }
    let [accounts, orders] = shop::kinds(Courier::default());
    let mut config = ClusterConfig::builder("shop")
        .listen(variable("LISTEN")?)
        .secret(variable("SECRET")?)
        .require_encryption()
        .health_checks(variable("HEALTH").unwrap_or_default())
        .storage(storage.connect().await?)
        .witness()
        .warm_up(Duration::from_secs(10)) // an early crash affects no grain of the other members
        .kind(accounts)
        .kind(orders);
    if let Ok(limit) = variable("MEMORY_LIMIT") {
        let bytes: usize = limit.parse().map_err(|_| "MEMORY_LIMIT must be a number of bytes")?;
        config = config.memory_budget(bytes / 2);
    }
    let (cluster, context) = ClusterActor::start_member(config.build()?).await?;

    let api = Api::new()
        .grain::<Account>(["deposit", "pay", "balance"])?
        .grain::<Order>(["status"])?
        .metadata(USER, user);
    // A caller can put any name into `X-User`, so only your authenticating proxy may connect.
    let address = variable("HTTP").unwrap_or_else(|_| "127.0.0.1:8080".into());
    let listener = tokio::net::TcpListener::bind(address).await?;
    println!("serving {}", listener.local_addr()?);
    tokio::select! {
        served = axum::serve(listener, api.router(&context)) => served?,
        ended = cluster.ended() => ended?,
        _ = terminate.recv() => {}
    }
    Ok(cluster.shutdown(Shutdown::graceful(Duration::from_secs(17)).wait_for_successor()).await?)
}
