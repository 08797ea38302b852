//! The thread that writes. Changes that wait share one transaction, in which each is made whole or not at all.

use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use gristmill_messages::ClusterIdentity;
use rusqlite::{Connection, Error};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{failed, file, own};
use crate::storage::{Reminder, Sql, StorageError};

/// Changes of one transaction, at most.
const TOGETHER: usize = 1_000;

/// SQLite appends changes to another file first. After a pause of this length they are moved, so that those who copy
/// the file, or put another one in its place, can hardly go wrong.
const IDLE: Duration = Duration::from_secs(1);

/// How long a statement of the user may take, as in PostgreSQL.
const STATEMENT: Duration = Duration::from_secs(2);

/// A part of a transaction. Returns None if a condition does not hold.
type Change = Box<dyn Fn(&Connection) -> rusqlite::Result<Option<Taken>> + Send>;

/// The reminders that a change has taken, if it does that.
pub(super) type Taken = Vec<(ClusterIdentity, Reminder)>;

type Outcome = Result<Taken, StorageError>;

pub(super) struct Waiting {
    pub(super) change: Change,
    /// Statements of the user, which follow the change.
    pub(super) sql: Vec<Sql>,
    /// How long it waits while another program has locked the file.
    pub(super) until: Instant,
    pub(super) caller: oneshot::Sender<Outcome>,
}

pub(super) struct Writer<'a> {
    pub(super) path: &'a Path,
    pub(super) connection: &'a Connection,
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
            let Err(error) = begun else { return self.finish(changes) };
            let (locked, now) = (file::is_locked(&error), Instant::now());
            let gives_up = |change: &mut Waiting| !locked || change.until <= now || change.caller.is_closed();
            for Waiting { caller, .. } in changes.extract_if(.., gives_up) {
                drop(caller.send(Err(self.unavailable(&error))));
            }
        }
    }

    /// Ends a transaction that has begun, and tells the callers.
    fn finish(&self, mut changes: Vec<Waiting>) {
        let mut outcomes = Vec::with_capacity(changes.len());
        let outcomes = match self.commit(&changes, &mut outcomes) {
            Ok(()) => outcomes,
            // A statement has undone the changes of others, too: it was interrupted, or has `ON CONFLICT ROLLBACK`.
            Err(error @ (StorageError::Constraint { .. } | StorageError::Statement(_)))
                if outcomes.len() < changes.len() =>
            {
                drop(changes.remove(outcomes.len()).caller.send(Err(error)));
                return self.write(changes, None);
            }
            // A deferred constraint: halves find the change that violates it.
            Err(StorageError::Constraint { .. }) if changes.len() > 1 => {
                let second = changes.split_off(changes.len() / 2);
                return [changes, second].into_iter().for_each(|half| self.write(half, None));
            }
            Err(error) => vec![Err(error); changes.len()],
        };
        for (Waiting { caller, .. }, outcome) in changes.into_iter().zip(outcomes) {
            // Fails if the grain no longer waits.
            drop(caller.send(outcome));
        }
    }

    fn commit(&self, changes: &[Waiting], outcomes: &mut Vec<Outcome>) -> Result<(), StorageError> {
        for change in changes {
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
