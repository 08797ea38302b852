//! The public modules. They group items by what users look for, independently of the layers that define them.

/// Details of calls: requests, atomic calls, streams, metadata, binary data, message names, grain identities, and the
/// reasons for which a call was not delivered.
///
/// A call is made through a [`GrainRef`](crate::GrainRef) or a generated client, and fails with a
/// [`RequestError`](crate::RequestError).
pub mod calls {
    #[cfg(feature = "serde")]
    pub use crate::call::blob::Blob;
    #[cfg(feature = "serde")]
    pub use crate::call::call_error::{Never, Refusal};
    pub use crate::call::metadata::{MetadataKey, MetadataValue};
    pub use crate::call::request_error::{NotRunning, Undelivered};
    pub use crate::call::{DecodeError, NamedMessage};
    pub use crate::grain::service::ProtoService;
    #[cfg(feature = "serde")]
    pub use crate::grain::struct_grain::{
        AsCluster, AtomicParts, AtomicRequest, MappedParts, MappedRequest, ReadRequest, ReplyStream, Request,
        StreamRequest,
    };
    pub use crate::request::message_stream::MessageStream;
    pub use crate::request::stream::EncodedStream;
    #[doc(inline)]
    pub use gristmill_core::KindName;
    #[doc(inline)]
    pub use gristmill_core::request::{NotDeliveredReason, Unresolved};
    #[doc(inline)]
    pub use gristmill_messages::{InvalidId, InvalidIdentity};
}

/// Service discovery: how a node finds the addresses through which it joins.
///
/// Seed addresses and DNS names need no provider. For a registry, implement
/// [`ClusterProvider`](crate::discovery::ClusterProvider).
pub mod discovery {
    pub use crate::system::provider::{
        ClusterProvider, Discovery, MemoryProvider, ProviderError, ProviderFuture, SeedNodes, StaticList,
    };
}

/// Durable calls (a transactional outbox), scheduled and recurring calls, jobs, and dead letters.
///
/// A grain sends them through its [`Turn`](crate::Turn).
/// [`ClusterContext::durable_calls`](crate::ClusterContext::durable_calls) lists those that are pending.
pub mod durable {
    pub use crate::grain::durable::encoded::EncodedCall;
    pub use crate::grain::durable::outgoing::{GrainCall, OutgoingCall};
    pub use crate::grain::durable::recurrence::Recurrence;
    pub use crate::grain::durable::turn::{Later, Sent};
    #[cfg(feature = "serde")]
    pub use crate::grain::struct_grain::{
        ChildError, Job, JobCall, JobCount, JobLimit, QueueName, StepContext, StepError,
    };
    pub use crate::persistence::{DurableCall, DurableCallPage, DurableCalls, RefusedCall};
    #[doc(inline)]
    pub use gristmill_core::transaction::DurableCallStatus;
    #[doc(inline)]
    pub use gristmill_core::work::recurrence::RecurrenceError;
}

/// The trait of struct grains, interceptors, the life cycle of activations, and hosting an existing ractor actor as a
/// grain.
pub mod hosting {
    pub use crate::grain::intercept::IncomingCall;
    #[cfg(feature = "serde")]
    pub use crate::grain::struct_grain::GrainState;
    pub use crate::grain::{Answer, DeactivationReason, HostedCall, OnPanic};
    #[doc(inline)]
    pub use gristmill_messages::{ActivationEpoch, ActivationId};
}

/// Cluster membership: members and topologies, failure detection, split-brain handling, and the values that members
/// share by gossip.
pub mod membership {
    pub use crate::node::MemberInfo;
    pub use crate::node::settings::OnEviction;
    pub use crate::system::gossip::{
        ClusterGossip, ConsensusError, ConsensusHandle, GossipError, GossipUpdate, GossipUpdates,
    };
    pub use crate::telemetry::event::FenceReason;
    #[doc(inline)]
    pub use gristmill_core::gossip::SetRefusal;
    #[doc(inline)]
    pub use gristmill_core::membership::{
        Accusation, Downing, Evidence, Explanation, Fence, JoinError, QuarantineReason, RefusedBecause, SeedFailure,
        SuspicionOutcome,
    };
    #[doc(inline)]
    pub use gristmill_core::topology::{InvalidTopology, Topology, TopologyUpdated};
    #[doc(inline)]
    pub use gristmill_core::{Member, MemberStatus, Timestamp};
    #[doc(inline)]
    pub use gristmill_messages::{Incarnation, MemberId, TopologyHash, TopologyVersion};
}

/// Metrics, cluster events, health checks, distributed tracing, and operator commands such as a drain or an erasure.
///
/// Start at [`ClusterContext::metrics`](crate::ClusterContext::metrics) and [`events`](crate::ClusterContext::events).
/// The crate `gristmill-admin` adds a dashboard and a Prometheus endpoint, and `gristmill-opentelemetry` a
/// [`Propagator`](crate::monitoring::Propagator).
pub mod monitoring {
    pub use crate::call::trace::Propagator;
    pub use crate::node::context::Unhealthy;
    pub use crate::system::admin::erasure::{Erasure, ErasureBuilder, ErasureCounts, ErasureError};
    pub use crate::system::admin::health::Health;
    pub use crate::system::admin::operator::{DrainPlan, Operator, OperatorError, Returned};
    pub use crate::telemetry::event::{ClusterEvent, EventStream, Operation, TopologyApplyError, TopologyPart};
    pub use crate::telemetry::metrics::{Metric, MetricKind, MetricsError, MetricsSnapshot};
}

/// Connections between nodes: addresses, limits, the cluster secret, mTLS certificates, and an in-memory network for
/// tests.
pub mod network {
    #[doc(inline)]
    pub use gristmill_core::Address;
    #[doc(inline)]
    pub use gristmill_transport::{
        BoxFuture, Certificates, InvalidConfig as InvalidTransportConfig, Listener, MemoryHost, MemoryNetwork, Network,
        Secret, Stream, TcpNetwork, TransportConfig,
    };
}

pub mod pubsub;

/// Secondary indexes, queries and pagination.
///
/// Define an [`Index`](crate::query::Index), add it with [`Kind::index`](crate::Kind::index), and query it with
/// [`ClusterContext::find`](crate::ClusterContext::find).
pub mod query {
    pub use crate::node::index::Index;
    pub use crate::node::index::key::{Key, TupleKey};
    pub use crate::persistence::query::{Find, FindError, Page};
}

/// Persistence: storage backends, SQL statements, and the trait for a backend of your own.
///
/// Pass a backend to [`ClusterConfigBuilder::storage`](crate::ClusterConfigBuilder::storage).
///
/// | backend | feature | for |
/// | --- | --- | --- |
/// | [`MemoryStorage`](crate::storage::MemoryStorage) | | tests |
/// | `SqliteStorage` | `sqlite` | members on one machine |
/// | `PostgresStorage` | `postgres` | members on many machines |
/// | `RedbStorage` | `redb` | legacy: no transactions |
pub mod storage {
    #[cfg(feature = "serde")]
    pub use crate::grain::struct_grain::CollectionReader;
    #[cfg(feature = "sqlite")]
    #[doc(inline)]
    pub use gristmill_storage::SqliteStorage;
    #[doc(inline)]
    pub use gristmill_storage::{
        Commit, FromSqlValue, GrainStorage, MemoryStorage, NewState, Order, Record, Reminder, RowChange, Sql, SqlRow,
        SqlValue, StateChange, StorageError, StorageFuture, copy_storage,
    };
    #[cfg(feature = "postgres")]
    #[doc(inline)]
    pub use gristmill_storage::{PostgresBuilder, PostgresStorage};
    #[cfg(feature = "redb")]
    #[doc(inline)]
    pub use gristmill_storage::{RedbBuilder, RedbStorage};
}

/// The parts of a [`Timing`](crate::Timing), to change one of its presets.
///
/// ```
/// use std::time::Duration;
///
/// use gristmill::timing::{MembershipConfig, RetryPolicy};
/// use gristmill::{ClusterConfig, Timing};
///
/// let membership = MembershipConfig { join_timeout: Duration::from_secs(60), ..MembershipConfig::lan() };
/// let retry = RetryPolicy { max: Duration::from_millis(500), ..RetryPolicy::lan() };
/// let timing = Timing { membership, retry, ..Timing::lan() };
/// assert!(ClusterConfig::builder("shop").timing(timing).build().is_ok());
/// ```
pub mod timing {
    #[doc(inline)]
    pub use gristmill_core::gossip::{Config as GossipConfig, InvalidConfig as InvalidGossipConfig};
    #[doc(inline)]
    pub use gristmill_core::membership::{Config as MembershipConfig, ConfigError as InvalidMembershipConfig};
    #[doc(inline)]
    pub use gristmill_core::request::{InvalidPolicy as InvalidRetryPolicy, RetryPolicy};
}
