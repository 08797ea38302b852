//! When the changes that were [written behind](crate::transaction::write_behind) are flushed.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use super::{Machine, Out, Status};
use crate::transaction::batch::pipeline::{Batch, BatchKind};
use crate::transaction::batch::turn::Transaction;
use crate::transaction::interface;
use crate::transaction::outcome::{TurnOutcome, Verdict};
use crate::transaction::snapshot::Snapshot;
use crate::transaction::stored::commit::NewData;
use crate::transaction::stored::format::JOB;
use crate::transaction::write_behind::{Change, Event, Flush, Input, ParkedFlush, UnsavedState, WriteBehind};

impl<C, S: Clone, E: Clone> Machine<C, S, E> {
    /// Lets turns write behind. Their changes are stored within `delay`.
    pub fn enable_write_behind(&mut self, delay: Duration) {
        self.write_behind = Some(Box::new(WriteBehind::new(delay)));
    }

    /// Whether the running turn may be acknowledged before its state is stored.
    #[must_use]
    pub fn may_write_behind(&self, transaction: Option<&Transaction<S>>) -> bool {
        let is_valid = self.write_behind.as_ref().is_some_and(|it| it.invalid().is_none());
        self.is_open() && is_valid && !self.is_suspended && !self.turn_commits(transaction)
    }

    /// Whether the running turn has a durable effect or an idempotency key, or handles a durable call.
    #[must_use]
    pub fn turn_commits(&self, transaction: Option<&Transaction<S>>) -> bool {
        self.running.is_some() || transaction.is_some_and(|transaction| !transaction.is_empty())
    }

    /// Takes the state of a successful turn that [may write behind](Self::may_write_behind), just before it ends.
    pub fn change_in_memory(&mut self, snapshot: Snapshot) -> Change {
        self.snapshot = Some(snapshot);
        let is_scheduled = self.write_behind.as_ref().is_some_and(|it| it.has_changes());
        if is_scheduled { Change::Coalesced } else { Change::First }
    }

    /// Whether the driver may wait for admission before it [begins](Self::begin_flush) the requested flush. The last
    /// flush of an activation does not wait, because its changes could be lost.
    #[must_use]
    pub fn may_delay_flush(&self) -> bool {
        self.is_open() && self.write_behind.as_ref().is_some_and(|it| it.may_delay_flush())
    }

    /// Whether the memory budget waits for the next flush.
    #[must_use]
    pub fn is_reclaiming(&self) -> bool {
        self.write_behind.as_ref().is_some_and(|it| it.is_reclaiming())
    }

    /// Returns the state to encode, if a flush can begin. [`Input::Encoded`] must follow before the next call. The
    /// driver also calls this before it encodes the state of a turn, and before it ends a turn that commits.
    ///
    /// # Errors
    /// An earlier commit is failing, so no turn can commit. A closed activation queues its flush all the same.
    pub fn begin_flush(&mut self) -> Result<Option<Snapshot>, E> {
        let is_open = self.is_open();
        let Some(write_behind) = &mut self.write_behind else { return Ok(None) };
        write_behind.postpone();
        if let Some(error) = self.recovery.error().filter(|_| is_open) {
            return Err(error.clone());
        }
        // The snapshot of a turn in the pipeline may still be undone.
        let has_begun = !self.pipeline.has_turn() && write_behind.begin_encoding();
        Ok(self.snapshot.clone().filter(|_| has_begun))
    }

    /// The time of the oldest change that was written behind, and is not known to be stored.
    #[must_use]
    pub fn unsaved_since(&self) -> Option<u64> {
        let write_behind = self.write_behind.as_ref()?;
        let flushing_since = self.pipeline.batches().find_map(|batch| match batch.kind {
            BatchKind::Flush { since } => Some(since),
            _ => None,
        });
        flushing_since.or(write_behind.since())
    }

    /// Whether the pipeline has a flush that has not been given up.
    #[must_use]
    pub fn has_flush(&self) -> bool {
        self.write_behind.is_some() && self.pipeline.batches().any(Batch::is_flush)
    }

    /// Whether the last flush could not encode the state.
    #[must_use]
    pub fn has_invalid_state(&self) -> bool {
        self.write_behind.as_ref().is_some_and(|it| it.invalid().is_some())
    }

    /// Whether a successor has better chances with the last flush. It could not commit `on_deactivate`.
    #[must_use]
    pub fn should_park(&self, is_backend_down: bool) -> bool {
        (is_backend_down || self.commit_failure().is_some()) && !self.is_saving_last_turn()
    }

    /// What a successor has to store if this activation ends now. It must be closed, and its last flush encoded.
    #[must_use]
    pub fn flush_to_park(&self) -> Option<ParkedFlush> {
        self.write_behind.as_ref()?;
        let state = self.last_flushed_state();
        let in_doubt: Vec<_> = self.version.in_doubt().collect();
        let is_needed = state.is_some() || !in_doubt.is_empty();
        is_needed.then(|| ParkedFlush {
            known: self.version.current(),
            in_doubt,
            version: self.version.unused(),
            state,
        })
    }

    /// No flush follows a turn in the pipeline, so this has all acknowledged changes and no other.
    fn last_flushed_state(&self) -> Option<UnsavedState> {
        let flushes = || self.pipeline.batches().filter(|batch| batch.is_flush());
        let NewData::Saved { schema, data } = flushes().last()?.state.clone()? else { return None };
        let wakes_jobs = flushes().any(|flush| !flush.changes.schedule.is_empty());
        Some(UnsavedState { schema, data, since: self.unsaved_since()?, wakes_jobs })
    }

    /// Whether the first batch is a flush that has not been given up.
    pub(super) fn is_flushing(&self) -> bool {
        self.write_behind.is_some() && self.pipeline.batches().next().is_some_and(Batch::is_flush)
    }

    pub(super) fn handle_write_behind(&mut self, input: Input<E>, now: u64, out: &mut Out<C, S, E>) {
        let Some(write_behind) = &mut self.write_behind else { return };
        match input {
            Input::Changed => {
                write_behind.changed(now);
                self.recovery.end_burst();
            }
            Input::Timer => write_behind.timer_expired(),
            Input::Expedite => write_behind.expedite(),
            Input::Reclaim => write_behind.reclaim(),
            Input::Drain => write_behind.drain(),
            Input::Encoded(result) => self.encoded(result, out),
            Input::Parked => self.parked(out),
        }
    }

    fn parked(&mut self, out: &mut Out<C, S, E>) {
        self.has_diverged |= self.pipeline.has_turn();
        self.drop_dependent_changes(out);
        self.write_behind = None;
        self.status = Status::Broken;
    }

    fn encoded(&mut self, result: Result<Option<Box<Flush>>, E>, out: &mut Out<C, S, E>) {
        let is_open = self.is_open();
        let was_invalid = self.has_invalid_state();
        let Some(write_behind) = &mut self.write_behind else { return };
        let Some(since) = write_behind.end_encoding() else { return };
        match result {
            Ok(Some(flush)) => self.enqueue_flush(*flush, since),
            Ok(None) => {}
            Err(error) if is_open => {
                write_behind.invalidate(since, error.clone());
                if !was_invalid {
                    out.event(interface::Event::WriteBehind(Event::Invalid(error)));
                }
            }
            // No further change can repair the state.
            Err(error) => out.event(interface::Event::WriteBehind(Event::Lost(Some(error)))),
        }
    }

    fn enqueue_flush(&mut self, Flush { state, entries, wake_up }: Flush, since: u64) {
        let batch = self.pipeline.open(BatchKind::Flush { since });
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
        if self.has_deleted || self.is_broken() && self.unsaved_since().is_none() && !self.is_in_doubt() {
            self.end_write_behind(out);
        }
        let is_open = self.is_open();
        let Some(write_behind) = &mut self.write_behind else { return };
        if !is_open {
            write_behind.expedite();
        }
        if let Some(effect) = write_behind.poll(self.pipeline.is_empty(), now, self.version.random()) {
            out.effect(interface::Effect::WriteBehind(effect));
        }
    }

    /// The verdict for a turn that cannot commit, because the changes before it cannot be flushed.
    pub(super) fn blocked_by_unsaved(
        &self,
        outcome: &TurnOutcome,
        transaction: Option<&Transaction<S>>,
    ) -> Option<Verdict<E>> {
        let write_behind = self.write_behind.as_ref()?;
        if let Some(error) = self.recovery.error() {
            return Some(Verdict::Failed(error.clone()));
        }
        write_behind.since()?;
        let Some(error) = write_behind.invalid() else { return Some(Verdict::Aborted) };
        let replaces_state = transaction.is_some_and(|it| it.state.is_some() || it.is_deletion());
        let depends_on_state = matches!(outcome, TurnOutcome::Returned { .. } | TurnOutcome::Rejected(_));
        (depends_on_state && !replaces_state).then(|| Verdict::Failed(error.clone()))
    }

    /// Gives up the unsaved changes, because the next activation may begin.
    pub(super) fn abandon_unsaved(&mut self, out: &mut Out<C, S, E>) {
        let cause = self.recovery.error().or_else(|| self.write_behind.as_ref()?.invalid());
        self.lose_unsaved(cause.cloned(), out);
    }

    pub(super) fn lose_unsaved(&mut self, cause: Option<E>, out: &mut Out<C, S, E>) {
        if self.unsaved_since().is_some() {
            out.event(interface::Event::WriteBehind(Event::Lost(cause)));
        }
        self.end_write_behind(out);
    }

    /// Drops the changes that were written on top of a turn whose commit has failed. None was acknowledged, unless the
    /// turn was to replace an invalid state.
    pub(super) fn drop_dependent_changes(&mut self, out: &mut Out<C, S, E>) {
        if let Some(error) = self.write_behind.as_mut().and_then(|write_behind| write_behind.clear()) {
            out.event(interface::Event::WriteBehind(Event::Lost(Some(error))));
        }
    }

    /// Makes no further attempt to flush. A broken activation has waited for that.
    fn end_write_behind(&mut self, out: &mut Out<C, S, E>) {
        if self.write_behind.take().is_some() && self.is_broken() {
            out.effect(interface::Effect::Deactivate);
        }
    }
}
