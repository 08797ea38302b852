use std::num::NonZeroU64;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use gristmill_core::placement::Rendezvous;
use gristmill_core::placement::deactivation::{Cause, Start};
use gristmill_core::topology::Topology;
use gristmill_messages::remote::{Lane, not_delivered};
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, MemberId, TopologyVersion};
use gristmill_transport::{
    Acceptor, Local, LocalPeer, MemoryNetwork, Network, Outcome, Request, Responder, TransportConfig,
};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::time::Instant;

use super::*;
use crate::grain::{GrainContext, HostedCall, Kind};
use crate::node::context::ClusterContext;
use crate::test_node;

const ACTIVATION: ActivationId = ActivationId::new(NonZeroU64::new(7).unwrap());

static NODE: OnceLock<Arc<Node>> = OnceLock::new();
static IS_UNLOCKED: AtomicBool = AtomicBool::new(false);

/// Its conversion from a call checks that the table of grains is not locked.
struct LockProbe;

impl From<HostedCall> for LockProbe {
    fn from(_: HostedCall) -> Self {
        IS_UNLOCKED.store(NODE.get().unwrap().activations.is_unlocked(ACTIVATION), Ordering::SeqCst);
        Self
    }
}

struct Hosted;

impl Actor for Hosted {
    type Msg = LockProbe;
    type State = ();
    type Arguments = Arc<GrainContext>;

    async fn pre_start(&self, _: ActorRef<LockProbe>, _: Arc<GrainContext>) -> Result<(), ActorProcessingErr> {
        Ok(())
    }
}

#[tokio::test]
async fn user_code_does_not_run_under_a_lock() {
    let (node, ..) = test_node::node(Vec::new()).await;
    let kind = Kind::actor("hosted", || Hosted);
    let context = GrainContext::new(
        Arc::new(ClusterIdentity::new("hosted", "a")),
        ACTIVATION,
        ActivationEpoch::new(1),
        ClusterContext::new(Arc::clone(&node)),
    );
    let handle = kind.open(context).unwrap();
    node.activations.insert(ACTIVATION, Arc::clone(&handle));
    assert!(NODE.set(Arc::clone(&node)).is_ok());
    let router = Router::new(Arc::downgrade(&node));
    let peer = Peer { member: MemberId::new(2), address: None, lane: Lane::Data, version: 1 };
    let request = IncomingRequest {
        target: Target::Activation(ACTIVATION),
        message: "test".into(),
        data: Default::default(),
        context: None,
        received: Instant::now(),
        timeout: None,
        responder: Responder::one_way(),
    };
    router.request(&peer, request);
    assert!(IS_UNLOCKED.load(Ordering::SeqCst));
    handle.end(Cause::DrainTimeout, Start::Deferred);
}

// proves VA-1.4
#[tokio::test]
async fn a_blocked_member_reaches_only_the_member_list() {
    // Its actors drop their messages, which answers them.
    let (node, ..) = test_node::node(Vec::new()).await;
    let router = Arc::new(Router::new(Arc::downgrade(&node)));
    let network = MemoryNetwork::new();
    let listener = network.host("a").listen("a:1").await.unwrap();
    let local = |member| {
        let peer =
            LocalPeer { cluster: "test".into(), member, address: Some("x:1".into()), secret: Default::default() };
        Local::new(peer, TransportConfig::test()).unwrap()
    };
    let _acceptor = Acceptor::start(listener, local(node.me.id), Arc::clone(&router) as _);
    let peer = MemberId::new(2);
    let host = network.host("x");
    let handler = Arc::new(Router::default());
    let dialed = gristmill_transport::dial(&host, "a:1", Lane::Data, None, &local(peer), handler).await.unwrap();
    let deadline = Instant::now() + Duration::from_secs(30);
    let is_refused = async |target| {
        let message = "test".into();
        let request = Request { target, message, data: Default::default(), context: None };
        let outcome = dialed.call(request, deadline).await.unwrap();
        matches!(outcome, Outcome::NotDelivered { reason: not_delivered::Reason::Blocked, .. })
    };
    let targets = [
        Target::Activation(ACTIVATION),
        Target::System(SystemActor::Placement),
        Target::System(SystemActor::Delivery),
        Target::System(SystemActor::Gossip),
        Target::System(SystemActor::PidCache),
    ];
    for target in targets {
        assert!(!is_refused(target).await, "{target:?}");
    }
    let topology = Topology::new(TopologyVersion::new(1), vec![node.me.clone()], vec![peer]);
    node.view.replace(Arc::new(Rendezvous::new(Arc::new(topology))));
    for target in targets {
        assert!(is_refused(target).await, "{target:?}");
    }
    assert!(!is_refused(Target::System(SystemActor::MemberList)).await);
}

#[tokio::test]
async fn a_request_to_an_unknown_actor_is_malformed() {
    let (node, ..) = test_node::node(Vec::new()).await;
    let router = Router::new(Arc::downgrade(&node));
    let peer = Peer { member: MemberId::new(2), address: None, lane: Lane::Data, version: 1 };
    let request = IncomingRequest {
        target: Target::System(SystemActor::NoSystemActor),
        message: "test".into(),
        data: Default::default(),
        context: None,
        received: Instant::now(),
        timeout: None,
        responder: Responder::one_way(),
    };
    router.request(&peer, request);
    assert_eq!(node.telemetry.metrics.malformed.get(), 1);
}

// proves MG-3.2
#[tokio::test]
async fn blocked_member_gets_the_reason_and_duration() {
    let (node, ..) = test_node::node(Vec::new()).await;
    let router = Router::new(Arc::downgrade(&node));
    let peer = Peer { member: MemberId::new(2), address: None, lane: Lane::Data, version: 1 };
    assert_eq!(router.admit(&peer), Ok(()));
    let until = node.clock.now() + Duration::from_secs(60);
    let block = Block { reason: "it did not answer probes".into(), until };
    node.view.replace_blocks([(peer.member, block)].into());
    let topology = Topology::new(TopologyVersion::new(1), vec![], vec![peer.member]);
    node.view.replace(Arc::new(Rendezvous::new(Arc::new(topology))));
    let refusal = router.admit(&peer).unwrap_err();
    assert_eq!(refusal.kind, RefusalKind::Blocked);
    assert!(refusal.detail.starts_with("it did not answer probes; for "), "{refusal}");
    assert!(refusal.detail.ends_with("s more"), "{refusal}");
}
