//! The changes of a transactional turn while it runs.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

use super::hook::{Hook, HookTurn};
use super::pipeline::MAX_BYTES;
use super::row_cache::RowCache;
use crate::transaction::atomic::{InvalidPart, Mode, PartOptions};
use crate::transaction::outcome::CallEvent;
use crate::transaction::snapshot::Snapshot;
use crate::transaction::stored::commit::{NewData, RowChange};
use crate::transaction::stored::format::StoredCall;
use crate::work::recurrence::Timetable;

/// The number of calls that a turn may send, schedule or cancel.
pub const MAX_CALLS: usize = 1_000;

/// The number of row changes and statements that a turn may make.
pub const MAX_CHANGES: usize = 10_000;

/// Collects what a turn changes. `S` is an SQL statement.
#[derive(Debug)]
pub struct Transaction<S> {
    pub(crate) state: Option<NewData>,
    pub(crate) snapshot: Option<Snapshot>,
    /// Rows of collections, and index entries.
    pub(crate) rows: BTreeMap<Bytes, RowChange>,
    /// `None` until the turn reads a collection.
    pub(crate) row_cache: Option<Box<RowCache>>,
    pub(crate) statements: Vec<S>,
    pub(crate) calls: Vec<Outgoing>,
    /// The timetables of the scheduled calls that recur, by call id, until these have become series.
    pub(crate) timetables: BTreeMap<Bytes, Timetable>,
    /// What happens to jobs if the turn commits.
    pub(crate) events: Vec<CallEvent>,
    /// The index entries of the stored state, if the turn deletes its grain.
    pub(crate) deletes: Option<Vec<Bytes>>,
    /// The deletion has to scan the `D` rows of the whole slot.
    pub(crate) may_have_orphans: bool,
    pub(crate) hook: Option<HookTurn>,
    pub(crate) part: Option<PartOptions>,
    /// For [`StoredCall::refusals`]. Unlike the rest, it counts if the turn fails.
    pub refusals: Vec<Bytes>,
    /// The memory of the grain may have changed.
    pub(crate) is_dirty: bool,
    /// The number of statements and changes of collections.
    pub(crate) changes: usize,
    bytes: usize,
    /// The [`StoredCall::job_depth`] of its calls.
    job_depth: u32,
}

/// An operation of a turn on a durable call.
#[derive(Debug, Clone)]
pub enum Outgoing {
    /// Appends it to the inbox of its target.
    Send(StoredCall),
    /// Schedules it under an id for its time `next` or else `due`, in place of an earlier call with that id.
    Schedule([u8; 16], StoredCall),
    /// Cancels the scheduled call with an id. The text names it in the report of a miss.
    Cancel([u8; 16], String),
    /// Like `Cancel`, but a miss is expected.
    Unschedule([u8; 16]),
    /// In a topic: writes a deferred message to the schedule of its subscriber, for its time `next`.
    Defer(StoredCall),
    /// In a topic: removes the deferred message of a subscriber, if there is one.
    CancelDeferred(ClusterIdentity),
}

/// A turn has exceeded a limit. It must fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Limit {
    /// Too many calls.
    #[error("a turn sends at most {MAX_CALLS} calls")]
    Calls,
    /// Too many rows and statements, or too many bytes.
    #[error("a turn has at most {MAX_CHANGES} rows and statements, and {MAX_BYTES} bytes; split it into several")]
    Changes,
}

impl<S> Default for Transaction<S> {
    fn default() -> Self {
        Self {
            state: None,
            snapshot: None,
            rows: BTreeMap::new(),
            row_cache: None,
            statements: Vec::new(),
            calls: Vec::new(),
            timetables: BTreeMap::new(),
            events: Vec::new(),
            deletes: None,
            may_have_orphans: false,
            hook: None,
            part: None,
            refusals: Vec::new(),
            is_dirty: false,
            changes: 0,
            bytes: 0,
            job_depth: 0,
        }
    }
}

impl<S> Transaction<S> {
    /// Records that the memory of the grain is about to change. If the turn then fails, the grain is reloaded.
    pub const fn touch(&mut self) {
        self.is_dirty = true;
    }

    /// Replaces the state, and changes its index entries.
    pub fn save(&mut self, state: NewData, entries: Vec<(Bytes, RowChange)>) {
        self.touch();
        self.state = Some(state);
        self.rows.extend(entries);
    }

    /// Sets the snapshot that later turns and reads see if this turn succeeds. On its own, it needs no commit.
    pub fn set_snapshot(&mut self, snapshot: Snapshot) {
        self.snapshot = Some(snapshot);
    }

    /// Changes a row of a collection.
    ///
    /// # Errors
    /// The turn has too many changes.
    pub fn change_row(&mut self, key: Bytes, change: RowChange) -> Result<(), Limit> {
        self.grow(key.len() + change.value_len())?;
        if matches!((&self.state, &change), (Some(NewData::Cleared), RowChange::Set(_))) {
            self.state = Some(NewData::WITHOUT_STATE);
        }
        if let Some(cache) = &mut self.row_cache {
            cache.apply(&key, &change);
        }
        self.rows.insert(key, change);
        Ok(())
    }

    /// Adds a statement of the given size.
    ///
    /// # Errors
    /// The turn has too many changes.
    pub fn execute(&mut self, statement: S, bytes: usize) -> Result<(), Limit> {
        self.grow(bytes)?;
        self.statements.push(statement);
        Ok(())
    }

    /// Adds a call, and returns its position for [`set_fallback`](Self::set_fallback).
    ///
    /// # Errors
    /// The turn has too many calls.
    pub fn push(&mut self, mut call: Outgoing) -> Result<usize, Limit> {
        if self.calls.len() >= MAX_CALLS {
            return Err(Limit::Calls);
        }
        if self.calls.is_empty() {
            // Most turns send one call, and room for four would be a large allocation.
            self.calls.reserve_exact(1);
        }
        if let Outgoing::Send(call) | Outgoing::Schedule(_, call) = &mut call {
            call.job_depth = self.job_depth;
        }
        self.calls.push(call);
        Ok(self.calls.len() - 1)
    }

    /// Records how many jobs have led to this turn. Call it before the turn sends anything.
    pub const fn set_job_depth(&mut self, depth: u32) {
        self.job_depth = depth;
    }

    /// Records that the turn is a hook, which spares the scheduled calls that are due. Call it after the hook's code.
    pub fn end_hook(&mut self, hook: Hook, now: u64) {
        let changes_schedule = self.calls.iter().any(|call| !matches!(call, Outgoing::Send(_)));
        self.hook = changes_schedule.then_some(HookTurn { hook, ended: now });
    }

    /// Makes the turn a part of an atomic call.
    pub const fn set_part(&mut self, part: PartOptions) {
        self.part = Some(part);
    }

    /// Checks what the method of a part has done.
    ///
    /// # Errors
    /// An atomic call cannot do that.
    pub fn check_part(&self) -> Result<(), InvalidPart> {
        let stores_nothing = self.part.is_some_and(|part| part.mode != Mode::Commit);
        if self.is_deletion() {
            Err(InvalidPart::Deletes)
        } else if stores_nothing && !self.is_read() {
            Err(InvalidPart::ChangesInRead)
        } else {
            Ok(())
        }
    }

    /// Sends another call if the one at this position is rejected.
    pub fn set_fallback(&mut self, position: usize, or: StoredCall) {
        if let Some(Outgoing::Send(call) | Outgoing::Schedule(_, call)) = self.calls.get_mut(position) {
            call.or = Some(Box::new(or));
        }
    }

    /// Deletes the grain at the end of the turn. Only the driver can compute the index entries of the stored state.
    pub fn delete_grain(&mut self, index_entries: Vec<Bytes>) {
        self.touch();
        self.deletes = Some(index_entries);
    }

    /// Makes the deletion also search for the grain's [orphans](crate::transaction::PossibleOrphans).
    pub const fn delete_orphans(&mut self) {
        self.may_have_orphans = true;
    }

    /// The rows that the turn has changed.
    #[must_use]
    pub const fn rows(&self) -> &BTreeMap<Bytes, RowChange> {
        &self.rows
    }

    /// The calls that the turn has sent, scheduled or cancelled.
    #[must_use]
    pub fn calls(&self) -> &[Outgoing] {
        &self.calls
    }

    /// Whether the turn deletes the grain.
    #[must_use]
    pub const fn is_deletion(&self) -> bool {
        self.deletes.is_some()
    }

    /// Whether the next turn has to wait for its commit, and the version of the record has to be known before it ends.
    #[must_use]
    pub fn is_exclusive(&self) -> bool {
        !self.statements.is_empty() || self.is_deletion() || !self.timetables.is_empty() || self.part.is_some()
    }

    /// Whether its method is a read. Each change of a struct grain sets a snapshot.
    pub(crate) const fn is_read(&self) -> bool {
        self.snapshot.is_none()
    }

    /// Whether the turn has nothing to commit.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.state.is_none() && self.rows.is_empty() && self.calls.is_empty() && !self.is_exclusive()
    }

    /// Checks that no change was rejected.
    ///
    /// # Errors
    /// The turn has too many changes.
    pub const fn check_changes(&self) -> Result<(), Limit> {
        if self.changes > MAX_CHANGES || self.bytes > MAX_BYTES { Err(Limit::Changes) } else { Ok(()) }
    }

    fn grow(&mut self, bytes: usize) -> Result<(), Limit> {
        // Fields of the grain may mirror the change.
        self.touch();
        self.changes += 1;
        self.bytes += bytes;
        self.check_changes()
    }
}
