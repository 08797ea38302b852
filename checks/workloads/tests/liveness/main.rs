//! Healthy work keeps going while something else is broken.
//!
//! The mixed workload heals its faults and stops its load before it judges. Here the load continues, and some faults
//! never end. The idea is from TigerBeetle's "Simulation Testing For Liveness" (2023). [`generator`] draws a
//! [`scenario`], [`run`] performs it, and [`rules`] judges it. `docs/internals/workloads.md` has the commands.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // also in test helpers

#[expect(dead_code, reason = "this workload only reads the problems")]
#[path = "../work/admin.rs"]
mod admin;
mod beginnings;
mod cases;
mod database;
mod form;
mod generator;
mod grains;
mod journal;
mod rules;
mod run;
mod runner;
mod scenario;
mod timeline;

use gristmill_testkit::internal::seeds_or;

use self::runner::run_seeds;

#[test]
#[ignore = "drill"]
fn liveness_workload_passes_a_few_seeds() {
    run_seeds(0..4);
}

#[test]
#[ignore = "long"]
fn liveness_workload_passes_many_seeds() {
    run_seeds(seeds_or(36));
}

#[test]
#[ignore = "long"]
fn liveness_workload_is_deterministic() {
    for seed in seeds_or(6) {
        let scenario = generator::draw(seed);
        assert_eq!(run::run(&scenario, seed).trace, run::run(&scenario, seed).trace, "seed {seed}");
    }
}
