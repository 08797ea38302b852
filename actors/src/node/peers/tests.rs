use std::io;
use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use gristmill_transport::{Listener, LocalPeer, MemoryHost, MemoryNetwork, Stream, TransportConfig};
use tokio::runtime::Builder;
use tokio::time::timeout;

use super::*;
use crate::runtime::control::ControlThread;
use crate::system::remoting::Router;
use crate::{Cluster, ClusterActor, ClusterConfig, ClusterContext, ClusterEvent, Shutdown, Timing};

const TIMEOUT: Duration = Duration::from_secs(30);

/// A host on which the name `svc` resolves to the given address.
#[derive(Debug)]
struct AliasedHost(MemoryHost, &'static str);

impl Network for AliasedHost {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.0.listen(address)
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        self.0.connect(if address == "svc:1" { self.1 } else { address })
    }
}

async fn start(network: impl Network, host: &str, seeds: &[&str]) -> (Cluster, ClusterContext) {
    let config = ClusterConfig::builder("test")
        .listen(format!("{host}:1"))
        .seeds(seeds.iter().copied())
        .network(Arc::new(network))
        .timing(Timing::test());
    ClusterActor::start_member(config.build().unwrap()).await.unwrap()
}

#[tokio::test]
async fn peer_is_stored_under_its_advertised_address() {
    let network = MemoryNetwork::new();
    let (met, context) = start(network.host("a"), "a", &[]).await;
    let (joiner, other) = start(AliasedHost(network.host("b"), "a:1"), "b", &["svc:1"]).await;
    let endpoint = other.current_node().peers.known(context.id()).unwrap();
    assert!(endpoint.is_at(&"a:1".into()), "{endpoint:?}");
    for cluster in [met, joiner] {
        cluster.shutdown(Shutdown::immediate()).await.unwrap();
    }
}

/// A network whose connection attempts alternately panic and fail.
#[derive(Debug, Default)]
struct FailingNetwork(AtomicUsize);

impl Network for FailingNetwork {
    fn listen<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async {
            assert!(!self.0.fetch_add(1, Ordering::Relaxed).is_multiple_of(2), "injected panic");
            Err(io::ErrorKind::NetworkDown.into())
        })
    }
}

fn peers(network: Arc<dyn Network>) -> Peers {
    peers_with_control(network, ControlRuntime::default())
}

fn peers_with_control(network: Arc<dyn Network>, control: ControlRuntime) -> Peers {
    let local = LocalPeer { cluster: "test".into(), member: MemberId::new(1), address: None, secret: <_>::default() };
    let local = Local::new(local, TransportConfig::lan()).unwrap();
    Peers::new(network, local, Arc::new(Router::default()), control)
}

/// A joining member contacts the others from the application's runtime, and its probes then use that connection.
#[test]
fn control_connection_works_while_its_dialer_is_blocked() {
    let runtime = || Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let network = MemoryNetwork::new();
    let other = runtime();
    let _member = other.block_on(start(network.host("a"), "a", &[]));

    let application = runtime();
    let control = application.block_on(ControlThread::for_control_plane(10 * TIMEOUT)).unwrap();
    let peers =
        application.block_on(async { peers_with_control(Arc::new(network.host("b")), control.runtime.clone()) });
    let connection = application.block_on(peers.connect_to(&"a:1".into(), Instant::now() + TIMEOUT)).unwrap();

    let barrier = Arc::new(Barrier::new(2));
    let blocker = Arc::clone(&barrier);
    application.spawn(async move {
        blocker.wait();
        blocker.wait();
    });
    barrier.wait();
    let request = system_request(SystemActor::MemberList, &());
    let call = async { timeout(TIMEOUT, connection.call(request, Instant::now() + 2 * TIMEOUT)).await };
    let answer = other.block_on(call);
    barrier.wait();
    assert!(matches!(answer, Ok(Ok(_))), "{answer:?}");
}

#[tokio::test(start_paused = true)]
async fn panicking_dial_is_retried() {
    let network = Arc::new(FailingNetwork::default());
    let peers = peers(Arc::clone(&network) as Arc<_>);
    let endpoint = peers.endpoint(MemberId::new(2), &"b:1".into());
    let dials = || network.0.load(Ordering::Relaxed);
    let deadline = Instant::now() + TIMEOUT;
    let error = endpoint.connection(Lane::Data, deadline).await.unwrap_err();
    assert!(error.to_string().contains("panicked"), "{error}");
    while dials() < 2 {
        assert!(Instant::now() < deadline, "never dialled again");
        assert!(endpoint.connection(Lane::Data, deadline).await.is_err());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn reconnected_client_is_not_removed() {
    let network = MemoryNetwork::new();
    let (member, context) = start(network.host("a"), "a", &[]).await;
    let config = ClusterConfig::builder("test").network(Arc::new(network.host("c"))).seeds(["a:1"]);
    let (client, called) = ClusterActor::start_client(config.timing(Timing::test()).build().unwrap()).await.unwrap();
    let peers = &context.current_node().peers;
    let is_connected = || peers.known(called.id()).is_some_and(|endpoint| endpoint.is_connected());
    assert!(is_connected());
    peers.client_disconnected(called.id());
    assert!(is_connected());
    client.shutdown(Shutdown::immediate()).await.unwrap();
    let deadline = Instant::now() + TIMEOUT;
    while peers.known(called.id()).is_some() {
        assert!(Instant::now() < deadline, "never forgotten");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    member.shutdown(Shutdown::immediate()).await.unwrap();
}

/// A host whose connection attempts to one address hang while the flag is set.
#[derive(Debug)]
struct HangingHost(MemoryHost, &'static str, Arc<AtomicBool>);

impl Network for HangingHost {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.0.listen(address)
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            if address == self.1 && self.2.load(Ordering::SeqCst) {
                std::future::pending::<()>().await;
            }
            self.0.connect(address).await
        })
    }
}

// proves MG-3.2, FT-8
#[tokio::test]
async fn evicted_member_is_notified_in_the_handshake() {
    let network = MemoryNetwork::new();
    let cut = Arc::new(AtomicBool::new(false));
    // Long enough for a slow machine.
    let mut timing = Timing::test();
    timing.membership.quarantine_ttl = 2 * TIMEOUT;
    let mut nodes = Vec::new();
    for (name, seeds) in [("a", vec![]), ("b", vec!["a:1"]), ("c", vec!["a:1"])] {
        let config = ClusterConfig::builder("test")
            .listen(format!("{name}:1"))
            .seeds(seeds)
            .network(Arc::new(HangingHost(network.host(name), "c:1", Arc::clone(&cut))))
            .downing(crate::Downing::Off)
            .timing(timing.clone());
        let config = config.build().unwrap();
        let events = config.events();
        nodes.push((ClusterActor::start_member(config).await.unwrap(), events));
    }
    let [((a, a_context), mut a_events), ((b, b_context), mut b_events), ((c, c_context), mut c_events)] =
        <[_; 3]>::try_from(nodes).unwrap_or_else(|_| unreachable!());
    let deadline = Instant::now() + TIMEOUT;
    while [&a_context, &b_context, &c_context].iter().any(|context| context.topology().members().len() < 3) {
        assert!(Instant::now() < deadline, "the cluster did not reach three members");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    cut.store(true, Ordering::SeqCst);
    for context in [&a_context, &b_context] {
        context.current_node().peers.forget(c_context.id(), "the test cuts it");
    }
    let eviction = async {
        let blocks = |context: &ClusterContext| context.topology().is_blocked(c_context.id());
        while !blocks(&a_context) && !blocks(&b_context) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        while !matches!(c_events.next().await.unwrap(), ClusterEvent::Fenced { .. }) {}
        let block_reason = |event| match event {
            ClusterEvent::ConnectionRefused { reason, .. } if reason.contains("blocked") => Some(reason),
            _ => None,
        };
        loop {
            let event = tokio::select! {
                biased;
                event = a_events.next() => event,
                event = b_events.next() => event,
            };
            if let Some(reason) = block_reason(event.unwrap()) {
                break reason;
            }
        }
    };
    let reason = tokio::time::timeout(TIMEOUT, eviction).await.expect("the evicted member keeps running");
    assert!(reason.contains("; for ") && reason.ends_with("s more"), "lacks the cause or duration: {reason}");
    for cluster in [a, b, c] {
        drop(cluster.shutdown(Shutdown::immediate()).await);
    }
}
