//! What `docs/semantics/state.md` and `docs/semantics/activations.md` promise for data in memory.

use std::collections::BTreeSet;
use std::fmt;

use gristmill::monitoring::MetricsSnapshot;
use gristmill_core::transaction::keys::Table;

use super::causes::{Cause, cause};
use crate::change::{ExecutionId, Grain, Hook};
use crate::feature::{Rule, Verdict, ensure, rules};
use crate::grains::Receipt;
use crate::history::{Activation, History};
use crate::metrics::LastMetrics;

pub(super) const RULES: &[Rule] = rules![
    acknowledged_change_is_lost_only_with_a_cause,
    loss_on_a_running_member_is_counted,
    no_loss_is_counted_without_a_failure,
    memory_agrees_with_its_commits,
    batch_is_stored_once,
];

/// An activation that has lost something.
struct Loss<'a> {
    activation: &'a Activation,
    /// For the session, which loses its `on_deactivate`, those that the hook should have followed.
    changes: Vec<ExecutionId>,
    cause: Option<Cause>,
}

#[derive(Debug, Clone, Copy)]
enum Counter {
    LostUnsavedStates,
    LostMemoryStates,
    FailedDeactivations,
}

fn acknowledged_change_is_lost_only_with_a_cause(history: &History) -> Verdict {
    for loss in losses(history) {
        let cause = loss.cause.ok_or_else(|| format!("{loss:?}"))?;
        history.count(format!("loss: {:?}, {cause:?}", loss.activation.grain));
    }
    if history.observed::<LastMetrics>().any(|last| last.metrics.memory_deactivations > 0) {
        history.count("memory: reclaimed for the budget");
    }
    Ok(())
}

/// A counter may be higher, because a member also counts a change whose outcome it does not know.
fn loss_on_a_running_member_is_counted(history: &History) -> Verdict {
    let losses = losses(history);
    for last in history.observed::<LastMetrics>() {
        for counter in [Counter::LostUnsavedStates, Counter::LostMemoryStates, Counter::FailedDeactivations] {
            let own = losses.iter().filter(|loss| loss.activation.process == last.of);
            let expected: Vec<_> = own.filter(|loss| counter.includes(loss)).collect();
            let counted = counter.read(&last.metrics);
            ensure!(counted >= expected.len() as u64, "{counter:?} is {counted} despite {expected:?}");
            if !expected.is_empty() {
                history.count("loss: counted");
            }
        }
    }
    Ok(())
}

fn no_loss_is_counted_without_a_failure(history: &History) -> Verdict {
    let start = history.events[0].at;
    for last in history.observed::<LastMetrics>().filter(|last| !history.has_failures(&(start..last.at))) {
        let own = history.activations.iter().filter(|it| it.process == last.of);
        let ended: Vec<_> = own.filter(|it| is_ended_by_an_operation(history, it)).map(|it| it.grain).collect();
        let trackers = ended.iter().filter(|grain| **grain == Grain::Tracker).count();
        for (counter, limit) in
            [(Counter::LostUnsavedStates, trackers), (Counter::FailedDeactivations, ended.len() - trackers)]
        {
            let counted = counter.read(&last.metrics);
            ensure!(counted <= limit as u64, "{counter:?} is {counted} on {:?}, for {ended:?}", last.of);
        }
    }
    Ok(())
}

/// A panic or a failed commit skips the hook. A commit conflicts if its call was discarded or revoked, which ends
/// only a trait grain. It also does if a node that knows no host has deleted the grain.
fn is_ended_by_an_operation(history: &History, activation: &Activation) -> bool {
    let Some(ended) = activation.ended else { return false };
    let life = activation.began..ended;
    let is_fatal = activation.grain == Grain::Tally || history.is_deleted_during(activation.grain, &life);
    activation.reason.as_deref() == Some("panicked") || is_fatal && history.has_conflict(&life)
}

/// Each committed turn of the relay has found exactly the committed turns of its activation.
fn memory_agrees_with_its_commits(history: &History) -> Verdict {
    for activation in history.activations.iter().filter(|it| it.grain == Grain::Relay) {
        let mut last = None;
        let mut has_failed = false;
        for execution in history.executions_in(activation).filter(|execution| execution.error.is_none()) {
            if history.committed_at(execution.id).is_none() {
                has_failed |= execution.change.seat().is_none();
                continue;
            }
            ensure!(execution.previous == last, "{execution:?} finds {:?} instead of {last:?}", execution.previous);
            if has_failed && last.is_some() {
                history.count("memory: survives a failed commit");
            }
            last = Some(execution.id);
            has_failed = false;
        }
    }
    Ok(())
}

fn batch_is_stored_once(history: &History) -> Verdict {
    let mut ids = BTreeSet::new();
    let mut stored = BTreeSet::new();
    for commit in &history.commits {
        // A retry writes the same call again.
        for call in commit.calls(Table::Inbox).filter(|call| call.method == "receipt" && ids.insert(call.id.clone())) {
            let Receipt { execution } = serde_json::from_slice(&call.message).unwrap();
            ensure!(stored.insert(execution), "{execution:?} is stored again at {:?}", commit.at);
        }
    }
    Ok(())
}

fn losses(history: &History) -> Vec<Loss<'_>> {
    let loss = |activation| {
        let changes = lost_changes(history, activation);
        (!changes.is_empty()).then(|| Loss { activation, changes, cause: cause(history, activation) })
    };
    history.activations.iter().filter_map(loss).collect()
}

fn lost_changes(history: &History, activation: &Activation) -> Vec<ExecutionId> {
    let is_committed = |id: &ExecutionId| history.committed_at(*id).is_some();
    let mut hooks = history.executions_in(activation).filter(|it| it.change.hook == Some(Hook::OnDeactivate));
    let changes = history.executions_in(activation).map(|execution| execution.id);
    match activation.grain {
        Grain::Tracker | Grain::Batcher => {
            changes.filter(|id| !is_committed(id) && history.is_acknowledged(*id)).collect()
        }
        Grain::Relay if activation.ended.is_some() => changes.filter(|id| history.is_acknowledged(*id)).collect(),
        Grain::Session if activation.ended.is_some() && !hooks.any(|hook| is_committed(&hook.id)) => {
            changes.filter(|id| is_committed(id) && history.execution(*id).change.hook.is_none()).collect()
        }
        _ => Vec::new(),
    }
}

impl Counter {
    fn includes(self, loss: &Loss<'_>) -> bool {
        let grains: &[Grain] = match self {
            Self::LostUnsavedStates => &[Grain::Tracker],
            Self::LostMemoryStates => &[Grain::Relay, Grain::Batcher],
            Self::FailedDeactivations => &[Grain::Session, Grain::Batcher],
        };
        grains.contains(&loss.activation.grain)
            && !matches!(loss.cause, Some(Cause::Crash | Cause::Deletion | Cause::IdleOrStopped))
    }

    const fn read(self, metrics: &MetricsSnapshot) -> u64 {
        match self {
            Self::LostUnsavedStates => metrics.lost_unsaved_states,
            Self::LostMemoryStates => metrics.lost_memory_states,
            Self::FailedDeactivations => metrics.failed_deactivations,
        }
    }
}

impl fmt::Debug for Loss<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Activation { grain, process, ended, reason, .. } = self.activation;
        write!(
            f,
            "{grain:?} on {} with {:?} ends at {ended:?} ({reason:?}, {:?})",
            process.host, self.changes, self.cause
        )
    }
}
