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
// `async-trait` is enabled, and otherwise changes nothing. See `runtime::ractor_features`.
#[allow(unused_imports, reason = "shadowed with the feature")]
#[macro_use(async_trait)]
extern crate gristmill_macros as _;
#[allow(unused_imports, reason = "used only with the feature")]
#[macro_use]
extern crate ractor as _;

// The layers, lowest first. A module imports only from those before it; `tests/layers.rs` checks this.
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
#[doc(inline)]
pub use gristmill_messages::ClusterIdentity;
// Their types are in public signatures.
pub use {prost, prost_types, ractor};

pub use self::api::{
    calls, discovery, durable, hosting, membership, monitoring, network, pubsub, query, storage, timing,
};
// Every item of these modules is available at the root too, where it is hidden to keep the front page short.
#[doc(hidden)]
pub use self::api::{
    calls::*, discovery::*, durable::*, hosting::*, membership::*, monitoring::*, network::*, pubsub::*, query::*,
    storage::*,
};
pub use self::call::request_error::RequestError;
pub use self::call::{Call, ErrorCode, GrainError, Reply};
pub use self::cluster::config::{ClusterConfig, ClusterConfigBuilder, ConfigError};
pub use self::cluster::{Cluster, ClusterActor, Shutdown, ShutdownError, StartError};
pub use self::grain::durable::rows::Rows;
pub use self::grain::durable::state::State;
pub use self::grain::durable::turn::Turn;
#[doc(hidden)]
pub use self::grain::generated;
pub use self::grain::{Grain, GrainContext, Kind};
pub use self::node::context::ClusterContext;
pub use self::node::settings::Timing;
pub use self::request::{GrainClient, GrainRef};
pub use self::system::admin::report;

/// Runs the code of the README.
#[cfg(doctest)]
#[doc = include_str!(concat!("../", env!("CARGO_PKG_README")))]
struct Readme;
