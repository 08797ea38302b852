//! The thread that writes. Changes that wait share one transaction, in which each is made whole or not at all.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use gristmill_messages::ClusterIdentity;
use rusqlite::{Connection, Error};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{failed, file, own};
use crate::caller::priority::Priority;
use crate::error::StorageError;
use crate::reminder::Reminder;
use crate::sql::Sql;

/// Changes of one transaction, at most.
const TOGETHER: usize = 1_000;

/// SQLite appends changes to another file first. After a pause of this length they are moved, so that those who copy
/// the file, or put another one in its place, can hardly go wrong.
const IDLE: Duration = Duration::from_secs(1);

/// How long a statement of the user may take, as in PostgreSQL.
const STATEMENT: Duration = Duration::from_secs(2);

/// How long a transaction takes further statements for which no caller waits.
const BACKGROUND_SLICE: Duration = Duration::from_millis(50);

/// A part of a transaction. Returns None if a condition does not hold.
type Change = Box<dyn Fn(&Connection) -> rusqlite::Result<Option<Taken>> + Send>;

/// The reminders that a change has taken, if it does that.
pub(super) type Taken = Vec<(ClusterIdentity, Reminder)>;

type Outcome = Result<Taken, StorageError>;

pub(super) struct Waiting {
    pub(super) change: Change,
    /// Statements of the user, which follow the change.
    pub(super) sql: Vec<Sql>,
    /// Set if it has statements, which may be slow, and no caller waits for them.
    pub(super) background: Option<Arc<Priority>>,
    /// How long it waits while another program has locked the file.
    pub(super) until: Instant,
    pub(super) caller: oneshot::Sender<Outcome>,
}

pub(super) struct Writer<'a> {
    pub(super) path: &'a Path,
    pub(super) connection: &'a Connection,
}

impl Waiting {
    fn is_background(&self) -> bool {
        self.background.as_ref().is_some_and(|priority| !priority.is_raised())
    }
}

impl Writer<'_> {
    /// Makes changes until the last handle of the storage is dropped.
    pub(super) fn serve(&self, waiting: &Receiver<Waiting>) {
        loop {
            let first = match waiting.recv_timeout(IDLE) {
                Ok(first) => first,
                Err(RecvTimeoutError::Timeout) => {
                    // Fails while others use the file. Then the last of them does it.
                    drop(self.connection.execute_batch("PRAGMA wal_checkpoint(TRUNCATE)"));
                    let Ok(first) = waiting.recv() else { return };
                    first
                }
                Err(RecvTimeoutError::Disconnected) => return,
            };
            self.write(vec![first], Some(waiting));
        }
    }

    /// Makes these changes, and those that have come by the time that the file is free.
    fn write(&self, mut changes: Vec<Waiting>, more: Option<&Receiver<Waiting>>) {
        while !changes.is_empty() {
            let begun = self.connection.execute_batch("BEGIN IMMEDIATE");
            changes.extend(more.into_iter().flat_map(Receiver::try_iter).take(TOGETHER));
            let Err(error) = begun else {
                // Callers come first. The sort is stable.
                changes.sort_by_cached_key(Waiting::is_background);
                changes = self.finish(changes);
                continue;
            };
            let (locked, now) = (file::is_locked(&error), Instant::now());
            let gives_up = |change: &mut Waiting| !locked || change.until <= now || change.caller.is_closed();
            for Waiting { caller, .. } in changes.extract_if(.., gives_up) {
                drop(caller.send(Err(self.unavailable(&error))));
            }
        }
    }

    /// Ends a transaction that has begun, and tells the callers. Returns the changes that are left for the next one.
    fn finish(&self, mut changes: Vec<Waiting>) -> Vec<Waiting> {
        let (mut outcomes, mut left) = (Vec::with_capacity(changes.len()), Vec::new());
        let outcomes = match self.commit(&mut changes, &mut left, &mut outcomes) {
            Ok(()) => outcomes,
            // A statement has undone the changes of others, too: it was interrupted, or has `ON CONFLICT ROLLBACK`.
            Err(error @ (StorageError::Constraint { .. } | StorageError::Statement(_)))
                if outcomes.len() < changes.len() =>
            {
                drop(changes.remove(outcomes.len()).caller.send(Err(error)));
                return changes;
            }
            // A deferred constraint: halves find the change that violates it.
            Err(StorageError::Constraint { .. }) if changes.len() > 1 => {
                let second = changes.split_off(changes.len() / 2);
                [changes, second].into_iter().for_each(|half| self.write(half, None));
                return left;
            }
            Err(error) => vec![Err(error); changes.len()],
        };
        for (Waiting { caller, .. }, outcome) in changes.into_iter().zip(outcomes) {
            // Fails if the grain no longer waits.
            drop(caller.send(outcome));
        }
        left
    }

    fn commit(
        &self,
        changes: &mut Vec<Waiting>,
        left: &mut Vec<Waiting>,
        outcomes: &mut Vec<Outcome>,
    ) -> Result<(), StorageError> {
        let mut slice = None;
        while let Some(change) = changes.get(outcomes.len()) {
            if change.is_background() && slice.get_or_insert_with(Instant::now).elapsed() > BACKGROUND_SLICE {
                *left = changes.split_off(outcomes.len());
                break;
            }
            match self.whole(change) {
                // Some errors, such as a full disk, undo the whole transaction.
                Err(error) if self.connection.is_autocommit() => return Err(error),
                outcome => outcomes.push(outcome),
            }
        }
        let Err(error) = self.connection.execute_batch("COMMIT") else { return Ok(()) };
        if !self.connection.is_autocommit() {
            drop(self.connection.execute_batch("ROLLBACK"));
        }
        let violated = own::refusal(&error).filter(|refusal| matches!(refusal, StorageError::Constraint { .. }));
        Err(violated.unwrap_or_else(|| failed(file::told(self.path, &error))))
    }

    /// Makes a change, or none of it.
    fn whole(&self, waiting: &Waiting) -> Outcome {
        let run = |text| {
            let done = self.connection.prepare_cached(text).and_then(|mut statement| statement.execute([]));
            done.map_err(|error| self.unavailable(&error))
        };
        run("SAVEPOINT change")?;
        let outcome = self.make(waiting);
        if !self.connection.is_autocommit() {
            if outcome.is_err() {
                run("ROLLBACK TO change")?;
            }
            run("RELEASE change")?;
        }
        outcome
    }

    fn make(&self, Waiting { change, sql, .. }: &Waiting) -> Outcome {
        let taken = change(self.connection).map_err(|error| self.unavailable(&error))?;
        let taken = taken.ok_or(StorageError::StaleWriter)?;
        for sql in sql {
            let refusal = |error| own::refusal(&error).unwrap_or_else(|| self.unavailable(&error));
            own::run(self.connection, sql, STATEMENT).map_err(refusal)?;
        }
        Ok(taken)
    }

    fn unavailable(&self, error: &Error) -> StorageError {
        StorageError::Unavailable(file::told(self.path, error))
    }
}
