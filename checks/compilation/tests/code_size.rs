//! Bounds the machine code that Gristmill adds to a user's crate, relative to that of a ractor actor.
//!
//! After a failure, look for code of the runtime that has become generic, or that a public `async fn` awaits.
//! `docs/internals/compile-time.md` has the remedies.

use std::sync::LazyLock;

use gristmill_compilation::Build::{Optimized, Unoptimized};
use gristmill_compilation::Probe;

static ACTOR: LazyLock<u64> = LazyLock::new(|| Probe::RactorActor.further(Unoptimized).bytes);
static STRUCT_GRAIN: LazyLock<u64> = LazyLock::new(|| Probe::StructGrain.further(Unoptimized).bytes);

#[test]
fn a_struct_grain_costs_at_most_two_actors() {
    assert_at_most(2.0, *STRUCT_GRAIN);
}

#[test]
fn a_trait_grain_costs_at_most_two_actors() {
    assert_at_most(2.0, Probe::TraitGrain.further(Unoptimized).bytes);
}

#[test]
fn a_grain_with_job_stream_and_hooks_costs_at_most_two_actors() {
    assert_at_most(2.0, Probe::JobStreamHooks.further(Unoptimized).bytes);
}

#[test]
fn the_routes_of_a_kind_cost_at_most_two_actors() {
    assert_at_most(2.0, Probe::StructGrainWithRoutes.further(Unoptimized).bytes - *STRUCT_GRAIN);
}

#[test]
fn a_simulation_costs_at_most_half_an_actor() {
    assert_at_most(0.5, Probe::Simulation.first(Unoptimized).bytes);
}

#[test]
fn starting_nodes_costs_at_most_half_an_actor() {
    assert_at_most(0.5, Probe::NodeStart.first(Unoptimized).bytes);
}

#[test]
fn spawning_the_root_actor_costs_at_most_two_actors() {
    assert_at_most(2.0, Probe::NodeSpawn.first(Unoptimized).bytes);
}

/// An unoptimized probe would not show this, because it reuses the library's copy of the system actors.
#[test]
#[ignore = "drill"]
fn an_optimized_program_compiles_no_system_actor() {
    let actor = Probe::RactorActor.first(Optimized).bytes;
    for probe in [Probe::NodeStart, Probe::NodeSpawn, Probe::Simulation] {
        let bytes = probe.first(Optimized).bytes;
        assert!(bytes <= 2 * actor, "{probe:?} has {bytes} bytes, and a ractor actor {actor}");
    }
}

#[test]
#[ignore = "long"]
fn an_optimized_kind_costs_at_most_two_actors() {
    let actor = Probe::RactorActor.further(Optimized).bytes;
    let struct_grain = Probe::StructGrain.further(Optimized).bytes;
    let sizes = [
        ("a struct grain", struct_grain),
        ("its router", Probe::StructGrainWithRoutes.further(Optimized).bytes - struct_grain),
        ("a trait grain", Probe::TraitGrain.further(Optimized).bytes),
        ("a grain with a job", Probe::JobStreamHooks.further(Optimized).bytes),
    ];
    for (probe, bytes) in sizes {
        assert!(bytes <= 2 * actor, "{probe} has {bytes} bytes, and a ractor actor {actor}");
    }
}

#[track_caller]
fn assert_at_most(actors: f64, bytes: u64) {
    let actor = *ACTOR;
    let ratio = bytes as f64 / actor as f64;
    assert!(ratio <= actors, "{bytes} bytes are {ratio:.2} times the {actor} bytes of a ractor actor");
}
