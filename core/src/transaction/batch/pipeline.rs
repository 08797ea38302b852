//! Group commit: the ordered changes of an activation that are not known to be stored.
//!
//! One commit is in flight at a time. Turns that end meanwhile form the next batch, so that a busy grain waits neither
//! for the disk nor for the network.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem::take;

use bytes::Bytes;

use super::deletion::Deletion;
use super::hook::HookTurn;
use super::idempotency::IdempotencyKey;
use super::row_cache::{CacheSlot, RowCache};
use crate::transaction::atomic::PartOptions;
use crate::transaction::changes::{Changes, Entry};
use crate::transaction::outcome::CallEvent;
use crate::transaction::recovery::Receipt;
use crate::transaction::snapshot::Snapshot;
use crate::transaction::stored::commit::{NewData, RowChange};

/// The number of turns that may wait for a commit.
pub const MAX_TURNS: usize = 10_000;

/// The size of a batch at which the next turn waits. The turn that fills the batch may exceed it.
pub const MAX_BYTES: usize = 16 * 1024 * 1024;

/// The same limit for the number of row changes, which determines how long a commit of small rows takes.
pub const MAX_ROWS: usize = 10_000;

/// `W` waits for a batch, and `S` is an SQL statement.
#[derive(Debug)]
pub(crate) struct Pipeline<W, S> {
    batches: VecDeque<Batch<W, S>>,
    pub(crate) phase: BatchPhase,
    /// The number of the last batch that was opened.
    opened: u64,
    /// The number of the last batch that was stored.
    stored: u64,
    pub(crate) row_cache: CacheSlot,
}

/// The phase of the first batch. Phases occur in this order, and some may be skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum BatchPhase {
    /// Nothing is in flight.
    Idle,
    /// The batch still accepts turns.
    Collecting,
    /// Rows that it replaces are being read.
    Preparing,
    Committing,
}

#[derive(Debug)]
pub(crate) struct Batch<W, S> {
    pub(crate) number: u64,
    pub(crate) kind: BatchKind,
    pub(crate) state: Option<NewData>,
    pub(crate) changes: Changes,
    pub(crate) statements: Vec<S>,
    /// The grain needs a record even if it has saved no state.
    pub(crate) needs_record: bool,
    pub(crate) deletion: Option<Box<Deletion>>,
    /// Such a turn shares its batch with no other.
    pub(crate) hook: Option<HookTurn>,
    /// The same holds for a part of an atomic call.
    pub(crate) part: Option<PartOptions>,
    /// That part changes nothing that a read could see.
    pub(crate) is_condition: bool,
    /// The batch has changes on which the replies of later turns depend.
    pub(crate) has_turn: bool,
    /// The snapshot from which its first turn started.
    pub(crate) base: Option<Snapshot>,
    /// The snapshot that the turn of its last waiter has left.
    pub(crate) result: Option<Snapshot>,
    pub(crate) receipt: Option<Receipt>,
    pub(crate) waiters: Vec<W>,
    /// Emitted once the batch is stored.
    pub(crate) events: Vec<CallEvent>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum BatchKind {
    /// Any number of turns, and changes that belong to no turn.
    Shared,
    /// One turn and its cause, which can be undone without failing other turns. It has SQL or a deletion, it is a
    /// part of an atomic call, or its grain serves from memory.
    Exclusive(Option<Box<Cause>>),
    /// A save outside of a transaction. The activation survives its failure, unless it is stale.
    Save,
    /// Removes an attempt marker after a failure, or during deactivation. It does not depend on the state.
    Release,
    /// The changes that were written behind since this time. No reply waits for it.
    Flush { since: u64 },
}

/// The cause of a turn, other than an ordinary call.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Durable(Box<Entry>),
    Keyed(IdempotencyKey),
}

impl<W, S> Pipeline<W, S> {
    pub(crate) const fn new() -> Self {
        Self { batches: VecDeque::new(), phase: BatchPhase::Idle, opened: 0, stored: 0, row_cache: CacheSlot::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Whether no batch has ever been opened.
    pub(crate) const fn is_unused(&self) -> bool {
        self.opened == 0
    }

    /// Whether the pipeline is full, so that the grain has to wait (backpressure).
    pub(crate) fn is_full(&self) -> bool {
        let turns: usize = self.batches.iter().map(|batch| batch.waiters.len()).sum();
        let is_large = |last: &Batch<W, S>| last.changes.bytes >= MAX_BYTES || last.changes.len() >= MAX_ROWS;
        turns >= MAX_TURNS || self.batches.back().is_some_and(is_large)
    }

    /// Whether the batch with this number is stored.
    pub(crate) const fn is_stored(&self, number: u64) -> bool {
        number <= self.stored
    }

    /// The batch that takes the next changes.
    pub(crate) fn open(&mut self, kind: BatchKind) -> &mut Batch<W, S> {
        let is_sealed = self.batches.len() == 1 && self.phase > BatchPhase::Collecting;
        let shares = |last: &mut Batch<W, S>| kind == BatchKind::Shared && last.kind == BatchKind::Shared && !is_sealed;
        let batch = self.batches.pop_back_if(shares).unwrap_or_else(|| {
            self.opened += 1;
            Batch::new(self.opened, kind)
        });
        if self.batches.capacity() == 0 {
            self.batches.reserve_exact(1);
        }
        self.batches.push_back_mut(batch)
    }

    pub(crate) fn first(&mut self) -> Option<&mut Batch<W, S>> {
        self.batches.front_mut()
    }

    pub(crate) fn last(&mut self) -> Option<&mut Batch<W, S>> {
        self.batches.back_mut()
    }

    /// Takes the first batch, whose commit is stored.
    pub(crate) fn confirm_first(&mut self) -> Option<Batch<W, S>> {
        if let Some(batch) = self.batches.front() {
            self.stored = batch.number;
        }
        self.pop_first()
    }

    /// Takes the first batch, whose commit has ended or will not be sent.
    pub(crate) fn take_first(&mut self) -> Option<Batch<W, S>> {
        self.row_cache.invalidate();
        self.pop_first()
    }

    /// Takes batches whose commits have ended or will not be sent. Their numbers pass to the last remaining one, so
    /// that no reader waits for them forever.
    pub(crate) fn remove(&mut self, is_removed: impl Fn(&Batch<W, S>) -> bool) -> VecDeque<Batch<W, S>> {
        self.row_cache.invalidate();
        if self.batches.front().is_some_and(&is_removed) {
            self.phase = BatchPhase::Idle;
        }
        let (removed, remaining) = take(&mut self.batches).into_iter().partition(is_removed);
        self.batches = remaining;
        match self.batches.back_mut() {
            Some(last) => last.number = self.opened,
            None => self.stored = self.opened,
        }
        removed
    }

    /// Whether a turn waits for its commit.
    pub(crate) fn has_turn(&self) -> bool {
        self.batches.iter().any(|batch| batch.has_turn)
    }

    /// The batch that a turn without changes has to wait for.
    pub(crate) fn last_turn(&mut self) -> Option<&mut Batch<W, S>> {
        self.batches.iter_mut().rfind(|batch| batch.has_turn)
    }

    /// The batch that a read has to wait for, among the first `count`.
    pub(crate) fn last_change_within(&mut self, count: usize) -> Option<&mut Batch<W, S>> {
        self.batches.iter_mut().take(count).rfind(|batch| batch.has_turn && !batch.is_condition)
    }

    /// The latest change of a row.
    pub(crate) fn row(&self, key: &Bytes) -> Option<&RowChange> {
        self.batches.iter().rev().find_map(|batch| batch.changes.rows.get(key))
    }

    /// The batches, oldest first.
    pub(crate) fn batches(&self) -> impl Iterator<Item = &Batch<W, S>> {
        self.batches.iter()
    }

    pub(crate) fn waiters(&mut self) -> impl Iterator<Item = &mut W> {
        self.batches.iter_mut().flat_map(|batch| &mut batch.waiters)
    }

    /// Keeps the cache of a turn that has succeeded for the next one, if that has to wait for a commit.
    pub(crate) fn keep_row_cache(&mut self, cache: Option<Box<RowCache>>) {
        if let Some(cache) = cache
            && self.last_turn().is_some()
        {
            self.row_cache.keep(cache);
        }
    }

    pub(crate) fn check_invariants(&self) {
        assert_eq!(self.phase == BatchPhase::Idle, self.is_empty(), "the first batch is not in progress");
        let numbers = [self.stored].into_iter().chain(self.batches().map(|batch| batch.number));
        assert!(numbers.chain([self.opened + 1]).is_sorted_by(|one, next| one < next), "batches are out of order");
        let mut from_first_turn = self.batches().skip_while(|batch| !batch.has_turn);
        assert!(!from_first_turn.any(Batch::is_flush), "a flush depends on a turn that may be undone");
    }

    fn pop_first(&mut self) -> Option<Batch<W, S>> {
        self.phase = BatchPhase::Idle;
        let batch = self.batches.pop_front()?;
        if self.batches.is_empty() {
            // Most grains are idle most of the time.
            self.batches = VecDeque::new();
        }
        if self.last_turn().is_none() {
            self.row_cache.release();
        }
        Some(batch)
    }
}

impl<W, S> Batch<W, S> {
    pub(crate) const fn is_exclusive(&self) -> bool {
        matches!(self.kind, BatchKind::Exclusive(_))
    }

    pub(crate) const fn is_flush(&self) -> bool {
        matches!(self.kind, BatchKind::Flush { .. })
    }

    pub(crate) const fn is_release(&self) -> bool {
        matches!(self.kind, BatchKind::Release)
    }

    fn new(number: u64, kind: BatchKind) -> Self {
        Self {
            number,
            kind,
            state: None,
            changes: Changes::default(),
            statements: Vec::new(),
            needs_record: false,
            deletion: None,
            hook: None,
            part: None,
            is_condition: false,
            has_turn: false,
            base: None,
            result: None,
            receipt: None,
            waiters: Vec::new(),
            events: Vec::new(),
        }
    }
}
