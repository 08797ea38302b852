//! Virtual actors for Rust, clustered.
//!
//! A *grain* is a virtual actor: it is called by its name, such as `("account", "alice")`, from any node. The members
//! of the cluster compute which of them owns the name. The owner activates the grain for its first message, and
//! deactivates it when it is idle. Members find each other by gossip; there is no coordinator.
//!
//! A grain is a struct, and its methods are its calls. This needs the feature `serde`:
//!
#![cfg_attr(feature = "serde", doc = "```")]
#![cfg_attr(not(feature = "serde"), doc = "```ignore")]
//! use std::time::Duration;
//!
//! use gristmill::storage::MemoryStorage;
//! use gristmill::{ClusterActor, ClusterConfig, Kind, Shutdown};
//!
//! #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
//! pub struct Account {
//!     cents: u64,
//! }
//!
//! #[gristmill::grain]
//! impl Account {
//!     pub fn deposit(&mut self, cents: u64) {
//!         self.cents += cents;
//!     }
//!
//!     pub fn balance(&self) -> u64 {
//!         self.cents
//!     }
//! }
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let config = ClusterConfig::builder("shop").storage(MemoryStorage::new()).kind(Kind::of::<Account>());
//! let (cluster, context) = ClusterActor::start_member(config.build()?).await?;
//! let alice = AccountClient::new(&context, "alice");
//! alice.deposit(100).await?;
//! assert_eq!(alice.balance().await?, 100);
//! cluster.shutdown(Shutdown::graceful(Duration::from_secs(5))).await?;
//! # Ok(())
//! # }
//! ```
//!
//! There are three handles:
//! - [`Cluster`] controls the node: it shuts it down, or waits until it has stopped.
//! - [`ClusterContext`] uses the cluster: it calls grains, publishes, and shows the members. It is cheap to clone; a
//!   grain reaches one through its [`Turn`] or [`View`].
//! - A generated client, such as `AccountClient`, calls one grain. [`GrainRef`] is its untyped form.
//!
//! | to | see |
//! | --- | --- |
//! | define a kind of grain | [`#[grain]`](macro@grain) on an `impl` block |
//! | host grains | [`Kind::of`], or [`Kind::with`] to provide a service; [`ClusterConfig::builder`] |
//! | keep a grain active, or run it on each member | [`Kind::singleton`], [`Kind::local`] |
//! | run code at activation, or answer a change before it is stored | the [method attributes](macro@grain#methods) `on_activate` and `write_behind` |
//! | set a deadline or an idempotency key | [`calls::Request`] |
//! | handle a failed call | [`CallError`]; each variant of [`RequestError`] says whether the grain may have run |
//! | persist data | a backend from [`storage`]; [`Collection`] for data that grows |
//! | change state and call other grains exactly once | [`Turn`]; [`durable`] for pending calls and dead letters |
//! | use your own SQL tables | [`Turn::execute`], [`Turn::query`] and [`View::query`] |
//! | schedule work | [`Turn::after`], which survives restarts; [`Turn::start_timer`] within one activation |
//! | stream a reply, or watch a grain | [`calls::ReplyStream`], [`View::changes`] |
//! | run long work in recorded steps | [`durable::Job`] |
//! | pass a tenant along, and check permissions | [`calls::MetadataKey`], [`Kind::intercept`] |
//! | find grains by their state | [`query`] |
//! | delete a grain | [`Turn::delete_grain`], [`GrainRef::delete`] |
//! | use protobuf messages | [`#[grain]`](macro@grain#trait-grains) on a trait, with [`State`] and [`Rows`] |
//! | host and call untyped grains | [`Grain`] and [`Kind::new`], or [`Kind::actor`] for a ractor actor; [`ClusterContext::request`] and [`notify`](ClusterContext::notify) |
//! | publish and subscribe | [`pubsub`] |
//! | configure failure detection and split-brain handling | [`Timing`], [`membership`] |
//! | monitor a cluster | [`monitoring`], [`report`]; the crate `gristmill-admin` has a dashboard |
//! | test | the crate `gristmill-testkit` starts, partitions and crashes clusters in one process |
//!
//! Paths of earlier versions, such as `gristmill::PostgresStorage`, still work. `docs/semantics.md` in the repository
//! specifies what is guaranteed when something fails.
#![cfg_attr(
    not(feature = "serde"),
    allow(rustdoc::broken_intra_doc_links, reason = "they lead to items of the feature")
)]
#![cfg_attr(docsrs, feature(doc_cfg))]

// If two macros share a name, `macro_use` takes the last. So `#[async_trait]` is ractor's macro if its feature
// `async-trait` is enabled, and otherwise changes nothing. See `runtime::ractor_features`.
#[allow(unused_imports, reason = "shadowed with the feature")]
#[macro_use(async_trait)]
extern crate gristmill_macros as _;
#[allow(unused_imports, reason = "used only with the feature")]
#[macro_use]
extern crate ractor as _;

// The layers, lowest first. Each imports only from those before it: `checks/integration/tests/source/layers.rs` checks
// this.
mod runtime;

mod call;

mod telemetry;

mod node;

mod request;

mod persistence;

mod grain;

mod system;

mod cluster;

mod api;

#[cfg(test)]
mod test_node;

#[doc(inline)]
pub use gristmill_macros::grain;
#[cfg(feature = "serde")]
#[doc(inline)]
pub use gristmill_macros::value;
#[doc(inline)]
pub use gristmill_messages::ClusterIdentity;
// Their types are in public signatures.
pub use {prost, prost_types, ractor};

pub use self::api::{
    calls, discovery, durable, hosting, membership, monitoring, network, pubsub, query, storage, timing,
};
#[cfg(feature = "serde")]
pub use self::call::call_error::CallError;
pub use self::call::request_error::RequestError;
pub use self::call::{Call, ErrorCode, GrainError, Reply};
pub use self::cluster::config::{ClusterConfig, ClusterConfigBuilder, ConfigError};
pub use self::cluster::{
    Cluster, ClusterActor, ClusterArguments, ClusterMessage, ClusterState, Shutdown, ShutdownError, StartError,
};
pub use self::grain::durable::rows::Rows;
pub use self::grain::durable::state::State;
pub use self::grain::durable::turn::Turn;
#[doc(hidden)]
pub use self::grain::generated;
#[cfg(feature = "serde")]
pub use self::grain::struct_grain::{Collection, View};
pub use self::grain::{Grain, GrainContext, Kind};
pub use self::node::context::ClusterContext;
pub use self::node::settings::Timing;
pub use self::request::{GrainClient, GrainRef};
pub use self::system::admin::report;

// Released versions export these items from the root. They stay available there, but are documented only in their
// modules. The list is closed: a new item gets only its module path.
#[doc(hidden)]
pub use self::api::calls::{
    DecodeError, InvalidId, InvalidIdentity, KindName, NamedMessage, NotDeliveredReason, NotRunning, ProtoService,
    Undelivered, Unresolved,
};
#[doc(hidden)]
pub use self::api::discovery::{
    ClusterProvider, Discovery, MemoryProvider, ProviderError, ProviderFuture, SeedNodes, StaticList,
};
#[doc(hidden)]
pub use self::api::durable::{
    DurableCall, DurableCallPage, DurableCallStatus, DurableCalls, GrainCall, Later, RefusedCall, Sent,
};
#[doc(hidden)]
pub use self::api::hosting::{ActivationEpoch, ActivationId, Answer, DeactivationReason, HostedCall, OnPanic};
#[doc(hidden)]
pub use self::api::membership::{
    Accusation, ClusterGossip, ConsensusError, ConsensusHandle, Downing, Evidence, Explanation, Fence, FenceReason,
    GossipError, GossipUpdate, GossipUpdates, InvalidTopology, JoinError, Member, MemberId, MemberInfo, MemberStatus,
    OnEviction, QuarantineReason, RefusedBecause, SeedFailure, SetRefusal, SuspicionOutcome, Timestamp, Topology,
    TopologyHash, TopologyUpdated, TopologyVersion,
};
#[doc(hidden)]
pub use self::api::monitoring::{
    ClusterEvent, DrainPlan, EventStream, Health, Metric, MetricKind, MetricsError, MetricsSnapshot, Operation,
    Operator, OperatorError, Propagator, Returned, TopologyApplyError, TopologyPart, Unhealthy,
};
#[doc(hidden)]
pub use self::api::network::{
    Address, Certificates, MemoryHost, MemoryNetwork, Network, Secret, TcpNetwork, TransportConfig,
};
#[doc(hidden)]
pub use self::api::pubsub::{DeliveryStatus, PublishReceipt, Subscriber, Subscription};
#[doc(hidden)]
pub use self::api::query::{Find, FindError, Index, Key, Page, TupleKey};
#[cfg(feature = "sqlite")]
#[doc(hidden)]
pub use self::api::storage::SqliteStorage;
#[doc(hidden)]
pub use self::api::storage::{
    Commit, FromSqlValue, GrainStorage, MemoryStorage, NewState, Order, Record, Reminder, RowChange, Sql, SqlRow,
    SqlValue, StateChange, StorageError, StorageFuture, copy_storage,
};
#[cfg(feature = "postgres")]
#[doc(hidden)]
pub use self::api::storage::{PostgresBuilder, PostgresStorage};
#[cfg(feature = "redb")]
#[doc(hidden)]
pub use self::api::storage::{RedbBuilder, RedbStorage};
