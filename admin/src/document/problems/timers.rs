//! Kinds with timers that cannot keep up with their period.

use gristmill::report::{Failure, Level};

use super::problem::{About, Facts, Problem};
use super::symptom::Symptom;
use crate::document::kinds::Kind;

pub(super) fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    facts.kinds.iter().filter_map(|kind| problem(facts, kind)).collect()
}

fn problem(facts: &Facts<'_>, kind: &Kind<'_>) -> Option<Problem> {
    let timers = &kind.lagging_timers;
    let (member, Failure { grain, method, text, .. }) = timers.iter().max_by_key(|(_, it)| it.at)?;
    let effect = format!(
        "The timer {method} of {grain} {text}, on {member}. If that member's load is high, add members. Otherwise, \
         make the grain's changes faster, or the period longer.{}",
        facts.storage_cause()
    );
    let problem = Problem::new(Level::Warning, "ticks_missed", About::Kind(kind.name), "keeps missing timer ticks")
        .since(timers.iter().map(|(_, it)| it.since).min())
        .effect(effect)
        .see(Some(grain))
        .symptoms(timers.iter().map(|(_, it)| Symptom::of_grain(&it.grain).method(&it.method).waiting()));
    Some(problem)
}
