//! Whole clusters for tests, in one process or [in many](ProcessCluster), and the simulator ([`simulation`]).
//!
//! A [`TestCluster`] runs nodes on a network in memory, records their events and waits for conditions. A [`Probe`]
//! makes kinds of [`TestGrain`]s, which do what a message tells them to, and counts what they did on all nodes.
//! Everything panics when it cannot do what the test asks for.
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
//! // A grain alone needs no cluster.
//! assert_eq!(Sum::default().add(2).await, Ok(2));
//!
//! let mut cluster = TestCluster::builder().members(2).kind(Sum::kind(Sum::default)).start().await;
//! assert_eq!(CounterClient::new(cluster.member(0).context(), "a").add(2).await, Ok(2));
//! cluster.crash(1).await;
//! cluster.eventually("the crash is noticed", |cluster| cluster.all_agree()).await;
//! assert_eq!(CounterClient::new(cluster.member(0).context(), "b").add(1).await, Ok(1));
//! # });
//! ```

mod cluster;
mod grain;
mod message;
mod node;
mod processes;
pub mod simulation;
mod wire;

pub use cluster::{TestCluster, TestClusterBuilder};
pub use grain::{Probe, TestGrain};
pub use message::{Add, Fail, Forward, Panic, Said, Say, Stop, Total, Wait};
pub use node::TestNode;
pub use processes::ProcessCluster;
