//! Members and a client that find each other through etcd. `provider.rs` implements `ClusterProvider` on top of
//! `client.rs`; these two files are all that another program needs.
//!
//! The example needs `etcd` on the `PATH` (`apt-get install etcd-server`). It starts a temporary server, and members as
//! child processes on random ports. It fails if the client does not see exactly the running members after each step:
//!
//! ```text
//! $ cargo run -p gristmill-examples --example etcd
//! 3 members started at the same time, and formed one cluster
//! a member left, and deleted its key
//! a member joined
//! killed the first member in the list; another joined while its key was still there
//! killed etcd; calls still succeed
//! a new member does not start: the provider did not start: the provider's backend failed: etcd at <url>: <reason>
//! restarted etcd; a member joined
//! killed all members; 2 new ones formed a cluster, and the client found it
//! ok: etcd
//! ```

#[path = "../support/child.rs"]
mod child;
mod client;
mod provider;
mod server;

use std::collections::BTreeMap;
use std::time::Duration;

use gristmill::{ClusterActor, ClusterConfig, ClusterConfigBuilder, ClusterContext, GrainError, Shutdown, Timing};
use tokio::time::{Instant, sleep};
use tonic::transport::Endpoint;

use crate::child::{ChildProcess, end_of_stdin};
use crate::client::Client;
use crate::provider::EtcdProvider;
use crate::server::{NOT_INSTALLED, Server, TIMEOUT, free_endpoint};

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The running members, by address. Dropping one kills it with `SIGKILL`.
type Members = BTreeMap<String, ChildProcess>;

const PREFIX: &str = "/gristmill/etcd-example/";
const GRACE: Shutdown = Shutdown::graceful(Duration::from_secs(5));

/// Longer than the example runs, to show that no step waits for a key to expire. In production, 10 s is a good value.
const TTL: Duration = Duration::from_secs(120);

#[gristmill::grain]
trait Greeter {
    async fn greet(&mut self, name: String) -> Result<String, GrainError>;
}

struct Polite;

impl Greeter for Polite {
    async fn greet(&mut self, name: String) -> Result<String, GrainError> {
        Ok(format!("hello, {name}"))
    }
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    tracing_subscriber::fmt::init();
    match std::env::args().nth(1) {
        Some(url) => member(&url.parse()?).await,
        None => run().await,
    }
}

/// Members and clients need no seeds.
fn config(etcd: &Endpoint) -> ClusterConfigBuilder {
    ClusterConfig::builder("etcd-example")
        .provider(EtcdProvider::new(etcd.clone(), PREFIX, TTL))
        .timing(Timing::fast_lan())
}

async fn member(etcd: &Endpoint) -> Result<(), Failure> {
    let config = config(etcd).listen("127.0.0.1:0").kind(Polite::kind(|| Polite)).build()?;
    let (cluster, context) = ClusterActor::start_member(config).await?;
    let how = if context.topology().members().len() == 1 { "formed" } else { "joined" };
    println!("{} {how} the cluster", context.address());
    end_of_stdin().await;
    Ok(cluster.shutdown(GRACE).await?)
}

async fn run() -> Result<(), Failure> {
    let etcd = free_endpoint()?;
    let mut server = Server::start(&etcd).await?.ok_or(NOT_INSTALLED)?;
    let registry = Client::new(etcd.clone());

    let mut members = start_members(&etcd, 3).await?;
    let (client, context) = ClusterActor::start_client(config(&etcd).build()?).await?;
    check(&context, &members).await?;
    println!("3 members started at the same time, and formed one cluster");

    let (address, leaving) = members.pop_first().ok_or("no member is running")?;
    leaving.stop().await?;
    assert!(!registry.list(PREFIX).await?.contains(&address));
    check(&context, &members).await?;
    println!("a member left, and deleted its key");

    members.extend(start_members(&etcd, 1).await?);
    check(&context, &members).await?;
    println!("a member joined");

    let first = registry.list(PREFIX).await?.into_iter().next().ok_or("no member is registered")?;
    drop(members.remove(&first).ok_or("the first member is not running")?);
    members.extend(start_members(&etcd, 1).await?);
    check(&context, &members).await?;
    assert_eq!(registry.list(PREFIX).await?.first(), Some(&first));
    println!("killed the first member in the list; another joined while its key was still there");

    server.kill();
    check(&context, &members).await?;
    println!("killed etcd; calls still succeed");
    let error = member(&etcd).await.err().ok_or("a member started without etcd")?;
    println!("a new member does not start: {error}");

    server.restart(&etcd).await?;
    members.extend(start_members(&etcd, 1).await?);
    check(&context, &members).await?;
    println!("restarted etcd; a member joined");

    // Only the client's watch, which the restart has interrupted, can lead it to the new members.
    drop(members);
    let members = start_members(&etcd, 2).await?;
    check(&context, &members).await?;
    println!("killed all members; 2 new ones formed a cluster, and the client found it");

    client.shutdown(GRACE).await?;
    for member in members.into_values() {
        member.stop().await?;
    }
    println!("ok: etcd");
    Ok(())
}

/// Starts members at the same time, and waits until all are up.
async fn start_members(etcd: &Endpoint, count: usize) -> Result<Members, Failure> {
    let started = (0..count).map(|_| ChildProcess::start(&[&etcd.uri().to_string()])).collect::<Result<Vec<_>, _>>()?;
    let mut members = Members::new();
    let mut formed = 0;
    for mut member in started {
        let line = member.wait_for("ed the cluster").await?;
        let (address, how) = line.split_once(' ').ok_or("the member printed no address")?;
        formed += usize::from(how.starts_with("formed"));
        members.insert(address.into(), member);
    }
    // A member that is started alone has a cluster to join.
    assert!(formed <= usize::from(count > 1), "{formed} of {count} new members formed a cluster");
    Ok(members)
}

/// Waits until the client sees exactly these members, and then calls grains on them.
async fn check(context: &ClusterContext, members: &Members) -> Result<(), Failure> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let mut seen: Vec<_> = context.topology().members().iter().map(|member| member.address.to_string()).collect();
        seen.sort();
        if seen.iter().eq(members.keys()) {
            break;
        }
        assert!(Instant::now() < deadline, "the client sees {seen:?} instead of {:?}", members.keys());
        sleep(Duration::from_millis(10)).await;
    }
    for grain in 0..20 {
        assert_eq!(GreeterClient::new(context, grain.to_string()).greet("etcd".into()).await?, "hello, etcd");
    }
    Ok(())
}
