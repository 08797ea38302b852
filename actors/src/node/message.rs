//! The messages that the system actors of a node exchange.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::alarm::{SetTimer, TimerEpoch};
use gristmill_core::gossip::{GossipKey, GossipValue, SetRefusal};
use gristmill_core::membership::{ContactFailure, Explanation, JoinAnswer, JoinError};
use gristmill_core::placement::activations::internal::ConfirmationDetails;
use gristmill_core::placement::demand::Demand;
use gristmill_core::placement::moves::FetchReply;
use gristmill_core::placement::pid_cache::LookupId;
use gristmill_core::placement::{Confirmation, DeactivationReason, Location, Rendezvous, Unresolved};
use gristmill_core::topology::Topology;
use gristmill_core::{Address, KindName, Member, MemberStatus, RequestId, Timestamp, gossip, membership};
use gristmill_messages::cluster::{DeliverBatchRequestTransport, DeliverBatchResponse};
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, MemberId, TopologyHash};
use gristmill_transport::watch;
use tokio::sync::{broadcast, mpsc, oneshot};
use tokio::time::Instant;

use super::tables::topics::misses::Misses;
use crate::call::awaited::GrainMethod;
use crate::call::request_error::RequestError;
use crate::node::inbox::PeerRequest;
use crate::node::tables::locations::Pid;
use crate::runtime::ractor_features::local_message;
use crate::runtime::tasks::TaskPanic;
use crate::telemetry::event::TopologyApplyError;

/// Acknowledges that a system actor has applied a topology. It is dropped if the actor has stopped.
pub(crate) type Applied = oneshot::Sender<Result<(), TopologyApplyError>>;

pub(crate) enum MemberListMessage {
    /// Join through these seeds. The reply is sent when this node has joined or has failed to.
    Start {
        seeds: Vec<Address>,
        /// The members that the previous instance has known.
        known: Vec<Member>,
        /// After a partition: this node's previous id, and the members that were settled at that time.
        cut_off: Option<(MemberId, Vec<MemberId>)>,
        joined: oneshot::Sender<Result<Joined, NotJoined>>,
    },
    /// Addresses found by the discovery provider.
    Discovered(Vec<Address>),
    /// Contact these addresses, which no member advertises. A different member may answer each time, as behind a
    /// Kubernetes Service.
    Revisit(Vec<Address>),
    /// The outcome of a join request.
    JoinAnswered {
        address: Address,
        answer: Result<JoinAnswer, ContactFailure>,
        responder: Option<Responder>,
    },
    /// A seed accepts connections, but does not answer in time.
    Busy,
    /// The result of a membership effect.
    Membership(membership::Input),
    /// The result of a storage operation of the witness.
    Witness(membership::witness::OperationOutcome),
    /// Request the topology from a member.
    Ask,
    /// The response to a client's topology request.
    Followed(TopologyAnswer),
    FromPeer(PeerRequest),
    /// The last connection to this peer was lost.
    Disconnected(MemberId),
    /// This peer has begun its shutdown or its drain.
    PeerDeparts(MemberId),
    /// Explain why this member is or was suspected.
    Explain(MemberId, oneshot::Sender<Option<Explanation>>),
    /// List all known members.
    Members(oneshot::Sender<Vec<MemberInfo>>),
    /// Give up ownership of all grains.
    Leave,
    /// All grains are deactivated: leave the cluster, and reply once the other members have been notified.
    Depart(oneshot::Sender<()>),
    Panicked(TaskPanic),
}

local_message!(MemberListMessage);

/// The reason why a node failed to join.
#[derive(Debug)]
pub(crate) enum NotJoined {
    Member(JoinError),
    /// No member answered a client.
    Client(String),
}

/// The member that answered a client's topology request, and the topology if it has changed.
pub(crate) type TopologyAnswer = Result<(MemberId, Option<Topology>), TopologyRequestError>;

/// The reason why a client's topology request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TopologyRequestError {
    #[error("{0}")]
    Unanswered(String),
    /// A member rejects this client's configuration.
    #[error("{address} refused: {reason}")]
    Refused { address: Address, reason: String },
    /// The response cannot be applied. `stated` is the hash that it claims to have.
    #[error("{reason}")]
    Invalid { stated: TopologyHash, reason: TopologyApplyError },
}

/// A known member and its status.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberInfo {
    /// The member's id, address and hosted kinds.
    pub member: Member,
    /// The member's status, as seen by this node.
    pub status: MemberStatus,
}

pub(crate) enum GossipMessage {
    Start,
    /// Discard all state and stop.
    Stop,
    /// Read the topology again.
    TopologyChanged(Applied),
    /// The result of a gossip effect.
    Gossip(gossip::Input),
    Timer(TimerEpoch),
    /// Count the grains for the heartbeat.
    Beat,
    /// The current heartbeat value.
    Counted(GossipValue),
    FromPeer(PeerRequest),
    /// A write by the application. `None` removes the value.
    Write {
        key: GossipKey,
        value: Option<GossipValue>,
        reply: oneshot::Sender<Result<(), SetRefusal>>,
    },
    Read {
        key: GossipKey,
        reply: oneshot::Sender<Values>,
    },
    /// Get the current values of a key and all later changes.
    Subscribe {
        key: GossipKey,
        reply: oneshot::Sender<(Values, broadcast::Receiver<Update>)>,
    },
    /// Watch the value that all members agree on, until the receiver is dropped.
    Watch {
        key: GossipKey,
        reply: oneshot::Sender<watch::Receiver<Option<GossipValue>>>,
    },
    /// Give up what the next node instance continues.
    Export(oneshot::Sender<GossipExport>),
    Import(GossipExport),
}

local_message!(GossipMessage);

/// The application's shared values, subscriptions and consensus handles, between two node instances.
#[derive(Default)]
pub(crate) struct GossipExport {
    pub(crate) values: BTreeMap<GossipKey, GossipValue>,
    pub(crate) subscribers: Vec<(GossipKey, broadcast::Sender<Update>)>,
    pub(crate) agreed: Vec<(GossipKey, watch::Sender<Option<GossipValue>>)>,
}

/// The values of one key, by member.
pub(crate) type Values = Vec<(MemberId, GossipValue)>;

/// A change to one key. `None` means that the value was removed.
pub(crate) type Update = (MemberId, Option<GossipValue>);

pub(crate) enum PlacementMessage {
    /// Apply the ownership of a new topology.
    TopologyChanged(Arc<Rendezvous>),
    FromPeer(PeerRequest),
    /// A member has confirmed which topology it has applied.
    Confirmed(MemberId, Confirmation, ConfirmationDetails),
    /// Activations, each with the stable hash of its identity, have ended on a member whose epoch clock is given.
    EndedElsewhere(MemberId, Vec<(u64, ActivationId)>, ActivationEpoch),
    /// A member has answered a fetch of parcels, or the fetch has failed.
    Fetched(MemberId, Option<FetchReply>),
    Deactivate(ActivationId, DeactivationReason),
    /// The earliest deadline among the calls to this activation.
    ExpireAt(ActivationId, Instant),
    Expire,
    SetTimer(SetTimer),
    Timer(TimerEpoch),
    Sweep,
    /// Deactivate these grains within the grace period of a shutdown, but keep activating grains on request.
    WindDown(Vec<ActivationId>),
    /// Deactivate all grains, and reply once they and their parcels are gone.
    ShutDown(oneshot::Sender<()>),
    /// A shutdown has shortened the grace period.
    DeadlinesChanged,
    /// Find the local activation of a grain.
    Find(ClusterIdentity, oneshot::Sender<Option<ActivationId>>),
    /// Ask the member of a grain what it is doing, and log that.
    LogTimeout(Box<TimedOutCall>),
    /// List the kinds that have a grain or a parcel here.
    ListOccupiedKinds(oneshot::Sender<Vec<KindName>>),
    /// Count the local activations by kind.
    Count(oneshot::Sender<BTreeMap<KindName, usize>>),
}

local_message!(PlacementMessage);

/// A call of this node that has timed out or was shed.
pub(crate) struct TimedOutCall {
    pub(crate) target: GrainMethod,
    pub(crate) caller: Option<GrainMethod>,
    pub(crate) error: RequestError,
    /// The error of the attempt before the last one.
    pub(crate) retried: Option<RequestError>,
}

pub(crate) enum PidCacheMessage {
    /// Locate a grain after a cache miss.
    Resolve(RequestId, Arc<ClusterIdentity>, Demand, oneshot::Sender<Result<Pid, Unresolved>>),
    /// Cancel a lookup.
    Withdraw(RequestId, Arc<ClusterIdentity>),
    /// Ownership has changed. Former members no longer own anything.
    TopologyChanged(Arc<Rendezvous>, Applied),
    /// The owner has answered.
    LookedUp(LookupId, Arc<ClusterIdentity>, Result<Location, Unresolved>),
    FromPeer(PeerRequest),
}

local_message!(PidCacheMessage);

pub(crate) enum DeliveryMessage {
    Subscribe {
        stream: TopicStream,
        added: oneshot::Sender<()>,
    },
    /// A subscription to this topic was dropped.
    Unsubscribe(String),
    /// A batch from a topic on this node.
    Deliver(DeliverBatchRequestTransport, oneshot::Sender<DeliverBatchResponse>),
    /// A batch from a topic on another node.
    FromPeer(PeerRequest),
    /// Renew the subscriptions to all topics.
    Renew,
    /// Renew all subscriptions, because topics may have new owners.
    TopologyChanged(Applied),
    /// Renew the subscription to one topic, whose activation has ended.
    RenewTopic(String),
    /// A topic has acknowledged that this node unsubscribed, or the request timed out.
    Unsubscribed(String),
    /// Close all subscriptions.
    Close(oneshot::Sender<()>),
    /// Give up the streams, for the next node instance to continue.
    Export(oneshot::Sender<Vec<TopicStream>>),
    Import(Vec<TopicStream>),
}

local_message!(DeliveryMessage);

/// The sending end of a subscription.
#[derive(Clone)]
pub(crate) struct TopicStream {
    pub(crate) topic: String,
    pub(crate) sender: mpsc::Sender<Published>,
    pub(crate) misses: Arc<Misses>,
}

/// One message of a topic, for the subscribers of this node.
#[derive(Debug, Clone)]
pub(crate) struct Published {
    pub(crate) name: Arc<str>,
    pub(crate) data: Bytes,
}

/// A node has joined or formed a cluster.
#[derive(Debug, Default)]
pub(crate) struct Joined {
    /// It is a member without a witness, and its seeds list another node.
    pub(crate) has_other_seeds: bool,
}

/// The node that has answered a join request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Responder {
    pub(crate) id: MemberId,
    /// Known only to the founder of its cluster, and to a member that answers for it.
    pub(crate) cluster_age: Option<Duration>,
    /// When this node has sent the request.
    pub(crate) asked_at: Timestamp,
}
