//! Clusters of core machines on a virtual clock.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod determinism;
mod figures;
mod membership;
mod planted;
mod schedules;
mod transactions;
