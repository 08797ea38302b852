//! Nodes that have recently lost state or messages. A loss outlasts its cause, so it is never a consequence.

use gristmill::report::Level;
use gristmill::report::internal::{Diagnostics, Increase};

use super::problem::{About, Facts, Problem};
use crate::document::format::count;

struct Loss {
    condition: &'static str,
    increase: fn(&Diagnostics) -> Option<Increase>,
    /// The text before the count.
    predicate: &'static str,
    unit: &'static str,
    effect: &'static str,
}

const LOSSES: [Loss; 5] = [
    Loss {
        condition: "state_lost",
        increase: |it| it.lost_unsaved_states,
        predicate: "may have lost the write-behind changes of",
        unit: "grain",
        effect: "Those changes were acknowledged. Its log names each grain and the cause.",
    },
    Loss {
        condition: "moved_state_lost",
        increase: |it| it.lost_moved_states,
        predicate: "has dropped the memory of",
        unit: "moving grain",
        effect: "Such a grain starts from its default. Pause any deployment, and find the cause in the member's log.",
    },
    Loss {
        condition: "deactivation_failed",
        increase: |it| it.failed_deactivations,
        predicate: "has not completed the on_deactivate of",
        unit: "grain",
        effect: "Whatever such a hook was to save or send is lost. Its log has the cause.",
    },
    Loss {
        condition: "messages_lost",
        increase: |it| it.lost_messages,
        predicate: "has lost",
        unit: "one-way message",
        effect: "A mailbox was full, or a grain did not activate. Its log names the grains.",
    },
    Loss {
        condition: "topic_messages_missed",
        increase: |it| it.missed_topic_messages,
        predicate: "may have missed",
        unit: "topic message",
        effect: "Such messages are not delivered again. Its log names the topics and the cause.",
    },
];

pub(super) fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    LOSSES.iter().filter_map(|loss| problem(facts, loss)).collect()
}

/// One cause often affects all nodes, so they share a problem, which names the worst.
fn problem(facts: &Facts<'_>, loss: &Loss) -> Option<Problem> {
    let reports = facts.view.reports();
    let increases =
        reports.filter_map(|(name, node)| Some((name, (loss.increase)(node.report.diagnostics.as_ref()?)?)));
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
