//! Cost must not grow faster than the work. Each test runs a feature at one size and at ten times that size, in virtual
//! time, and compares the allocations and the storage operations. A scan that allocates nothing is not noticed.
//!
//! It has its own test binary because it counts every allocation. `--nocapture` prints the counts.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod calls;
mod jobs;
mod live;
mod meter;
mod rows;
mod topics;
