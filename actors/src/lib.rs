//! Virtual actors for Rust, clustered.
//!
//! A *grain* is an actor that is called by its name, such as `("account", "alice")`, from any node. The members of the
//! cluster compute which of them owns the name. The owner activates the grain for its first message, and deactivates it
//! when it is idle. Members find each other by gossip; there is no coordinator.
//!
//! ```
//! use std::time::Duration;
//!
//! use gristmill::{ClusterActor, ClusterConfig, GrainError, Shutdown};
//!
//! #[gristmill::grain]
//! pub trait Account {
//!     /// Adds to the balance and returns it.
//!     async fn deposit(&mut self, cents: i64) -> Result<i64, GrainError>;
//! }
//!
//! #[derive(Default)]
//! struct Ledger {
//!     cents: i64,
//! }
//!
//! impl Account for Ledger {
//!     async fn deposit(&mut self, cents: i64) -> Result<i64, GrainError> {
//!         self.cents += cents;
//!         Ok(self.cents)
//!     }
//! }
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let config = ClusterConfig::builder("shop").kind(Ledger::kind(Ledger::default)).build()?;
//! let (cluster, context) = ClusterActor::start_member(config).await?;
//! let alice = AccountClient::new(&context, "alice");
//! assert_eq!(alice.deposit(100).await?, 100);
//! cluster.shutdown(Shutdown::graceful(Duration::from_secs(5))).await?;
//! # Ok(())
//! # }
//! ```
//!
//! There are three handles:
//! - [`Cluster`] controls the node: it shuts it down, or waits for its end.
//! - [`ClusterContext`] uses the cluster: it calls grains, publishes, and shows the members. It is cheap to clone; a
//!   grain has one in its [`GrainContext`].
//! - [`GrainRef`] calls one [`Grain`], with options.
//!
//! | to | look at |
//! | --- | --- |
//! | define a kind of grain | [`#[grain]`](grain) before a trait; [`Grain`] is the layer below, without types |
//! | call grains without a trait | [`ClusterContext::request`] and [`notify`](ClusterContext::notify); [`ClusterContext::grain`] for a deadline, or calls that may run twice |
//! | host grains | the `kind` of such a trait; [`Kind::new`] for a [`Grain`]; [`Kind::actor`] for an existing ractor actor; [`ClusterConfig::builder`] |
//! | keep the state of grains | [`State`] in the grain, and [`ClusterConfigBuilder::storage`] |
//! | change state and call other grains exactly once | [`Turn`], [`GrainRef::once`]; [`ClusterContext::durable_calls`] lists what is pending |
//! | delete a grain | [`Turn::delete_grain`], [`GrainRef::delete`] |
//! | keep long lists; write your own tables | [`Rows`]; [`Turn::execute`] and [`GrainContext::query`] |
//! | find grains by their values | [`Index`] and [`ClusterContext::find`] |
//! | act later, or again and again | [`GrainContext::timer`], and [`remind`](GrainContext::remind), which outlives the activation |
//! | use topics | [`ClusterContext::publish`] and [`subscribe`](ClusterContext::subscribe) |
//! | see the cluster | [`ClusterContext::topology`], [`members`](ClusterContext::members), [`events`](ClusterContext::events), [`explain`](ClusterContext::explain), [`metrics`](ClusterContext::metrics) |
//! | see calls, errors and single grains; drain a member | [`report`]; [`Operator`]; the crate `gristmill-admin` has a page and metrics for both |
//! | share small values between members | [`ClusterContext::gossip`] |
//! | handle a failed call | [`RequestError`]: each variant says whether the grain may have run |
//! | configure failure detection and partitions | [`Timing`], [`Downing`], [`OnEviction`] |
//! | test | [`MemoryNetwork`] and [`Timing::test`]; the crate `gristmill-testkit` starts, partitions and crashes clusters with them |
//!
//! | storage | feature | for |
//! | --- | --- | --- |
//! | [`MemoryStorage`] | | tests |
//! | `SqliteStorage` | `sqlite` | members on one machine |
//! | `PostgresStorage` | `postgres` | members on many machines |
//! | `RedbStorage` | `redb` | members in one process |
//!
//! `docs/semantics.md` in the repository says what is guaranteed when something fails.
#![cfg_attr(docsrs, feature(doc_cfg))]

// Of two macros with one name, `macro_use` takes the last. So `#[async_trait]` is that of ractor if its feature
// `async-trait` is enabled, and otherwise changes nothing. See `ractor_features`.
#[allow(unused_imports, reason = "shadowed with the feature")]
#[macro_use(async_trait)]
extern crate gristmill_macros as _;
#[allow(unused_imports, reason = "used only with the feature")]
#[macro_use]
extern crate ractor as _;

mod address;
mod call;
mod cluster;
mod config;
mod context;
mod event;
mod find;
#[doc(hidden)]
pub mod generated;
mod gossip;
mod grain;
mod health;
mod index;
mod indexer;
mod inquiry;
mod key;
mod kinds;
mod member_list;
mod metrics;
mod node;
mod operator;
mod persistence;
mod pid_cache;
mod placement;
mod provider;
mod ractor_features;
mod record;
mod reminder;
mod remoting;
pub mod report;
mod request;
mod rows;
mod service;
mod settings;
mod state;
mod storage;
mod sync;
#[cfg(test)]
mod test_node;
mod timer;
mod topic;
mod trace;
mod turn;

pub use call::{Call, DecodeError, ErrorCode, GrainError, NamedMessage, Reply};
pub use cluster::{
    Cluster, ClusterActor, ClusterArguments, ClusterMessage, ClusterState, Shutdown, ShutdownError, StartError,
};
pub use config::{ClusterConfig, ClusterConfigBuilder, ConfigError};
pub use context::{ClusterContext, NotRunning, Unhealthy};
pub use event::{ClusterEvent, EventStream, FenceReason, Operation, TopologyApplyError, TopologyPart};
pub use find::{Find, FindError, Page};
pub use gossip::{ClusterGossip, ConsensusError, ConsensusHandle, GossipError, GossipUpdate, GossipUpdates};
pub use grain::{Answer, DeactivationReason, Grain, GrainContext, HostedCall, Kind, OnPanic};
#[doc(inline)]
pub use gristmill_core::gossip::SetRefusal;
#[doc(inline)]
pub use gristmill_core::membership::{
    Accusation, Downing, Evidence, Explanation, Fence, JoinError, QuarantineReason, RefusedBecause, SeedFailure,
    SuspicionOutcome,
};
#[doc(inline)]
pub use gristmill_core::request::{NotDeliveredReason, Unresolved};
#[doc(inline)]
pub use gristmill_core::topic::{DeliveryStatus, PublishReceipt, Subscriber};
#[doc(inline)]
pub use gristmill_core::topology::{InvalidTopology, Topology, TopologyUpdated};
#[doc(inline)]
pub use gristmill_core::transaction::DurableCallStatus;
#[doc(inline)]
pub use gristmill_core::{Address, KindName, Member, MemberStatus, Timestamp};
pub use gristmill_macros::grain;
#[doc(inline)]
pub use gristmill_messages::{
    ActivationEpoch, ActivationId, ClusterIdentity, InvalidId, InvalidIdentity, MemberId, TopologyHash, TopologyVersion,
};
#[doc(inline)]
pub use gristmill_transport::{Certificates, MemoryHost, MemoryNetwork, Network, Secret, TcpNetwork, TransportConfig};
pub use health::Health;
pub use index::Index;
pub use key::{Key, TupleKey};
pub use metrics::{Metric, MetricKind, MetricsError, MetricsSnapshot};
pub use node::MemberInfo;
pub use operator::{DrainPlan, Operator, OperatorError, Returned};
pub use persistence::{DurableCall, DurableCallPage, DurableCalls, RefusedCall};
pub use provider::{ClusterProvider, Discovery, MemoryProvider, ProviderError, ProviderFuture, SeedNodes, StaticList};
pub use request::{GrainClient, GrainRef, RequestError, Undelivered};
pub use rows::Rows;
pub use service::ProtoService;
pub use settings::{OnEviction, Timing};
pub use state::State;
/// Needs the feature `sqlite`.
///
#[cfg(feature = "sqlite")]
pub use storage::SqliteStorage;
pub use storage::{
    Commit, FromSqlValue, GrainStorage, MemoryStorage, NewState, Order, Record, Reminder, RowChange, Sql, SqlRow,
    SqlValue, StateChange, StorageError, StorageFuture, copy_storage,
};
/// Needs the feature `postgres`.
///
#[cfg(feature = "postgres")]
pub use storage::{PostgresBuilder, PostgresStorage};
/// Needs the feature `redb`.
///
#[cfg(feature = "redb")]
pub use storage::{RedbBuilder, RedbStorage};
pub use topic::Subscription;
pub use trace::Propagator;
pub use turn::{GrainCall, Later, Sent, Turn};
// Their types are in public signatures.
pub use {prost, prost_types, ractor};

/// The parts of a [`Timing`], to change one of its presets.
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
    pub use gristmill_core::gossip::Config as GossipConfig;
    #[doc(inline)]
    pub use gristmill_core::membership::Config as MembershipConfig;
    #[doc(inline)]
    pub use gristmill_core::request::RetryPolicy;
}

/// Runs the code of the README.
#[cfg(doctest)]
#[doc = include_str!(concat!("../", env!("CARGO_PKG_README")))]
struct Readme;
