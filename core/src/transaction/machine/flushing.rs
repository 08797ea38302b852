//! When the changes that were [written behind](crate::transaction::write_behind) are flushed, and what a failure does.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::{Machine, Out, Status};
use crate::transaction::batch::pipeline::{Batch, BatchKind, Cause};
use crate::transaction::batch::turn::Transaction;
use crate::transaction::changes::Stored;
use crate::transaction::interface::{self, CommitError, Environment, Load};
use crate::transaction::outcome::{Outcome, Verdict};
use crate::transaction::snapshot::Snapshot;
use crate::transaction::stored::format::JOB;
use crate::transaction::write_behind::{Change, Effect, Event, Flush, Input, WriteBehind};

impl<C, S, E: Clone> Machine<C, S, E> {
    /// Lets turns write behind. Their changes are stored within `delay` milliseconds.
    pub fn enable_write_behind(&mut self, delay: u64) {
        self.write_behind = Some(Box::new(WriteBehind::new(delay)));
    }

    /// Whether the running turn may be acknowledged before its state is stored.
    #[must_use]
    pub fn may_write_behind(&self, transaction: Option<&Transaction<S>>) -> bool {
        let is_valid = self.write_behind.as_ref().is_some_and(|it| it.invalid.is_none());
        self.is_open() && is_valid && !self.turn_commits(transaction)
    }

    /// Whether the running turn has a durable effect or an idempotency key, or handles a durable call.
    #[must_use]
    pub fn turn_commits(&self, transaction: Option<&Transaction<S>>) -> bool {
        self.running.is_some() || transaction.is_some_and(|transaction| !transaction.is_empty())
    }

    /// Takes the state of a successful turn that [may write behind](Self::may_write_behind), just before it ends.
    pub fn change_in_memory(&mut self, snapshot: Snapshot) -> Change {
        self.snapshot = Some(snapshot);
        let is_scheduled = self.write_behind.as_ref().is_some_and(|it| it.changed_since.is_some());
        if is_scheduled { Change::Coalesced } else { Change::First }
    }

    /// Returns the state to encode, if a flush can begin. [`Input::Encoded`] must follow before the next call. The
    /// driver also calls this before it encodes the state of a turn, and before it ends a turn that commits.
    ///
    /// # Errors
    /// An earlier flush is failing, so no turn can commit.
    pub fn begin_flush(&mut self) -> Result<Option<Snapshot>, E> {
        // The snapshot of an exclusive turn may still be undone.
        let is_final = !self.has_exclusive_turn();
        let Some(write_behind) = &mut self.write_behind else { return Ok(None) };
        write_behind.is_requested = false;
        if let Some(error) = &write_behind.failure {
            return Err(error.clone());
        }
        if !is_final {
            return Ok(None);
        }
        write_behind.is_due = false;
        write_behind.encoding_since = write_behind.changed_since.take();
        Ok(write_behind.encoding_since.and(self.snapshot.clone()))
    }

    /// The time of the oldest change that was written behind, and is not known to be stored.
    #[must_use]
    pub fn unsaved_since(&self) -> Option<u64> {
        let write_behind = self.write_behind.as_ref()?;
        let flushing_since = self.pipeline.batches().find_map(|batch| match batch.kind {
            BatchKind::Flush { since } => since,
            _ => None,
        });
        flushing_since.or(write_behind.encoding_since).or(write_behind.changed_since)
    }

    /// Whether the pipeline has a flush that has not been given up.
    #[must_use]
    pub fn has_flush(&self) -> bool {
        self.write_behind.is_some() && self.pipeline.batches().any(Batch::is_flush)
    }

    /// Whether the last flush could not encode the state.
    #[must_use]
    pub fn has_invalid_state(&self) -> bool {
        self.write_behind.as_ref().is_some_and(|it| it.invalid.is_some())
    }

    /// The error of a flush that is being retried.
    #[must_use]
    pub fn flush_failure(&self) -> Option<&E> {
        self.write_behind.as_ref()?.failure.as_ref()
    }

    /// Whether the activation survives if the commit in flight cannot reach the backend. Such a commit should not wait
    /// for the end of an outage, because it may delay changes that need no backend.
    #[must_use]
    pub fn survives_failed_commit(&self) -> bool {
        let first = || self.pipeline.batches().next().map(|batch| &batch.kind);
        self.undoes_unstored_turns() && matches!(first(), Some(BatchKind::Flush { .. } | BatchKind::Exclusive(_)))
    }

    pub(super) fn has_exclusive_turn(&self) -> bool {
        self.pipeline.batches().any(Batch::is_exclusive)
    }

    /// Whether the first batch is a flush that has not been given up.
    pub(super) fn is_flushing(&self) -> bool {
        self.write_behind.is_some() && self.pipeline.batches().next().is_some_and(Batch::is_flush)
    }

    pub(super) fn handle_write_behind(&mut self, input: Input<E>, now: u64, out: &mut Out<C, S, E>) {
        let Some(write_behind) = &mut self.write_behind else { return };
        match input {
            Input::Changed => {
                write_behind.changed_since = Some(now);
                write_behind.last_commit = None;
                write_behind.is_due |= write_behind.is_draining;
            }
            Input::Timer => {
                write_behind.has_timer = false;
                write_behind.is_due = write_behind.changed_since.is_some();
            }
            Input::Expedite => write_behind.is_due = write_behind.changed_since.is_some(),
            Input::Drain => {
                write_behind.is_draining = true;
                self.handle_write_behind(Input::Expedite, now, out);
            }
            Input::Encoded(result) => self.encoded(result, out),
            Input::End => {
                let cause = write_behind.failure.take().or(write_behind.invalid.take());
                self.status = self.status.max(Status::Closed);
                self.lose_unsaved(cause, out);
            }
        }
    }

    fn encoded(&mut self, result: Result<Option<Box<Flush>>, E>, out: &mut Out<C, S, E>) {
        let is_open = self.is_open();
        let Some(write_behind) = &mut self.write_behind else { return };
        let Some(since) = write_behind.encoding_since.take() else { return };
        match result {
            Ok(flush) => {
                write_behind.invalid = None;
                if let Some(flush) = flush {
                    self.enqueue_flush(*flush, since);
                }
            }
            Err(error) if is_open => {
                write_behind.changed_since = Some(since);
                if write_behind.invalid.replace(error.clone()).is_none() {
                    out.event(interface::Event::WriteBehind(Event::Invalid(error)));
                }
            }
            // No further change can repair the state.
            Err(error) => out.event(interface::Event::WriteBehind(Event::Lost(Some(error)))),
        }
    }

    fn enqueue_flush(&mut self, Flush { state, entries, wake_up }: Flush, since: u64) {
        let batch = self.pipeline.open(BatchKind::Flush { since: Some(since) });
        batch.state = Some(state);
        for (key, change) in entries {
            batch.changes.put(key, change);
        }
        // A wake-up that is running stays due until its own commit, which has to find its row unchanged.
        if self.running_call().is_none_or(|call| call.method != JOB) {
            self.record_outgoing(Vec::from_iter(wake_up));
        }
    }

    /// Requests the next flush, or sets its timer.
    pub(super) fn schedule_flush(&mut self, now: u64, out: &mut Out<C, S, E>) {
        if self.is_broken() && self.unsaved_since().is_none() && !self.has_flush() {
            if self.write_behind.as_ref().is_some_and(|it| it.unconfirmed_version.is_some()) {
                self.pipeline.open(BatchKind::Flush { since: None });
            } else {
                self.end_write_behind(out);
            }
        }
        let is_open = self.is_open();
        let Some(write_behind) = self.write_behind.as_mut().filter(|it| it.changed_since.is_some()) else { return };
        if write_behind.is_due || !is_open {
            if self.pipeline.is_empty() && write_behind.encoding_since.is_none() && !write_behind.is_requested {
                write_behind.is_requested = true;
                out.effect(interface::Effect::WriteBehind(Effect::Encode));
            }
        } else if !write_behind.has_timer {
            write_behind.has_timer = true;
            let delay = write_behind.time_until_flush(now, self.version.random());
            out.effect(interface::Effect::WriteBehind(Effect::SetTimer(delay)));
        }
    }

    /// The verdict for a turn that cannot commit, because the changes before it cannot be flushed.
    pub(super) fn blocked_by_unsaved(
        &self,
        outcome: &Outcome,
        transaction: Option<&Transaction<S>>,
    ) -> Option<Verdict<E>> {
        let write_behind = self.write_behind.as_ref()?;
        if let Some(error) = &write_behind.failure {
            return Some(Verdict::Failed(error.clone()));
        }
        write_behind.changed_since?;
        let Some(error) = &write_behind.invalid else { return Some(Verdict::Aborted) };
        let replaces_state = transaction.is_some_and(|it| it.state.is_some() || it.is_deletion());
        let depends_on_state = matches!(outcome, Outcome::Returned { .. } | Outcome::Rejected(_));
        (depends_on_state && !replaces_state).then(|| Verdict::Failed(error.clone()))
    }

    /// Notes that a batch is stored.
    pub(super) fn note_stored<W>(&mut self, batch: &Batch<W, S>, now: u64, out: &mut Out<C, S, E>) {
        let Some(write_behind) = &mut self.write_behind else { return };
        write_behind.failure = None;
        write_behind.failed_attempts = 0;
        write_behind.unconfirmed_version.take_if(|_| batch.is_flush());
        if batch.deletion.is_some() {
            self.end_write_behind(out);
        } else if batch.is_exclusive() || batch.has_turn && write_behind.last_commit.is_some() {
            write_behind.last_commit = Some(now);
        }
    }

    /// Handles a failed commit, if the activation [survives](Self::survives_failed_commit) it. Returns it otherwise.
    pub(super) fn recover(&mut self, error: CommitError<E>, out: &mut Out<C, S, E>) -> Option<CommitError<E>> {
        match error {
            // An earlier attempt may have been applied.
            CommitError::Conflict(error) if self.is_flushing() => {
                self.unresolved = Some(Box::new(error));
                out.effect(interface::Effect::Load(Load::Resolve));
            }
            CommitError::NotStored(error) | CommitError::Unknown(error) if self.is_flushing() => {
                self.retry_flush(error, out);
            }
            CommitError::NotStored(error) if self.survives_failed_commit() => {
                self.version.revert();
                self.undo_exclusive_turn(&error, out);
            }
            CommitError::Unknown(_) => {
                if let Some(write_behind) = &mut self.write_behind {
                    write_behind.unconfirmed_version = write_behind.unconfirmed_version.or(self.version.pending());
                }
                return Some(error);
            }
            other => return Some(other),
        }
        None
    }

    /// Handles the version that was loaded after a flush had a conflict.
    pub(super) fn flush_resolved(
        &mut self,
        found: Result<Option<u64>, E>,
        environment: Environment<'_>,
        out: &mut Out<C, S, E>,
    ) {
        let Some(conflict) = self.unresolved.take() else { return };
        let unconfirmed = self.write_behind.as_ref().and_then(|it| it.unconfirmed_version);
        match found {
            Err(error) => self.retry_flush(error, out),
            Ok(found) if self.version.is_pending(found) => self.confirm(&[], environment, out),
            Ok(found) if self.version.accept(found, unconfirmed) => {
                // The row of the wake-up may have changed, so it is read again.
                for change in self.pipeline.first().into_iter().flat_map(|batch| batch.changes.schedule.values_mut()) {
                    change.stored = Stored::Unknown;
                }
                self.retry_flush(*conflict, out);
            }
            Ok(_) => {
                self.is_void = true;
                self.lose_unsaved(Some(E::clone(&conflict)), out);
                self.fail(*conflict, out);
            }
        }
    }

    fn retry_flush(&mut self, error: E, out: &mut Out<C, S, E>) {
        let Some(write_behind) = &mut self.write_behind else { return };
        write_behind.failed_attempts = write_behind.failed_attempts.saturating_add(1);
        if write_behind.failure.replace(error.clone()).is_none() {
            out.event(interface::Event::WriteBehind(Event::Failed(error.clone())));
        }
        out.effect(interface::Effect::WriteBehind(Effect::Backoff(write_behind.backoff(self.version.random()))));
        self.undo_exclusive_turn(&error, out);
    }

    /// Undoes the last turn, if it is exclusive. Its commit must be unsent, or known not to be stored.
    fn undo_exclusive_turn(&mut self, error: &E, out: &mut Out<C, S, E>) {
        let Some(Batch { kind, base, waiters, .. }) = self.pipeline.take_exclusive() else { return };
        self.snapshot = base;
        if let BatchKind::Exclusive(Some(cause)) = kind
            && let Cause::Durable(entry) = *cause
        {
            self.interrupt(&entry);
        }
        self.answer_undone(waiters, error, out);
    }

    fn lose_unsaved(&mut self, cause: Option<E>, out: &mut Out<C, S, E>) {
        if self.unsaved_since().is_some() {
            out.event(interface::Event::WriteBehind(Event::Lost(cause)));
        }
        self.end_write_behind(out);
    }

    /// Drops the changes that were written on top of a turn whose commit has failed. None was acknowledged, unless the
    /// turn was to replace an invalid state.
    pub(super) fn drop_dependent_changes(&mut self, out: &mut Out<C, S, E>) {
        let Some(write_behind) = &mut self.write_behind else { return };
        if let Some(error) = write_behind.invalid.take() {
            out.event(interface::Event::WriteBehind(Event::Lost(Some(error))));
        }
        write_behind.changed_since = None;
        write_behind.encoding_since = None;
        self.pipeline.remove_flushes();
    }

    /// Makes no further attempt to flush. A broken activation has waited for that.
    fn end_write_behind(&mut self, out: &mut Out<C, S, E>) {
        if self.write_behind.take().is_some() && self.is_broken() {
            out.effect(interface::Effect::Deactivate);
        }
    }
}
