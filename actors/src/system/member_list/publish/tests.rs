use std::num::NonZeroU64;

use gristmill_core::departure::Cause;
use gristmill_core::gossip::{SetRefusal, TOPOLOGY};
use gristmill_core::topology::Topology;
use gristmill_core::{Member, Timestamp};
use gristmill_messages::cluster::ClusterTopology;
use gristmill_messages::{ActivationId, ClusterIdentity, MemberId, TopologyVersion};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::mpsc;

use super::*;
use crate::cluster::config::ClusterConfig;
use crate::node::settings::Timing;
use crate::node::{Inbox, Parts, Pid};
use crate::system::gossip::GossipActor;
use crate::system::placement::{Directory, PidCacheActor};
use crate::system::topic::DeliveryActor;
use crate::telemetry::event::EventStream;
use crate::test_node;

const ME: MemberId = MemberId::new(1);

/// A placement actor that applies each topology only when the test permits it, and reports the hash.
struct GatedPlacement;

impl Actor for GatedPlacement {
    type Msg = PlacementMessage;
    type State = (mpsc::UnboundedReceiver<()>, mpsc::UnboundedSender<TopologyHash>);
    type Arguments = Self::State;

    async fn pre_start(
        &self,
        _: ActorRef<PlacementMessage>,
        state: Self::State,
    ) -> Result<Self::State, ActorProcessingErr> {
        Ok(state)
    }

    async fn handle(
        &self,
        _: ActorRef<PlacementMessage>,
        message: PlacementMessage,
        (permit, taken): &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            PlacementMessage::TopologyChanged(view) => {
                permit.recv().await.ok_or("the test is over")?;
                taken.send(view.topology().hash())?;
            }
            PlacementMessage::Count(reply) => drop(reply.send(Default::default())),
            _ => {}
        }
        Ok(())
    }
}

/// A node with real gossip, PID cache and delivery actors. The other parts are stubs.
struct PublishFixture {
    node: Arc<Node>,
    events: EventStream,
    permit: mpsc::UnboundedSender<()>,
    taken: mpsc::UnboundedReceiver<TopologyHash>,
    pid_cache: ActorRef<PidCacheMessage>,
}

impl PublishFixture {
    async fn start() -> Self {
        let config = ClusterConfig::builder("publish").timing(Timing::test()).build().unwrap();
        let me = Member::new(ME, "127.0.0.1:1", []);
        let node = test_node::of(me, &config);
        let stream = config.events();
        let (permit, permits) = mpsc::unbounded_channel();
        let (taking, taken) = mpsc::unbounded_channel();
        let (placement, _) = Actor::spawn(None, GatedPlacement, (permits, taking)).await.unwrap();
        let (gossip, _) = Actor::spawn(None, GossipActor, Arc::clone(&node)).await.unwrap();
        let (pid_cache, _) = Actor::spawn(None, PidCacheActor, Arc::clone(&node)).await.unwrap();
        let (delivery, _) = Actor::spawn(None, DeliveryActor, Arc::clone(&node)).await.unwrap();
        node.connect(Parts {
            gossip: Inbox::new(gossip),
            placement: Inbox::new(placement),
            pid_cache: Inbox::new(pid_cache.clone()),
            delivery: Inbox::new(delivery),
            ..test_node::parts(Arc::new(Directory::new(&node, Vec::new()).0)).await
        });
        Self { node, events: stream, permit, taken, pid_cache }
    }

    /// Publishes a topology of this node and some others.
    fn publish(&self, version: u64, others: u128) -> TopologyHash {
        self.publish_with(version, others, vec![])
    }

    /// The same, excluding the blocked members.
    fn publish_with(&self, version: u64, others: u128, blocked: Vec<MemberId>) -> TopologyHash {
        let other = |id| Member::new(MemberId::new(id), "127.0.0.1:1", []);
        let members = (2..2 + others).map(other).chain([self.node.me.clone()]).collect();
        let topology = Arc::new(Topology::new(TopologyVersion::new(version), members, blocked.clone()));
        let hash = topology.hash();
        let joined = vec![];
        let left = vec![];
        let dead = vec![];
        publish(&self.node, TopologyUpdated { topology, joined, left, dead, blocked, observed_at: Timestamp::ZERO });
        hash
    }

    /// Collects the apply failures that are reported until all parts have acknowledged or timed out.
    async fn failures(&mut self) -> Vec<ClusterEvent> {
        tokio::time::sleep(APPLY_TIMEOUT * 2).await;
        self.node.telemetry.event(ClusterEvent::Isolated);
        let mut failures = Vec::new();
        loop {
            match self.events.next().await.unwrap() {
                ClusterEvent::Isolated => return failures,
                event @ ClusterEvent::TopologyApplyFailed { .. } => failures.push(event),
                _ => {}
            }
        }
    }

    fn gossip(&self) -> &Inbox<GossipMessage> {
        &self.node.parts().unwrap().gossip
    }

    /// The topology hash that this node gossips.
    async fn gossiped(&self) -> Option<TopologyHash> {
        let values = self.gossip().ask(|reply| GossipMessage::Read { key: TOPOLOGY.into(), reply }).await.unwrap();
        let (_, value) = values.into_iter().find(|(member, _)| *member == ME)?;
        Some(TopologyHash::new(value.decode::<ClusterTopology>().unwrap().unwrap().topology_hash))
    }
}

fn failed(hash: TopologyHash, part: TopologyPart, reason: TopologyApplyError) -> ClusterEvent {
    ClusterEvent::TopologyApplyFailed { hash, part, reason }
}

// proves MG-4.2
#[tokio::test(start_paused = true)]
async fn late_part_is_reported_and_applies_the_next_topology() {
    let mut fixture = PublishFixture::start().await;
    fixture.gossip().send(GossipMessage::Start);
    let first = fixture.publish(1, 1);
    let late = TopologyApplyError::Late { after: APPLY_TIMEOUT };
    assert_eq!(fixture.failures().await, [failed(first, TopologyPart::Placement, late)]);
    let second = fixture.publish(2, 2);
    fixture.permit.send(()).unwrap();
    fixture.permit.send(()).unwrap();
    assert_eq!(fixture.failures().await, []);
    assert_eq!((fixture.taken.recv().await, fixture.taken.recv().await), (Some(first), Some(second)));
}

// proves MG-4.2
#[tokio::test(start_paused = true)]
async fn refusing_part_is_reported_and_applies_the_next_topology() {
    let mut fixture = PublishFixture::start().await;
    for _ in 0..2 {
        fixture.permit.send(()).unwrap();
    }
    let first = fixture.publish(1, 1);
    let refused = TopologyApplyError::Refused(SetRefusal::NotStarted);
    assert_eq!(fixture.failures().await, [failed(first, TopologyPart::Gossip, refused)]);
    assert_eq!(fixture.gossiped().await, None);
    fixture.gossip().send(GossipMessage::Start);
    let second = fixture.publish(2, 2);
    assert_eq!(fixture.failures().await, []);
    assert_eq!(fixture.gossiped().await, Some(second));
}

// proves MG-4.2
#[tokio::test(start_paused = true)]
async fn stopped_part_is_reported_unless_the_node_is_stopping() {
    let mut fixture = PublishFixture::start().await;
    fixture.gossip().send(GossipMessage::Start);
    for _ in 0..2 {
        fixture.permit.send(()).unwrap();
    }
    fixture.pid_cache.stop_and_wait(None, None).await.unwrap();
    let hash = fixture.publish(1, 1);
    assert_eq!(fixture.failures().await, [failed(hash, TopologyPart::PidCache, TopologyApplyError::Ended)]);
    fixture.node.depart(Cause::ImmediateShutdown);
    fixture.publish(2, 2);
    assert_eq!(fixture.failures().await, []);
}

// proves VA-1.4
#[tokio::test]
async fn block_event_follows_removal_of_endpoint_and_cached_pids() {
    let mut fixture = PublishFixture::start().await;
    let node = Arc::clone(&fixture.node);
    let blocked = MemberId::new(3);
    let other = MemberId::new(2);
    fixture.publish(1, 2);
    let [kept, _] = [blocked, other].map(|member| node.peers.endpoint(member, &"127.0.0.1:1".into()));
    let identity = Arc::new(ClusterIdentity::new("test", "a"));
    let activation = ActivationId::new(NonZeroU64::MIN);
    node.pids.insert(Arc::clone(&identity), Pid::Remote { activation, endpoint: Arc::clone(&kept) });
    fixture.publish_with(2, 2, vec![blocked]);
    let mut cleared = false;
    loop {
        match fixture.events.next().await.unwrap() {
            ClusterEvent::PidCacheCleared { member, entries: 1 } => cleared = member == blocked,
            ClusterEvent::BlockListApplied { entries, blocked: list } => {
                assert_eq!((entries, list, cleared), (1, vec![blocked], true));
                break;
            }
            _ => {}
        }
    }
    assert!(node.peers.known(blocked).is_none() && node.peers.known(other).is_some());
    assert!(node.pids.get(identity.stable_hash(), &identity).is_none());
    let deadline = tokio::time::Instant::now() + Duration::from_secs(30);
    let refused = kept.connection(gristmill_transport::Lane::Data, deadline).await.unwrap_err();
    assert!(refused.to_string().contains("forgotten"), "a retained endpoint must not dial: {refused}");
}
