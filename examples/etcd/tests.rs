//! Tests the provider against a real etcd, with nodes in this process. `main.rs` tests it with separate processes.
#![allow(clippy::unwrap_used)] // test helpers may panic

mod client;
mod provider;
mod server;

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use gristmill::discovery::ProviderError;
use gristmill::network::MemoryNetwork;
use gristmill::{Cluster, ClusterActor, ClusterConfig, Shutdown, StartError, Timing};
use gristmill_testkit::provider::{check_provider, check_registry};
use tokio::time::{Instant, sleep};
use tonic::transport::Endpoint;

use crate::client::Client;
use crate::provider::EtcdProvider;
use crate::server::{NOT_INSTALLED, Server, TIMEOUT, free_endpoint};

type Failure = Box<dyn std::error::Error + Send + Sync>;

const PREFIX: &str = "/test/";
const GRACE: Shutdown = Shutdown::graceful(Duration::from_secs(10));

/// No key with this lease expires during a test.
const LONG_TTL: Duration = Duration::from_secs(600);

#[derive(prost::Message)]
struct CompactionRequest {
    #[prost(int64, tag = 1)]
    revision: i64,
}

async fn start_etcd() -> Option<(Server, Endpoint)> {
    let etcd = free_endpoint().unwrap();
    let server = Server::start(&etcd).await.unwrap();
    if server.is_none() {
        println!("skipped: {NOT_INSTALLED}");
    }
    Some((server?, etcd))
}

fn config(network: &MemoryNetwork, host: &str, etcd: &Endpoint, ttl: Duration) -> ClusterConfig {
    let config = ClusterConfig::builder("test").listen(format!("{host}:7")).network(Arc::new(network.host(host)));
    config.timing(Timing::test()).provider(EtcdProvider::new(etcd.clone(), PREFIX, ttl)).build().unwrap()
}

async fn start_member(network: &MemoryNetwork, host: &str, etcd: &Endpoint, ttl: Duration) -> Cluster {
    ClusterActor::start_member(config(network, host, etcd, ttl)).await.unwrap().0
}

async fn listed(etcd: &Endpoint) -> Vec<String> {
    Client::new(etcd.clone()).list(PREFIX).await.unwrap()
}

async fn eventually(what: &str, holds: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds().await {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn etcd_passes_the_suite() {
    let Some((_server, etcd)) = start_etcd().await else { return };
    check_provider(|| EtcdProvider::new(etcd.clone(), PREFIX, LONG_TTL)).await;
    check_registry(|| EtcdProvider::new(etcd.clone(), PREFIX, LONG_TTL)).await;
    assert_eq!(listed(&etcd).await, [""; 0], "every member has deregistered");
}

#[tokio::test]
#[ignore = "drill"]
async fn a_member_keeps_its_place_while_other_keys_expire() {
    let Some((_server, etcd)) = start_etcd().await else { return };
    let member = start_member(&MemoryNetwork::new(), "a", &etcd, Duration::from_secs(3)).await;
    let client = Client::new(etcd.clone());
    // These keys sort before that of the member, but are younger.
    client.put("/test/!", "younger:7", LONG_TTL).await.unwrap();
    client.put("/test/!!", "crashed:7", Duration::from_secs(4)).await.unwrap();
    client.put("/test2/a", "other-cluster:7", LONG_TTL).await.unwrap();
    eventually("the key expires", async || !listed(&etcd).await.contains(&"crashed:7".into())).await;
    assert_eq!(listed(&etcd).await, ["a:7", "younger:7"]);
    member.shutdown(GRACE).await.unwrap();
}

#[tokio::test]
#[ignore = "drill"]
async fn a_member_registers_again_after_its_lease_expired() {
    let Some((mut server, etcd)) = start_etcd().await else { return };
    let member = start_member(&MemoryNetwork::new(), "a", &etcd, Duration::from_secs(1)).await;
    // On another port, etcd runs but the member cannot reach it.
    let hidden = free_endpoint().unwrap();
    server.restart(&hidden).await.unwrap();
    eventually("the key expires", async || listed(&hidden).await.is_empty()).await;
    server.restart(&etcd).await.unwrap();
    eventually("the member is registered", async || listed(&etcd).await == ["a:7"]).await;
    member.shutdown(GRACE).await.unwrap();
    assert_eq!(listed(&etcd).await, [""; 0]);
}

#[tokio::test]
async fn a_client_catches_up_after_a_compaction() {
    let Some((mut server, etcd)) = start_etcd().await else { return };
    let network = MemoryNetwork::new();
    let old = start_member(&network, "old", &etcd, LONG_TTL).await;
    let (client, context) = ClusterActor::start_client(config(&network, "client", &etcd, LONG_TTL)).await.unwrap();

    // While the client cannot reach etcd, the member is replaced and the history of that change is compacted.
    let hidden = free_endpoint().unwrap();
    server.restart(&hidden).await.unwrap();
    old.shutdown(GRACE).await.unwrap();
    let new = start_member(&network, "new", &hidden, LONG_TTL).await;
    let admin = Client::new(hidden);
    admin.put("/unrelated", "", LONG_TTL).await.unwrap();
    // etcd starts at revision 1, and three keys have been written.
    let () = admin.call("/etcdserverpb.KV/Compact", CompactionRequest { revision: 4 }).await.unwrap();
    server.restart(&etcd).await.unwrap();

    let sees_new = async || context.topology().members().iter().any(|member| member.address.as_str() == "new:7");
    eventually("the client finds the new member", sees_new).await;
    for node in [client, new] {
        node.shutdown(GRACE).await.unwrap();
    }
}

#[tokio::test]
async fn a_start_fails_with_the_reason_if_etcd_is_silent() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", silent.local_addr().unwrap());
    let started = ClusterActor::start_client(config(&MemoryNetwork::new(), "a", &url.parse().unwrap(), LONG_TTL)).await;
    let Err(StartError::Provider(ProviderError::Backend(reason))) = started else { panic!("{started:?}") };
    assert_eq!(reason, format!("etcd at {url}: Range: no response within 2s"));
}
