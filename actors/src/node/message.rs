//! What the system actors of a node say to each other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::alarm::{SetTimer, TimerEpoch};
use gristmill_core::gossip::{GossipKey, GossipValue, SetRefusal};
use gristmill_core::membership::{Explanation, JoinError};
use gristmill_core::placement::pid_cache::LookupId;
use gristmill_core::placement::{Confirmation, DeactivationReason, Location, Rendezvous, Unresolved};
use gristmill_core::topology::Topology;
use gristmill_core::{Address, KindName, Member, MemberStatus, RequestId, gossip, membership};
use gristmill_messages::cluster::{DeliverBatchRequestTransport, DeliverBatchResponse};
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, MemberId, TopologyHash};
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::node::inbox::PeerRequest;
use crate::node::tables::locations::Pid;
use crate::runtime::ractor_features::local_message;
use crate::telemetry::event::TopologyApplyError;

/// A part's answer when it was handed a topology. Dropped: the part has ended.
pub(crate) type Applied = oneshot::Sender<Result<(), TopologyApplyError>>;

pub(crate) enum MemberListMessage {
    /// Join through these; the answer comes when this node has joined, or cannot.
    Start {
        seeds: Vec<Address>,
        /// After a partition: this node's former id, and the members that counted then.
        cut_off: Option<(MemberId, Vec<MemberId>)>,
        joined: oneshot::Sender<Result<(), NotJoined>>,
    },
    /// The provider found these.
    Discovered(Vec<Address>),
    /// Ask at these addresses, which no member advertises: each time another one may answer there, as behind the single
    /// address of a Service in Kubernetes.
    Revisit(Vec<Address>),
    /// A seed accepts connections, but does not answer in time.
    Busy,
    /// The outcome of an effect of the membership.
    Membership(membership::Input),
    /// Ask a member for the topology.
    Ask,
    /// The answer to a client's question for the topology.
    Followed(Answered),
    FromPeer(PeerRequest),
    /// The last connection to this peer was lost.
    Disconnected(MemberId),
    /// Why this member is or was suspected.
    Explain(MemberId, oneshot::Sender<Option<Explanation>>),
    /// Every known member.
    Members(oneshot::Sender<Vec<MemberInfo>>),
    /// Own no keys from now on.
    Leave,
    /// All grains have ended: leave, and answer when the others were told.
    Depart(oneshot::Sender<()>),
}

local_message!(MemberListMessage);

/// Why a node did not join.
#[derive(Debug)]
pub(crate) enum NotJoined {
    Member(JoinError),
    /// No member answered a client.
    Client(String),
}

/// The member that answered a client's question, and the topology; none when it is unchanged.
pub(crate) type Answered = Result<(MemberId, Option<Topology>), NotFollowed>;

/// Why a client has no new topology.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NotFollowed {
    #[error("{0}")]
    Unanswered(String),
    /// A member refuses this client as it is configured.
    #[error("{0}")]
    Refused(String),
    /// The answer cannot be applied; it states this hash.
    #[error("{reason}")]
    Invalid { stated: TopologyHash, reason: TopologyApplyError },
}

/// What is known of one member, whatever its state.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberInfo {
    /// Its id, its address, and the kinds that it hosts.
    pub member: Member,
    /// Its state, as this node sees it.
    pub status: MemberStatus,
}

pub(crate) enum GossipMessage {
    Start,
    /// Forget everything and end.
    Stop,
    /// Look at the topology again.
    TopologyChanged(Applied),
    /// The outcome of an effect.
    Gossip(gossip::Input),
    Timer(TimerEpoch),
    /// Count the grains for the heartbeat.
    Beat,
    /// The heartbeat as of now.
    Counted(GossipValue),
    FromPeer(PeerRequest),
    /// A user's write; none: remove.
    Write {
        key: GossipKey,
        value: Option<GossipValue>,
        reply: oneshot::Sender<Result<(), SetRefusal>>,
    },
    Read {
        key: GossipKey,
        reply: oneshot::Sender<Values>,
    },
    /// The values of a key, and each change from then on.
    Subscribe {
        key: GossipKey,
        reply: oneshot::Sender<(Values, broadcast::Receiver<Update>)>,
    },
    /// Follow which value all members agree on, until the receiver is dropped.
    Watch {
        key: GossipKey,
        reply: oneshot::Sender<watch::Receiver<Option<GossipValue>>>,
    },
}

local_message!(GossipMessage);

/// The value of each member that has one under a key.
pub(crate) type Values = Vec<(MemberId, GossipValue)>;

/// A change of one key; without a value: removed.
pub(crate) type Update = (MemberId, Option<GossipValue>);

pub(crate) enum PlacementMessage {
    /// Ownership in a new topology.
    TopologyChanged(Arc<Rendezvous>),
    FromPeer(PeerRequest),
    /// Which topology a member has applied.
    Confirmed(MemberId, Confirmation),
    /// An activation of the identity with this stable hash has ended on another member, which has this clock.
    EndedElsewhere(MemberId, u64, ActivationId, ActivationEpoch),
    Deactivate(ActivationId, DeactivationReason),
    /// The activation has a call that ends at this time, and none that ends earlier.
    ExpireAt(ActivationId, Instant),
    Expire,
    SetTimer(SetTimer),
    Timer(TimerEpoch),
    Sweep,
    /// Drains everything; answers with the number of grains that had to be cut off.
    ShutDown {
        grace: Duration,
        reply: oneshot::Sender<usize>,
    },
    /// The activation of a grain, if it has one here.
    Find(ClusterIdentity, oneshot::Sender<Option<ActivationId>>),
    /// How many grains of each kind run here.
    Count(oneshot::Sender<BTreeMap<KindName, usize>>),
}

local_message!(PlacementMessage);

pub(crate) enum PidCacheMessage {
    /// A request found nothing in the table.
    Resolve(RequestId, Arc<ClusterIdentity>, oneshot::Sender<Result<Pid, Unresolved>>),
    /// The request no longer waits.
    Withdraw(RequestId, Arc<ClusterIdentity>),
    /// Owners have changed; a former member owns nothing.
    TopologyChanged(Arc<Rendezvous>, Applied),
    /// The owner has answered.
    LookedUp(LookupId, Arc<ClusterIdentity>, Result<Location, Unresolved>),
    FromPeer(PeerRequest),
}

local_message!(PidCacheMessage);

pub(crate) enum DeliveryMessage {
    Subscribe {
        topic: String,
        sender: mpsc::Sender<Published>,
        added: oneshot::Sender<()>,
    },
    /// A subscription to this topic was dropped.
    Unsubscribe(String),
    /// From a topic on this node.
    Deliver(DeliverBatchRequestTransport, oneshot::Sender<DeliverBatchResponse>),
    /// From a topic on another node.
    FromPeer(PeerRequest),
    /// Renew the subscriptions to all topics.
    Renew,
    /// The same, since topics may have other owners.
    TopologyChanged(Applied),
    /// The same for one topic, whose activation has ended.
    RenewTopic(String),
    /// A topic has acknowledged that this node has unsubscribed, or did not in time.
    Unsubscribed(String),
    /// End all subscriptions.
    Close(oneshot::Sender<()>),
}

local_message!(DeliveryMessage);

/// One message of a topic, for the subscribers of this node.
#[derive(Debug, Clone)]
pub(crate) struct Published {
    pub(crate) name: Arc<str>,
    pub(crate) data: Bytes,
}
