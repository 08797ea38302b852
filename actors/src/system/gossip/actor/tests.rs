use std::time::Duration;

use gristmill_core::Member;
use gristmill_core::gossip::{DeltaId, GossipEntry, Sequence, StateDigest};
use gristmill_core::placement::Rendezvous;
use gristmill_core::topology::Topology;
use gristmill_messages::{TopologyVersion, full_name};
use gristmill_transport::{IncomingRequest, Peer, Responder, Target};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::*;
use crate::cluster::config::ClusterConfig;
use crate::node::Inbox;
use crate::node::settings::Timing;
use crate::telemetry::event::EventStream;
use crate::test_node;

const ME: MemberId = MemberId::new(1);
const PEER: MemberId = MemberId::new(2);
const STRANGER: MemberId = MemberId::new(9);

/// A node that runs only the gossip actor, and has one unreachable peer.
struct GossipFixture {
    node: Arc<Node>,
    gossip: Inbox<GossipMessage>,
    actor: ActorRef<GossipMessage>,
    events: EventStream,
}

impl GossipFixture {
    async fn start() -> Self {
        let config = ClusterConfig::builder("gossip").timing(Timing::test()).build().unwrap();
        let me = Member::new(ME, "127.0.0.1:1", []);
        let members = vec![me.clone(), Member::new(PEER, "127.0.0.1:1", [])];
        let node = test_node::of(me, &config);
        let stream = config.events();
        let topology = Arc::new(Topology::new(TopologyVersion::default(), members, vec![]));
        node.view.replace(Arc::new(Rendezvous::new(topology)));
        let (actor, _) = Actor::spawn(None, GossipActor, Arc::clone(&node)).await.unwrap();
        let gossip = Inbox::new(actor.clone());
        gossip.send(GossipMessage::Start);
        assert_eq!(gossip.ask(GossipMessage::TopologyChanged).await, Some(Ok(())));
        Self { node, gossip, actor, events: stream }
    }

    fn receive<M: prost::Name>(&self, from: MemberId, data: Vec<u8>) {
        let peer = Peer { member: from, address: Some("127.0.0.1:1".into()), lane: Lane::Control, version: 1 };
        let request = IncomingRequest {
            target: Target::System(SystemActor::Gossip),
            message: full_name::<M>().into(),
            data: data.into(),
            context: None,
            received: Instant::now(),
            timeout: None,
            responder: Responder::one_way(),
        };
        assert!(self.gossip.pass_on(&peer, request, GossipMessage::FromPeer));
    }

    fn receive_entry(&self, from: MemberId, member: MemberId, sequence: u64) {
        let value = Some(GossipValue { type_name: "test.Text".into(), data: "x".into() });
        let entries = vec![GossipEntry { member, key: "n".into(), sequence: Sequence::new(sequence), value }];
        let id = DeltaId::new(1);
        let digest = StateDigest::default();
        let delta = Delta { from, id, digest, full_state_wanted: false, entries };
        self.receive::<GossipRequest>(from, GossipRequest::from(delta).encode_to_vec());
    }

    async fn writers(&self) -> Vec<MemberId> {
        let read = |reply: oneshot::Sender<_>| GossipMessage::Read { key: "n".into(), reply };
        let values = self.gossip.ask(read).await.expect("the actor has stopped");
        values.into_iter().map(|(member, _)| member).collect()
    }
}

// proves TG-2
#[tokio::test]
async fn bad_messages_do_not_stop_the_actor() {
    let fixture = GossipFixture::start().await;
    fixture.receive::<GossipRequest>(PEER, vec![0xff; 100]);
    fixture.receive::<GossipResponse>(PEER, vec![]);
    fixture.receive_entry(STRANGER, STRANGER, 1);
    fixture.receive_entry(PEER, ME, 7);
    assert_eq!(fixture.writers().await, []);
    fixture.receive_entry(PEER, PEER, 1);
    assert_eq!(fixture.writers().await, [PEER]);

    let read = fixture.node.telemetry.metrics.snapshot().unwrap();
    assert_eq!((read.malformed, read.gossip_refused, read.gossip_received_entries), (2, 1, 3));
    fixture.actor.stop(None);
}

// proves TG-1, TG-2 as far as failing sends go
#[tokio::test]
async fn failed_sends_are_counted() {
    let fixture = GossipFixture::start().await;
    let deadline = Instant::now() + Duration::from_secs(30);
    let counted = || fixture.node.telemetry.metrics.snapshot().unwrap();
    while counted().gossip_failed_sends < 3 {
        assert!(Instant::now() < deadline, "{:?}", counted());
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    let read = counted();
    assert!(read.gossip_rounds >= 3 && read.failed_sends >= 3, "{read:?}");
    assert!(read.gossip_sent_bytes > 0 && read.gossip_sent_entries >= 3, "the same entry again each time: {read:?}");
    fixture.actor.stop(None);
}

// proves TG-1
#[tokio::test]
async fn a_failed_send_returns_its_cause() {
    let fixture = GossipFixture::start().await;
    let delta = |to: MemberId| {
        let id = DeltaId::new(1);
        let digest = StateDigest::default();
        (to, Delta { from: ME, id, digest, full_state_wanted: false, entries: vec![] })
    };
    let (to, gone) = delta(STRANGER);
    let error = send(&fixture.node, to, gone).await.unwrap_err();
    assert!(error.to_string().contains("not in the topology"), "{error}");
    let (to, refused) = delta(PEER);
    let error = send(&fixture.node, to, refused).await.unwrap_err();
    assert!(error.to_string().contains("127.0.0.1:1"), "{error}");
    fixture.actor.stop(None);
}

// proves TG-2 as far as its stop goes
#[tokio::test]
async fn a_stopped_actor_answers_nothing() {
    let fixture = GossipFixture::start().await;
    fixture.gossip.send(GossipMessage::Stop);
    fixture.actor.wait(Some(Duration::from_secs(30))).await.unwrap();
    let read = |reply: oneshot::Sender<_>| GossipMessage::Read { key: "n".into(), reply };
    assert!(fixture.gossip.ask(read).await.is_none());
}

#[tokio::test]
async fn dropped_checks_and_subscriptions_are_removed() {
    let gossip = Gossip::new(gristmill_core::gossip::Config::test(), ME, 1);
    let mut watchers = Watchers::default();
    let agreed = watchers.watch("a".into(), &gossip);
    let first = watchers.subscribe("a".into());
    let second = watchers.subscribe("b".into());
    watchers.check_consensus(&gossip);
    assert_eq!((watchers.agreed.len(), watchers.subscribers.len()), (1, 2));
    drop((agreed, first));
    watchers.check_consensus(&gossip);
    let removed = Event::Removed { member: PEER, key: "a".into(), sequence: Sequence::new(1) };
    watchers.notify(&removed);
    assert_eq!((watchers.agreed.len(), watchers.subscribers.len()), (0, 1));
    drop(second);
    let _third = watchers.subscribe("c".into());
    assert_eq!(watchers.subscribers.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_unchanged_topology_keeps_the_consensus() {
    let mut fixture = GossipFixture::start().await;
    let one = |weight: u32| {
        let weight = weight.try_into().unwrap();
        let members = vec![Member { weight, ..fixture.node.me.clone() }];
        Arc::new(Rendezvous::new(Arc::new(Topology::new(TopologyVersion::default(), members, vec![]))))
    };
    let changes = [one(1), one(1), one(2)];
    for view in changes {
        fixture.node.view.replace(view);
        assert_eq!(fixture.gossip.ask(GossipMessage::TopologyChanged).await, Some(Ok(())));
        tokio::time::advance(Duration::from_secs(60)).await;
    }
    let mut took = Vec::new();
    while took.len() < 2 {
        if let ClusterEvent::TopologyConsensusReached { after, .. } = fixture.events.next().await.unwrap() {
            took.push(after);
        }
    }
    assert!(took.iter().all(|after| *after < Duration::from_secs(1)), "a single member agrees immediately: {took:?}");
    fixture.actor.stop(None);
}
