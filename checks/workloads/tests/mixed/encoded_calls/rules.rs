//! "Calls from your own transaction" in `docs/semantics/transactions.md`.

use gristmill_core::transaction::keys::Table;

use super::Transaction;
use crate::deletion::may_be_erased_at;
use crate::feature::{Rule, Verdict, ensure, rules};
use crate::history::{History, ordered_pairs};
use crate::operator::{Command, is_commanded};
use crate::recorder::Observed;

pub(super) const RULES: &[Rule] =
    rules![encoded_call_has_one_outcome, encoded_calls_stay_in_order, key_lasts_as_long_as_its_grain];

/// The rules of liveness judge a call that is still pending.
fn encoded_call_has_one_outcome(history: &History) -> Verdict {
    for transaction in history.observed::<Transaction>() {
        let commits = history.commits_of(transaction.change).count();
        let remaining = Vec::from_iter(history.remaining_calls().filter(|call| call.change.id == transaction.change));
        let outcomes = commits + remaining.len();
        ensure!(outcomes <= usize::from(transaction.is_sent), "{transaction:?} has {outcomes} outcomes");
        ensure!(outcomes == 1 || !transaction.is_sent || is_removed(history, transaction), "{transaction:?} is lost");

        if commits == 1 {
            history.count("encoded call: committed");
        } else if remaining.iter().any(|call| call.table == Table::DeadLetters) {
            history.count("encoded call: dead letter");
        }
    }
    Ok(())
}

/// Whether the commit that has removed its last row had a reason to.
fn is_removed(history: &History, transaction: &Observed<Transaction>) -> bool {
    let Some(removed) = history.last_stored(transaction.change).and_then(|row| row.removed) else { return false };
    history.is_deleted_at(transaction.target, removed)
        || may_be_erased_at(history, transaction.target, transaction.at, removed)
        || is_commanded(history, Command::Discard, transaction.change)
}

/// No two of these transactions overlap.
fn encoded_calls_stay_in_order(history: &History) -> Verdict {
    let transactions = Vec::from_iter(history.observed::<Transaction>());
    for (first, second) in ordered_pairs(&transactions).filter(|(first, second)| first.target == second.target) {
        let commits = [first, second].map(|transaction| history.commits_of(transaction.change).next());
        let [Some(one), Some(other)] = commits else { continue };
        let has_failed = history.executions_of(first.change).any(|execution| execution.error.is_some());
        ensure!(
            one.is_before(&other) || history.permits("Only a call whose method has failed is overtaken", has_failed),
            "{second:?} has overtaken {first:?}"
        );
    }
    Ok(())
}

/// No run lasts for the day after which a key expires.
fn key_lasts_as_long_as_its_grain(history: &History) -> Verdict {
    let unique = Vec::from_iter(history.observed::<Transaction>().filter(|transaction| transaction.key.is_some()));
    for (first, second) in ordered_pairs(&unique).filter(|(first, second)| first.key == second.key) {
        ensure!(first.is_sent, "{first:?} has a new key");
        if second.is_sent {
            ensure!(history.is_deletion_requested(second.target, second.at), "{second:?} repeats {first:?}");
        } else {
            history.count("encoded call: duplicate");
        }
    }
    Ok(())
}
