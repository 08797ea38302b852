//! Queues, limits and children of jobs, on simulated real nodes. The receiver of the steps measures the limits.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // also in test helpers

#[path = "../work/admin.rs"]
mod admin;
mod harness;

mod backlog;
mod children;
mod discarding;
mod faults;
mod last_step;
mod latency;
mod limits;
mod nesting;
mod operators;
mod other_features;
mod pauses;
mod poison;
mod refused_children;
mod tenants;
