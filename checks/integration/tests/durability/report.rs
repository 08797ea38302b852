//! The report of a failed round.

use std::fs;

use crate::history::History;
use crate::members;
use crate::oracle::Verdict;
use crate::snapshot::Snapshot;

/// The number of violations of each check that the summary shows.
const MAX_VIOLATIONS: usize = 3;

/// The number of log lines that the summary shows for each check.
const MAX_LOG_LINES: usize = 15;

/// Writes all data of the round to files, and returns a summary that is useful without them, as in CI.
pub(crate) fn write(verdict: &Verdict, history: &History, snapshot: &Snapshot, faults: &[String]) -> String {
    let violations = verdict.violations.iter().map(|it| format!("{:?} {}: {}", it.check, it.grain, it.detail));
    write_file("violations.txt", violations);
    write_file("faults.txt", faults.iter().cloned());
    let operations = history.operations.iter().chain(&history.diary_operations);
    write_file("history.txt", operations.map(|operation| format!("{operation:?}")));
    write_file("diaries.txt", snapshot.diaries.iter().map(|(name, diary)| format!("{name} {diary:?}")));
    let stored = snapshot.grains.iter().flat_map(|(name, grain)| {
        let entries = grain.journal.iter().map(move |entry| format!("{name} {entry:?}"));
        entries.chain([format!("{name} {:?}", grain.totals)])
    });
    write_file("stored.txt", stored.chain(snapshot.dead_letters.iter().map(|letter| format!("{letter:?}"))));

    let log = members::log();
    let mut lines = Vec::new();
    for violations in verdict.violations.chunk_by(|one, other| one.check == other.check) {
        let first = &violations[0];
        lines.push(format!("{:?}: {} violations", first.check, violations.len()));
        lines.extend(violations.iter().take(MAX_VIOLATIONS).map(|it| format!("  {}: {}", it.grain, it.detail)));
        lines.push(format!("  log of {}:", first.grain));
        let relevant = log.lines().filter(|line| line.contains(&first.grain) && !line.contains("the workload"));
        lines.extend(relevant.take(MAX_LOG_LINES).map(|line| format!("    {line}")));
    }
    lines.push("Faults:".into());
    lines.extend(faults.iter().map(|fault| format!("  {fault}")));
    lines.push(format!("Evictions: {:?}", history.evictions));
    lines.push(format!("All violations, the history, journals and logs are in {}", members::directory().display()));
    lines.join("\n")
}

fn write_file(name: &str, lines: impl Iterator<Item = String>) {
    fs::write(members::directory().join(name), lines.map(|line| line + "\n").collect::<String>()).unwrap();
}
