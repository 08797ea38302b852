//! Imports every documented public path of every library of 0.1.1, with all features. The list was generated from
//! rustdoc's JSON output by walking the public modules and their re-exports.

use gristmill::report::{
    Activation as _, CallCounts as _, Failure as _, FormerOwner as _, GrainReport as _, Level as _, Minute as _,
    NodeReport as _, Note as _, Outcome as _, Pauses as _, ReportError as _, Sighting as _, Stored as _,
    StoredCall as _, Subject as _, Wanted as _, is_drained as _, kinds as _,
};
use gristmill::timing::{GossipConfig as _, MembershipConfig as _, RetryPolicy as _};
use gristmill::{
    Accusation as _, ActivationEpoch as _, ActivationId as _, Address as _, Answer as _, Call as _, Certificates as _,
    Cluster as _, ClusterActor as _, ClusterArguments as _, ClusterConfig as _, ClusterConfigBuilder as _,
    ClusterContext as _, ClusterEvent as _, ClusterGossip as _, ClusterIdentity as _, ClusterMessage as _,
    ClusterProvider as _, ClusterState as _, Commit as _, ConfigError as _, ConsensusError as _, ConsensusHandle as _,
    DeactivationReason as _, DecodeError as _, DeliveryStatus as _, Discovery as _, Downing as _, DrainPlan as _,
    ErrorCode as _, EventStream as _, Evidence as _, Explanation as _, Fence as _, FenceReason as _, Find as _,
    FindError as _, FromSqlValue as _, GossipError as _, GossipUpdate as _, GossipUpdates as _, Grain as _,
    GrainCall as _, GrainClient as _, GrainContext as _, GrainError as _, GrainRef as _, GrainStorage as _,
    Health as _, HostedCall as _, Index as _, InvalidId as _, InvalidIdentity as _, InvalidTopology as _,
    JoinError as _, Key as _, Kind as _, KindName as _, Later as _, Member as _, MemberId as _, MemberInfo as _,
    MemberStatus as _, MemoryHost as _, MemoryNetwork as _, MemoryProvider as _, MemoryStorage as _, Metric as _,
    MetricKind as _, MetricsError as _, MetricsSnapshot as _, NamedMessage as _, Network as _, NewState as _,
    NotDeliveredReason as _, NotRunning as _, OnEviction as _, OnPanic as _, Operation as _, Operator as _,
    OperatorError as _, Order as _, Page as _, PostgresBuilder as _, PostgresStorage as _, Propagator as _,
    ProtoService as _, ProviderError as _, ProviderFuture as _, PublishReceipt as _, QuarantineReason as _,
    Record as _, RedbBuilder as _, RedbStorage as _, RefusedBecause as _, RefusedCall as _, Reminder as _, Reply as _,
    RequestError as _, Returned as _, RowChange as _, Rows as _, Secret as _, SeedFailure as _, SeedNodes as _,
    Sent as _, SetRefusal as _, Shutdown as _, ShutdownError as _, Sql as _, SqlRow as _, SqlValue as _,
    SqliteStorage as _, StartError as _, State as _, StateChange as _, StaticList as _, StorageError as _,
    StorageFuture as _, Subscriber as _, Subscription as _, SuspicionOutcome as _, TcpNetwork as _, Timestamp as _,
    Timing as _, Topology as _, TopologyApplyError as _, TopologyHash as _, TopologyPart as _, TopologyUpdated as _,
    TopologyVersion as _, TransportConfig as _, TupleKey as _, Turn as _, Undelivered as _, Unhealthy as _,
    Unresolved as _, copy_storage as _, grain as _, prost as _, prost_types as _, ractor as _, report as _,
    timing as _,
};
use gristmill_admin::{Admin as _, AdminError as _, Role as _, Server as _, User as _};
use gristmill_build::{Builder as _, Error as _, compile as _, prost_build as _};
use gristmill_core::alarm::{SetTimer as _, TimerEpoch as _};
use gristmill_core::gossip::{
    Config as _, Delta as _, DeltaAck as _, DeltaId as _, DeltaRefusal as _, Effect as _, Event as _, Gossip as _,
    GossipEntry as _, GossipKey as _, GossipValue as _, HEARTBEAT as _, Input as _, InvalidConfig as _, SETTINGS as _,
    STORAGE as _, Sequence as _, SetRefusal as _, StateDigest as _, TOPOLOGY as _,
};
use gristmill_core::member::{Address as _, KindName as _, Member as _, MemberStatus as _};
use gristmill_core::membership::{
    Accusation as _, BUCKETS as _, Body as _, Claim as _, Config as _, ConfigError as _, ContactFailure as _,
    Downing as _, Effect as _, Event as _, Evidence as _, Explanation as _, Fence as _, Input as _, JoinAnswer as _,
    JoinError as _, Membership as _, Message as _, Phase as _, PingOutcome as _, ProbeSequence as _, Quarantine as _,
    QuarantineReason as _, Record as _, RefusedBecause as _, SeedFailure as _, SendFailure as _, Stage as _,
    Stats as _, SuspicionOutcome as _, TableDigest as _, Verdict as _, WireError as _,
};
use gristmill_core::outbox::{Outbox as _, RequestId as _};
use gristmill_core::placement::activations::{Activations as _, Config as _, Effect as _, Event as _, Input as _};
use gristmill_core::placement::handover::Confirmation as _;
use gristmill_core::placement::pid_cache::{Config as _, Effect as _, Input as _, LookupId as _, Lookups as _};
use gristmill_core::placement::rendezvous::Rendezvous as _;
use gristmill_core::placement::wire::{from_response as _, from_terminated as _, to_response as _, to_terminated as _};
use gristmill_core::placement::{
    Confirmation as _, DeactivationReason as _, Location as _, Rendezvous as _, Unresolved as _, activations as _,
    handover as _, pid_cache as _, rendezvous as _, wire as _,
};
use gristmill_core::request::{
    Effect as _, Failure as _, InvalidPolicy as _, NotDeliveredReason as _, Request as _, RetryBudget as _,
    RetryPolicy as _, Unresolved as _,
};
use gristmill_core::session::{
    Channel as _, Effect as _, Event as _, Handshake as _, Input as _, LocalPeer as _, MAX_FRAME as _, Nonce as _,
    OLDEST_VERSION as _, Opening as _, Peer as _, Policy as _, Refusal as _, RefusalKind as _, Secret as _,
    VERSION as _,
};
use gristmill_core::time::Timestamp as _;
use gristmill_core::topic::{
    Answer as _, Config as _, DeliveryStatus as _, Effect as _, Event as _, Input as _, PublishReceipt as _,
    Subscriber as _, Topic as _, UnsubscribeReason as _,
};
use gristmill_core::topology::{InvalidTopology as _, Topology as _, TopologyUpdated as _};
use gristmill_core::{
    Address as _, KindName as _, Member as _, MemberStatus as _, Outbox as _, RequestId as _, Timestamp as _,
    alarm as _, gossip as _, member as _, membership as _, outbox as _, placement as _, request as _, session as _,
    time as _, topic as _, topology as _,
};
use gristmill_grpc::{Gateway as _, GatewayError as _, tonic as _};
use gristmill_macros::grain as _;
use gristmill_messages::actor::Pid as _;
use gristmill_messages::cluster::activation_failure::Reason as _;
use gristmill_messages::cluster::gossip_state::GossipMemberState as _;
use gristmill_messages::cluster::subscriber_identity::Identity as _;
use gristmill_messages::cluster::{
    Activation as _, ActivationFailure as _, ActivationRequest as _, ActivationResponse as _,
    ActivationTerminated as _, ActorStatistics as _, ClusterIdentity as _, ClusterTopology as _,
    DeactivationRequest as _, DeliverBatchRequestTransport as _, DeliverBatchResponse as _, DeliveryStatus as _,
    GossipKeyValue as _, GossipRequest as _, GossipResponse as _, GossipState as _, GrainErrorResponse as _,
    Member as _, MemberHeartbeat as _, PubSubBatchTransport as _, PubSubEnvelope as _, Publications as _,
    PublicationsResponse as _, PublishResponse as _, PublishStatus as _, RunningActivation as _, SubscribeRequest as _,
    SubscribeResponse as _, SubscriberDeliveryReport as _, SubscriberIdentity as _, Subscribers as _,
    TopologyConfirmation as _, TopologyConfirmationRequest as _, TopologyRequest as _, UnsubscribeRequest as _,
    UnsubscribeResponse as _, activation_failure as _, gossip_state as _, subscriber_identity as _,
};
use gristmill_messages::membership::join_response::Answer as _;
use gristmill_messages::membership::membership_message::Body as _;
use gristmill_messages::membership::ping_report::Outcome as _;
use gristmill_messages::membership::{
    JoinRequest as _, JoinResponse as _, MemberRecord as _, MemberStatus as _, MembershipCompare as _,
    MembershipMessage as _, PingReport as _, PingRequest as _, join_response as _, membership_message as _,
    ping_report as _,
};
use gristmill_messages::remote::connect_response::Refusal as _;
use gristmill_messages::remote::frame::MessageType as _;
use gristmill_messages::remote::not_delivered::Reason as _;
use gristmill_messages::remote::response::Outcome as _;
use gristmill_messages::remote::{
    CancelRequest as _, ConnectChallenge as _, ConnectProof as _, ConnectRequest as _, ConnectResponse as _,
    DisconnectRequest as _, Frame as _, Lane as _, NotDelivered as _, RequestContext as _, Response as _,
    SystemActor as _, UnknownOutcome as _, connect_response as _, frame as _, not_delivered as _, response as _,
};
use gristmill_messages::{
    ActivationEpoch as _, ActivationId as _, ClusterIdentity as _, Incarnation as _, InvalidId as _,
    InvalidIdentity as _, MemberId as _, Payload as _, StableHasher as _, TopologyHash as _, TopologyVersion as _,
    actor as _, cluster as _, full_name as _, membership as _, number as _, remote as _,
};
use gristmill_opentelemetry::OpenTelemetry as _;
use gristmill_testkit::simulation::scenario::{
    Disturbance as _, Spread as _, disturbed as _, percentile as _, some as _, spread as _,
};
use gristmill_testkit::simulation::{
    Bug as _, End as _, Fault as _, GrainCounts as _, History as _, Host as _, Kind as _, Life as _, Outcome as _,
    ProcessId as _, Schedule as _, Simulation as _, SimulationConfig as _, Trial as _, Violation as _, scenario as _,
};
use gristmill_testkit::{
    Add as _, Fail as _, Forward as _, Panic as _, Probe as _, ProcessCluster as _, Said as _, Say as _, Stop as _,
    TestCluster as _, TestClusterBuilder as _, TestGrain as _, TestNode as _, Total as _, Wait as _, simulation as _,
};
use gristmill_transport::connection::{CallError as _, CloseReason as _, Connection as _, PendingCall as _};
use gristmill_transport::frame::{Decoder as _, Frame as _, FrameError as _, PREFIX as _, encode as _};
use gristmill_transport::network::{
    BoxFuture as _, Listener as _, MemoryHost as _, MemoryNetwork as _, Network as _, Stream as _, TcpNetwork as _,
};
use gristmill_transport::{
    Acceptor as _, CallError as _, Certificates as _, CloseReason as _, ConnectError as _, Connection as _,
    Handler as _, IncomingRequest as _, InvalidConfig as _, Lane as _, Listener as _, Local as _, LocalPeer as _,
    MemoryHost as _, MemoryNetwork as _, Network as _, Outcome as _, Peer as _, PendingCall as _, Refusal as _,
    RefusalKind as _, Request as _, Responder as _, Secret as _, Security as _, Stream as _, Target as _,
    TcpNetwork as _, TransportConfig as _, connection as _, dial as _, frame as _, network as _,
};
