//! Complete nodes on a simulated network and clock: a simulated minute takes a second or two.
//!
//! Task scheduling within a node and member ids are not simulated, so a run is not exactly reproducible. No test
//! depends on them.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // also in test helpers

mod faults;
mod history;
mod network;
mod schedules;
mod world;
