//! Test clusters, in one process or [in many](ProcessCluster), and deterministic simulation.
//!
//! `simulate`, with the feature of that name, runs a test of your grains under crashes and other faults, and shrinks a
//! failure. The module [`simulation`] is a simulator of Gristmill's own protocols, without your grains.
//!
//! A [`TestCluster`] runs nodes on an in-memory network, records their events and waits for conditions. A [`Probe`]
//! creates kinds of [`TestGrain`]s, whose behaviour is controlled by messages, and counts their activity on all nodes.
//! Helpers panic when they fail, which fails the test. With the feature `sqlite`, `TestClusterBuilder::tables` lets
//! grains run their own SQL.
//!
//! ```
//! use gristmill::GrainError;
//! use gristmill_testkit::TestCluster;
//!
//! #[gristmill::grain]
//! trait Counter {
//!     async fn add(&mut self, amount: i64) -> Result<i64, GrainError>;
//! }
//!
//! #[derive(Default)]
//! struct Sum(i64);
//!
//! impl Counter for Sum {
//!     async fn add(&mut self, amount: i64) -> Result<i64, GrainError> {
//!         self.0 += amount;
//!         Ok(self.0)
//!     }
//! }
//!
//! # let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
//! # runtime.block_on(async {
//! // A grain can be unit tested without a cluster.
//! assert_eq!(Sum::default().add(2).await, Ok(2));
//!
//! let mut cluster = TestCluster::builder().members(2).kind(Sum::kind(Sum::default)).start().await;
//! assert_eq!(CounterClient::new(cluster.member(0).context(), "a").add(2).await, Ok(2));
//! cluster.crash(1).await;
//! cluster.eventually("the crash is detected", |cluster| cluster.all_agree()).await;
//! assert_eq!(CounterClient::new(cluster.member(0).context(), "b").add(1).await, Ok(1));
//! # });
//! ```

mod boxed;
mod cluster;
#[cfg(feature = "contract")]
mod contract;
mod encoded;
mod grain;
mod message;
mod node;
mod processes;
pub mod provider;
pub mod storage;
#[cfg(feature = "simulate")]
#[doc(hidden)]
pub mod stored;
#[cfg(feature = "serde")]
mod turn;
mod wire;
#[cfg(feature = "simulate")]
mod world;

pub use cluster::{TestCluster, TestClusterBuilder};
#[cfg(feature = "contract")]
pub use contract::{ContractCheck, assert_contract};
pub use grain::{Probe, TestGrain};
#[doc(inline)]
pub use gristmill_simulator as simulation;
pub use message::{Add, Fail, Forward, Panic, Said, Say, Stop, Total, Wait};
pub use node::TestNode;
pub use processes::ProcessCluster;
#[cfg(feature = "serde")]
pub use turn::TestTurn;
#[cfg(feature = "simulate")]
#[doc(hidden)]
pub use world::internal;
#[cfg(feature = "simulate")]
pub use world::{FaultKind, World, WorldBuilder, simulate};
