//! A panic in a long-running task of a node shuts the node down, and names the part that failed.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use gristmill::{
    Address, ClusterActor, ClusterConfig, ClusterEvent, MemoryHost, MemoryNetwork, Network, ShutdownError, Timing,
};
use gristmill_transport::network::{BoxFuture, Listener, Stream};
use tokio::sync::watch;
use tokio::time::timeout;

const CLUSTER_ADDRESS: &str = "a:7711";
const HEALTH_ADDRESS: &str = "a:8080";
const SEED: &str = "seeds:7711";

/// The address for which the network panics.
type Trigger = watch::Receiver<&'static str>;

#[derive(Debug)]
struct PanickingNetwork(MemoryHost, Trigger);

impl Network for PanickingNetwork {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async { Ok(Box::new(PanickingListener(self.0.listen(address).await?, self.1.clone())) as _) })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        self.0.connect(address)
    }

    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<Address>>> {
        assert_ne!(address, *self.1.borrow(), "injected panic");
        Box::pin(async { Ok(vec![CLUSTER_ADDRESS.into()]) })
    }
}

#[derive(Debug)]
struct PanickingListener(Box<dyn Listener>, Trigger);

impl Listener for PanickingListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        let own = self.0.local_address();
        Box::pin(async move {
            tokio::select! {
                accepted = self.0.accept() => accepted,
                _ = self.1.wait_for(|address| *address == own.as_str()) => panic!("injected panic"),
            }
        })
    }

    fn local_address(&self) -> Address {
        self.0.local_address()
    }
}

/// Starts a member, makes its network panic for an address, and returns the part that fails.
async fn failed_part(address: &'static str) -> &'static str {
    let host = MemoryNetwork::new().host("a");
    let (trigger, triggered) = watch::channel("");
    let config = ClusterConfig::builder("test")
        .network(Arc::new(PanickingNetwork(host.clone(), triggered)))
        .listen(CLUSTER_ADDRESS)
        .health_checks(HEALTH_ADDRESS)
        .seeds([SEED])
        .timing(Timing::test());
    let (cluster, _context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    trigger.send_replace(address);
    let stopped = timeout(Duration::from_secs(60), cluster.ended()).await.expect("the node keeps running");
    let Err(ShutdownError::PartFailed { part, .. }) = stopped else { panic!("{stopped:?}") };
    for address in [CLUSTER_ADDRESS, HEALTH_ADDRESS] {
        assert!(host.listen(address).await.is_ok(), "{address} is still in use");
    }
    part
}

#[tokio::test(start_paused = true)]
async fn panic_in_the_listener_fails_remoting() {
    assert_eq!(failed_part(CLUSTER_ADDRESS).await, "remoting");
}

#[tokio::test(start_paused = true)]
async fn panic_in_the_health_server_fails_the_node() {
    assert_eq!(failed_part(HEALTH_ADDRESS).await, "health checks");
}

#[tokio::test(start_paused = true)]
async fn panic_in_discovery_fails_the_provider() {
    assert_eq!(failed_part(SEED).await, "provider");
}

#[tokio::test(start_paused = true)]
async fn panic_in_the_listener_closes_inbound_connections() {
    let network = MemoryNetwork::new();
    let (trigger, triggered) = watch::channel("");
    let builder = |address| ClusterConfig::builder("test").listen(address).timing(Timing::lan());
    let config = builder(CLUSTER_ADDRESS).network(Arc::new(PanickingNetwork(network.host("a"), triggered)));
    let (cluster, _context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    let config = builder("b:7711").network(Arc::new(network.host("b"))).seeds([CLUSTER_ADDRESS]).build().unwrap();
    let mut events = config.events();
    let _peer = ClusterActor::start_member(config).await.unwrap();
    tokio::time::sleep(Duration::from_secs(5)).await;
    trigger.send_replace(CLUSTER_ADDRESS);
    cluster.ended().await.unwrap_err();
    let mut open = 0;
    while let Ok(Some(event)) = timeout(Duration::from_millis(100), events.next()).await {
        match event {
            ClusterEvent::PeerConnected { .. } => open += 1,
            ClusterEvent::PeerDisconnected { .. } => open -= 1,
            _ => {}
        }
    }
    assert_eq!(open, 0, "the peer still has connections to the failed member");
}
