//! Does with a cell's mailbox and task what the [phase](Phase) of its activation requires.

use std::sync::MutexGuard;

use gristmill_core::placement::deactivation::{Cause, Ending, Phase, Start};
use gristmill_core::request::{Failure, NotDeliveredReason};

use super::mailbox::WorkBatch;
use super::{Cell, CellState};
use crate::call::{Envelope, Reserved};
use crate::runtime::sync::lock;
use crate::telemetry::observer;

impl Cell {
    #[inline]
    pub(in crate::grain) fn has_reached(&self, phase: Phase) -> bool {
        self.ending.has_reached(phase)
    }

    #[inline]
    pub(super) fn is_closed(&self) -> bool {
        self.has_reached(Phase::Closed)
    }

    #[inline]
    pub(super) fn may_begin_turn(&self) -> bool {
        !self.has_reached(Phase::LastTurn)
    }

    /// Only records a cause. That is enough for one that closes the mailbox, and when the task is exiting.
    pub(super) fn apply(&self, _locked: &mut CellState, cause: Cause, start: Start) {
        self.ending.update(|ending| ending.end(cause, start));
    }

    pub(super) fn end_with(&self, cause: Cause, start: Start) {
        match cause.rule().phase {
            // The caller may hold the lock of the pipeline, which comes after `inner`.
            Phase::Serving if start == Start::Deferred => self.ending.update(|ending| ending.end(cause, start)),
            Phase::Serving | Phase::Closed | Phase::Draining => self.apply(&mut self.lock(), cause, start),
            Phase::LastTurn => self.return_batch(cause, start),
            Phase::Aborted => self.cancel_task(cause, start),
        }
        if start == Start::Deferred {
            return;
        }

        let is_listed = self.context.is_listed();
        self.wake(self.lock());
        self.expedite_commits();
        if !is_listed {
            // Nothing has run, so the callers can retry, here or on another member.
            self.fail_queue(&Failure::NotDelivered(NotDeliveredReason::Stopping, String::new()));
        }
    }

    /// The task checks the phase only when it refills its batch.
    fn return_batch(&self, cause: Cause, start: Start) {
        let mut work = lock(&self.work);
        let mut inner = self.lock();
        self.apply(&mut inner, cause, start);
        while let Some(envelope) = work.as_mut().and_then(|work| work.queue.pop_back()) {
            inner.mailbox.push_front(envelope);
        }
    }

    fn cancel_task(&self, cause: Cause, start: Start) {
        self.context.interrupt_streams();
        let work = lock(&self.work);
        let mut inner = self.lock();
        let was_stopped = self.has_reached(Phase::Aborted);
        self.apply(&mut inner, cause, start);
        self.close(work, inner);

        let mut inner = self.lock();
        if inner.cold.is_none() {
            // Wake the task even if it is in the middle of a turn.
            inner.parked = true;
            self.wake(inner);
        } else if self.context.is_listed() && !was_stopped {
            // A cold grain has no task that would report its end.
            observer::aborted(&self.context.identity);
        }
    }

    /// Stops accepting messages, and fails all waiting calls.
    pub(super) fn close(&self, mut slot: MutexGuard<'_, Option<Box<WorkBatch>>>, mut inner: MutexGuard<'_, CellState>) {
        self.ending.update(Ending::close);
        let mut work = slot.take();
        let taken = work.as_mut().map(|work| std::mem::take(&mut work.queue)).unwrap_or_default();
        let waiting = work.as_mut().and_then(|work| work.waiting.take()).map(|message| *message);
        let mailbox = std::mem::take(&mut inner.mailbox);
        let calls = self.give_back(waiting.into_iter().chain(taken).chain(mailbox));
        drop(inner);
        drop(slot);

        // Dropping these notifies their callers.
        drop(work);
        drop(calls);
    }

    pub(super) fn fail_queue(&self, failure: &Failure) {
        let mut inner = self.lock();
        let mailbox = std::mem::take(&mut inner.mailbox);
        let calls = self.give_back(mailbox.into_iter());
        drop(inner);

        for mut envelope in calls {
            envelope.reply.take().fail(failure.clone());
        }
    }

    /// Hands the one-way messages over to the next activation, and returns the calls, which the caller must fail.
    /// Called under the lock, so that messages that are rejected later are queued behind them.
    fn give_back(&self, queue: impl Iterator<Item = Envelope>) -> Vec<Envelope> {
        // A part of an atomic call has no caller after it was cancelled, and must not run.
        let is_needed = |it: &Envelope| !(it.is_hint() || it.is(Reserved::Atomic) && it.is_one_way());
        let (one_way, calls): (Vec<_>, _) = queue.filter(is_needed).partition(Envelope::is_one_way);
        self.context.cluster.original_node().backlog.give_back(&self.context.identity, one_way);
        calls
    }
}
