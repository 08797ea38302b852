//! The turns that are parts of an [atomic call](crate::transaction::atomic).
//!
//! A part has a batch of its own, also if it stores nothing. That batch is forwarded instead of committed, and keeps
//! later turns waiting until it has an answer.

use alloc::boxed::Box;
use alloc::vec;

use super::{Machine, Out};
use crate::transaction::atomic::{Answer, Mode, PartOptions};
use crate::transaction::batch::atomic_keys::AtomicKeys;
use crate::transaction::batch::idempotency::IdempotencyKey;
use crate::transaction::batch::pipeline::{BatchKind, BatchPhase, Cause};
use crate::transaction::batch::turn::Transaction;
use crate::transaction::interface::{CommitError, Effect, Environment};
use crate::transaction::outcome::{TurnOutcome, Verdict};
use crate::transaction::stored::commit::Write;

impl<C, S: Clone, E: Clone> Machine<C, S, E> {
    /// Whether all earlier commits and flushes are stored. The driver first queues the flush of any unsaved state.
    #[must_use]
    pub fn may_begin_part(&self) -> bool {
        self.is_open() && self.is_settled() && !self.is_suspended && !self.has_flush()
    }

    /// Whether a lookup of both keys must directly precede [`choose_key`](Self::choose_key). An earlier lookup is not
    /// enough, since no commit would fail if the other form had been stored since then.
    #[must_use]
    pub fn needs_lookup_of_both(&self, keys: &AtomicKeys) -> bool {
        self.is_open() && self.may_be_stored(&keys.other)
    }

    /// The key for [`Input::KeyedCall`](crate::transaction::Input::KeyedCall).
    #[must_use]
    pub fn choose_key(&self, keys: &AtomicKeys, part: PartOptions) -> IdempotencyKey {
        let answer_to = |key| self.lookups.as_ref()?.answer_to(key);
        // Version 0.1.4 may have stored a late refusal under the other form.
        let has_results = answer_to(&keys.own).is_some_and(|answer| answer.error.is_empty());
        let is_reordered = !has_results && answer_to(&keys.other).is_some();
        if is_reordered {
            keys.other.clone()
        } else if part.stores_refusal && !self.version.has_record() {
            // No version excludes the late refusal of a reordered duplicate, so the two have to collide in a row.
            keys.with_derived_form()
        } else {
            keys.own.clone()
        }
    }

    /// Whether a part has ended, and its outcome is not known yet.
    #[must_use]
    pub fn has_part(&self) -> bool {
        self.pipeline.batches().any(|batch| batch.part.is_some())
    }

    /// Whether the first batch is that of a part.
    pub(super) fn is_forwarding(&self) -> bool {
        self.pipeline.batches().next().is_some_and(|batch| batch.part.is_some())
    }

    /// Handles the end of the method.
    #[cold]
    pub(super) fn end_part(
        &mut self,
        caller: C,
        outcome: TurnOutcome,
        mut transaction: Box<Transaction<S>>,
        now: u64,
        out: &mut Out<C, S, E>,
    ) {
        let cause = self.running.take();
        let Some(part) = transaction.part.filter(|_| self.is_open() && !self.is_suspended) else {
            out.effect(Effect::Reply(caller, Verdict::Aborted));
            return;
        };
        if let Some(verdict) = self.blocked_by_unsaved(&outcome, Some(&transaction)) {
            out.effect(Effect::Reply(caller, verdict));
            return;
        }
        if !matches!(outcome, TurnOutcome::Returned { .. }) {
            self.end_without_commit(caller, cause.filter(|_| part.stores_refusal), outcome, now, out);
            return;
        }

        let is_condition = transaction.is_read();
        if part.mode == Mode::Commit {
            let snapshot = transaction.snapshot.take();
            self.record(cause, outcome, Some(transaction), now);
            self.update_snapshot(snapshot);
        } else {
            self.pipeline.open(BatchKind::Exclusive(None));
        }
        let Some(batch) = self.pipeline.last() else { return };
        batch.part = Some(part);
        batch.is_condition = is_condition;
        batch.needs_record = !(is_condition && part.checks_absence);
        batch.result.clone_from(&self.snapshot);
        batch.waiters.push((caller, Verdict::Confirmed));
    }

    /// Passes the first batch on, whose rows are known. An activation that is ending could not wait for the answer.
    #[cold]
    pub(super) fn forward(&mut self, part: PartOptions, now: u64, out: &mut Out<C, S, E>) {
        if !self.is_open() {
            self.undo_part(out);
            return;
        }
        let Some(batch) = self.pipeline.first() else { return };
        let mut write = (part.mode == Mode::Commit).then(|| {
            let state = self.version.begin(&self.grain, batch.state.take(), batch.needs_record);
            let statements = core::mem::take(&mut batch.statements);
            Box::new(Write { state, rows: batch.changes.to_rows(), statements })
        });
        if let Some(write) = &mut write {
            self.add_receipt(&mut write.rows, now);
        }
        self.pipeline.phase = BatchPhase::Committing;
        out.effect(Effect::Forward(write));
    }

    #[cold]
    pub(super) fn answered(
        &mut self,
        caller: C,
        answer: Answer<E>,
        environment: Environment<'_>,
        out: &mut Out<C, S, E>,
    ) {
        let has_left = self.pipeline.phase == BatchPhase::Committing && !self.is_in_doubt();
        let Some((part, batch)) = self.pipeline.first().filter(|_| has_left).and_then(|it| Some((it.part?, it))) else {
            out.effect(Effect::Reply(caller, Verdict::Aborted));
            return;
        };
        let now = environment.now;
        match (answer, part.mode) {
            (Answer::Succeeded, Mode::Commit) => {
                batch.waiters.push((caller, Verdict::Confirmed));
                self.committed(Ok(vec![]), environment, out);
            }
            (Answer::Unknown(error), Mode::Commit) => {
                batch.waiters.push((caller, Verdict::Confirmed));
                self.committed(Err(CommitError::Unknown(error)), environment, out);
            }
            (Answer::Unknown(_), Mode::Read | Mode::Duplicate) => {
                self.undo_part(out);
                out.effect(Effect::Reply(caller, Verdict::Aborted));
            }
            (Answer::Refused(rejection), _) => {
                let cause = self.undo_part(out).filter(|_| part.stores_refusal);
                self.end_without_commit(caller, cause, TurnOutcome::Rejected(rejection), now, out);
            }
            (Answer::Failed, _) | (Answer::Succeeded, Mode::Read | Mode::Duplicate) => {
                self.undo_part(out);
                self.end_without_commit(caller, None, TurnOutcome::Interrupted, now, out);
            }
        }
    }

    /// Drops the first batch, which will never be stored, and returns its cause. No turn has run on top of it.
    fn undo_part(&mut self, out: &mut Out<C, S, E>) -> Option<Box<Cause>> {
        let has_turn = self.pipeline.first()?.has_turn;
        let batch = if has_turn { self.pipeline.take_first()? } else { self.pipeline.confirm_first()? };
        if has_turn {
            self.snapshot = batch.base;
            self.version.revert();
            if let Some(calls) = &mut self.calls {
                // Calls that it has cancelled are still due.
                calls.schedule.abandon(&mut self.pipeline);
            }
        }
        self.fail_waiters(batch.waiters, &Verdict::Aborted, out);
        if let BatchKind::Exclusive(cause) = batch.kind { cause } else { None }
    }

    /// Confirms an answer once the activation is known not to be stale. The commit of a refusal shows that too.
    fn end_without_commit(
        &mut self,
        caller: C,
        cause: Option<Box<Cause>>,
        outcome: TurnOutcome,
        now: u64,
        out: &mut Out<C, S, E>,
    ) {
        if !self.is_open() {
            out.effect(Effect::Reply(caller, Verdict::Aborted));
            return;
        }
        let stores_refusal = cause.is_some() && matches!(outcome, TurnOutcome::Rejected(_));
        if stores_refusal {
            self.record(cause, outcome, None, now);
            self.reply_after_turns((caller, Verdict::Confirmed), out);
        } else {
            self.check(vec![(caller, Verdict::Confirmed)], out);
        }
    }
}
