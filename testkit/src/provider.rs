//! The contract test suite for discovery providers.
//!
//! | function | for |
//! | --- | --- |
//! | [`check_provider`] | every [`ClusterProvider`] |
//! | [`check_registry`] | in addition, a provider that registers members |
//!
//! Both take a function that creates the provider of each node. The nodes run in this process on an in-memory network,
//! so the provider must not contact their addresses. Start with an empty registry that nothing else uses, and do not
//! pause Tokio's clock. A function panics if a step takes more than 30 s.
//!
//! The suite does not test crashes or an outage of the registry. Later versions may check more of the documented
//! contract.
//!
//! ```
//! use gristmill::discovery::MemoryProvider;
//! use gristmill_testkit::provider::{check_provider, check_registry};
//!
//! # tokio::runtime::Runtime::new().unwrap().block_on(async {
//! let registry = MemoryProvider::new();
//! check_provider(|| registry.node()).await;
//! check_registry(|| registry.node()).await;
//! # });
//! ```
#![allow(clippy::expect_used, reason = "a test fails by panicking")]

use std::sync::Arc;
use std::time::Duration;

use gristmill::discovery::{ClusterProvider, Discovery, ProviderFuture};
use gristmill::membership::Member;
use gristmill::network::MemoryNetwork;
use gristmill::{Cluster, ClusterActor, ClusterConfig, ClusterContext, Shutdown, Timing};
use tokio::time::{Instant, sleep, timeout};

/// The addresses of the members in [`check_provider`]. A provider that does not register members must report these.
pub const ADDRESSES: [&str; 3] = ["a:7", "b:7", "c:7"];

const STEP_TIMEOUT: Duration = Duration::from_secs(30);
const GRACEFUL: Shutdown = Shutdown::graceful(Duration::from_secs(10));

/// Checks that members and a client find each other, and that a provider can be started again after its shutdown.
pub async fn check_provider<P: ClusterProvider>(provider: impl Fn() -> P) {
    let network = MemoryNetwork::new();
    let [at_a, at_b, at_c] = ADDRESSES;

    // The first member forms a cluster; the others and a client discover it.
    let a = Node::member(config(&network, at_a, provider())).await;
    let reused = Arc::new(provider());
    let c = Node::member(config(&network, at_c, Shared(Arc::clone(&reused)))).await;
    let b = Node::member(config(&network, at_b, provider())).await;
    await_members(&[&a, &b, &c], &ADDRESSES).await;
    let client = Node::client(config(&network, "client:7", provider())).await;
    await_members(&[&client], &ADDRESSES).await;

    c.shutdown(GRACEFUL).await;
    await_members(&[&a, &b, &client], &[at_a, at_b]).await;
    for graceful in [true, false] {
        let stopped = timeout(STEP_TIMEOUT, reused.shutdown(graceful)).await;
        assert_eq!(stopped, Ok(Ok(())), "a second shutdown must do nothing");
    }
    let c = Node::member(config(&network, at_c, Shared(reused))).await;
    await_members(&[&a, &b, &c, &client], &ADDRESSES).await;

    for node in [client, b, c, a] {
        node.shutdown(GRACEFUL).await;
    }

    // After the cluster has shut down, new nodes form another.
    let a = Node::member(config(&network, at_a, provider())).await;
    let b = Node::member(config(&network, at_b, provider())).await;
    await_members(&[&a, &b], &[at_a, at_b]).await;
    for node in [b, a] {
        node.shutdown(Shutdown::immediate()).await;
    }
}

/// Checks that members at any address form a single cluster when they start at the same time, and that the provider
/// reports members that register later.
pub async fn check_registry<P: ClusterProvider>(provider: impl Fn() -> P) {
    let network = MemoryNetwork::new();
    let start = |address| Node::member(config(&network, address, provider()));

    let addresses @ [at_a, at_b, at_c] = ["10.0.0.3:7", "10.0.0.1:7", "10.0.0.2:7"];
    let (a, b, c) = tokio::join!(start(at_a), start(at_b), start(at_c));
    let formed = [&a, &b, &c].iter().filter(|node| node.started_alone).count();
    assert!(
        formed <= 1,
        "{formed} members formed a cluster: register before listing, and report one order to all nodes"
    );
    await_members(&[&a, &b, &c], &addresses).await;

    // The client has no other way to learn the address of the new member.
    let client = Node::client(config(&network, "client:7", provider())).await;
    for node in [a, b, c] {
        node.shutdown(GRACEFUL).await;
    }
    let new = start("10.0.0.4:7").await;
    await_members(&[&new, &client], &["10.0.0.4:7"]).await;
    for node in [client, new] {
        node.shutdown(GRACEFUL).await;
    }
}

struct Node {
    cluster: Cluster,
    context: ClusterContext,
    started_alone: bool,
}

impl Node {
    async fn member(config: ClusterConfig) -> Self {
        let started = timeout(STEP_TIMEOUT, ClusterActor::start_member(config)).await;
        let (cluster, context) = started.expect("a member must form or join a cluster").expect("a member must start");
        Self { started_alone: context.topology().members().len() == 1, cluster, context }
    }

    async fn client(config: ClusterConfig) -> Self {
        let (cluster, context) = ClusterActor::start_client(config).await.expect("a client must find the members");
        Self { cluster, context, started_alone: false }
    }

    async fn shutdown(self, how: Shutdown) {
        self.cluster.shutdown(how).await.expect("a node must shut down cleanly");
    }

    fn sees(&self, addresses: &[&str]) -> bool {
        let topology = self.context.topology();
        let members = topology.members();
        members.len() == addresses.len() && members.iter().all(|member| addresses.contains(&member.address.as_str()))
    }
}

/// Lets the suite keep a provider that it has given to a node.
#[derive(Debug)]
struct Shared<P>(Arc<P>);

impl<P: ClusterProvider> ClusterProvider for Shared<P> {
    fn start_member<'a>(&'a self, member: &'a Member, discovery: Discovery) -> ProviderFuture<'a> {
        self.0.start_member(member, discovery)
    }

    fn start_client(&self, discovery: Discovery) -> ProviderFuture<'_> {
        self.0.start_client(discovery)
    }

    fn shutdown(&self, graceful: bool) -> ProviderFuture<'_> {
        self.0.shutdown(graceful)
    }
}

fn config(network: &MemoryNetwork, address: &str, provider: impl ClusterProvider) -> ClusterConfig {
    let host = network.host(address.trim_end_matches(":7"));
    let config = ClusterConfig::builder("test").listen(address).network(Arc::new(host)).timing(Timing::test());
    config.provider(provider).build().expect("the configuration is valid")
}

async fn await_members(nodes: &[&Node], addresses: &[&str]) {
    let deadline = Instant::now() + STEP_TIMEOUT;
    while let Some(node) = nodes.iter().find(|node| !node.sees(addresses)) {
        assert!(Instant::now() < deadline, "a node must find {addresses:?}, but has {:?}", node.context.topology());
        sleep(Duration::from_millis(2)).await;
    }
}

#[cfg(test)]
mod tests;
