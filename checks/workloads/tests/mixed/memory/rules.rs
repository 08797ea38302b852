//! What `docs/semantics/state.md` and `docs/semantics/activations.md` promise for data in memory.

use std::collections::BTreeSet;
use std::fmt;

use gristmill::monitoring::MetricsSnapshot;
use gristmill_core::transaction::keys::Table;

use super::causes::{Cause, cause};
use super::transit::{TransitCause, is_lost_on_arrival, is_reported, lacks_a_host};
use crate::change::{ExecutionId, Grain, Hook};
use crate::feature::{Rule, Verdict, ensure, rules};
use crate::grains::Receipt;
use crate::history::{Activation, History, Succession};
use crate::metrics::LastMetrics;

pub(super) const RULES: &[Rule] = rules![
    planned_move_resets_no_grain,
    unsaved_change_reaches_a_successor,
    acknowledged_change_is_lost_only_with_a_cause,
    loss_on_a_running_member_is_counted,
    loss_in_transit_is_counted,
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
    LostMovedStates,
    /// An activation of the room counts in the second if it was about to move.
    LostMemoryOrMovedStates,
    FailedDeactivations,
}

/// A restart, a deploy, a drain or a withdrawal. A failure is an excuse only if it hits the holder of the state.
fn planned_move_resets_no_grain(history: &History) -> Verdict {
    for loss in resets(history).filter(|loss| loss.activation.has_moved()) {
        ensure!(loss.cause.is_some(), "{loss:?}");
    }
    Ok(())
}

/// A fault of the database is no cause, whichever timeout it outlasts.
fn unsaved_change_reaches_a_successor(history: &History) -> Verdict {
    for loss in losses(history).iter().filter(|loss| loss.activation.grain == Grain::Tracker) {
        ensure!(loss.cause.is_some(), "{loss:?}");
    }
    for commit in history.committed().filter(|commit| commit.grain == Grain::Tracker) {
        if history.events.iter().any(|event| event.at == commit.at && event.process != commit.execution.process) {
            history.count("memory: flushed by a successor");
        }
    }
    Ok(())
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
        for counter in [
            Counter::LostUnsavedStates,
            Counter::LostMemoryStates,
            Counter::LostMemoryOrMovedStates,
            Counter::FailedDeactivations,
        ] {
            // The members keep running while their metrics are read.
            let is_earlier = |it: &Activation| it.ended.is_none_or(|ended| ended.time <= last.at.time);
            let own = losses.iter().filter(|loss| loss.activation.process == last.of && is_earlier(loss.activation));
            let is_counted = |loss: &&Loss<'_>| counter.includes(loss) && !is_lost_on_arrival(history, loss.activation);
            let expected: Vec<_> = own.filter(is_counted).collect();
            let counted = counter.read(&last.metrics);
            ensure!(counted >= expected.len() as u64, "{counter:?} is {counted} despite {expected:?}");
            if !expected.is_empty() {
                history.count("loss: counted");
            }
        }
    }
    Ok(())
}

/// Any member may have held the state last.
fn loss_in_transit_is_counted(history: &History) -> Verdict {
    let mut losses = losses(history);
    // The member that drops a state in a merge may exit before its metrics are read, so its report is checked instead.
    for loss in losses.iter().filter(|loss| loss.cause == Some(Cause::InTransit(TransitCause::Merge))) {
        ensure!(is_reported(history, loss.activation), "no member reports {loss:?}");
    }
    let is_counted = |cause| !matches!(cause, TransitCause::Crash | TransitCause::Merge);
    losses.retain(|loss| matches!(loss.cause, Some(Cause::InTransit(cause)) if is_counted(cause)));
    for counter in [Counter::LostUnsavedStates, Counter::LostMovedStates] {
        let expected: Vec<_> = losses.iter().filter(|loss| counter.grains().contains(&loss.activation.grain)).collect();
        let counted: u64 = history.observed::<LastMetrics>().map(|last| counter.read(&last.metrics)).sum();
        ensure!(counted >= expected.len() as u64, "{counter:?} is {counted} in all, despite {expected:?}");
        if !expected.is_empty() {
            history.count("loss: counted in transit");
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
        let dropped = last.metrics.lost_moved_states;
        let since_the_first_grain = history.activations[0].began..last.at;
        ensure!(dropped == 0 || lacks_a_host(history, &since_the_first_grain), "{:?} has dropped a state", last.of);
    }
    Ok(())
}

/// A panic or a failed commit skips the hook. A commit conflicts if its call was discarded or revoked, which ends
/// only a trait grain. If a node that knows no host has deleted the grain, a commit conflicts, or a later turn finds
/// that by a check of its version.
fn is_ended_by_an_operation(history: &History, activation: &Activation) -> bool {
    let Some(ended) = activation.ended else { return false };
    let life = activation.began..ended;
    let is_fatal = activation.grain == Grain::Tally || history.is_deleted_during(activation.grain, &life);
    let runs_after_its_deletion =
        activation.turns.last().is_some_and(|last| history.is_deleted_during(activation.grain, &(life.start..*last)));
    match activation.reason.as_deref() {
        Some("panicked") => true,
        Some("stopped") if runs_after_its_deletion => true,
        _ => is_fatal && history.has_conflict(&life),
    }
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
    history.activations.iter().filter_map(loss).chain(resets(history)).collect()
}

/// The activations of movable grains whose successor has started from the default.
fn resets(history: &History) -> impl Iterator<Item = Loss<'_>> {
    // The successor may be in a second cluster, and then resets nothing if the state outlasts it.
    let is_kept = |Succession { old, new }: &Succession<'_>| {
        (old.activation.ended.is_none() || history.passes_state_on(old.activation))
            && history.may_have_second_cluster(&(new.opened.at..new.opened.at))
    };
    history.successions().into_iter().filter(move |it| it.is_reset() && !is_kept(it)).map(
        |Succession { old, .. }| {
            let own = history.executions_in(old.activation).filter(|it| it.error.is_none()).map(|it| it.id);
            let changes = old.opened.found.log.iter().copied().chain(own).collect();
            Loss { activation: old.activation, changes, cause: cause(history, old.activation) }
        },
    )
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
    /// Whether the member of the activation must count it.
    fn includes(self, loss: &Loss<'_>) -> bool {
        // The lobby has run its hook before its member has dropped the message.
        let is_handed_over = loss.activation.grain == Grain::Lobby && loss.activation.has_moved();
        self.grains().contains(&loss.activation.grain)
            && !is_handed_over
            && !loss.changes.is_empty()
            && !matches!(loss.cause, Some(Cause::Crash | Cause::Deletion | Cause::IdleOrStopped | Cause::InTransit(_)))
    }

    const fn grains(self) -> &'static [Grain] {
        match self {
            Self::LostUnsavedStates => &[Grain::Tracker],
            Self::LostMemoryStates => &[Grain::Relay, Grain::Batcher],
            Self::LostMemoryOrMovedStates => &[Grain::Relay, Grain::Batcher, Grain::Room],
            Self::LostMovedStates => &Grain::MOVABLE,
            Self::FailedDeactivations => &[Grain::Session, Grain::Batcher, Grain::Lobby],
        }
    }

    const fn read(self, metrics: &MetricsSnapshot) -> u64 {
        match self {
            Self::LostUnsavedStates => metrics.lost_unsaved_states,
            Self::LostMemoryStates => metrics.lost_memory_states,
            Self::LostMovedStates => metrics.lost_moved_states,
            Self::LostMemoryOrMovedStates => metrics.lost_memory_states + metrics.lost_moved_states,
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
