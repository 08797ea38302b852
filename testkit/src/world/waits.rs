//! Describes what a run that does not end is waiting for.

use std::sync::Weak;

use gristmill::generated::simulation::{Activity, ActivityKind};

use super::history::{Entry, Event};
use super::host::ProcessId;
use super::state::State;
use super::storage::complete;
use crate::stored::pending_work;

const MAX_LINES: usize = 20;

/// One line for each wait of the test, each running turn and step, and each piece of work in the database.
pub(super) fn describe_waits(state: &State) -> String {
    let mut lines = waits_of_test(state);
    lines.extend(state.disagreement.iter().map(|reason| format!("the cluster is not stable: {reason}")));
    for (process, activity) in running(&state.history) {
        lines.push(format!("not returned on {}: {activity}", process.host));
    }
    if let Some(backend) = &state.backend {
        match complete(Box::pin(pending_work(&**backend))) {
            Ok(work) => lines.extend(work.iter().map(|work| format!("pending: {work}"))),
            Err(error) => lines.push(format!("cannot read the database: {error}")),
        }
    }

    if lines.len() > MAX_LINES {
        let omitted = lines.split_off(MAX_LINES);
        lines.push(format!("and {} more", omitted.len()));
    }
    format!("  {}", lines.join("\n  "))
}

fn waits_of_test(state: &State) -> Vec<String> {
    let waits = state.waits.iter().filter_map(Weak::upgrade);
    let mut lines: Vec<_> = waits.map(|wait| format!("the test awaits {wait}")).collect();
    lines.dedup();
    if lines.is_empty() {
        let after = state.last_wait.as_ref().map(|wait| format!(", after {wait}")).unwrap_or_default();
        lines.push(format!("the test awaits a future of its own, such as a `sleep`, a call or a stream{after}"));
    }
    lines
}

/// The beginnings of the turns and steps that have not ended.
fn running(history: &[Entry]) -> Vec<(ProcessId, &Activity)> {
    let mut running: Vec<(ProcessId, &Activity)> = Vec::new();
    for entry in history {
        match (&entry.event, entry.process) {
            (Event::Ended, Some(process)) => running.retain(|(other, _)| *other != process),
            (Event::Activity(activity), Some(process)) => {
                running.retain(|(other, begun)| *other != process || !ends(activity, begun));
                if matches!(activity.kind, ActivityKind::TurnBegan { .. } | ActivityKind::StepBegan { .. }) {
                    running.push((process, activity));
                }
            }
            _ => {}
        }
    }
    running
}

fn ends(activity: &Activity, begun: &Activity) -> bool {
    use ActivityKind::{Deactivated, JobEnded, StepBegan, StepEnded, TurnBegan, TurnEnded};
    if activity.grain != begun.grain {
        return false;
    }
    match (&activity.kind, &begun.kind) {
        (Deactivated { .. }, _) | (TurnEnded { .. }, TurnBegan { .. }) => true,
        (StepEnded { step: ended, .. }, StepBegan { step, .. }) => ended == step,
        (JobEnded { job: ended, .. }, StepBegan { job, .. }) => ended == job,
        _ => false,
    }
}
