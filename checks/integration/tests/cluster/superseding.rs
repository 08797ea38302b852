//! Another process answers at a member's address: its successor, or an unrelated process.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use gristmill::{
    Address, ClusterConfigBuilder, ClusterEvent, MemberId, MemoryHost, MemoryNetwork, Network, QuarantineReason,
    Secret, Timing, TransportConfig,
};
use gristmill_testkit::{TestCluster, TestNode};
use gristmill_transport::network::BoxFuture;
use gristmill_transport::{Acceptor, Handler, IncomingRequest, Listener, Local, LocalPeer, Peer, Stream};

const SUCCESSOR: MemberId = MemberId::new(7 << 100);

/// A cluster whose failure detector is too slow to evict a silent member during a test.
fn builder() -> gristmill_testkit::TestClusterBuilder {
    let secret = |builder: ClusterConfigBuilder| builder.secret("mellon");
    TestCluster::builder().timing(Timing::lan()).configure(secret)
}

fn quarantined(node: &TestNode, of: MemberId) -> Option<QuarantineReason> {
    node.events().into_iter().find_map(|event| match event {
        ClusterEvent::MemberQuarantined { member, reason, .. } if member.id == of => Some(reason),
        _ => None,
    })
}

/// Answers no request, and counts failed handshakes.
#[derive(Default)]
struct Silent {
    refused: AtomicUsize,
}

impl Handler for Silent {
    fn request(&self, _: &Peer, _: IncomingRequest) {}

    fn refused(&self, _: &str, _: &str) {
        self.refused.fetch_add(1, Ordering::SeqCst);
    }
}

/// Starts a process that listens on the address `at`, and advertises the address `advertised`.
async fn listen(
    network: &MemoryNetwork,
    host: &str,
    at: &str,
    advertised: Address,
    secret: &[u8],
) -> (Acceptor, Arc<Silent>) {
    let listener = network.host(host).listen(at).await.unwrap();
    let cluster = "test".into();
    let secret = Secret::new(secret);
    let peer = LocalPeer { cluster, member: SUCCESSOR, address: Some(advertised), secret };
    let local = Local::new(peer, TransportConfig::lan()).unwrap();
    let handler = Arc::new(Silent::default());
    (Acceptor::start(listener, local, Arc::clone(&handler) as Arc<_>), handler)
}

// proves FT-5
#[tokio::test(start_paused = true)]
async fn successor_is_detected_before_it_joins() {
    let mut cluster = builder().members(3).start().await;
    let old = cluster.member(2).id();
    let host = cluster.member(2).host().to_owned();
    let address = cluster.member(2).context().address().clone();
    // Until the successor listens, a connection attempt would be refused.
    cluster.partition([0, 1], [2]);
    cluster.crash(2).await;
    let (_successor, _) = listen(cluster.network(), &host, address.as_str(), address.clone(), b"mellon").await;
    cluster.heal();
    let superseded = QuarantineReason::Superseded { by: SUCCESSOR };
    for node in [0, 1] {
        cluster.eventually("the old member is quarantined", |c| quarantined(c.member(node), old).is_some()).await;
    }
    let reasons = [0, 1].map(|node| quarantined(cluster.member(node), old).unwrap());
    assert!(reasons.contains(&superseded), "{reasons:?}");
    cluster.eventually("its grains are taken over", TestCluster::all_agree).await;
    for node in [0, 1] {
        let members = cluster.member(node).context().members().await.unwrap();
        assert!(members.iter().all(|info| info.member.id != SUCCESSOR), "it has not joined");
    }
}

/// A host's network that redirects connections from one address to another while `is_active` is set.
#[derive(Debug)]
struct RedirectingNetwork {
    host: MemoryHost,
    from: &'static str,
    to: &'static str,
    is_active: AtomicBool,
}

impl Network for RedirectingNetwork {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.host.listen(address)
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        let is_active = address == self.from && self.is_active.load(Ordering::SeqCst);
        self.host.connect(if is_active { self.to } else { address })
    }
}

const VICTIM: &str = "victim:7";

// proves FT-5
#[tokio::test(start_paused = true)]
async fn unrelated_process_supersedes_no_member() {
    // The cases: another member of the cluster reached by mistake, and a process without the secret.
    for (advertised, secret) in [("stranger:1", b"mellon"), (VICTIM, b"sesame")] {
        let network = MemoryNetwork::new();
        let (_stranger, handler) = listen(&network, "stranger", "stranger:1", advertised.into(), secret).await;
        let mut cluster = builder().members(0).start().await;
        for host in ["host:1", "host:2"] {
            let network = Arc::new(network.host("host"));
            cluster.add_member_with(|builder| builder.network(network).listen(host)).await;
        }
        let host = network.host("misled");
        let is_active = AtomicBool::new(false);
        let misled = Arc::new(RedirectingNetwork { host, from: VICTIM, to: "stranger:1", is_active });
        cluster.add_member_with(|builder| builder.network(Arc::clone(&misled) as _).listen("misled:7")).await;
        let host = Arc::new(network.host("victim"));
        let victim = cluster.add_member_with(|builder| builder.network(host).listen(VICTIM)).await;
        let victim = cluster.member(victim).id();
        misled.is_active.store(true, Ordering::SeqCst);
        network.reset();
        cluster.eventually("the unrelated process is contacted", |_| handler.refused.load(Ordering::SeqCst) >= 5).await;
        cluster.eventually("all members agree", TestCluster::all_agree).await;
        assert!(cluster.running().all(|node| quarantined(node, victim).is_none()), "{}", cluster.describe());
    }
}
