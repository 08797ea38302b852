//! Snapshots, and the reads that run on them.
//!
//! A read waits for the commit of the last finished turn, instead of taking the last state that is known to be stored.
//! That commit may already be visible elsewhere, through its rows or its durable calls, and a read must not contradict
//! them.

use super::{Machine, Out};
use crate::transaction::batch::turn::Transaction;
use crate::transaction::interface::Effect;
use crate::transaction::outcome::Verdict;
use crate::transaction::snapshot::Snapshot;

impl<C, S, E: Clone> Machine<C, S, E> {
    /// Sets the first snapshot, after the grain has loaded its state and before its first turn.
    pub fn set_snapshot(&mut self, loaded: Snapshot) {
        self.snapshot = Some(loaded);
    }

    /// The state from which the next turn starts. It may not be stored yet.
    #[must_use]
    pub const fn snapshot(&self) -> Option<&Snapshot> {
        self.snapshot.as_ref()
    }

    /// The fast path of [`Input::Read`](crate::transaction::Input::Read): the snapshot, if a read can begin now and no
    /// input is needed.
    pub fn stored_snapshot(&self, now: impl FnOnce() -> u64) -> Option<&Snapshot> {
        let is_stored = || !self.pipeline.batches().any(|batch| batch.has_turn);
        self.snapshot.as_ref().filter(|_| self.is_open() && is_stored() && !self.version.needs_check(now))
    }

    /// Like [`end_plain_turn`](Self::end_plain_turn), for a successful turn that has changed only its snapshot.
    pub fn end_turn_in_memory(&mut self, transaction: &mut Transaction<S>, now: impl FnOnce() -> u64) -> bool {
        let is_done = transaction.snapshot.is_some() && transaction.is_empty() && self.end_plain_turn(now);
        if is_done {
            core::mem::swap(&mut self.snapshot, &mut transaction.snapshot);
        }
        is_done
    }

    pub(super) fn read(&mut self, caller: C, now: u64, out: &mut Out<C, S, E>) {
        let Some(snapshot) = self.snapshot.clone().filter(|_| self.is_open()) else {
            return out.effect(Effect::Reply(caller, Verdict::Aborted));
        };
        self.check_if_due(now, out);
        // The state of a deleted grain is that of its next activation.
        let is_deleted = self.pipeline.last_turn().is_some_and(|batch| batch.deletion.is_some());
        self.reply_after_turns((caller, if is_deleted { Verdict::Aborted } else { Verdict::Read(snapshot) }), out);
    }

    /// Takes the snapshot of a turn that has succeeded.
    pub(super) fn take_snapshot(&mut self, transaction: &mut Transaction<S>) {
        if let Some(snapshot) = transaction.snapshot.take() {
            self.undo = self.snapshot.replace(snapshot).filter(|_| transaction.is_exclusive());
        }
    }

    /// Undoes the last turn in the memory of the grain.
    pub(super) fn roll_back(&mut self, out: &mut Out<C, S, E>) {
        match self.undo.take() {
            Some(previous) => self.snapshot = Some(previous),
            None if self.snapshot.is_none() => out.effect(Effect::Reload),
            None => {}
        }
    }
}
