//! The invocations of the benchmarks.

use std::env;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::machine;

pub(crate) struct Run {
    pub(crate) name: &'static str,
    pub(crate) program: Program,
    /// Its environment variables.
    pub(crate) settings: &'static [(&'static str, &'static str)],
}

#[derive(Clone, Copy)]
pub(crate) enum Program {
    Bench(&'static str),
    /// `checks/river/src/bin/handlers.rs`, whose path is in `HANDLERS`.
    Handlers,
}

const TURNS: &str = "keyed increment from,transfer from 100 callers,one hot account from 100 callers: one member,\
    uncontended atomic transfers,among ten accounts: one member";
const STRUCTS: &str = "struct read call x100 ,struct in memory call x100 ,ten fields call x100 ";
const FAILOVER: &str = "one of three,the only process,database is unreachable,rolling restart of two";
const OVERLOAD: &str = "postgres 2x keyed,postgres 10x keyed,x first calls,postgres 2x atomic,postgres 10x atomic,\
    x durable calls,cpu 2x keyed,cpu 10x keyed,x reads";

/// The runs that the documentation's figures come from.
pub(crate) const ALL: &[Run] = &[
    bench("turns", "turns", &[("ONLY", TURNS)]),
    bench("first", "turns", &[("ONLY", "first")]),
    bench("distance", "turns", &[("ONLY", "distance"), ("DISTANCES_MS", "1"), ("REPS", "3"), ("LOOP_MS", "1000")]),
    // The 100 jobs end at about the same time, so a short loop would count them in steps of a tenth.
    bench("jobs", "jobs", &[("ONLY", "in 1000 grains,with ten fields"), ("LOOP_MS", "3000")]),
    bench("queues", "queues", &[("ONLY", "cost with"), ("DRAINED", "10000"), ("REPS", "3")]),
    bench("drain", "queues", &[("ONLY", "empty steps in one grain"), ("REPS", "3")]),
    bench("fairness", "queues", &[("ONLY", "fairness"), ("BACKLOG", "100000")]),
    Run { name: "handlers", program: Program::Handlers, settings: &[] },
    bench("topic", "turns", &[("ONLY", "topic"), ("SUBSCRIBERS", "1,10000"), ("DELIVERIES", "20000"), ("REPS", "3")]),
    bench("nats", "topics", &[("ONLY", "typed there x1 ,typed there x100 ,NATS x1 ,NATS x100 ")]),
    bench("streams", "streams", &[("ONLY", "struct grain"), ("REPS", "7")]),
    bench("structs", "structs", &[("ONLY", STRUCTS), ("REPS", "21"), ("LOOP_MS", "200")]),
    bench("instructions", "instructions", &[("ONLY", "memory-fields,stored-large"), ("ROUNDS", "1")]),
    bench("sizes", "structs", &[("ONLY", "size "), ("REPS", "3")]),
    bench("write-behind", "structs", &[("ONLY", "write-behind"), ("REPS", "3")]),
    bench("restart", "turns", &[("ONLY", "restart")]),
    bench("failover", "failover", &[("ONLY", FAILOVER), ("REPS", "3")]),
    bench("overload", "saturation", &[("ONLY", OVERLOAD)]),
    bench("curve", "saturation", &[("ONLY", "curve"), ("POOL_WAIT_MS", "100"), ("CHART", "../../docs/saturation.svg")]),
];

pub(crate) const fn bench(
    name: &'static str,
    bench: &'static str,
    settings: &'static [(&'static str, &'static str)],
) -> Run {
    Run { name, program: Program::Bench(bench), settings }
}

pub(crate) fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap()
}

/// Returns the runs with these names, or all of them if there is no name.
pub(crate) fn select<'a>(runs: &'a [Run], names: &[String]) -> Vec<&'a Run> {
    let known = Vec::from_iter(runs.iter().map(|run| run.name));
    for name in names {
        assert!(known.contains(&&**name), "there is no run `{name}`: choose from {}", known.join(", "));
    }
    runs.iter().filter(|run| names.is_empty() || names.iter().any(|name| name == run.name)).collect()
}

/// Builds the benchmarks of a workspace, so that no compiler runs between the measurements.
pub(crate) fn build(runs: &[&Run], workspace: &Path) {
    let mut command = cargo_bench(workspace);
    command.arg("--no-run");
    for run in runs {
        if let Program::Bench(bench) = run.program {
            command.args(["--bench", bench]);
        }
    }
    let has_benches = runs.iter().any(|run| matches!(run.program, Program::Bench(_)));
    assert!(!has_benches || command.status().unwrap().success(), "{} does not build", workspace.display());
}

impl Run {
    /// Runs the benchmark of a workspace on the idle machine, and returns its `RESULT` lines. Copies its output to
    /// standard error.
    pub(crate) fn execute(&self, workspace: &Path) -> String {
        machine::await_idle();
        eprintln!("running `{}` in {}", self.name, workspace.display());
        let mut command = self.program.command(workspace);
        let mut child = command.envs(self.settings.iter().copied()).stdout(Stdio::piped()).spawn().unwrap();
        let mut results = String::new();
        for line in BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap) {
            eprintln!("{line}");
            if line.starts_with("RESULT\t") {
                results += &line;
                results.push('\n');
            }
        }
        let status = child.wait().unwrap();
        assert!(status.success(), "the run `{}` has failed with {status}", self.name);
        results
    }
}

impl Program {
    fn command(self, workspace: &Path) -> Command {
        match self {
            Self::Bench(bench) => {
                let mut command = cargo_bench(workspace);
                command.args(["--quiet", "--bench", bench]);
                command
            }
            Self::Handlers => Command::new(env::var_os("HANDLERS").expect(".ci/performance sets HANDLERS")),
        }
    }
}

/// All benchmarks have the feature `nats`, because they would not share their compiled dependencies otherwise.
fn cargo_bench(workspace: &Path) -> Command {
    let mut command = Command::new(env!("CARGO"));
    command.current_dir(workspace).args(["bench", "-p", "gristmill-benches", "--features", "nats"]);
    // `cargo run` sets these. Some build scripts watch them, and would cause a rebuild.
    for (name, _) in env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
            command.env_remove(name);
        }
    }
    command
}
