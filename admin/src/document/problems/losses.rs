//! Nodes that have recently lost state or messages. A loss outlasts its cause, so it is never a consequence.

use gristmill::report::Level;
use gristmill::report::internal::LossMetric;

use super::problem::{About, Facts, Problem};
use crate::document::format::count;

pub(super) fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    LossMetric::ALL.into_iter().filter_map(|metric| problem(facts, metric)).collect()
}

/// One cause often affects all nodes, so they share a problem, which names the worst.
fn problem(facts: &Facts<'_>, metric: LossMetric) -> Option<Problem> {
    let loss = metric.problem()?;
    let reports = facts.view.reports();
    let increases =
        reports.filter_map(|(name, node)| Some((name, node.report.diagnostics.as_ref()?.increase(metric)?)));
    let increases = Vec::from_iter(increases);
    let (worst, increase) = increases.iter().max_by_key(|(_, it)| it.count)?;

    let text = format!("{} {}", loss.predicate, count(increase.count, loss.unit));
    let effect = match increases.len() as u64 - 1 {
        0 => loss.effect.into(),
        others => format!("{} The same has happened on {}.", loss.effect, count(others, "other node")),
    };
    let since = increases.iter().map(|(_, it)| it.since).min();
    Some(Problem::new(Level::Warning, loss.condition, About::Member(worst), text).since(since).effect(effect))
}
