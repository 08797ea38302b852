//! Members with write-behind changes that they cannot store.

use gristmill::report::{Level, NodeReport};

use super::problem::{About, Facts, Problem};
use crate::view::MINUTE;

pub(super) fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    facts.view.reports().filter_map(|(name, node)| problem(name, &node.report)).collect()
}

fn problem(member: &str, report: &NodeReport) -> Option<Problem> {
    let since = report.diagnostics.as_ref()?.unsaved_since?;
    if report.at.saturating_sub(since) <= MINUTE {
        return None;
    }
    let text = "has write-behind changes that were not stored for over a minute";
    let effect = "They exist only in its memory. Do not kill it, and keep a host of their kind running.";
    Some(Problem::new(Level::Warning, "state_unsaved", About::Member(member), text).since(Some(since)).effect(effect))
}
