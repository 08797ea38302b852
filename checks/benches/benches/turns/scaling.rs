//! What the same load costs the database with more members: keyed increments from 100 callers in all.
//!
//! The members share the CPU, so the closed loop slows down as they are added. The open loop has the same rate for all.

use std::time::Duration;

use gristmill_benches::{alternating, repetitions, report, setting};

use crate::database::Database;
use crate::load::{Pace, Workload, loop_time};
use crate::system::{Measurement, Service, System, report_rounds};

/// The number of members, and of the connections of their pooler if they have one.
const CASES: [(usize, Option<usize>); 5] = [(1, None), (3, None), (10, None), (20, None), (20, Some(10))];

#[derive(Default)]
struct Rounds {
    measurements: Vec<Measurement>,
    peak_connections: Vec<f64>,
}

pub(crate) async fn run() {
    let rate = setting("RATE", 500).try_into().unwrap();
    let paces =
        [(format!("{rate} op/s"), Pace::Open(rate, loop_time())), ("closed loop".into(), Pace::Closed(loop_time()))];
    let mut results: [[Rounds; CASES.len()]; 2] = Default::default();
    for round in 0..repetitions() {
        for index in alternating(round, CASES.len()) {
            let (members, pooled) = CASES[index];
            let database = Database::start().await;
            let database = if let Some(size) = pooled { database.behind_pooler(size).await } else { database };
            let system = System::start(database, Service::members(members)).await;
            for ((name, pace), results) in paces.iter().zip(&mut results) {
                let mut peak = 0;
                let sample = async {
                    loop {
                        peak = system.database.server.connections().await.max(peak);
                        tokio::time::sleep(Duration::from_millis(100)).await;
                    }
                };
                let measurement = tokio::select! {
                    measurement = system.measure(Workload::Increment, 100, *pace) => measurement,
                    never = sample => never,
                };
                eprintln!("round {}: {}: {:.0} op/s", round + 1, case(name, index), measurement.per_second);
                results[index].measurements.push(measurement);
                results[index].peak_connections.push(peak as f64);
            }
        }
    }
    for ((name, _), results) in paces.iter().zip(&results) {
        for (index, rounds) in results.iter().enumerate() {
            let case = case(name, index);
            report_rounds(&case, &rounds.measurements);
            let pairs = rounds.measurements.iter().zip(&results[0].measurements);
            let ratios = pairs.map(|(own, single)| own.database_cpu / single.database_cpu).collect();
            report(&case, "database CPU relative to one member", "times", ratios);
            report(&case, "peak connections", "connections", rounds.peak_connections.clone());
        }
    }
}

fn case(pace: &str, index: usize) -> String {
    let (members, pooled) = CASES[index];
    format!("{pace}: members x{members}{}", if pooled.is_some() { " behind pgbouncer" } else { "" })
}
