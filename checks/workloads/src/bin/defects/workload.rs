//! Builds and runs the mixed workload and the other explorations in the copy.

use std::env;
use std::io;
use std::path::Path;
use std::process::Command;

use crate::plant::SWITCH;
use crate::table::Defect;
use crate::{atomic, explorations, liveness};

/// A defect survives if none of these seeds finds it. `GRISTMILL_SEEDS` selects others.
const SEEDS: &str = "2000";

pub(crate) struct Workload<'a> {
    folder: &'a Path,
    profile: Profile,
}

#[derive(Clone, Copy)]
pub(crate) enum Profile {
    Simulation,
    Test,
}

/// What must find a defect.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Suite {
    Mixed,
    Atomic,
    Liveness,
    Explorations,
}

impl<'a> Workload<'a> {
    pub(crate) fn build(folder: &'a Path, profile: Profile, defects: &[&Defect]) -> io::Result<Self> {
        let workload = Self { folder, profile };
        let mut suites: Vec<_> = defects.iter().map(|defect| Suite::of(defect)).collect();
        suites.dedup();
        for suite in suites {
            if !workload.cargo_test(suite).arg("--no-run").status()?.success() {
                return Err(io::Error::other("the source with the defects does not compile"));
            }
        }
        Ok(workload)
    }

    /// The first seed with which the defect violates its rule, or 0 if it fails its test.
    pub(crate) fn find(&self, defect: &Defect) -> io::Result<Option<u64>> {
        let suite = Suite::of(defect);
        if suite == Suite::Explorations {
            return Ok(self.fails_its_test(defect)?.then_some(0));
        }
        let Some(seed) = self.first_violation(suite, defect)? else { return Ok(None) };
        self.check_without_defect(suite, seed)?;
        Ok(Some(seed))
    }

    /// Whether the test that the defect names fails with it. It must pass without.
    fn fails_its_test(&self, Defect { name, rule, .. }: &Defect) -> io::Result<bool> {
        let mut command = self.cargo_test(Suite::Explorations);
        command.args(["--", "--exact", rule, "--include-ignored"]).env_remove("GRISTMILL_SEEDS");
        let output = command.env_remove(SWITCH).output()?;
        let report = String::from_utf8_lossy(&output.stdout);
        if !report.contains("ok. 1 passed") {
            return Err(io::Error::other(format!("{rule} does not pass without any defect:\n{report}")));
        }
        Ok(!command.env(SWITCH, name).output()?.status.success())
    }

    fn first_violation(&self, suite: Suite, defect: &Defect) -> io::Result<Option<u64>> {
        let seeds = env::var("GRISTMILL_SEEDS").unwrap_or_else(|_| SEEDS.into());
        let output =
            self.with_seeds(suite, &seeds).env(SWITCH, defect.name).env("GRISTMILL_RULE", defect.rule).output()?;
        let report = String::from_utf8_lossy(&output.stderr);
        let seed = report.lines().find_map(|line| violating_seed(line, defect.rule));
        if seed.is_none() && !output.status.success() {
            let Defect { name, rule, .. } = defect;
            return Err(io::Error::other(format!(
                "with {name}, the workload fails without violating {rule}:\n{report}"
            )));
        }
        Ok(seed)
    }

    /// A violation proves nothing if its seed also fails with the correct code.
    fn check_without_defect(&self, suite: Suite, seed: u64) -> io::Result<()> {
        let output = self.with_seeds(suite, &format!("{seed}..{}", seed + 1)).output()?;
        if output.status.success() {
            return Ok(());
        }
        let report = String::from_utf8_lossy(&output.stderr);
        Err(io::Error::other(format!("seed {seed} fails without any defect:\n{report}")))
    }

    fn with_seeds(&self, suite: Suite, seeds: &str) -> Command {
        let mut command = self.cargo_test(suite);
        command.args(["--", "workload_passes_many_seeds", "--ignored", "--nocapture"]);
        command.env_remove(SWITCH).env_remove("GRISTMILL_RULE").env_remove("GRISTMILL_REPLAY");
        command.env("GRISTMILL_SEEDS", seeds);
        command
    }

    fn cargo_test(&self, suite: Suite) -> Command {
        // Through rustup, which then selects one toolchain for all crates. Some dependencies name their own.
        let mut command = Command::new("cargo");
        command.current_dir(self.folder).args(["test", "--locked", "--target-dir", "target"]);
        // The packages determine the features, which must be those of the build that `.ci/defects` has copied.
        match self.profile {
            Profile::Simulation => command.args(["--profile", "simulation", "-p", "gristmill-workloads"]),
            Profile::Test => command.arg("--workspace"),
        };
        command.args(suite.targets().iter().flat_map(|target| ["--test", target]));
        command
    }
}

impl Suite {
    fn of(defect: &Defect) -> Self {
        let is_in = |defects: &[Defect]| defects.iter().any(|it| it.name == defect.name);
        if is_in(explorations::DEFECTS) {
            Self::Explorations
        } else if is_in(atomic::DEFECTS) {
            Self::Atomic
        } else if is_in(liveness::DEFECTS) {
            Self::Liveness
        } else {
            Self::Mixed
        }
    }

    const fn targets(self) -> &'static [&'static str] {
        match self {
            Self::Mixed => &["mixed"],
            Self::Atomic => &["atomic"],
            Self::Liveness => &["liveness"],
            Self::Explorations => &["live", "work", "membership"],
        }
    }
}

/// Parses `seed 7: rule: message`.
fn violating_seed(line: &str, rule: &str) -> Option<u64> {
    let (seed, violation) = line.strip_prefix("seed ")?.split_once(": ")?;
    let (violated, _) = violation.split_once(": ")?;
    if violated == rule { seed.parse().ok() } else { None }
}
