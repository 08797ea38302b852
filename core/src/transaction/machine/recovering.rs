//! Undoes, retries or resolves a failed commit: see [`recovery`](crate::transaction::recovery).

use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use core::mem::take;

use bytes::Bytes;

use super::{Machine, Out, Status, Waiter};
use crate::transaction::batch::pipeline::{Batch, BatchKind, BatchPhase};
use crate::transaction::changes::Stored;
use crate::transaction::interface::{self, CommitError, Environment, Load, Scan};
use crate::transaction::outcome::Verdict;
use crate::transaction::recovery::moved::{Evidence, FinalState};
use crate::transaction::recovery::{
    Applied, Durability, Effect, Event, Input, RECEIPT_LIFETIME, Receipt, Resolution, Stage,
};
use crate::transaction::stored::commit::{RowChange, Write};
use crate::transaction::stored::keys;
use crate::wall_time;

impl<C, S: Clone, E: Clone> Machine<C, S, E> {
    /// Lets a grain with snapshots outlive its failed commits.
    pub const fn enable_recovery(&mut self, durability: Durability) {
        self.recovery.durability = Some(durability);
    }

    /// Makes a memory grain resolve its commits until its end, so that it has a [state to move](Self::end_for_move).
    pub const fn make_movable(&mut self) {
        self.recovery.is_movable = true;
    }

    /// Whether the activation is at [`Stage::Serving`].
    #[must_use]
    pub const fn is_serving(&self) -> bool {
        matches!(self.recovery.stage, Stage::Serving)
    }

    /// Prevents all further commits of turns, and returns the state for the successor. `None` if no successor could
    /// find out which turns have taken effect.
    pub fn end_for_move(&mut self) -> Option<FinalState> {
        if self.is_broken() || self.has_diverged {
            return None;
        }
        let state = self.final_state();
        self.status = Status::Broken;
        state
    }

    fn final_state(&self) -> Option<FinalState> {
        let Some((position, batch)) = self.pipeline.batches().enumerate().find(|(_, batch)| batch.has_turn) else {
            return Some(FinalState { confirmed: self.snapshot.clone()?, in_doubt: None });
        };
        let confirmed = batch.base.clone()?;
        if position > 0 || self.pipeline.phase < BatchPhase::Committing {
            return Some(FinalState { confirmed, in_doubt: None });
        }

        let evidence = match (batch.receipt, self.version.current().zip(self.version.pending())) {
            _ if batch.deletion.is_some() => return None,
            (Some(Receipt { id, valid_until }), _) => Evidence::Receipt { key: self.receipt_key(id), valid_until },
            (None, Some((before, after))) => Evidence::Version { before, after },
            // It was fenced, and waits for its retry.
            (None, None) => return Some(FinalState { confirmed, in_doubt: None }),
        };
        let result = self.recovery.doubt().and_then(|doubt| doubt.result.as_ref()).or(batch.result.as_ref());
        let if_stored = result.unwrap_or(&confirmed).clone();
        Some(FinalState { confirmed, in_doubt: Some((evidence, if_stored)) })
    }

    /// `None` if a failed commit ends the activation.
    #[must_use]
    pub const fn durability(&self) -> Option<Durability> {
        self.recovery.durability
    }

    /// Whether the grain has changes that need no backend. An outage should not delay these, so the turns that do need
    /// it fail rather than wait.
    #[inline]
    #[must_use]
    pub fn serves_from_memory(&self) -> bool {
        let has_such_changes = match self.recovery.durability {
            None => false,
            Some(Durability::Stored) => self.write_behind.is_some(),
            // An outage should not delay a move either.
            Some(Durability::Memory) => self.has_plain_turns || self.recovery.needs_exact_state(),
            Some(Durability::Local) => true,
        };
        has_such_changes && self.recovery.stage < Stage::Saving
    }

    /// Whether turns were undone, or are in doubt. Every turn then fails until the driver [resumes](Self::resume),
    /// because it may have begun on top of them.
    #[must_use]
    pub const fn is_suspended(&self) -> bool {
        self.is_suspended
    }

    /// Records that no turn is running, nor has read anything yet. Returns `true` if that ends a suspension.
    pub fn resume(&mut self) -> bool {
        !self.is_in_doubt() && take(&mut self.is_suspended)
    }

    /// Whether the outcome of a commit is being resolved.
    #[must_use]
    pub fn is_in_doubt(&self) -> bool {
        self.recovery.doubt().is_some()
    }

    /// The latest error of a commit that is being retried or resolved. No other turn can commit meanwhile.
    #[must_use]
    pub fn commit_failure(&self) -> Option<&E> {
        self.recovery.error()
    }

    /// Whether the commit in flight is repeated after a failure.
    #[must_use]
    pub fn retries_commit(&self) -> bool {
        self.is_flushing() || self.is_saving_last_turn()
    }

    /// Whether the commit of `on_deactivate` is pending.
    #[must_use]
    pub fn is_saving_last_turn(&self) -> bool {
        self.recovery.stage == Stage::Saving && !self.is_broken() && self.pipeline.has_turn()
    }

    pub(super) fn handle_recovery(&mut self, input: Input, environment: Environment<'_>, out: &mut Out<C, S, E>) {
        match input {
            Input::Fenced => self.resolve_doubt(Some(Applied::Fence), environment, out),
            Input::FenceFailed => self.read_outcome(out),
            Input::Retry if self.is_in_doubt() => self.send_fence(out),
            Input::Retry if self.recovery.error().is_some() => self.prepare(environment.now, out),
            // The commit was given up during its backoff.
            Input::Retry => {}
            Input::Advance(stage) => self.advance_stage(stage, out),
        }
    }

    pub(super) fn advance_stage(&mut self, stage: Stage, out: &mut Out<C, S, E>) {
        self.recovery.stage = self.recovery.stage.max(stage);
        if stage == Stage::Ended {
            self.status = self.status.max(Status::Closed);
            self.abandon_unsaved(out);
        }
        if self.is_in_doubt() && !self.resolves_doubts() {
            self.give_up_doubt(out);
        }
    }

    /// Adds a receipt to the rows of the first batch, if nothing else could show its outcome.
    pub(super) fn add_receipt(&mut self, rows: &mut Vec<(Bytes, RowChange)>, now: u64) {
        let Some(batch) = self.pipeline.first() else { return };
        if self.version.has_record() || batch.deletion.is_some() || batch.is_release() {
            return;
        }
        let receipt = Receipt { id: self.version.draw(), valid_until: wall_time::after(now, RECEIPT_LIFETIME) };
        batch.receipt = Some(receipt);
        rows.push((self.receipt_key(receipt.id), receipt.of_commit()));
        if self.recovery.last_receipt != 0 {
            rows.push((self.receipt_key(self.recovery.last_receipt), RowChange::Clear));
        }
    }

    /// Handles a failed commit, if the activation may outlive it. Returns the error otherwise.
    pub(super) fn recover(&mut self, error: CommitError<E>, out: &mut Out<C, S, E>) -> Option<CommitError<E>> {
        let is_flush = self.is_flushing();
        let kind = self.pipeline.batches().next().map(|batch| &batch.kind);
        let is_release = kind == Some(&BatchKind::Release);
        let has_ended = self.is_broken() || self.recovery.stage == Stage::Ended;
        if !is_flush && (self.recovery.durability.is_none() || has_ended || kind == Some(&BatchKind::Save)) {
            return Some(error);
        }

        match error {
            // The marker stays until the call is read again.
            CommitError::Conflict(_) | CommitError::NotStored(_) | CommitError::Unknown(_) if is_release => {
                self.pipeline.confirm_first();
            }
            CommitError::Conflict(error) if self.version.is_known() => {
                self.unresolved = Some(Box::new(error));
                out.effect(interface::Effect::Load(Load::Conflict));
            }
            // All attempts of a flush have one version, so at most one is applied.
            CommitError::Unknown(error) if is_flush => self.retry(error, out),
            CommitError::NotStored(error) if self.retries_commit() => self.retry(error, out),
            CommitError::Conflict(error) | CommitError::NotStored(error) => self.undo(&error, out),
            CommitError::Unknown(error) if self.can_fence() && self.resolves_doubts() => self.begin_doubt(error, out),
            CommitError::Unknown(_) | CommitError::Statement(..) => return Some(error),
        }
        None
    }

    /// Handles the version that was loaded after a conflict.
    pub(super) fn conflict_examined(
        &mut self,
        found: Result<Option<u64>, E>,
        environment: Environment<'_>,
        out: &mut Out<C, S, E>,
    ) {
        let Some(conflict) = self.unresolved.take() else { return };
        match found {
            // An earlier attempt was applied.
            Ok(found) if self.is_flushing() && self.version.is_pending(found) => self.confirm(&[], environment, out),
            Ok(found) if self.is_flushing() && self.version.is_current(found) => {
                // The row of the wake-up may have changed, so it is read again.
                for change in self.pipeline.first().into_iter().flat_map(|batch| batch.changes.schedule.values_mut()) {
                    change.stored = Stored::Unknown;
                }
                self.retry(*conflict, out);
            }
            // Only a row has changed, such as that of a call which an operator has discarded.
            Ok(found) if self.version.is_current(found) => self.undo(&conflict, out),
            Err(error) if self.retries_commit() => self.retry(error, out),
            Err(_) => {
                self.version.distrust(environment.now);
                self.undo(&conflict, out);
            }
            Ok(_) => {
                self.has_diverged = true;
                if self.is_flushing() {
                    self.lose_unsaved(Some(E::clone(&conflict)), out);
                }
                self.fail(*conflict, out);
            }
        }
    }

    /// Continues with what is known of the commit in doubt. `None` if it could not be read.
    pub(super) fn resolve_doubt(
        &mut self,
        applied: Option<Applied>,
        environment: Environment<'_>,
        out: &mut Out<C, S, E>,
    ) {
        if !self.is_in_doubt() {
            return;
        }
        let has_expired = self.receipt().is_some_and(|receipt| environment.now >= receipt.valid_until);
        match applied {
            Some(Applied::Commit) => self.keep_turns(environment, out),
            Some(Applied::Other) => self.give_up_doubt(out),
            Some(_) if has_expired => self.give_up_doubt(out),
            Some(Applied::Fence) => self.fenced(out),
            // Another grain may show the commit of a part as soon as it is applied.
            Some(Applied::Neither) if self.is_forwarding() => self.back_off(out),
            Some(Applied::Neither) => {
                self.recovery.found_absent();
                self.answer_reads(out);
                self.back_off(out);
            }
            None => self.back_off(out),
        }
    }

    /// Interprets the version that was loaded after a failed fence.
    pub(super) fn writer_of(&self, found: Option<u64>) -> Applied {
        match found {
            _ if self.version.is_pending(found) => Applied::Commit,
            _ if self.version.is_fence(found) => Applied::Fence,
            _ if self.version.is_current(found) => Applied::Neither,
            _ => Applied::Other,
        }
    }

    /// The next activation of a grain that writes behind would lose its changes to a late commit. That of a
    /// grain with a part would show half of an atomic call.
    fn resolves_doubts(&self) -> bool {
        matches!(self.recovery.stage, Stage::Serving | Stage::Saving)
            || self.write_behind.is_some()
            || self.recovery.needs_exact_state()
            || self.is_forwarding() && self.recovery.stage != Stage::Ended
    }

    /// A fence would create the record of a grain that has none. Such a grain has acknowledged no change, so only
    /// write-behind justifies that.
    fn can_fence(&self) -> bool {
        let may_have_record = self.version.has_record() || self.write_behind.is_some();
        self.receipt().is_some() || may_have_record && self.version.pending().is_some()
    }

    fn receipt(&self) -> Option<Receipt> {
        self.pipeline.batches().next()?.receipt
    }

    fn receipt_key(&self, id: u64) -> Bytes {
        self.recovery.receipt_key(&self.grain, id)
    }

    fn retry(&mut self, error: E, out: &mut Out<C, S, E>) {
        if self.recovery.begin_retry(error.clone()) {
            out.event(interface::Event::Recovery(Event::Retried(error.clone())));
        }
        self.back_off(out);

        // Changes that are written behind must not wait for the end of an outage.
        if !self.is_saving_last_turn() && !self.is_settled() {
            let undone = self.undo_batches(|batch| !batch.is_flush());
            self.fail_waiters(undone, &Verdict::Failed(error), out);
        }
    }

    /// The driver reports a part that has left, since its cause is usually another grain and not the backend.
    fn report(&self, event: Event<E>, out: &mut Out<C, S, E>) {
        if !self.is_forwarding() || self.pipeline.phase < BatchPhase::Committing {
            out.event(interface::Event::Recovery(event));
        }
    }

    fn back_off(&mut self, out: &mut Out<C, S, E>) {
        let delay = self.recovery.backoff(self.version.random());
        out.effect(interface::Effect::Recovery(Effect::Backoff(delay)));
    }

    /// Undoes the first batch, which is not stored, and all turns behind it.
    fn undo(&mut self, error: &E, out: &mut Out<C, S, E>) {
        self.report(Event::Undone(error.clone()), out);
        self.version.revert();
        self.recovery.clear();
        let keeps_flushes = self.write_behind.is_some();
        let undone = self.undo_batches(|batch| !(batch.is_release() || keeps_flushes && batch.is_flush()));
        self.fail_waiters(undone, &Verdict::Failed(error.clone()), out);
    }

    /// Restores the state from before some batches, and returns their waiters.
    fn undo_batches(&mut self, is_undone: impl Fn(&Batch<Waiter<C, E>, S>) -> bool) -> Vec<Waiter<C, E>> {
        // No call may overtake one that was undone, so all are read again at the next wake.
        if let Some(calls) = &mut self.calls {
            calls.release_markers(&mut self.pipeline);
            calls.inbox.abandon(&mut self.pipeline);
            calls.inbox.has_more = false;
            calls.schedule.abandon(&mut self.pipeline);
        }
        self.recovery.end_burst();
        self.is_suspended |= self.running.is_some();

        let mut undone = self.pipeline.remove(is_undone);
        if let Some(first) = undone.iter_mut().find(|batch| batch.has_turn) {
            self.snapshot = first.base.take();
            self.is_suspended = true;
        }
        undone.into_iter().flat_map(|batch| batch.waiters).collect()
    }

    /// Reads among the waiters get the state that remains.
    pub(super) fn fail_waiters(&mut self, waiters: Vec<Waiter<C, E>>, verdict: &Verdict<E>, out: &mut Out<C, S, E>) {
        for (caller, own) in waiters {
            match (own, self.pipeline.first().filter(|_| self.recovery.doubt().is_some())) {
                (read @ Verdict::Read(_), Some(in_doubt)) => in_doubt.waiters.push((caller, read)),
                (Verdict::Read(_), None) => self.read_restored(caller, out),
                _ => out.effect(interface::Effect::Reply(caller, verdict.clone())),
            }
        }
    }

    fn begin_doubt(&mut self, error: E, out: &mut Out<C, S, E>) {
        self.report(Event::InDoubt(error.clone()), out);
        let Some(first) = self.pipeline.first().map(|batch| batch.number) else { return };
        if self.is_saving_last_turn() {
            self.recovery.begin_doubt(error, None);
            self.send_fence(out);
            return;
        }

        let unsent = self.undo_batches(|batch| batch.number != first && !batch.is_flush() && !batch.is_release());
        let Some(batch) = self.pipeline.first() else { return };
        let sent = take(&mut batch.waiters);
        self.recovery.begin_doubt(error.clone(), batch.result.take());
        if batch.has_turn {
            self.snapshot.clone_from(&batch.base);
            self.is_suspended = true;
        }
        self.fail_waiters(sent, &Verdict::Failed(error), out);
        self.fail_waiters(unsent, &Verdict::Aborted, out);
        self.send_fence(out);
    }

    fn send_fence(&self, out: &mut Out<C, S, E>) {
        let fence = match self.receipt() {
            Some(receipt) => Write::of_rows(vec![(self.receipt_key(receipt.id), receipt.of_fence())]),
            None => Write { state: self.version.fence(&self.grain), ..Write::of_rows(Vec::new()) },
        };
        out.effect(interface::Effect::Recovery(Effect::Fence(Box::new(fence))));
    }

    fn read_outcome(&self, out: &mut Out<C, S, E>) {
        if !self.is_in_doubt() {
            return;
        }
        let row = self.receipt().map(|receipt| keys::only(self.receipt_key(receipt.id)));
        out.effect(match row {
            Some(row) => interface::Effect::Scan(Scan::Receipt, vec![row], 1),
            None => interface::Effect::Load(Load::Doubt),
        });
    }

    fn keep_turns(&mut self, environment: Environment<'_>, out: &mut Out<C, S, E>) {
        self.update_snapshot(self.recovery.doubt().and_then(|doubt| doubt.result.clone()));
        out.effect(interface::Effect::Recovery(Effect::Complete(Resolution::Stored)));
        self.answer_reads(out);
        self.confirm(&[], environment, out);
    }

    fn fenced(&mut self, out: &mut Out<C, S, E>) {
        let Some(error) = self.recovery.error().cloned() else { return };
        match self.receipt() {
            Some(_) => self.version.revert(),
            None => self.version.confirm_fence(),
        }
        if self.is_saving_last_turn() {
            self.retry(error, out);
            return;
        }
        out.effect(interface::Effect::Recovery(Effect::Complete(Resolution::Undone)));
        self.undo(&error, out);
    }

    fn give_up_doubt(&mut self, out: &mut Out<C, S, E>) {
        let Some(error) = self.recovery.error().cloned() else { return };
        self.fail(error, out);
    }

    /// Answers the reads that wait for the commit in doubt.
    fn answer_reads(&mut self, out: &mut Out<C, S, E>) {
        // The snapshot is that of the last turn, and its waiters stay for the retry.
        if self.is_saving_last_turn() {
            return;
        }
        for (caller, _) in self.pipeline.first().map(|batch| take(&mut batch.waiters)).unwrap_or_default() {
            self.read_restored(caller, out);
        }
    }
}
