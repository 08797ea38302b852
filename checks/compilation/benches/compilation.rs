//! The machine code and the compile time of each probe, also relative to a ractor actor.
//!
//! ```console
//! $ cargo bench -p gristmill-compilation                  # optimized
//! $ cargo bench -p gristmill-compilation --profile dev    # unoptimized
//! ```
//!
//! A time is the median of `REPS` (3) measurements.
#![allow(clippy::indexing_slicing, reason = "there is at least one measurement")]

use std::env;
use std::num::NonZeroUsize;

use gristmill_compilation::{Build, Cost, Probe};

/// The probes are compiled like the libraries.
const BUILD: Build = if cfg!(debug_assertions) { Build::Unoptimized } else { Build::Optimized };

fn main() {
    let actor = median(|| Probe::RactorActor.further(BUILD));
    report("a further RactorActor", actor, actor);
    for probe in
        [Probe::StructGrain, Probe::TraitGrain, Probe::JobStreamHooks, Probe::StructGrainWithRoutes, Probe::Simulation]
    {
        report(&format!("a further {probe:?}"), median(|| probe.further(BUILD)), actor);
    }
    for probe in [Probe::RactorActor, Probe::StructGrain, Probe::Simulation, Probe::NodeStart, Probe::NodeSpawn] {
        report(&format!("the first {probe:?}"), median(|| probe.first(BUILD)), actor);
    }
}

fn median(measure: impl Fn() -> Cost) -> Cost {
    let repetitions = env::var("REPS").ok().and_then(|text| text.parse().ok()).map_or(3, NonZeroUsize::get);
    let mut costs: Vec<_> = (0..repetitions).map(|_| measure()).collect();
    costs.sort_by_key(|cost| cost.cpu_time);
    costs[repetitions / 2]
}

fn report(case: &str, cost: Cost, actor: Cost) {
    let bytes = cost.bytes as f64;
    print!("{case:32} {:6.0} KB {:6.2} times", bytes / 1_000.0, bytes / actor.bytes as f64);
    if let Some((time, baseline)) = cost.cpu_time.zip(actor.cpu_time) {
        print!(" {:8.2} s {:6.2} times", time.as_secs_f64(), time.div_duration_f64(baseline));
    }
    println!();
}
