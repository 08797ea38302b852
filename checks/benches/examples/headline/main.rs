//! Measures the headline figures, prints them as a Markdown table, and draws them as a chart.
//!
//! ```console
//! $ cargo run --profile bench -p gristmill-benches --example headline
//! $ cargo run --profile bench -p gristmill-benches --example headline -- target/headline.tsv
//! ```
//!
//! The first command runs the benchmarks and saves their `RESULT` lines. The second only reads such a file, in which a
//! later line replaces an earlier one. It is an example so that `cargo bench` does not run everything twice.
//!
//! With `ONLY`, the new lines are added to the saved ones. The chart is written only if all of its ratios exist.
//!
//! | variable | default | meaning |
//! | --- | --- | --- |
//! | `ONLY` | all | the names of the runs, separated by commas: see [`runs`] |
//! | `RESULTS` | `target/headline.tsv` | where the results are saved |
//! | `CHART` | `docs/performance.svg` | where the chart is written |
//! | `PROFILE` | `bench` | the Cargo profile of the benchmarks |
//!
//! Other variables, such as `REPS` and `LOOP_MS`, reach all benchmarks. The program fails if a benchmark fails, or does
//! not report one of its figures.
#![allow(clippy::unwrap_used, clippy::expect_used)] // reports by failing

mod chart;
mod figures;
mod results;
mod runs;
mod table;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{env, fs};

use crate::results::Results;
use crate::runs::{Outcome, Run};

fn main() -> ExitCode {
    let runs = runs::all();
    let mut problems = Vec::new();
    let lines = match env::args_os().nth(1) {
        Some(saved) => fs::read_to_string(saved).expect("the argument is a file of results"),
        None => measure(&runs, &mut problems),
    };
    let results = Results::parse(&lines);
    let figures: Vec<_> = runs.into_iter().flat_map(|run| run.figures).collect();
    print!("{}", table::markdown(&figures, &results));
    match chart::svg(&figures, &results) {
        Some(chart) => write(&path("CHART", "docs/performance.svg"), &chart),
        None => eprintln!("no chart was written, because the results lack a throughput ratio"),
    }
    for problem in &problems {
        eprintln!("error: {problem}");
    }
    if problems.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns the `RESULT` lines of the selected runs, after the saved ones if `ONLY` is set.
fn measure(runs: &[Run], problems: &mut Vec<String>) -> String {
    let file = path("RESULTS", "target/headline.tsv");
    let mut all = if env::var_os("ONLY").is_some() && file.exists() { read_lines(&file) } else { String::new() };
    for run in select(runs) {
        let Outcome { lines, status } = run.execute();
        if !status.success() {
            problems.push(format!("the run `{}` has failed with {status}", run.name));
        }
        let results = Results::parse(&lines);
        for figure in run.figures.iter().filter(|figure| results.get(figure).is_none()) {
            problems.push(format!("the run `{}` has no value for `{}`, `{}`", run.name, figure.case, figure.metric));
        }
        all += &lines;
        // After each run, so that an interruption loses only one.
        write(&file, &all);
    }
    all
}

fn select(runs: &[Run]) -> Vec<&Run> {
    let Ok(only) = env::var("ONLY") else { return runs.iter().collect() };
    let names: Vec<_> = runs.iter().map(|run| run.name).collect();
    let find = |name| runs.iter().find(|run| run.name == name).unwrap_or_else(|| panic!("ONLY takes {names:?}"));
    only.split(',').map(find).collect()
}

/// The default is relative to the workspace.
fn path(variable: &str, default: &str) -> PathBuf {
    env::var_os(variable).map_or_else(|| runs::workspace().join(default), PathBuf::from)
}

/// Ends the last line too, which an editor may have left open.
fn read_lines(path: &Path) -> String {
    fs::read_to_string(path).unwrap().lines().flat_map(|line| [line, "\n"]).collect()
}

fn write(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
    eprintln!("wrote {}", path.display());
}
