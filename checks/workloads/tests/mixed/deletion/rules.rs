//! The sections "Deleting a grain" and "Erasing many grains" of `docs/semantics/transactions.md`.

use std::collections::BTreeSet;
use std::time::Duration;

use gristmill::storage::RowChange;
use gristmill_core::transaction::StoredCall;
use gristmill_core::transaction::keys::{self, RowKind, Table};
use gristmill_core::transaction::subscription::DEFERRED;
use prost::Message as _;

use super::{Deleted, Erased};
use crate::change::Grain;
use crate::feature::{Rule, Verdict, ensure, rules};
use crate::history::History;
use crate::recorder::Moment;

pub(super) const RULES: &[Rule] = rules![
    deletion_removes_the_state,
    deletion_removes_all_rows,
    deletion_removes_waiting_calls,
    erasure_leaves_no_earlier_call
];

/// From its first scan to its commit, without faults.
const DELETION_TIME: Duration = Duration::from_millis(100);

fn deletion_removes_the_state(history: &History) -> Verdict {
    for deleted in history.observed::<Deleted>() {
        let logs = history.logs(deleted.grain, deleted.started, deleted.at);
        ensure!(logs.iter().any(|log| log.is_empty()), "{deleted:?}, but it has had {logs:?}");
    }
    for commit in history.committed().filter(|commit| commit.change.deletes()) {
        let logs = history.logs(commit.grain, commit.at, commit.at);
        ensure!(logs.iter().all(|log| log.is_empty()), "{:?} leaves {logs:?}", commit.execution);
    }
    Ok(())
}

/// Other grains may add to the inbox concurrently, so it has a rule of its own.
fn deletion_removes_all_rows(history: &History) -> Verdict {
    let mut stored = BTreeSet::new();
    for commit in &history.commits {
        for (key, change) in &commit.sent.commit.rows {
            match change {
                RowChange::Add(_) | RowChange::Set(_) | RowChange::Append(_) => stored.insert(key),
                RowChange::Remove | RowChange::Clear => stored.remove(key),
            };
        }

        let Some(grain) = commit.deleted_grain() else { continue };
        history.count("deletion: committed");
        for key in &stored {
            let Some((owner, kind)) = keys::classify(key) else { continue };
            let is_left = Grain::of(&owner) == Some(grain) && kind != RowKind::Inbox;
            ensure!(
                !is_left
                    || history.permits(
                        "Each topic removes the name shortly after the commit",
                        is_deferred_concurrently(history, key, commit.at)
                    )
                    || history.permits(
                        "A call that commits during the deletion may count as a later one",
                        kind == RowKind::Answer { method: "gristmill/sent" } && has_later_call(history, key, commit.at)
                    ),
                "the deletion of {grain:?} at {:?} leaves a row: {kind:?}",
                commit.at
            );
        }
    }
    Ok(())
}

/// Whether the call that was sent with this key has outlasted a deletion, which the rule for the inbox judges.
fn has_later_call(history: &History, key: &[u8], deletion: Moment) -> bool {
    let Some(key) = history.rows.iter().rfind(|row| row.key == key && row.written < deletion) else { return false };
    let mut calls = history.rows.iter().filter(|row| row.written == key.written && row.key != key.key);
    calls.any(|call| call.removed.is_none_or(|removed| removed > deletion))
}

/// Whether a topic has written a deferred message to this row after the deletion's scan, and it does not stay.
fn is_deferred_concurrently(history: &History, key: &[u8], deletion: Moment) -> bool {
    let row = history.rows.iter().rfind(|row| row.key == key && row.written < deletion);
    row.is_some_and(|row| {
        let is_deferred = StoredCall::decode(row.value.clone()).is_ok_and(|call| call.method == DEFERRED);
        let is_concurrent =
            deletion.time < row.written.time + DELETION_TIME || history.has_failures(&(row.written..deletion));
        is_deferred && is_concurrent && row.removed.is_some()
    })
}

fn deletion_removes_waiting_calls(history: &History) -> Verdict {
    for deletion in history.committed().filter(|commit| commit.change.deletes()) {
        for later in history.committed().filter(|it| it.grain == deletion.grain && it.at > deletion.at) {
            let mut calls =
                history.stored_calls.iter().filter(|it| it.table == Table::Inbox && it.target == later.grain);
            let was_waiting = calls.any(|it| it.change.id == later.change.id && it.at < deletion.execution.at);
            ensure!(!was_waiting, "{:?} has survived the deletion by {:?}", later.execution, deletion.id);
        }
    }
    Ok(())
}

fn erasure_leaves_no_earlier_call(history: &History) -> Verdict {
    for erased in history.observed::<Erased>() {
        for call in history.stored_calls.iter().filter(|it| it.target == erased.grain && it.at < erased.started) {
            ensure!(call.removed.is_some_and(|at| at <= erased.at), "{:?} has survived {erased:?}", call.change.id);
        }
        history.count("erasure: complete");
    }
    Ok(())
}
