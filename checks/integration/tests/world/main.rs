//! The simulation of real nodes, as users see it: its faults, its search and its reports.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // also in test helpers

mod callers;
mod capacity;
mod deploys;
mod faults;
mod hangs;
mod history;
mod long_faults;
mod mistakes;
mod moves;
mod nonces;
mod reports;
mod search;
mod services;
mod settle;
mod shop;
