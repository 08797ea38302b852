//! Prepares and commits the first batch of the pipeline, and handles the outcome.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem::take;

use gristmill_messages::ClusterIdentity;

use super::{Machine, Out, Status, Waiter};
use crate::transaction::batch::deletion;
use crate::transaction::batch::pipeline::{Batch, BatchKind, BatchPhase, Cause};
use crate::transaction::changes::{Changes, Entry, ScheduleChange, Stored};
use crate::transaction::delivery::schedule;
use crate::transaction::interface::{CommitError, Effect, Environment, Event, Load, Scan};
use crate::transaction::outcome::{CallEvent, TurnOutcome, Verdict};
use crate::transaction::recovery;
use crate::transaction::series::Series;
use crate::transaction::stored::commit::{Appended, RowChange, Rows, Write};
use crate::transaction::stored::format::StoredCall;
use crate::transaction::stored::keys;

impl<C, S: Clone, E: Clone> Machine<C, S, E> {
    /// Reads what the first batch replaces, or else commits it.
    pub(super) fn prepare(&mut self, now: u64, out: &mut Out<C, S, E>) {
        self.pipeline.phase = BatchPhase::Idle;
        self.discard_batches(out);
        let is_retried = self.retries_commit();
        let needs_lease = self.is_flushing() || self.recovery.error().is_some();
        let Some(batch) = self.pipeline.first() else { return };
        // Most commits need no scan, and `next_scan` is not inlined.
        let may_scan = batch.deletion.is_some() || !batch.changes.schedule.is_empty();
        if may_scan && let Some(scan) = batch.next_scan() {
            self.pipeline.phase = BatchPhase::Preparing;
            out.effect(scan);
            return;
        }
        if let Some(part) = batch.part {
            self.forward(part, now, out);
            return;
        }

        let data = if is_retried { batch.state.clone() } else { batch.state.take() };
        let statements = if is_retried { batch.statements.clone() } else { take(&mut batch.statements) };
        let state = match batch.kind {
            BatchKind::Release => None,
            _ => self.version.begin(&self.grain, data, batch.needs_record),
        };
        let mut write = Write { state, rows: batch.changes.to_rows(), statements };
        if self.recovery.is_in_memory() {
            self.add_receipt(&mut write.rows, now);
        }
        self.pipeline.phase = BatchPhase::Committing;
        if needs_lease {
            out.effect(Effect::Recovery(recovery::Effect::Commit(Box::new(write))));
        } else {
            out.effect(Effect::Commit(write));
        }
    }

    pub(super) fn prepared(&mut self, result: Result<Rows, E>, now: u64, out: &mut Out<C, S, E>) {
        let Some(batch) = self.pipeline.first() else { return };
        match (result, &mut batch.deletion) {
            (Err(error), _) => {
                if self.recover(CommitError::NotStored(error.clone()), out).is_some() {
                    self.fail(error, out);
                }
                return;
            }
            (Ok(rows), Some(deletion)) => {
                batch.events.extend(deletion.scanned(&self.grain, rows, &mut batch.changes, now))
            }
            (Ok(rows), None) => batch.found_scheduled(&self.grain, rows),
        }
        self.prepare(now, out);
    }

    #[inline(always)]
    pub(super) fn committed(
        &mut self,
        result: Result<Vec<Appended>, CommitError<E>>,
        environment: Environment<'_>,
        out: &mut Out<C, S, E>,
    ) {
        match result {
            Ok(appended) => self.confirm(&appended, environment, out),
            Err(error) => self.commit_failed(error, environment.now, out),
        }
    }

    fn commit_failed(&mut self, error: CommitError<E>, now: u64, out: &mut Out<C, S, E>) {
        let Some(error) = self.recover(error, out) else { return };
        let Some(batch) = self.pipeline.first() else { return };
        match (error, &mut batch.kind) {
            (CommitError::Unknown(error), BatchKind::Save) => {
                self.unresolved = Some(Box::new(error));
                out.effect(Effect::Load(Load::Resolve));
            }
            (CommitError::NotStored(error), BatchKind::Save) => self.reject_batch(error, out),
            (CommitError::Statement(error, outcome), BatchKind::Exclusive(cause)) => {
                let cause = cause.take();
                self.roll_back(cause, outcome, &error, now, out);
            }
            (CommitError::Conflict(error), kind) => {
                self.has_diverged |= *kind != BatchKind::Release;
                self.fail(error, out);
            }
            (CommitError::NotStored(error) | CommitError::Unknown(error) | CommitError::Statement(error, _), _) => {
                self.fail(error, out);
            }
        }
    }

    /// Handles the version loaded after a save with an unknown outcome; `None` if that load failed too.
    pub(super) fn resolved(
        &mut self,
        found: Option<Option<u64>>,
        environment: Environment<'_>,
        out: &mut Out<C, S, E>,
    ) {
        let Some(error) = self.unresolved.take() else { return };
        match found {
            Some(found) if self.version.is_pending(found) => self.confirm(&[], environment, out),
            Some(found) if self.version.give_up(found, environment.now) => self.reject_batch(*error, out),
            _ => {
                self.has_diverged = true;
                self.fail(*error, out);
            }
        }
    }

    /// Aborts the batches that a broken activation has not sent.
    pub(super) fn discard_batches(&mut self, out: &mut Out<C, S, E>) {
        while self.status == Status::Broken
            && self.pipeline.phase == BatchPhase::Idle
            && self.pipeline.first().is_some_and(|batch| batch.kind != BatchKind::Release)
            && !self.is_flushing()
            && let Some(batch) = self.pipeline.take_first()
        {
            self.note_dropped(&batch, out);
            for (caller, _) in batch.waiters {
                out.effect(Effect::Reply(caller, Verdict::Aborted));
            }
        }
    }

    fn note_dropped(&mut self, batch: &Batch<Waiter<C, E>, S>, out: &mut Out<C, S, E>) {
        self.recovery.clear();
        if batch.has_turn {
            self.has_diverged = true;
            self.drop_dependent_changes(out);
        }
    }

    pub(super) fn confirm(&mut self, appended: &[Appended], environment: Environment<'_>, out: &mut Out<C, S, E>) {
        self.version.confirm();
        let Some(batch) = self.pipeline.confirm_first() else { return };
        self.has_saved |= batch.kind == BatchKind::Save;
        self.note_stored(&batch, environment.now);
        if batch.deletion.is_some() {
            self.has_deleted = true;
            self.calls = None;
            self.shut(out);
        }
        if batch.has_turn && self.is_open() {
            self.set_timer(&batch.changes, environment.now, out);
        }

        for event in batch.events {
            out.event(Event::Call(event));
        }
        for (caller, verdict) in batch.waiters {
            // The state of a deleted grain is that of its next activation.
            let is_gone = batch.deletion.is_some() && matches!(verdict, Verdict::Read(_));
            out.effect(Effect::Reply(caller, if is_gone { Verdict::Aborted } else { verdict }));
        }
        for (target, due) in batch.changes.wakes(appended) {
            if target == *self.grain && self.is_open() {
                self.wake(due, environment);
            } else {
                out.effect(Effect::WakeGrain(target, due));
            }
        }
    }

    fn note_stored(&mut self, batch: &Batch<Waiter<C, E>, S>, now: u64) {
        self.recovery.clear();
        if let Some(receipt) = batch.receipt {
            self.recovery.last_receipt = receipt.id;
        }
        if batch.has_turn && self.unsaved_since().is_none() {
            self.recovery.extend_burst(now);
        }
    }

    /// Sets the timer if these changes have scheduled a call that is due too soon for the sweeper.
    fn set_timer(&mut self, changes: &Changes, now: u64, out: &mut Out<C, S, E>) {
        let scheduled = changes.schedule.values().filter_map(|change| change.new.as_ref());
        if let Some(first) = scheduled.filter(|call| schedule::needs_timer(call, now)).map(|call| call.next).min()
            && let Some(delay) = schedule::timer_for(first, now)
            && self.calls.get_or_insert_default().schedule.set_timer()
        {
            out.effect(Effect::SetTimer(delay));
        }
    }

    /// Undoes the only turn of the first batch, whose statement the database has rejected.
    fn roll_back(
        &mut self,
        cause: Option<Box<Cause>>,
        outcome: TurnOutcome,
        error: &E,
        now: u64,
        out: &mut Out<C, S, E>,
    ) {
        let Some(Batch { waiters, base, .. }) = self.pipeline.take_first() else { return };
        self.snapshot = base;
        self.recovery.clear();
        self.version.revert();

        // No turn has run on top of this one. Treat it as if its method had returned this error.
        self.record(cause, outcome, None, now);
        self.answer_undone(waiters, error, out);
    }

    /// Answers the waiters of a turn whose snapshot was undone.
    fn answer_undone(&mut self, waiters: Vec<Waiter<C, E>>, error: &E, out: &mut Out<C, S, E>) {
        if let Some(calls) = &mut self.calls {
            // Calls that it has cancelled are still due.
            calls.schedule.abandon(&mut self.pipeline);
        }

        for (caller, verdict) in waiters {
            match verdict {
                Verdict::Read(_) => self.read_restored(caller, out),
                _ => self.reply_after_turns((caller, Verdict::Failed(error.clone())), out),
            }
        }
        self.reload(out);
    }

    /// Drops the first batch and answers its callers. After a save the grain can continue: its memory has not changed.
    fn reject_batch(&mut self, error: E, out: &mut Out<C, S, E>) {
        self.version.revert();
        let Some(batch) = self.pipeline.take_first() else { return };
        self.has_saved |= batch.kind == BatchKind::Save;
        self.note_dropped(&batch, out);
        for (caller, _) in batch.waiters {
            out.effect(Effect::Reply(caller, Verdict::Failed(error.clone())));
        }
    }

    pub(super) fn fail(&mut self, error: E, out: &mut Out<C, S, E>) {
        // An activation that has ended has moved its flush or its commit in doubt, or has reported its loss.
        let has_ended = self.recovery.stage == recovery::Stage::Ended;
        let may_move = |batch: &Batch<_, _>| batch.is_flush() || self.recovery.is_movable;
        let is_reported = |batch: &Batch<_, _>| !(batch.is_release() || has_ended && may_move(batch));
        if self.is_open() || self.pipeline.batches().next().is_some_and(is_reported) {
            out.event(Event::CommitFailed(error.clone()));
        }
        self.shut(out);
        self.reject_batch(error, out);
    }
}

impl<W, S> Batch<W, S> {
    /// The scan for the rows that the batch replaces. `None` once all are known.
    fn next_scan<C, E>(&self) -> Option<Effect<C, S, E>> {
        if let Some(ranges) = self.deletion.as_ref().and_then(|deletion| deletion.next_ranges()) {
            return Some(Effect::Scan(Scan::Commit, ranges, deletion::PAGE));
        }
        let unknown = self.changes.schedule.iter().filter(|(_, change)| change.stored == Stored::Unknown);
        let scheduled: Vec<_> = unknown.map(|(key, _)| keys::with_marker(key)).collect();
        if scheduled.is_empty() { None } else { Some(Effect::Scan(Scan::Commit, scheduled, 2)) }
    }

    /// Records the stored rows of the calls that the batch schedules or cancels.
    fn found_scheduled(&mut self, grain: &ClusterIdentity, rows: Rows) {
        let mut cancelled_runs = Vec::new();
        for entry in Entry::all(rows) {
            if entry.has_marker {
                self.changes.put(keys::marker(&entry.key), RowChange::Clear);
            }
            if let Some(change) = self.changes.schedule.get_mut(&entry.key) {
                let ends_series = change.ends_series(Some(&entry.call));
                if ends_series && let Some(single) = &change.new {
                    let method = single.method.clone();
                    self.events.push(CallEvent::SeriesReplaced { grain: grain.clone(), method });
                }
                if let Some(spared) = self.hook.and_then(|hook| hook.spare(&entry.call, change.new.as_ref())) {
                    change.keep(spared);
                    continue;
                }
                if ends_series {
                    cancelled_runs.push(keys::paired(&entry.key));
                }
                let was_unknown = change.stored == Stored::Unknown;
                change.stored = Stored::Read(Some(entry.call.next));
                change.replaced.extend(was_unknown.then_some(entry.call));
            }
        }
        for method in self.changes.schedule.values_mut().filter_map(displaced_job) {
            self.events.push(CallEvent::JobReplaced { grain: grain.clone(), method });
        }
        for change in self.changes.schedule.values_mut().filter(|change| change.stored == Stored::Unknown) {
            change.stored = Stored::Read(None);
            if let Some(call) = change.cancels.take() {
                self.events.push(CallEvent::CancelMissed { grain: grain.clone(), call });
            }
        }
        // The next scan reads their rows.
        for key in cancelled_runs {
            self.changes.cancel(key, None);
        }
    }
}

/// The method of a job that a change has replaced by one for another queue. A queue is no part of a job's id.
fn displaced_job(change: &mut ScheduleChange) -> Option<String> {
    let job = |call: &StoredCall| match Series::of(call) {
        Some(Series { call, .. }) => Some((call.job?.queue, call.method)),
        None => Some((call.job.as_ref()?.queue.clone(), call.method.clone())),
    };
    let replaced = take(&mut change.replaced);
    let (queue, _) = job(change.new.as_ref()?)?;
    replaced.iter().filter_map(job).find(|(other, _)| *other != queue).map(|(_, method)| method)
}
