//! Queues, limits and children of jobs, on simulated real nodes. The receiver of the steps measures the limits.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // also in test helpers

#[path = "../work/admin.rs"]
#[expect(dead_code, reason = "these tests look for no problems")]
mod admin;
mod harness;

mod backlog;
mod children;
mod faults;
mod limits;
mod nesting;
mod operators;
mod other_features;
mod pauses;
