//! Detects problems and describes their impact.

mod calls;
mod causes;
mod grains;
mod jobs;
mod losses;
mod members;
mod memory;
mod obstacle;
mod overload;
mod problem;
mod queues;
mod storage;
mod symptom;
#[cfg(test)]
mod tests;
mod timers;
mod topics;
mod unhandled;
mod unhosted;
mod unsaved;

use std::cmp::Reverse;

use serde_json::Value;

pub(super) use self::problem::{Facts, Problem};
use super::format::{capitalized, count, duration};
use super::members::{NodeState, Row};
use super::storage::StorageState;
use crate::view::MINUTE;

/// The maximum number of problems, and of drained members, that the headline names.
const MAX_HEADLINE_ITEMS: usize = 3;

/// Counts of durable calls that are older than this many milliseconds no longer show that all is well.
const MAX_COUNT_AGE: u64 = 5 * MINUTE;

impl Facts<'_> {
    /// Returns all problems, one for each cause and the most severe first.
    pub(super) fn problems(&self) -> Vec<Problem> {
        // A problem can only be the cause of later ones.
        let mut all = overload::of_members(self);
        all.extend(overload::of_storage(self));
        all.extend(storage::problem(self));
        all.extend(members::outages(self));
        all.extend(unsaved::problems(self));
        all.extend(grains::failing_versions(self));
        all.extend(grains::stuck_methods(self));
        all.extend(queues::problems(self));
        all.extend(jobs::problems(self));
        all.extend(unhosted::problems(self));
        all.extend(calls::problems(self));
        all.extend(topics::problems(self));
        all.extend(unhandled::problems(self));
        all.extend(grains::failing_kinds(self));
        all.extend(losses::problems(self));
        all.extend(memory::problems(self));
        all.extend(timers::problems(self));
        all.extend(grains::hot_grains(self));
        all.extend(members::warnings(self));

        let mut rows = causes::merged(all);
        rows.sort_by_key(|problem| Reverse(problem.level));
        rows
    }

    /// Returns what could not be checked, one sentence each.
    pub(super) fn unchecked(&self) -> Vec<String> {
        let mut all = Vec::new();
        for row in self.members.iter().filter(|row| row.state == NodeState::Up && row.hosts()) {
            match row.node.and_then(|node| node.report.diagnostics.as_ref()) {
                None => all.push(format!("{} runs an older version of Gristmill, which reports less.", row.name)),
                Some(it) if !it.has_metrics => all.push(format!("{} has metrics disabled.", row.name)),
                Some(_) => {}
            }
        }
        if self.storage.is_some_and(|it| it.state == StorageState::Ok && it.reads.calls.total() == 0) {
            all.push("No member has read from the storage backend in the last few seconds.".into());
        }
        match self.calls.map(|calls| calls.at.map(|at| self.view.at.saturating_sub(at))) {
            Some(None) => all.push("The durable calls have not all been counted yet.".into()),
            Some(Some(age)) if age > MAX_COUNT_AGE => all.push(format!(
                "The durable calls were last counted {} ago: there are very many, or the database has an old snapshot.",
                duration(age)
            )),
            _ => {}
        }
        all
    }
}

/// Lists the causes, and also their consequences, because programs look for a condition in this list.
pub(super) fn json(causes: &[Problem]) -> Value {
    let consequences = causes.iter().flat_map(Problem::distinct_consequences);
    let mut all: Vec<_> = causes.iter().chain(consequences).collect();
    all.sort_by_key(|problem| Reverse(problem.level));
    all.into_iter().map(Problem::json).collect()
}

pub(super) fn headline(problems: &[Problem], is_checked: bool, members: &[Row<'_>]) -> String {
    let planned = members.iter().filter_map(|row| match row.state {
        NodeState::Draining => Some(format!("{} is being drained", row.name)),
        NodeState::Drained => Some(format!("{} is drained", row.name)),
        _ => None,
    });
    let begins_with_name = problems.first().is_none_or(Problem::has_name);
    let problems = sentence(problems.iter().map(|it| format!("{} {}", it.who, it.text)).collect(), "more problem");
    let problems = match problems {
        Some(text) if !begins_with_name => capitalized(&text),
        Some(text) => text,
        None if is_checked => "The cluster is healthy.".into(),
        None => "No problem was found, but not everything could be checked.".into(),
    };
    match sentence(planned.collect(), "more member") {
        Some(planned) => format!("{problems} {planned}"),
        None => problems,
    }
}

fn sentence(mut parts: Vec<String>, more: &str) -> Option<String> {
    let last = if parts.len() > MAX_HEADLINE_ITEMS {
        count(parts.split_off(MAX_HEADLINE_ITEMS).len() as u64, more)
    } else {
        parts.pop()?
    };
    Some(if parts.is_empty() { format!("{last}.") } else { format!("{}, and {last}.", parts.join(", ")) })
}
