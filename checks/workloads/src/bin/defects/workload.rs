//! Builds and runs the mixed workload and the other explorations in the copy.

use std::env;
use std::io;
use std::path::Path;
use std::process::Command;

use crate::plant::SWITCH;
use crate::table::Defect;

/// A defect survives if none of these seeds finds it. `GRISTMILL_SEEDS` selects others.
const SEEDS: &str = "2000";

/// The suites with explorations, apart from `mixed` and `live`.
const OTHER_SUITES: [&str; 4] = ["--test", "work", "--test", "membership"];

pub(crate) struct Workload<'a> {
    folder: &'a Path,
}

impl<'a> Workload<'a> {
    pub(crate) fn build(folder: &'a Path) -> io::Result<Self> {
        let workload = Self { folder };
        if !workload.cargo_test("mixed").args(["--test", "live", "--no-run"]).args(OTHER_SUITES).status()?.success() {
            return Err(io::Error::other("the source with the defects does not compile"));
        }
        Ok(workload)
    }

    /// The first seed with which the defect violates its rule.
    pub(crate) fn find(&self, defect: &Defect) -> io::Result<Option<u64>> {
        let Some(seed) = self.first_violation(defect)? else { return Ok(None) };
        self.check_without_defect(seed)?;
        Ok(Some(seed))
    }

    /// Whether the test that the defect names fails with it. It must pass without.
    pub(crate) fn fails_its_test(&self, Defect { name, rule, .. }: &Defect) -> io::Result<bool> {
        let mut command = self.cargo_test("live");
        command.args(OTHER_SUITES).args(["--", "--exact", rule, "--include-ignored"]).env_remove("GRISTMILL_SEEDS");
        let output = command.env_remove(SWITCH).output()?;
        let report = String::from_utf8_lossy(&output.stdout);
        if !report.contains("ok. 1 passed") {
            return Err(io::Error::other(format!("{rule} does not pass without any defect:\n{report}")));
        }
        Ok(!command.env(SWITCH, name).output()?.status.success())
    }

    fn first_violation(&self, defect: &Defect) -> io::Result<Option<u64>> {
        let seeds = env::var("GRISTMILL_SEEDS").unwrap_or_else(|_| SEEDS.into());
        let output = self.with_seeds(&seeds).env(SWITCH, defect.name).env("GRISTMILL_RULE", defect.rule).output()?;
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
    fn check_without_defect(&self, seed: u64) -> io::Result<()> {
        let output = self.with_seeds(&format!("{seed}..{}", seed + 1)).output()?;
        if output.status.success() {
            return Ok(());
        }
        let report = String::from_utf8_lossy(&output.stderr);
        Err(io::Error::other(format!("seed {seed} fails without any defect:\n{report}")))
    }

    fn with_seeds(&self, seeds: &str) -> Command {
        let mut command = self.cargo_test("mixed");
        command.args(["--", "--exact", "mixed_workload_passes_many_seeds", "--ignored", "--nocapture"]);
        command.env_remove(SWITCH).env_remove("GRISTMILL_RULE").env_remove("GRISTMILL_REPLAY");
        command.env("GRISTMILL_SEEDS", seeds);
        command
    }

    fn cargo_test(&self, target: &str) -> Command {
        // Through rustup, which then selects one toolchain for all crates. Some dependencies name their own.
        let mut command = Command::new("cargo");
        command.current_dir(self.folder).args(["test", "--locked", "--target-dir", "target"]);
        command.args(["--profile", "simulation", "-p", "gristmill-workloads", "--test", target]);
        command
    }
}

/// Parses `seed 7: rule: message`.
fn violating_seed(line: &str, rule: &str) -> Option<u64> {
    let (seed, violation) = line.strip_prefix("seed ")?.split_once(": ")?;
    let (violated, _) = violation.split_once(": ")?;
    if violated == rule { seed.parse().ok() } else { None }
}
