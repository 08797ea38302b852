//! Measures what Gristmill adds to the build of a user's crate.
//!
//! A *probe* is a piece of a user's program, from the files in `probes/`. It is compiled to an object file, against the
//! libraries of the running test or benchmark.
#![allow(clippy::unwrap_used, reason = "a measurement fails by panicking")]

mod compile;
mod probe;

pub use self::compile::{Build, Cost};
pub use self::probe::Probe;
