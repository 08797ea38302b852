//! Membership and fencing of complete nodes, under scripted and random faults.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // also in test helpers

mod cluster;
mod doubts;
mod faults;
mod history;
mod links;
mod load;
mod schedules;
mod stalls;
