//! Snapshots, and the reads that run on them.
//!
//! A read waits for the commit of the last finished turn, instead of taking the last state that is known to be stored.
//! That commit may already be visible elsewhere, through its rows or its durable calls, and a read must not contradict
//! them.
//!
//! A turn with SQL or a deletion, and the removal of an attempt marker, share no commit, so more than two batches can
//! be pending. A read passes the turns of the later ones: it is answered before their commits are sent.
//!
//! If the awaited commit fails, the read is retried on the state that remains. While a commit is in doubt, a read may
//! miss a turn whose rows or durable calls are already visible.

use super::{Machine, Out};
use crate::transaction::batch::turn::Transaction;
use crate::transaction::interface::Effect;
use crate::transaction::outcome::Verdict;
use crate::transaction::snapshot::Snapshot;

/// The number of commits that a read may wait for.
const MAX_COMMITS: usize = 2;

impl<C, S: Clone, E: Clone> Machine<C, S, E> {
    /// Sets the first snapshot, after the grain has loaded its state and before its first turn. A successful turn
    /// without a transaction also sets its snapshot here, immediately before it ends.
    pub fn set_snapshot(&mut self, loaded: Snapshot) {
        if !self.is_suspended {
            self.snapshot = Some(loaded);
        }
    }

    /// Takes the snapshot when the activation has ended.
    pub const fn take_snapshot(&mut self) -> Option<Snapshot> {
        self.snapshot.take()
    }

    /// The state from which the next turn starts. It may not be stored yet.
    #[must_use]
    pub const fn snapshot(&self) -> Option<&Snapshot> {
        self.snapshot.as_ref()
    }

    /// The state if all pending commits are stored, including one in doubt. `None` if the grain may be deleted then.
    #[must_use]
    pub fn expected_snapshot(&self) -> Option<&Snapshot> {
        if self.is_broken() || self.pipeline.batches().any(|batch| batch.deletion.is_some()) {
            return None;
        }
        self.recovery.doubt().and_then(|doubt| doubt.result.as_ref()).or(self.snapshot.as_ref())
    }

    /// The fast path of [`Input::Read`](crate::transaction::Input::Read): the snapshot, if a read can begin now and no
    /// input is needed.
    pub fn stored_snapshot(&self, now: impl FnOnce() -> u64) -> Option<&Snapshot> {
        let is_stored = || !self.pipeline.has_turn();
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
        let Some(latest) = self.snapshot.as_ref().filter(|_| self.is_open()) else {
            out.effect(Effect::Reply(caller, Verdict::Aborted));
            return;
        };
        if self.is_suspended && self.recovery.doubt().is_some_and(|doubt| doubt.is_absent) {
            self.read_restored(caller, out);
            return;
        }
        let earlier = self.pipeline.batches().skip(MAX_COMMITS).find_map(|batch| batch.base.as_ref());
        let verdict = Verdict::Read(earlier.unwrap_or(latest).clone());
        self.check_if_due(now, out);
        match self.pipeline.last_change_within(MAX_COMMITS) {
            Some(batch) => batch.waiters.push((caller, verdict)),
            None => out.effect(Effect::Reply(caller, verdict)),
        }
    }

    /// Answers a read that has waited for a failed commit. All turns before that one are stored.
    pub(super) fn read_restored(&self, caller: C, out: &mut Out<C, S, E>) {
        let snapshot = self.snapshot.clone().filter(|_| !self.has_diverged);
        out.effect(Effect::Reply(caller, snapshot.map_or(Verdict::Aborted, Verdict::Read)));
    }

    /// Takes the snapshot of a turn that has succeeded, if it has set one.
    pub(super) fn update_snapshot(&mut self, snapshot: Option<Snapshot>) {
        if snapshot.is_some() {
            self.snapshot = snapshot;
        }
    }

    /// Undoes the last turn in the memory of a grain that keeps its own state.
    pub(super) fn reload(&self, out: &mut Out<C, S, E>) {
        if self.snapshot.is_none() {
            out.effect(Effect::Reload);
        }
    }
}
