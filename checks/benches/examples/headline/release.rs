//! The throughput of the working tree relative to a release.
//!
//! Each side runs its own benchmarks, and they take turns to begin a round. A ratio compares the same round. On a
//! shared machine, the ratio of one round is often wrong by a fifth, so five rounds cannot show a loss of a tenth.

use std::path::Path;

use gristmill_benches::baseline::median;
use gristmill_benches::{alternating, setting};

use crate::results::{Key, Results, round};
use crate::runs::{self, Run, bench, workspace};

const KEYED: &str = "keyed increment from one caller: one member,keyed increment from 100 callers,\
    transfer from 100 callers";
const REMOTE: &str = "struct read call x100 ,struct in memory call x1 ,struct in memory call x100 ";

const RUNS: &[Run] = &[
    bench("jobs", "jobs", &[("ONLY", "in 1000 grains,with ten fields"), ("REPS", "1"), ("LOOP_MS", "3000")]),
    bench("turns", "turns", &[("ONLY", KEYED), ("REPS", "1")]),
    bench("first", "turns", &[("ONLY", "first"), ("GRAINS", "100000"), ("REPS", "1")]),
    bench("remote", "structs", &[("ONLY", REMOTE), ("REPS", "5"), ("LOOP_MS", "200")]),
];

/// The run, the case and the metric of each throughput.
const THROUGHPUTS: &[(&str, &str, &str)] = &[
    ("jobs", "100 jobs in 1000 grains", "throughput"),
    ("jobs", "100 jobs with ten fields", "throughput"),
    ("turns", "keyed increment from one caller: one member", "throughput"),
    ("turns", "keyed increment from 100 callers: one member", "throughput"),
    ("turns", "keyed increment from 100 callers: three members", "throughput"),
    ("turns", "transfer from 100 callers: one member", "throughput"),
    ("turns", "transfer from 100 callers: three members", "throughput"),
    ("first", "first calls from one caller: one member", "throughput"),
    ("first", "first calls from 100 callers: one member", "throughput"),
    ("first", "first calls from 100 callers: three members", "throughput"),
    ("remote", "struct read", "call x100 throughput"),
    ("remote", "struct in memory", "call x1 throughput"),
    ("remote", "struct in memory", "call x100 throughput"),
    ("remote", "trait in memory", "call x100 throughput"),
];

/// Prints a Markdown table of the median throughputs, and the geometric mean of the ratios. `released` is the release's
/// workspace.
pub(crate) fn compare(released: &Path, names: &[String]) {
    let runs = runs::select(RUNS, names);
    let sides = [workspace(), released];
    let count = setting("ROUNDS", 15);
    assert!(count >= 2, "set ROUNDS to 2 or more, because one round has no standard error");
    for side in sides {
        runs::build(&runs, side);
    }

    println!("| throughput per second | working tree | release | ratio | ± 2 standard errors |");
    println!("| --- | --- | --- | --- | --- |");
    for run in runs {
        let mut rounds: [Vec<Results>; 2] = Default::default();
        for round in 0..count {
            for side in alternating(round, sides.len()) {
                rounds[side].push(Results::parse(&run.execute(sides[side])));
            }
        }
        for (_, case, metric) in THROUGHPUTS.iter().filter(|(name, ..)| *name == run.name) {
            print_row(&Key::new(*case, *metric), &rounds);
        }
    }
}

fn print_row(key: &Key, rounds: &[Vec<Results>; 2]) {
    let rate = |results: &Results| results.get(key).unwrap_or_else(|| panic!("a round lacks {key}")).median;
    let [current, released] = rounds.each_ref().map(|side| Vec::from_iter(side.iter().map(rate)));
    let logarithms = Vec::from_iter(current.iter().zip(&released).map(|(current, released)| (current / released).ln()));
    let (mean, error) = mean_and_standard_error(&logarithms);
    let [ratio, least, greatest] = [mean, mean - 2.0 * error, mean + 2.0 * error].map(f64::exp);
    let medians = [current, released].map(|values| round(median(values))).join(" | ");
    println!("| {key} | {medians} | {ratio:.2} | {least:.2} to {greatest:.2} |");
}

fn mean_and_standard_error(values: &[f64]) -> (f64, f64) {
    let count = values.len() as f64;
    let mean = values.iter().sum::<f64>() / count;
    let variance = values.iter().map(|value| (value - mean).powi(2)).sum::<f64>() / (count - 1.0);
    (mean, (variance / count).sqrt())
}
