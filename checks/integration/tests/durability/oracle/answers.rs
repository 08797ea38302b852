//! Checks the answers against each other and against the stored data.

use super::{Check, Verdict};
use crate::history::{Action, History, Operation, Outcome};
use crate::messages::{Deposit, View};
use crate::snapshot::{Snapshot, StoredGrain};

pub(super) fn check(history: &History, snapshot: &Snapshot, verdict: &mut Verdict) {
    for operation in &history.operations {
        if let Some(problem) = problem(operation, &snapshot.grains[&operation.grain]) {
            verdict.report(Check::Answers, &operation.grain, format!("{problem}: {operation:?}"));
        }
    }
}

fn problem(operation: &Operation, stored: &StoredGrain) -> Option<&'static str> {
    let outcomes = || operation.outcomes.iter().map(|(_, outcome)| outcome);
    let is_unexpected = |outcome: &Outcome| match outcome {
        Outcome::Rejected(_) => {
            !matches!(operation.action, Action::Transfer(_) | Action::Deposit(Deposit { amount: 0, .. }))
        }
        other => matches!(other, Outcome::Unexpected(_)),
    };
    if outcomes().any(is_unexpected) {
        return Some("unexpected error");
    }
    if operation.has_key && outcomes().any(|outcome| matches!(outcome, Outcome::NotApplied(_) | Outcome::Unknown(_))) {
        return Some("the key was never answered");
    }
    if outcomes().any(|outcome| *outcome != operation.outcomes[0].1) {
        return Some("the key has different answers");
    }
    let (_, view) = operation.answer()?;
    (!agrees(operation, view, stored)).then_some("the answer differs from the stored data")
}

/// The view must be a version that was committed; for a write, the version which that write produced.
fn agrees(operation: &Operation, view: &View, stored: &StoredGrain) -> bool {
    // Positions are not indexes if continuity is violated.
    let mut entries = stored.journal.iter().filter(|it| (it.position, it.balance) == (view.length, view.balance));
    let saves = stored.totals.saves.get(..usize::try_from(view.saves).unwrap());
    let is_committed = saves.is_some()
        && ((view.length, view.balance) == (0, 0) || entries.clone().next().is_some())
        && view.last_row.is_none_or(|last| (view.length..=stored.totals.length).contains(&last));
    let produced = |effect| entries.any(|entry| (entry.operation, entry.effect()) == (operation.id, effect));
    is_committed
        && match operation.action {
            Action::Save => saves.and_then(<[u64]>::last) == Some(&operation.id),
            _ => operation.action.effect().is_none_or(produced),
        }
}
