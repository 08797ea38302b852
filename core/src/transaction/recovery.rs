//! Recovery: how a grain with a [`Snapshot`] outlives a failed commit, and with it all that it has only in memory.
//!
//! A commit that is not stored is *undone*, together with the turns that have run on top of it.
//!
//! A commit with an unknown outcome is *in doubt*, and no turn begins until it is resolved. For that, the activation
//! sends a *fence*, which is a small commit that excludes the one in doubt. If the fence is stored, the turns are
//! undone. If it fails, a read shows whether either has been applied.
//!
//! A fence replaces the version of the grain's record. A memory grain has none, so each of its commits adds a
//! *receipt*, and the fence adds the same row. A receipt is stored like the answer to an idempotency key. The next
//! commit removes it, and the last one expires.
//!
//! The part of an atomic call also adds a receipt if its grain has no record yet. A record could not fence it: after a
//! deletion, the late commit would find none, as it expects. That receipt does not belong to the grain, so it outlives
//! a deletion, and retains no name.
//!
//! Flushes and the commit of `on_deactivate` are retried instead of undone, because nothing would repeat them.
//!
//! While a commit is in doubt, changes wait within their deadlines. Reads wait only until the backend answers a read.
//! An undone turn does not stop its grain, even if it has asked for that.
//!
//! The activation still ends if another one has written the record, or if no fence can resolve the commit. No fence can
//! resolve a deletion, or the commit of a stored grain that has no record yet. The exception is a commit that creates
//! the record of a write-behind grain.

pub mod moved;

use alloc::boxed::Box;
use alloc::format;
use core::time::Duration;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message as _;

use super::snapshot::Snapshot;
use super::stored::commit::{RowChange, Write};
use super::stored::format::{StoredAnswer, encoded};
use super::stored::keys::{self, Table};
use crate::backoff::Backoff;
use crate::wall_time;
use crate::work::retry::jitter;

/// What the key of a receipt has in place of a method. That of a part also has it in place of a kind.
pub const RECEIPT: &str = "gristmill/receipt";

/// A receipt outlasts the retention of answers by this time, which bounds how long it can be resolved.
pub const RECEIPT_LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);

/// The bounds of the backoff after a failed attempt. Turns fail or wait meanwhile, so it is short.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

/// A commit that follows a successful one within this time is pipelined.
const BURST_GAP: Duration = Duration::from_millis(250);

/// Where a grain keeps its state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// In its record.
    Stored,
    /// Only in memory.
    Memory,
    /// Only in memory, on each member. Such a grain collects batches, so no turn runs on top of a commit.
    Local,
}

/// An input to the machine of an activation that recovers.
#[derive(Debug)]
pub enum Input {
    /// The commit of [`Effect::Fence`] is stored.
    Fenced,
    /// That commit has failed, or has an unknown outcome.
    FenceFailed,
    /// The timer of [`Effect::Backoff`] has fired.
    Retry,
    /// The activation has reached this stage.
    Advance(Stage),
}

/// An action for the driver to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect<S> {
    /// Like [`Effect::Commit`](super::Effect::Commit), once the member holds its lease. Without the lease, a newer
    /// activation may have loaded the state, and would lose its own changes to this commit.
    Commit(Box<Write<S>>),
    /// The same for a fence.
    Fence(Box<Write<S>>),
    /// Delivers [`Input::Retry`] after this delay.
    Backoff(Duration),
    /// Completes the turns that were in doubt.
    Complete(Resolution),
}

/// What has become of a commit in doubt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resolution {
    /// It is stored.
    Stored,
    /// It will never be stored.
    Undone,
}

/// An event for operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event<E> {
    /// A commit was not stored, and its turns are undone.
    Undone(E),
    /// A commit is in doubt.
    InDoubt(E),
    /// A commit has failed for the first time, and is retried.
    Retried(E),
}

/// How far an activation is from its end. Transitions only go down this list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// Failed commits are undone, and those in doubt are resolved.
    Serving,
    /// It is ending with nothing to save, so a commit in doubt is left to its successor, unless it is movable.
    Leaving,
    /// It runs `on_deactivate`, whose commit is retried.
    Saving,
    /// It has ended, and sends nothing again.
    Ended,
}

/// What an activation knows about its recent commits.
#[derive(Debug)]
pub(crate) struct Recovery<E> {
    /// `None` if the grain has no snapshot, so that a failed commit ends its activation.
    pub(crate) durability: Option<Durability>,
    /// The grain passes its memory to its successor.
    pub(crate) is_movable: bool,
    pub(crate) stage: Stage,
    /// The time of the last commit of the current burst, or 0.
    last_commit: u64,
    /// The receipt of the last stored commit that had one, or 0.
    pub(crate) last_receipt: u64,
    failure: Option<Box<Failure<E>>>,
}

/// The failure of the first batch, which stays in the pipeline.
#[derive(Debug)]
struct Failure<E> {
    error: E,
    attempts: u32,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    Retrying,
    InDoubt(Doubt),
}

#[derive(Debug)]
pub(crate) struct Doubt {
    /// A read has found that the commit is not applied, so reads may run on the state before it.
    pub(crate) is_absent: bool,
    /// The state if it turns out to be stored.
    pub(crate) result: Option<Snapshot>,
}

/// The row that shows whether a commit was applied.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Receipt {
    pub(crate) id: u64,
    /// No member removes it before this time.
    pub(crate) valid_until: u64,
}

/// What a read has found after a failed fence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Applied {
    Commit,
    Fence,
    Neither,
    /// The commit of another activation.
    Other,
}

impl<E> Recovery<E> {
    pub(crate) const fn new() -> Self {
        Self {
            durability: None,
            is_movable: false,
            stage: Stage::Serving,
            last_commit: 0,
            last_receipt: 0,
            failure: None,
        }
    }

    pub(crate) const fn is_in_memory(&self) -> bool {
        matches!(self.durability, Some(Durability::Memory | Durability::Local))
    }

    /// The key of a receipt's row. It is always in the grain's slot, so that a commit needs no further shard.
    pub(crate) fn receipt_key(&self, grain: &ClusterIdentity, id: u64) -> Bytes {
        let id = format!("{id:016x}");
        if self.is_in_memory() {
            return Table::Answers.key(grain, &[RECEIPT.as_bytes(), &[0], id.as_bytes()]);
        }
        let owner = ClusterIdentity::new(RECEIPT, id);
        Table::Answers.key_in(keys::slot(grain), &owner, &[RECEIPT.as_bytes(), &[0]])
    }

    /// Whether the activation is ending, and its successor may need its exact state.
    pub(crate) const fn needs_exact_state(&self) -> bool {
        self.is_movable && matches!(self.stage, Stage::Leaving)
    }

    /// The latest error of a commit that is being retried, or is in doubt.
    pub(crate) fn error(&self) -> Option<&E> {
        Some(&self.failure.as_ref()?.error)
    }

    pub(crate) fn doubt(&self) -> Option<&Doubt> {
        if let Phase::InDoubt(doubt) = &self.failure.as_ref()?.phase { Some(doubt) } else { None }
    }

    /// Records a failed attempt of a commit that is retried. Returns `true` if it was the first.
    pub(crate) fn begin_retry(&mut self, error: E) -> bool {
        self.fail(error, Phase::Retrying)
    }

    pub(crate) fn begin_doubt(&mut self, error: E, result: Option<Snapshot>) {
        self.fail(error, Phase::InDoubt(Doubt { is_absent: false, result }));
    }

    /// See [`Doubt::is_absent`].
    pub(crate) fn found_absent(&mut self) {
        if let Some(Failure { phase: Phase::InDoubt(doubt), .. }) = self.failure.as_deref_mut() {
            doubt.is_absent = true;
        }
    }

    /// The first batch has left the pipeline.
    pub(crate) fn clear(&mut self) {
        self.failure = None;
    }

    /// The delay before the next attempt.
    pub(crate) fn backoff(&mut self, random: u64) -> Duration {
        let Some(failure) = &mut self.failure else { return BACKOFF.delay(0) };
        failure.attempts = failure.attempts.saturating_add(1);
        backoff(failure.attempts, random)
    }

    /// Whether commits follow each other so closely that the next turn should not wait for this one.
    pub(crate) fn is_in_burst(&self, now: u64) -> bool {
        self.durability != Some(Durability::Local) && now.abs_diff(self.last_commit) <= wall_time::millis(BURST_GAP)
    }

    pub(crate) const fn extend_burst(&mut self, now: u64) {
        self.last_commit = now;
    }

    pub(crate) const fn end_burst(&mut self) {
        self.last_commit = 0;
    }

    fn fail(&mut self, error: E, phase: Phase) -> bool {
        let attempts = self.failure.as_ref().map_or(0, |failure| failure.attempts);
        self.failure.replace(Box::new(Failure { error, attempts, phase })).is_none()
    }
}

impl Receipt {
    /// What the commit adds.
    pub(crate) fn of_commit(self) -> RowChange {
        self.with_error("")
    }

    /// What its fence adds.
    pub(crate) fn of_fence(self) -> RowChange {
        self.with_error("ABORTED")
    }

    /// Interprets the stored row, if there is one.
    pub(crate) fn applied(row: Option<Bytes>) -> Applied {
        match row.map(StoredAnswer::decode) {
            None => Applied::Neither,
            Some(Ok(answer)) if answer.error.is_empty() => Applied::Commit,
            Some(Ok(_)) => Applied::Fence,
            Some(Err(_)) => Applied::Other,
        }
    }

    fn with_error(self, error: &str) -> RowChange {
        let answer = StoredAnswer { answered: self.valid_until, error: error.into(), ..StoredAnswer::default() };
        RowChange::Add(encoded(&answer))
    }
}

/// The delay after this many failed attempts of a commit.
#[must_use]
pub fn backoff(attempts: u32, random: u64) -> Duration {
    let half = BACKOFF.delay(attempts) / 2;
    half + jitter(&random.to_be_bytes(), attempts, half)
}
