//! Whole clusters of core machines on a virtual clock: one thread, one queue, one seed.
//!
//! # What it is for
//! It drives the machines of the product through their inputs and effects, hundreds of nodes under every [`Kind`] of
//! fault, and checks after each step the rules of `invariant.rs`: the membership always, and on top of it either
//! topology, gossip and consensus, or grains, in a [`Trial`]. The same seed gives the same history.
//!
//! # What it does not show
//! Messages are datagrams: what TCP would repeat is lost here, which is harder on the protocol. No connection is slow
//! because another message is large. A node handles a message in no time unless it is stalled.
//!
//! ```text
//!          ┌────────────── queue (time, order) ──────────────┐
//!          v                                                 │
//!   message, timer, failure ──> Node(Membership) ──> effects ┤
//!          ^                        │                Network: lose, double, delay, cut
//!   Schedule: faults                └─> events ──> History, Checker
//! ```
//!
//! # Example
//! ```
//! use gristmill_core::Timestamp;
//! use gristmill_testkit::simulation::{Schedule, Simulation, SimulationConfig};
//!
//! let mut simulation = Simulation::new(SimulationConfig::new(5, 42));
//! simulation.schedule(&"@1000ms crash n3".parse::<Schedule>()?);
//! simulation.run_until(Timestamp::from_millis(1000))?;
//! assert!(simulation.run_until_agreed(Timestamp::from_millis(60_000))?.is_some());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

// Hosts and processes are numbered by the simulator itself and never go away.
#![allow(clippy::indexing_slicing)]

mod engine;
mod fault;
mod gossip;
mod history;
mod invariant;
mod network;
mod node;
mod placement;
pub mod scenario;
#[doc(hidden)]
pub mod transactions;
mod trial;
mod values;

pub use engine::{Simulation, SimulationConfig};
pub use fault::{Fault, Kind, Schedule};
pub use history::{End, History, Life, ProcessId};
pub use invariant::Violation;
pub use network::Host;
pub use node::Bug;
pub use placement::GrainCounts;
pub use trial::{Outcome, Trial};
