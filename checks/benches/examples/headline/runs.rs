//! The runs of benchmarks: `turns`, `first`, `distance`, `topic`, `jobs`, `structs`, `streams` and `restart`.

use std::env;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};

use crate::figures::{self, Figure};

pub(crate) struct Run {
    pub(crate) name: &'static str,
    bench: &'static str,
    /// The benchmark's `ONLY`.
    only: &'static str,
    /// Variables that apply unless the environment has them.
    defaults: &'static [(&'static str, &'static str)],
    pub(crate) figures: Vec<Figure>,
}

pub(crate) struct Outcome {
    /// The `RESULT` lines. Those of a failed benchmark count too, such as its number of failed calls.
    pub(crate) lines: String,
    pub(crate) status: ExitStatus,
}

pub(crate) fn all() -> Vec<Run> {
    let run = |name, bench, only, defaults, figures| Run { name, bench, only, defaults, figures };
    let turns = "keyed increment from one caller,keyed increment from 100 callers,transfer from 100 callers,\
        ten fields from 100 callers: one member";
    let topic = &[("REPS", "3"), ("DELIVERIES", "20000"), ("POOLS", "12,40")];
    let calls = "struct read call x100,struct in memory call x100,ten fields call x1000";
    vec![
        run("turns", "turns", turns, &[], figures::turns()),
        run("first", "turns", "first", &[], figures::first()),
        run("distance", "turns", "distance", &[("REPS", "3"), ("LOOP_MS", "1000")], figures::distance()),
        run("topic", "turns", "topic", topic, figures::topic()),
        run("jobs", "jobs", "in 1000 grains,with ten fields", &[], figures::jobs()),
        run("structs", "structs", calls, &[("REPS", "21"), ("LOOP_MS", "200")], figures::structs()),
        run("streams", "streams", "struct grain", &[("REPS", "7")], figures::streams()),
        run("restart", "turns", "restart", &[], figures::restart()),
    ]
}

pub(crate) fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap()
}

impl Run {
    /// Runs the benchmark, and copies its output to standard error.
    pub(crate) fn execute(&self) -> Outcome {
        eprintln!("running `{}`: --bench {} with ONLY=\"{}\"", self.name, self.bench, self.only);
        let mut child = self.command().stdout(Stdio::piped()).spawn().unwrap();
        let mut results = String::new();
        for line in BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap) {
            eprintln!("{line}");
            if line.starts_with("RESULT\t") {
                results += &line;
                results.push('\n');
            }
        }
        Outcome { lines: results, status: child.wait().unwrap() }
    }

    fn command(&self) -> Command {
        let profile = env::var("PROFILE").unwrap_or_else(|_| "bench".into());
        let mut command = Command::new(env!("CARGO"));
        command.args(["bench", "--profile", &profile, "-p", "gristmill-benches", "--bench", self.bench]);
        command.current_dir(workspace()).env("ONLY", self.only);
        command.envs(self.defaults.iter().copied().filter(|(name, _)| env::var_os(name).is_none()));
        // `cargo run` sets these. Some build scripts watch them, and would cause a rebuild.
        for (name, _) in env::vars_os() {
            if name.to_str().is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
                command.env_remove(name);
            }
        }
        command
    }
}
