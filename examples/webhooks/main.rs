//! Webhooks and mails for several tenants, with limits, fairness, a pause and a cancellation.
//!
//! `grains.rs` is the whole service. This file uses it, on SQLite, and checks what the receivers have seen:
//!
//! ```text
//! $ cargo run -p gristmill-examples --example webhooks
//! the paused endpoint has 40 webhooks waiting; the other has received its 40, at most 5 at a time
//! after its pause, it has received 40
//! the campaign has sent 100 mails, and 900 remain
//! another tenant's password reset was sent after 2 more
//! the campaign was cancelled after 110 mails; the provider has received at most 50 in a second
//! ok: webhooks
//! ```
//!
//! With an address, it serves the dashboard there. It then keeps the pause and the campaign until you press Ctrl-C:
//!
//! ```text
//! $ cargo run -p gristmill-examples --example webhooks -- 127.0.0.1:8080
//! the dashboard is at http://127.0.0.1:8080
//! ```

mod grains;
mod internet;

use std::time::{Duration, Instant};

use gristmill::storage::SqliteStorage;
use gristmill::{CallError, ClusterActor, ClusterConfig, ClusterContext, Kind, Shutdown};
use gristmill_admin::Admin;
use tokio::time::sleep;

use crate::grains::{Endpoint, EndpointClient, Provider, ProviderClient};
use crate::internet::Internet;

type Failure = Box<dyn std::error::Error>;

const PAUSED: &str = "hooks.acme.example";
const ACTIVE: &str = "hooks.globex.example";
const PROVIDER: &str = "mail.example";

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let folder = std::env::temp_dir().join(format!("gristmill-webhooks-{}", std::process::id()));
    std::fs::create_dir_all(&folder)?;
    let internet = Internet::default();
    let config = ClusterConfig::builder("webhooks")
        .storage(SqliteStorage::open(folder.join("webhooks.sqlite"))?)
        .kind(Kind::with::<Endpoint>(internet.clone()))
        .kind(Kind::with::<Provider>(internet.clone()))
        .build()?;
    let admin = Admin::new(&config);
    let (cluster, context) = ClusterActor::start_member(config).await?;

    if let Some(address) = std::env::args().nth(1) {
        let dashboard = admin.serve(address).await?;
        println!("the dashboard is at http://{}", dashboard.address());
        send_webhooks(&context).await?;
        for first in (0..30_000).step_by(1_000) {
            ProviderClient::new(&context, PROVIDER).send("acme".into(), "sale".into(), first..first + 1_000).await?;
        }
        tokio::signal::ctrl_c().await?;
    } else {
        check_webhooks(&context, &internet).await?;
        check_campaign(&ProviderClient::new(&context, PROVIDER), &internet).await?;
    }

    cluster.shutdown(Shutdown::graceful(Duration::from_secs(10))).await?;
    std::fs::remove_dir_all(folder)?;
    println!("ok: webhooks");
    Ok(())
}

async fn send_webhooks(context: &ClusterContext) -> Result<[EndpointClient; 2], CallError> {
    let [paused, active] = [PAUSED, ACTIVE].map(|host| EndpointClient::new(context, host));
    paused.set_paused(true).await?;
    for event in 0..40 {
        tokio::try_join!(paused.notify(event), active.notify(event))?;
    }
    Ok([paused, active])
}

async fn check_webhooks(context: &ClusterContext, internet: &Internet) -> Result<(), CallError> {
    let [paused, active] = send_webhooks(context).await?;
    until(async || Ok(active.undelivered().await? == 0)).await?;
    let waiting = paused.undelivered().await?;
    let received = internet.received(ACTIVE);
    let peak = internet.max_concurrency(ACTIVE);
    println!(
        "the paused endpoint has {waiting} webhooks waiting; the other has received its {received}, at most {peak} at \
         a time"
    );
    assert!(waiting == 40 && internet.received(PAUSED) == 0 && received == 40 && peak <= 5);

    paused.set_paused(false).await?;
    until(async || Ok(paused.undelivered().await? == 0)).await?;
    println!("after its pause, it has received {}", internet.received(PAUSED));
    assert!(internet.received(PAUSED) == 40 && internet.max_concurrency(PAUSED) <= 5);
    Ok(())
}

async fn check_campaign(provider: &ProviderClient, internet: &Internet) -> Result<(), CallError> {
    let progress = async |tenant: &str| provider.progress(tenant.into()).await;
    provider.send("acme".into(), "sale".into(), 0..1_000).await?;
    until(async || Ok(progress("acme").await?.0 >= 100)).await?;
    let (sent, remaining) = progress("acme").await?;
    println!("the campaign has sent {sent} mails, and {remaining} remain");

    provider.send("globex".into(), "password reset".into(), 0..1).await?;
    until(async || Ok(progress("globex").await? == (1, 0))).await?;
    println!("another tenant's password reset was sent after {} more", progress("acme").await?.0 - sent);

    provider.cancel("sale".into()).await?;
    until(async || Ok(progress("acme").await?.1 == 0)).await?;
    let (sent, _) = progress("acme").await?;
    let peak = internet.max_within(PROVIDER, Duration::from_secs(1));
    println!("the campaign was cancelled after {sent} mails; the provider has received at most {peak} in a second");
    // A step can be delayed between its beginning and its request. On one member, that affects one for each thread.
    let threads = tokio::runtime::Handle::current().metrics().num_workers();
    assert!(sent < 1_000 && peak <= 50 + threads);
    Ok(())
}

async fn until(condition: impl AsyncFn() -> Result<bool, CallError>) -> Result<(), CallError> {
    let started = Instant::now();
    while !condition().await? {
        assert!(started.elapsed() < Duration::from_secs(60), "the jobs make no progress");
        sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}
