//! The throughput of Gristmill relative to plain SQL.
//!
//! Each round starts each system on an empty database, in the opposite order of the previous round. A ratio compares
//! measurements of the same round, and its baseline is the pool size with the higher median.

use gristmill_benches::{alternating, repetitions, report, setting, wanted};

use crate::database::Database;
use crate::load::{Pace, Workload, loop_time};
use crate::member::{Form, Settings};
use crate::system::{Measurement, Service, System, report_rounds};
use gristmill_benches::baseline::{Baseline, Better, median};

/// With their numbers of callers. No name of a workload or a system has a comma, at which `ONLY` is split.
const WORKLOADS: [(&str, Workload, usize); 10] = [
    ("keyed increment from one caller", Workload::Increment, 1),
    ("keyed increment from 100 callers", Workload::Increment, 100),
    ("ten fields from one caller", Workload::Order, 1),
    ("ten fields from 100 callers", Workload::Order, 100),
    ("one hot account from 100 callers", Workload::Hot, 100),
    ("transfer from 100 callers", Workload::Transfer, 100),
    ("chain of ten durable calls from one caller", Workload::Chain, 1),
    ("increment with an SQL insert from 100 callers", Workload::Entry, 100),
    ("uncontended atomic transfers", Workload::Atomic { is_hot: false }, 100),
    ("atomic transfers among ten accounts", Workload::Atomic { is_hot: true }, 100),
];

const SYSTEMS: [(&str, Service); 5] = [
    ("plain SQL with 10 connections", Service::Plain { connections: 10 }),
    ("one member", Service::members(1)),
    ("trait grains", Service::Gristmill(Settings { members: 1, form: Form::Trait, retention: None, is_direct: false })),
    ("three members", Service::members(3)),
    ("plain SQL with 40 connections", Service::Plain { connections: 40 }),
];
/// Indexes into [`SYSTEMS`].
const BASELINES: [usize; 2] = [0, 4];
const STRUCTS: usize = 1;
const TRAITS: usize = 2;
const THREE_MEMBERS: usize = 3;
const CLUSTERS: [usize; 3] = [STRUCTS, THREE_MEMBERS, TRAITS];

pub(crate) async fn run() {
    let mut results: [[Vec<Measurement>; SYSTEMS.len()]; WORKLOADS.len()] = Default::default();
    for round in 0..repetitions() {
        for index in alternating(round, SYSTEMS.len()) {
            let selected: Vec<_> = (0..WORKLOADS.len()).filter(|workload| is_selected(*workload, index)).collect();
            if selected.is_empty() {
                continue;
            }
            let system = System::start(Database::start().await, SYSTEMS[index].1).await;
            for row in selected {
                let (_, workload, callers) = WORKLOADS[row];
                let measurement = system.measure(workload, callers, Pace::Closed(loop_time())).await;
                eprintln!("round {}: {}: {:.0} op/s", round + 1, case(row, index), measurement.per_second);
                results[row][index].push(measurement);
            }
        }
    }
    let titles = CLUSTERS.map(|index| SYSTEMS[index].0).join(" | ");
    let mut table = format!("| workload | plain SQL, op/s | {titles} |\n|{}", " --- |".repeat(CLUSTERS.len() + 2));
    for (row, systems) in results.iter().enumerate().filter(|(row, _)| is_selected(*row, BASELINES[0])) {
        for (index, rounds) in systems.iter().enumerate().filter(|(_, rounds)| !rounds.is_empty()) {
            report_rounds(&case(row, index), rounds);
        }
        let throughputs = |index: usize| Vec::from_iter(systems[index].iter().map(|round| round.per_second));
        let plain = Baseline::best(BASELINES.map(throughputs), Better::Higher);
        table += &format!("\n| {} | {:.0} |", WORKLOADS[row].0, plain.median());
        for index in CLUSTERS {
            let ratios = plain.ratios(&throughputs(index));
            if ratios.is_empty() {
                table += " |";
            } else {
                table += &format!(" {:.2} |", median(ratios.clone()));
                report(case(row, index), "throughput relative to plain SQL", "times", ratios);
            }
        }
        let forms = systems[STRUCTS].iter().zip(&systems[TRAITS]);
        let ratios: Vec<_> = forms.map(|(structs, traits)| structs.per_second / traits.per_second).collect();
        if !ratios.is_empty() {
            report(case(row, STRUCTS), "throughput relative to trait grains", "times", ratios);
        }
    }
    println!("\n{table}");
}

fn case(workload: usize, system: usize) -> String {
    format!("{}: {}", WORKLOADS[workload].0, SYSTEMS[system].0)
}

/// The baselines run each workload that `ONLY` selects for any system.
fn is_selected(workload: usize, system: usize) -> bool {
    let has_traits = setting("TRAITS", 0) > 0 && !matches!(WORKLOADS[workload].1, Workload::Atomic { .. });
    let is_wanted = |system| wanted(&case(workload, system)) && (system != TRAITS || has_traits);
    if BASELINES.contains(&system) { (0..SYSTEMS.len()).any(is_wanted) } else { is_wanted(system) }
}
