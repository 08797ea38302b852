//! The rules of durable work, on simulated real nodes. Each module is one rule, and runs its cases for each kind of
//! work to which they apply.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // also in test helpers

mod admin;
mod harness;

mod actions;
mod commands;
mod deletion;
mod divergence;
mod erasure;
mod fairness;
mod fallback;
mod healthy;
mod ids;
mod lifecycle;
mod limits;
mod open_calls;
mod patches;
mod poison;
mod priority;
mod problems;
mod races;
mod recovery;
mod recurrence;
mod refusals;
mod remainder;
mod retries;
mod sleeps;
mod statistics;
mod unhosted;
