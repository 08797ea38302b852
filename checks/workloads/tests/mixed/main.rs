//! One workload that mixes all features, with an oracle for `docs/semantics/`.
//!
//! [`workload`] is one run, and lists the features. Each [`feature`] has a module with its operations, and a submodule
//! with its rules. `docs/internals/workloads.md` has the commands.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // also in test helpers

mod caller;
mod change;
mod counts;
mod feature;
mod grains;
mod history;
mod metrics;
mod random;
mod recorder;
mod regressions;
mod runner;
mod series;
mod setup;
mod workload;

// The features.
mod activations;
mod atomic;
mod calls;
mod deletion;
mod durable_calls;
mod encoded_calls;
mod followers;
mod hooks;
mod jobs;
mod joins;
mod liveness;
mod memory;
mod metadata;
mod moves;
mod operator;
mod queries;
mod queues;
mod reads;
mod reminders;
mod singletons;
mod streams;
mod tables;
mod timers;
mod topics;
mod turns;

use gristmill_testkit::internal::seeds_or;

use self::runner::{Repetition, run_seeds};

#[test]
fn mixed_workload_passes_a_few_seeds() {
    run_seeds(0..3, Repetition::Once);
}

#[test]
#[ignore = "long"]
fn mixed_workload_passes_many_seeds() {
    run_seeds(seeds_or(36), Repetition::Once);
}

#[test]
#[ignore = "drill"]
fn mixed_workload_is_deterministic() {
    run_seeds(seeds_or(6), Repetition::Twice);
}
