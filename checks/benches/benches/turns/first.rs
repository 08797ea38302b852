//! Keyed increments that each activate their grain, relative to plain SQL on a table of the same size.
//!
//! All accounts are stored, without replies, and each is called at most once. No grain becomes idle within a round, so
//! the figures exclude deactivation. As in the [`comparison`](crate::comparison), a ratio is that of one round, against
//! the pool with the best median.

use gristmill_benches::{alternating, repetitions, report};

use crate::database::Database;
use crate::load::{Pace, Workload, loop_time};
use crate::system::{Measurement, Service, System, report_rounds};
use gristmill_benches::baseline::{Baseline, Better};

const CALLERS: [(&str, usize); 2] = [("first calls from one caller", 1), ("first calls from 100 callers", 100)];

const SYSTEMS: [(&str, Service); 4] = [
    ("plain SQL with 10 connections", Service::Plain { connections: 10 }),
    ("one member", Service::members(1)),
    ("three members", Service::members(3)),
    ("plain SQL with 40 connections", Service::Plain { connections: 40 }),
];
/// Indexes into [`SYSTEMS`].
const BASELINES: [usize; 2] = [0, 3];
const CLUSTERS: [usize; 2] = [1, 2];

pub(crate) async fn run() {
    let mut results: [[Vec<Measurement>; SYSTEMS.len()]; CALLERS.len()] = Default::default();
    for round in 0..repetitions() {
        for index in alternating(round, SYSTEMS.len()) {
            let (name, service) = SYSTEMS[index];
            let system = System::start_inactive(Database::start().await, service).await;
            for ((case, callers), systems) in CALLERS.into_iter().zip(&mut results) {
                let measurement = system.measure(Workload::First, callers, Pace::Closed(loop_time())).await;
                eprintln!("round {}: {case}: {name}: {:.0} op/s", round + 1, measurement.per_second);
                systems[index].push(measurement);
            }
        }
    }
    for ((case, _), systems) in CALLERS.into_iter().zip(results) {
        let title = |index: usize| format!("{case}: {}", SYSTEMS[index].0);
        for (index, rounds) in systems.iter().enumerate() {
            report_rounds(&title(index), rounds);
        }
        let throughputs = |index: usize| Vec::from_iter(systems[index].iter().map(|round| round.per_second));
        let plain = Baseline::best(BASELINES.map(throughputs), Better::Higher);
        for index in CLUSTERS {
            report(title(index), "throughput relative to plain SQL", "times", plain.ratios(&throughputs(index)));
        }
    }
}
