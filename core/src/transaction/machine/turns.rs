//! The start and end of turns.

use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use core::mem::take;
use core::ops::Range;

use bytes::Bytes;

use super::{Calls, Machine, Out, Waiter};
use crate::transaction::batch::deletion::Deletion;
use crate::transaction::batch::idempotency::IdempotencyKey;
use crate::transaction::batch::key_filter::KeyFilter;
use crate::transaction::batch::pipeline::{Batch, BatchKind, Cause};
use crate::transaction::batch::turn::{Outgoing, Transaction};
use crate::transaction::changes::{Entry, Stored};
use crate::transaction::interface::{Effect, Scan};
use crate::transaction::outcome::{TurnOutcome, Verdict};
use crate::transaction::retry;
use crate::transaction::stored::commit::{NewData, RowChange};
use crate::transaction::stored::format::{Sequence, StoredCall};
use crate::transaction::stored::keys::{self, Table};
use crate::transaction::stored::subscription::{self, DeferredMessage, SUBSCRIBE, UNSUBSCRIBE};

impl<C, S: Clone, E: Clone> Machine<C, S, E> {
    pub(super) fn take_ticket(&mut self, now: u64, out: &mut Out<C, S, E>) {
        if !self.is_open() {
            return;
        }
        let may_commit = self.commit_failure().is_none();
        let Some(calls) = self.calls.as_deref_mut() else { return };
        let has_time = calls.slice.admits(now);
        let reader = if calls.is_inbox_next() { &mut calls.inbox.reader } else { &mut calls.schedule.reader };
        if !may_commit || !reader.has_next() || !has_time && !reader.is_marked() {
            calls.has_ticket = false;
            calls.slice.end();
            return;
        }

        let Some(entry) = reader.begin(&mut self.pipeline) else {
            out.effect(Effect::Pause);
            return;
        };
        out.effect(Effect::RunTurn(Box::new(entry.call.clone())));
        self.running = Some(Box::new(Cause::Durable(Box::new(entry))));
    }

    /// The durable call that the next ticket is for.
    #[must_use]
    pub fn next_call(&self) -> Option<&StoredCall> {
        let calls = self.calls.as_deref()?;
        if calls.is_inbox_next() { calls.inbox.reader.next() } else { calls.schedule.reader.next() }
    }

    /// Records that the driver has taken background work out of the mailbox, and will enqueue it again.
    pub fn defer_ticket(&mut self) {
        if let Some(calls) = &mut self.calls {
            calls.slice.end();
        }
    }

    /// The durable call of the running turn, if it has one.
    #[must_use]
    pub fn running_call(&self) -> Option<&StoredCall> {
        if let Some(Cause::Durable(entry)) = self.running.as_deref() { Some(&entry.call) } else { None }
    }

    /// Whether only the backend can tell if the key has an answer.
    pub(super) fn may_be_stored(&self, key: &IdempotencyKey) -> bool {
        let is_new =
            self.version.is_fenced() && self.lookups.as_ref().is_some_and(|lookups| lookups.filter.excludes(&key.row));
        !is_new && self.pipeline.row(&key.row).is_none()
    }

    pub(super) fn look_up(&mut self, keys: Vec<IdempotencyKey>, out: &mut Out<C, S, E>) {
        let (ranges, limit) = self.begin_lookup(keys, self.version.is_known());
        out.effect(Effect::Scan(Scan::Answers, ranges, limit));
    }

    /// Like [`Input::LookUp`](crate::transaction::Input::LookUp), for the calls that wait for the activation. Returns
    /// the ranges and the limit of a scan that must see the rows as of the first load, or later. Its result follows
    /// that of the load, and may be left out.
    #[doc(hidden)]
    pub fn look_up_with_load(&mut self, keys: Vec<IdempotencyKey>) -> (Vec<Range<Bytes>>, usize) {
        self.begin_lookup(keys, true)
    }

    /// Lets the filter of idempotency keys grow during a lookup. `reserve` receives the total number of bytes that it
    /// needs beyond a small minimum, which falls once it has been emptied, and returns whether it may have them.
    #[doc(hidden)]
    pub fn resize_key_filter(&mut self, reserve: impl FnOnce(usize) -> bool) {
        if let Some(lookups) = &mut self.lookups {
            lookups.filter.resize(reserve);
        }
    }

    /// Frees the filter and the results of lookups, when the activation has ended.
    #[doc(hidden)]
    pub fn free_key_filter(&mut self) {
        self.lookups = None;
    }

    /// A page of the filter is valid for as long as the version that was read before it, or with it.
    fn begin_lookup(&mut self, mut keys: Vec<IdempotencyKey>, has_version: bool) -> (Vec<Range<Bytes>>, usize) {
        keys.retain(|key| self.may_be_stored(key));
        let lookups = self.lookups.get_or_insert_default();
        let mut ranges = lookups.begin(keys);
        if !has_version {
            // After a failed first load, the filter would mistake the rows of this lookup for its page.
            lookups.filter = KeyFilter::default();
            return (ranges, 1);
        }

        let unstored = self.pipeline.batches().flat_map(|batch| batch.changes.rows.keys());
        let unstored = unstored.filter(|row| Table::Answers.has(row));
        let Some((page, size)) = lookups.filter.next_page(&self.grain, unstored) else { return (ranges, 1) };
        ranges.push(page);
        (ranges, size)
    }

    pub(super) fn begin_keyed(&mut self, key: IdempotencyKey, caller: C, out: &mut Out<C, S, E>) {
        if let Some(RowChange::Add(answer)) = self.pipeline.row(&key.row) {
            let verdict = key.verdict(answer.clone());
            self.reply_after_turns((caller, verdict), out);
            return;
        }

        let found = self.lookups.as_mut().and_then(|lookups| lookups.take(&key));
        let lacks_lookup = found.is_none() && self.may_be_stored(&key);
        if lacks_lookup || !self.is_open() {
            out.effect(Effect::Reply(caller, Verdict::Aborted));
            return;
        }

        match found.flatten() {
            None => {
                self.running = Some(Box::new(Cause::Keyed(key)));
                out.effect(Effect::RunKeyed(caller));
            }
            // A late commit may have added the answer. Later reads must not miss what the answer confirms.
            Some(answer) if self.version.is_known() => self.check(vec![(caller, key.verdict(answer))], out),
            Some(answer) => out.effect(Effect::Reply(caller, key.verdict(answer))),
        }
    }

    pub(super) fn save(&mut self, caller: C, state: NewData, entries: Vec<(Bytes, RowChange)>, out: &mut Out<C, S, E>) {
        if !self.is_open() {
            out.effect(Effect::Reply(caller, Verdict::Aborted));
            return;
        }
        let batch = self.pipeline.open(BatchKind::Save);
        batch.state = Some(state);
        for (key, change) in entries {
            batch.changes.put(key, change);
        }
        batch.waiters.push((caller, Verdict::Confirmed));
    }

    /// Whether this outcome is stored, for a turn that [commits](Self::turn_commits). A failure is stored only for a
    /// durable call.
    #[must_use]
    pub fn stores(&self, outcome: &TurnOutcome) -> bool {
        match outcome {
            TurnOutcome::Returned { .. } | TurnOutcome::Rejected(_) => true,
            TurnOutcome::Failed(_) => self.running_call().is_some(),
            TurnOutcome::Interrupted => false,
        }
    }

    pub(super) fn end_turn(
        &mut self,
        caller: C,
        outcome: TurnOutcome,
        transaction: Option<Box<Transaction<S>>>,
        now: u64,
        out: &mut Out<C, S, E>,
    ) {
        let mut cause = self.running.take();
        if let Some((cause, transaction)) = cause.as_deref_mut().zip(transaction.as_deref()) {
            match cause {
                Cause::Durable(entry) => entry.call.refusals.clone_from(&transaction.refusals),
                Cause::Keyed(key) => key.refusals.clone_from(&transaction.refusals),
            }
        }
        let has_saved = take(&mut self.has_saved);
        if self.is_suspended {
            self.record(cause, TurnOutcome::Interrupted, None, now);
            out.effect(Effect::Reply(caller, Verdict::Aborted));
            return;
        }
        let has_succeeded = matches!(outcome, TurnOutcome::Returned { .. });
        if self.is_open() && !has_succeeded && transaction.as_ref().is_some_and(|transaction| transaction.is_dirty) {
            self.reload(out);
        }

        let mut transaction = transaction.filter(|_| has_succeeded);
        let snapshot = transaction.as_mut().and_then(|transaction| transaction.snapshot.take());
        let row_cache = transaction.as_mut().and_then(|transaction| transaction.row_cache.take());
        let transaction = transaction.filter(|transaction| !transaction.is_empty());
        if cause.is_none() && transaction.is_none() {
            self.has_plain_turns |= has_succeeded;
            self.update_snapshot(snapshot);
            self.pipeline.keep_row_cache(row_cache);
            self.check_if_due(now, out);
            if has_saved {
                out.effect(Effect::Reply(caller, Verdict::Confirmed));
            } else {
                self.reply_after_turns((caller, Verdict::Confirmed), out);
            }
            return;
        }
        if !self.is_open() {
            self.has_diverged = true;
            out.effect(Effect::Reply(caller, Verdict::Aborted));
            return;
        }
        if let Some(verdict) = self.blocked_by_unsaved(&outcome, transaction.as_deref()) {
            self.record(cause, TurnOutcome::Interrupted, None, now);
            out.effect(Effect::Reply(caller, verdict));
            return;
        }

        self.record(cause, outcome, transaction, now);
        self.pipeline.keep_row_cache(row_cache);
        self.update_snapshot(snapshot);
        self.reply_after_turns((caller, Verdict::Confirmed), out);
    }

    /// Adds the outcome of a turn to the pipeline. Only a turn that has succeeded has a transaction.
    pub(super) fn record(
        &mut self,
        cause: Option<Box<Cause>>,
        outcome: TurnOutcome,
        transaction: Option<Box<Transaction<S>>>,
        now: u64,
    ) {
        let is_hook = transaction.as_ref().is_some_and(|transaction| transaction.hook.is_some());
        if is_hook && let Some(calls) = &mut self.calls {
            // No call may overtake those that the hook spares.
            calls.schedule.start_over(&mut self.pipeline);
        }
        let is_exclusive = transaction.as_ref().is_some_and(|transaction| transaction.is_exclusive())
            || is_hook
            || self.serves_from_memory() && !self.recovery.is_in_burst(now);
        let kind = if is_exclusive { BatchKind::Exclusive(None) } else { BatchKind::Shared };
        match cause.as_deref() {
            Some(Cause::Durable(entry)) if matches!(outcome, TurnOutcome::Interrupted) => {
                self.interrupt(entry);
                return;
            }
            Some(Cause::Durable(entry)) => self.record_call(entry, outcome, kind, now),
            Some(Cause::Keyed(key)) => {
                let Some(answer) = key.answer(outcome, now) else { return };
                let batch = self.pipeline.open(kind);
                // A stored answer would retain the name of the deleted grain.
                if !transaction.as_ref().is_some_and(|transaction| transaction.is_deletion()) {
                    for row in key.rows() {
                        batch.changes.put(row.clone(), RowChange::Add(answer.clone()));
                        self.lookups.get_or_insert_default().filter.insert(row);
                    }
                }
            }
            None if transaction.is_none() => return,
            None => {
                self.pipeline.open(kind);
            }
        }

        let Some(batch) = self.pipeline.last() else { return };
        if !batch.has_turn {
            batch.has_turn = true;
            batch.base.clone_from(&self.snapshot);
        }
        if is_exclusive {
            batch.kind = BatchKind::Exclusive(cause);
        }
        if let Some(transaction) = transaction {
            self.record_transaction(*transaction);
        }
    }

    /// Answers a caller when all turns that have ended are stored.
    pub(super) fn reply_after_turns(&mut self, (caller, verdict): Waiter<C, E>, out: &mut Out<C, S, E>) {
        match self.pipeline.last_turn() {
            // A duplicate may have found an answer that is in doubt.
            Some(_) if self.is_suspended => {
                out.effect(Effect::Reply(
                    caller,
                    self.commit_failure().cloned().map_or(Verdict::Aborted, Verdict::Failed),
                ));
            }
            Some(batch) => {
                batch.result.clone_from(&self.snapshot);
                batch.waiters.push((caller, verdict));
            }
            None => out.effect(Effect::Reply(caller, if self.has_diverged { Verdict::Aborted } else { verdict })),
        }
    }

    /// Leaves a durable call where it is. It is read again at the next wake.
    pub(super) fn interrupt(&mut self, entry: &Entry) {
        let Some(calls) = self.calls.as_deref_mut() else { return };
        if entry.is_scheduled() {
            calls.schedule.abandon(&mut self.pipeline);
        } else {
            calls.inbox.abandon(&mut self.pipeline);
            calls.inbox.has_more = false;
        }
    }

    fn record_call(&mut self, entry: &Entry, outcome: TurnOutcome, kind: BatchKind, now: u64) {
        let Batch { number, changes, events, .. } = self.pipeline.open(kind);
        match outcome {
            TurnOutcome::Rejected(rejection) => {
                events.push(retry::reject(changes, entry, alloc::format!("{rejection}"), now))
            }
            TurnOutcome::Failed(error) => {
                events.push(retry::fail(changes, entry, error, now, next(&mut self.sequence)))
            }
            TurnOutcome::Returned { .. } | TurnOutcome::Interrupted => {
                changes.finish(entry);
                if let Some(message) = DeferredMessage::of(&entry.call) {
                    changes.send(&subscription::resumption(entry.call.target(), &message, 0, now));
                }
            }
        }
        if let Some(calls) = &mut self.calls {
            let reader = if entry.is_scheduled() { &mut calls.schedule.reader } else { &mut calls.inbox.reader };
            reader.ended(*number);
        }
    }

    /// Adds a transaction to the last batch.
    fn record_transaction(&mut self, transaction: Transaction<S>) {
        let Transaction { state, mut rows, statements, mut calls, events, deletes, changes, hook, .. } = transaction;
        if deletes.is_some() {
            self.pipeline.row_cache.invalidate();
        } else {
            self.pipeline.row_cache.apply(&rows);
        }
        let Some(batch) = self.pipeline.last() else { return };
        batch.statements = statements;
        batch.hook = hook;
        batch.events.extend(events);
        if let Some(index_entries) = deletes {
            batch.state = Some(NewData::Cleared);
            let labels = calls.iter().filter_map(|call| match call {
                Outgoing::Cancel(label, _) => Some(*label),
                _ => None,
            });
            batch.deletion = Some(Box::new(Deletion::new(&self.grain, transaction.may_have_orphans, labels)));
            for change in batch.changes.schedule.values_mut() {
                // The successor of the call that deletes the grain.
                change.new = None;
            }
            // The job that deletes the grain has removed its own call. An answer revokes the call of a job.
            let jobs = keys::jobs(&self.grain, &[b"C"]);
            rows.retain(|key, change| key.starts_with(&jobs) && *change == RowChange::Clear || Table::Answers.has(key));
            rows.extend(index_entries.into_iter().map(|entry| (entry, RowChange::Clear)));
            calls.retain(|call| matches!(call, Outgoing::Send(call) if !call.is_for(&self.grain)));
        } else {
            batch.needs_record = (batch.needs_record || changes > 0) && state != Some(NewData::Cleared);
            batch.state = state.or(batch.state.take());
        }
        for (key, change) in rows {
            batch.changes.put(key, change);
        }
        if !calls.is_empty() {
            self.record_outgoing(calls);
        }
    }

    /// Adds the calls that a turn has sent, scheduled or cancelled to the last batch.
    pub(super) fn record_outgoing(&mut self, outgoing: Vec<Outgoing>) {
        let Some(Batch { changes, deletion, .. }) = self.pipeline.last() else { return };
        // Forgets what was read of the scheduled call with this id, and returns its key.
        let mut invalidate = |id: [u8; 16]| {
            let key = Table::Schedule.key(&self.grain, &[&id]);
            if let Some(calls) = &mut self.calls {
                calls.schedule.forget(&key);
            }
            key
        };
        for call in outgoing {
            match call {
                // The topic would keep the name of the deleted grain.
                Outgoing::Send(call) if deletion.is_some() && call.calls_topic(SUBSCRIBE) => {}
                Outgoing::Send(call) if deletion.is_none() && call.calls_topic(UNSUBSCRIBE) => {
                    // If only the topic removed it, a commit of this grain could conflict with that.
                    changes.cancel(invalidate(subscription::deferred_id(&call.target())), None);
                    changes.send(&call);
                }
                Outgoing::Send(call) => changes.send(&call),
                Outgoing::Defer(call) => {
                    changes.schedule(subscription::deferred_key(&call.target(), &self.grain), Stored::Unknown, call);
                }
                Outgoing::CancelDeferred(grain) => {
                    changes.cancel(subscription::deferred_key(&grain, &self.grain), None)
                }
                Outgoing::Schedule(id, call) => {
                    let time = if call.next == 0 { call.due } else { call.next };
                    let call = StoredCall { next: time, sequence: Some(next(&mut self.sequence)), ..call };
                    changes.schedule(invalidate(id), Stored::Unknown, call);
                }
                Outgoing::Cancel(id, what) => changes.cancel(invalidate(id), Some(what)),
                Outgoing::Unschedule(id) => changes.cancel(invalidate(id), None),
            }
        }
    }
}

impl Calls {
    fn is_inbox_next(&self) -> bool {
        self.inbox.reader.is_marked() || !self.schedule.reader.has_next() || self.awaited_time().is_some()
    }

    /// The due time of the next scheduled call, while it waits for the inbox. A retry or a job waits only behind
    /// such a call.
    pub(super) fn awaited_time(&self) -> Option<u64> {
        let call = self.schedule.reader.next().filter(|_| !self.schedule.reader.is_marked())?;
        let is_ordered = call.failures == 0 && call.runs_user_code();
        // An operator may have run it early.
        let due = call.due.min(call.next);
        (is_ordered && self.inbox.may_precede(due)).then_some(due)
    }

    pub(super) fn has_next(&self) -> bool {
        self.inbox.reader.has_next() || !self.is_inbox_next()
    }
}

const fn next(sequence: &mut Sequence) -> Sequence {
    sequence.number += 1;
    Sequence { number: sequence.number - 1, ..*sequence }
}
