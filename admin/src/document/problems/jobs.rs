//! Jobs that have ended although their replay had diverged. Those that are held are failing calls.

use std::collections::BTreeMap;

use gristmill::report::{Failure, Level};

use super::problem::{About, Facts, Problem};

pub(super) fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    let diagnostics = facts.view.reports().filter_map(|(_, node)| node.report.diagnostics.as_ref());
    let mut by_job = BTreeMap::<_, Vec<_>>::new();
    for entry in diagnostics.flat_map(|it| &it.diverged_jobs) {
        by_job.entry((&entry.grain.kind, &entry.method)).or_default().push(entry);
    }
    by_job.values().filter_map(|entries| diverged(entries)).collect()
}

/// `entries` are what the members report about one job of a kind.
fn diverged(entries: &[&Failure]) -> Option<Problem> {
    let Failure { grain, method, text: description, .. } = entries.iter().max_by_key(|it| it.at)?;
    let text = match entries.iter().map(|it| it.times).fold(0, u64::saturating_add) {
        1 => format!("has ended a job {method} that diverged from its recorded steps"),
        count => format!("has ended {count} jobs {method} that diverged from their recorded steps"),
    };
    let effect = format!(
        "What those steps began may be unfinished. The logs of the members name each grain. Last, in {grain}: \
         {description}."
    );
    let problem = Problem::new(Level::Warning, "job_diverged", About::Kind(&grain.kind), text);
    Some(problem.since(entries.iter().map(|it| it.since).min()).effect(effect).see(Some(grain)))
}
