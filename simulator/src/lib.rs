//! Deterministic simulation of a cluster of core state machines: one thread, one event queue, one seed.
//!
//! `gristmill-testkit` re-exports the crate `gristmill-simulator` as its module `simulation`.
//!
//! # Purpose
//! The simulator drives the production state machines through their inputs and effects on a virtual clock, with
//! hundreds of nodes and every [`Kind`] of fault. After each step it checks the invariants in `check/invariant.rs`. It
//! always simulates membership, and on top of it either topology, gossip and consensus, or grains; see [`Trial`]. The
//! same seed produces the same history.
//!
//! # Limits
//! Messages are datagrams: a message that TCP would retransmit is lost, which is harder on the protocol. There is no
//! head-of-line blocking. A node handles a message instantly unless it is stalled.
//!
//! ```text
//!          ┌────────────── queue (time, order) ──────────────┐
//!          v                                                 │
//!   message, timer, failure ──> Node(Membership) ──> effects ┤
//!          ^                        │                Network: drop, duplicate, delay, cut
//!   Schedule: faults                └─> events ──> History, Checker
//! ```
//!
//! # Example
//! ```
//! use gristmill_core::Timestamp;
//! use gristmill_simulator::{Schedule, Simulation, SimulationConfig};
//!
//! let mut simulation = Simulation::new(SimulationConfig::new(5, 42));
//! simulation.schedule(&"@1000ms crash n3".parse::<Schedule>()?);
//! simulation.run_until(Timestamp::from_millis(1000))?;
//! assert!(simulation.run_until_agreed(Timestamp::from_millis(60_000))?.is_some());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

// Hosts and processes are indexed by numbers that the simulator assigns, and are never removed.
#![allow(clippy::indexing_slicing)]

mod check;
mod engine;
mod model;
pub mod scenario;
#[doc(hidden)]
pub mod transactions;
mod trial;
#[doc(hidden)]
pub mod witness;

pub use check::violation::Violation;
pub use engine::{GrainCounts, Simulation};
pub use model::bug::Bug;
pub use model::config::SimulationConfig;
pub use model::fault::{Fault, Kind, Schedule};
pub use model::history::{End, History, Life, ProcessId};
pub use model::host::Host;
pub use trial::{Outcome, Trial};
