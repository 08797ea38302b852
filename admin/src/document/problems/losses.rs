//! Nodes that have recently lost state or messages. A loss outlasts its cause, so it is never a consequence.

use gristmill::report::Level;
use gristmill::report::internal::{Increase, LossMetric};

use super::problem::{About, Facts, Problem};
use crate::document::format::count;

/// What one process has lost.
struct NodeLoss<'a> {
    run: u64,
    name: &'a str,
    increase: Increase,
    has_departed: bool,
}

pub(super) fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    LossMetric::ALL.into_iter().filter_map(|metric| problem(facts, metric)).collect()
}

/// One cause often affects all nodes, so they share a problem, which names the worst.
fn problem(facts: &Facts<'_>, metric: LossMetric) -> Option<Problem> {
    let loss = metric.problem()?;
    let nodes = node_losses(facts, metric);
    let worst = nodes.iter().max_by_key(|node| node.increase.count)?;

    let text = format!("{} {}", loss.predicate, count(worst.increase.count, loss.unit));
    let departure = if worst.has_departed { " It has left or died, and a crash logs no loss." } else { "" };
    let effect = match nodes.len() as u64 - 1 {
        0 => format!("{}{departure}", loss.effect),
        others => format!("{}{departure} The same has happened on {}.", loss.effect, count(others, "other node")),
    };
    let since = nodes.iter().map(|node| node.increase.since).min();
    Some(Problem::new(Level::Warning, loss.condition, About::Member(worst.name), text).since(since).effect(effect))
}

/// The report of a process that has rejoined takes precedence over what the others remember of it.
fn node_losses<'a>(facts: &Facts<'a>, metric: LossMetric) -> Vec<NodeLoss<'a>> {
    let mut nodes = Vec::new();
    let mut departed = Vec::new();
    for (name, node) in facts.view.reports() {
        let Some(diagnostics) = &node.report.diagnostics else { continue };
        if let Some(increase) = diagnostics.increase(metric) {
            nodes.push(NodeLoss { run: node.report.run, name, increase, has_departed: false });
        }
        departed.extend(diagnostics.departed_losses.iter().filter(|loss| loss.metric == metric.name()));
    }
    for loss in departed {
        if nodes.iter().all(|node| node.run != loss.run) {
            let increase = Increase { count: loss.count, since: loss.at };
            nodes.push(NodeLoss { run: loss.run, name: &loss.address, increase, has_departed: true });
        }
    }
    nodes
}
