//! Clients poll members for the topology.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill::{
    ClusterActor, ClusterConfig, ClusterEvent, Member, MemberId, MemberStatus, MemoryNetwork, Network, Secret,
    Shutdown, Timing, Topology, TransportConfig, Unhealthy,
};
use gristmill_messages::cluster::{ClusterTopology, TopologyRequest};
use gristmill_messages::{TopologyVersion, full_name};
use gristmill_support::wait::Wait;
use gristmill_testkit::TestCluster;
use gristmill_transport::{Acceptor, Handler, IncomingRequest, Local, LocalPeer, Outcome, Peer};
use prost::Message as _;

/// A fake member that responds with its topology, unless the client already has it.
struct Scripted {
    topology: Mutex<Topology>,
    asked: AtomicUsize,
}

impl Handler for Scripted {
    fn request(&self, _: &Peer, request: IncomingRequest) {
        self.asked.fetch_add(1, Ordering::SeqCst);
        let query = request.data.decode::<TopologyRequest>().unwrap();
        let topology = self.topology.lock().unwrap();
        let answer = if query.known_hash == topology.content_hash().get() {
            ClusterTopology { topology_hash: query.known_hash, ..Default::default() }
        } else {
            ClusterTopology::from(&*topology)
        };
        let data = answer.encode_to_vec().into();
        request.responder.respond(Outcome::Response { message: full_name::<ClusterTopology>().into(), data });
    }
}

// proves VA-1.4
#[tokio::test(start_paused = true)]
async fn a_client_follows_one_member() {
    let network = MemoryNetwork::new();
    let [a, b, x] = [1, 2, 3].map(|id| Member::new(MemberId::new(id), format!("m{id}:1"), []));
    let topology = |members: &[&Member], blocked: &[&Member]| {
        let members = members.iter().copied().cloned().collect();
        Mutex::new(Topology::new(TopologyVersion::new(1), members, blocked.iter().map(|member| member.id).collect()))
    };
    let late = Arc::new(Scripted { topology: topology(&[&a, &b, &x], &[]), asked: AtomicUsize::new(0) });
    let early = Arc::new(Scripted { topology: topology(&[&a, &b], &[&x]), asked: AtomicUsize::new(0) });
    let mut acceptors = Vec::new();
    for (member, handler) in [(&a, &late), (&b, &early)] {
        let address = Some(member.address.clone());
        let peer = LocalPeer { cluster: "test".into(), member: member.id, address, secret: Secret::default() };
        let local = Local::new(peer, TransportConfig::test()).unwrap();
        let host = network.host(member.address.as_str().split(':').next().unwrap());
        let listener = host.listen(member.address.as_str()).await.unwrap();
        acceptors.push(Acceptor::start(listener, local, Arc::clone(handler) as _));
    }
    let config = ClusterConfig::builder("test")
        .network(Arc::new(network.host("client")))
        .seeds([b.address.as_str()])
        .timing(Timing::test())
        .transport(TransportConfig::test())
        .build()
        .unwrap();
    let mut events = config.events();
    let (client, context) = ClusterActor::start_client(config).await.unwrap();
    let deadline = tokio::time::Instant::now() + Duration::from_secs(30);
    let wait = || Wait::up_to(deadline - tokio::time::Instant::now()).every(Duration::from_millis(2));
    wait().until("the client has polled ten times", async || early.asked.load(Ordering::SeqCst) >= 10).await;
    assert_eq!(late.asked.load(Ordering::SeqCst), 0, "the client keeps polling the member that responds");
    assert_eq!((context.topology().members().len(), context.topology().blocked()), (2, &[x.id][..]));
    // The same members, and an empty block list.
    *early.topology.lock().unwrap() = topology(&[&a, &b], &[]).into_inner().unwrap();
    wait().until("the block expires", async || context.topology().blocked().is_empty()).await;
    client.shutdown(Shutdown::immediate()).await.unwrap();
    let mut applied = 0;
    loop {
        match events.next().await.unwrap() {
            ClusterEvent::Shutdown => break,
            ClusterEvent::TopologyUpdated(updated) => assert!(updated.topology.member(x.id).is_none(), "{updated:?}"),
            ClusterEvent::BlockListApplied { .. } => applied += 1,
            _ => {}
        }
    }
    assert_eq!(applied, 1);
}

#[tokio::test(start_paused = true)]
async fn client_polls_another_member_after_a_crash() {
    let mut cluster = TestCluster::builder().members(3).start().await;
    let client = cluster.add_client().await;
    for gone in [0, 1] {
        cluster.crash(gone).await;
        cluster.eventually("all agree, the client too", TestCluster::all_agree).await;
    }
    assert_eq!(cluster.member(client).context().topology().members().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn client_reports_isolation_when_no_member_responds() {
    let mut cluster = TestCluster::builder().members(2).start().await;
    let client = cluster.add_client().await;
    let context = cluster.member(client).context().clone();
    assert_eq!(context.health(), Ok(()));
    for member in [0, 1] {
        cluster.crash(member).await;
    }
    let isolated = |cluster: &TestCluster| cluster.member(client).saw(|event| *event == ClusterEvent::Isolated);
    cluster.eventually("the client reports isolation", isolated).await;
    assert!(matches!(context.health(), Err(Unhealthy::Isolated(_))), "{:?}", context.health());
    let members = context.members().await.unwrap();
    assert!(members.iter().all(|info| info.status == MemberStatus::Suspect), "{members:?}");
    cluster.add_member().await;
    cluster.eventually("it reaches the new one", |_| context.health() == Ok(())).await;
    assert!(cluster.member(client).saw(|event| *event == ClusterEvent::IsolationEnded));
    cluster.shutdown(client).await.unwrap();
    assert_eq!(context.health(), Err(Unhealthy::NotRunning));
}
