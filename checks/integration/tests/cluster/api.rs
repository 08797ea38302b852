//! Pins the paths of the public modules at compile time. `checks/released/` pins the paths at the crate root.
#![allow(unused_imports)]

use gristmill::calls::{
    AsCluster as _, AtomicParts as _, AtomicRequest as _, Blob as _, DecodeError as _, EncodedStream as _,
    InvalidId as _, InvalidIdentity as _, KindName as _, MappedParts as _, MappedRequest as _, MessageStream as _,
    MetadataKey as _, MetadataValue as _, NamedMessage as _, Never as _, NotDeliveredReason as _, NotRunning as _,
    ProtoService as _, ReadRequest as _, Refusal as _, ReplyStream as _, Request as _, StreamRequest as _,
    Undelivered as _, Unresolved as _,
};
use gristmill::discovery::{
    ClusterProvider as _, Discovery as _, MemoryProvider as _, ProviderError as _, ProviderFuture as _, SeedNodes as _,
    StaticList as _,
};
use gristmill::durable::{
    ChildError as _, DurableCall as _, DurableCallPage as _, DurableCallStatus as _, DurableCalls as _, GrainCall as _,
    Job as _, JobCall as _, JobCount as _, JobLimit as _, Later as _, OutgoingCall as _, QueueName as _,
    Recurrence as _, RecurrenceError as _, RefusedCall as _, Sent as _, StepContext as _, StepError as _,
};
use gristmill::hosting::{
    ActivationEpoch as _, ActivationId as _, Answer as _, DeactivationReason as _, GrainState as _, HostedCall as _,
    IncomingCall as _, OnPanic as _,
};
use gristmill::membership::{
    Accusation as _, ClusterGossip as _, ConsensusError as _, ConsensusHandle as _, Downing as _, Evidence as _,
    Explanation as _, Fence as _, FenceReason as _, GossipError as _, GossipUpdate as _, GossipUpdates as _,
    Incarnation as _, InvalidTopology as _, JoinError as _, Member as _, MemberId as _, MemberInfo as _,
    MemberStatus as _, OnEviction as _, QuarantineReason as _, RefusedBecause as _, SeedFailure as _, SetRefusal as _,
    SuspicionOutcome as _, Timestamp as _, Topology as _, TopologyHash as _, TopologyUpdated as _,
    TopologyVersion as _,
};
use gristmill::monitoring::{
    ClusterEvent as _, DrainPlan as _, Erasure as _, ErasureBuilder as _, ErasureCounts as _, ErasureError as _,
    EventStream as _, Health as _, Metric as _, MetricKind as _, MetricsError as _, MetricsSnapshot as _,
    Operation as _, Operator as _, OperatorError as _, Propagator as _, Returned as _, TopologyApplyError as _,
    TopologyPart as _, Unhealthy as _,
};
use gristmill::network::{
    Address as _, BoxFuture as _, Certificates as _, InvalidTransportConfig as _, Listener as _, MemoryHost as _,
    MemoryNetwork as _, Network as _, Secret as _, Stream as _, TcpNetwork as _, TransportConfig as _,
};
use gristmill::pubsub::{
    DeliveryStatus as _, OnFailure as _, PendingMessage as _, Producer as _, ProducerConfig as _, ProducerError as _,
    PublishReceipt as _, Subscriber as _, Subscription as _, Topic as _,
};
use gristmill::query::{Find as _, FindError as _, Index as _, Key as _, Page as _, TupleKey as _};
use gristmill::storage::SqliteStorage as _;
use gristmill::storage::{
    CollectionReader as _, Commit as _, FromSqlValue as _, GrainStorage as _, MemoryStorage as _, NewState as _,
    Order as _, Record as _, Reminder as _, RowChange as _, Sql as _, SqlRow as _, SqlValue as _, StateChange as _,
    StorageError as _, StorageFuture as _, copy_storage as _,
};
use gristmill::storage::{PostgresBuilder as _, PostgresStorage as _};
use gristmill::storage::{RedbBuilder as _, RedbStorage as _};
use gristmill::timing::{
    GossipConfig as _, InvalidGossipConfig as _, InvalidMembershipConfig as _, InvalidRetryPolicy as _,
    MembershipConfig as _, RetryPolicy as _,
};
use gristmill::value as _;
