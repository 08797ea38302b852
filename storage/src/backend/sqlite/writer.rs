//! The writer thread. Pending writes share one transaction (group commit).
//!
//! A savepoint makes a write atomic, but copies every page that it changes. A write without application statements
//! rarely fails after its first change, so it runs without one. If it does fail, the transaction is repeated.

use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use gristmill_core::transaction::Appended;
use gristmill_messages::ClusterIdentity;
use rusqlite::{Connection, Error};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::wal::WalLimiter;
use super::{failed, file, user_sql};
use crate::error::StorageError;
use crate::reminder::Reminder;
use crate::sql::Sql;

/// The maximum number of queued writes that are added to a transaction at once.
const MAX_BATCH: usize = 1_000;

/// The idle time after which the write-ahead log is checkpointed. This makes it less dangerous to copy or replace the
/// main file without its log.
const CHECKPOINT_DELAY: Duration = Duration::from_secs(1);

/// The timeout of an application statement, the same as with PostgreSQL.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a transaction keeps running writes with statements before it defers the rest to the next transaction.
const SQL_SLICE: Duration = Duration::from_millis(50);

/// One operation in a transaction. Returns `None` if a precondition does not hold.
type WriteJob = Box<dyn Fn(&Connection) -> rusqlite::Result<Option<Applied>> + Send>;

/// The results of an operation.
#[derive(Clone, Default)]
pub(super) struct Applied {
    pub(super) leased: Vec<(ClusterIdentity, Reminder)>,
    pub(super) appended: Vec<Appended>,
}

type WriteResult = Result<Applied, StorageError>;

pub(super) struct PendingWrite {
    pub(super) change: WriteJob,
    /// The application's statements, which run after the change.
    pub(super) sql: Vec<Sql>,
    /// Set if there are statements, or the write has failed without a savepoint.
    pub(super) needs_savepoint: bool,
    /// The time until which the write waits for another program's lock on the file.
    pub(super) deadline: Instant,
    pub(super) caller: oneshot::Sender<WriteResult>,
}

pub(super) struct Writer<'a> {
    pub(super) path: &'a Path,
    pub(super) connection: &'a Connection,
    /// `None` for an in-memory database.
    pub(super) wal: Option<WalLimiter>,
}

/// How a transaction has ended without an error.
enum Ended {
    Committed,
    /// A write without a savepoint failed, so all writes have to be repeated.
    RolledBack,
}

impl Writer<'_> {
    /// Processes writes until the last handle of the backend is dropped.
    pub(super) fn serve(&mut self, waiting: &Receiver<PendingWrite>) {
        loop {
            let first = match waiting.recv_timeout(CHECKPOINT_DELAY) {
                Ok(first) => first,
                Err(RecvTimeoutError::Timeout) => {
                    if self.wal.as_ref().is_some_and(|wal| !wal.truncate()) {
                        continue;
                    }
                    let Ok(first) = waiting.recv() else { return };
                    first
                }
                Err(RecvTimeoutError::Disconnected) => return,
            };
            self.write(vec![first], Some(waiting));
        }
    }

    /// Applies these writes, together with those that arrive while it waits for the write lock.
    pub(super) fn write(&mut self, mut changes: Vec<PendingWrite>, more: Option<&Receiver<PendingWrite>>) {
        while !changes.is_empty() {
            if let Some(wal) = &mut self.wal {
                wal.enforce();
            }
            let begun = self.run("BEGIN IMMEDIATE");
            changes.extend(more.into_iter().flat_map(Receiver::try_iter).take(MAX_BATCH));
            let Err(error) = begun else {
                // Run writes with statements last. The sort is stable.
                changes.sort_by_key(|change| !change.sql.is_empty());
                changes = self.finish(changes);
                continue;
            };

            let locked = file::is_locked(&error);
            let now = Instant::now();
            let gives_up = |change: &mut PendingWrite| !locked || change.deadline <= now || change.caller.is_closed();
            for PendingWrite { caller, .. } in changes.extract_if(.., gives_up) {
                drop(caller.send(Err(self.unavailable(&error))));
            }
        }
    }

    /// Completes the open transaction and replies to the callers. Returns the writes deferred to the next transaction.
    fn finish(&mut self, mut changes: Vec<PendingWrite>) -> Vec<PendingWrite> {
        let mut outcomes = Vec::with_capacity(changes.len());
        let mut deferred = Vec::new();
        let outcomes = match self.commit(&mut changes, &mut deferred, &mut outcomes) {
            Ok(Ended::Committed) => outcomes,
            Ok(Ended::RolledBack) => return changes.into_iter().chain(deferred).collect(),
            // One statement rolled back the whole transaction: it was interrupted, or has `ON CONFLICT ROLLBACK`.
            Err(error @ (StorageError::Constraint { .. } | StorageError::Statement(_)))
                if outcomes.len() < changes.len() =>
            {
                let culprit = changes.remove(outcomes.len());
                drop(culprit.caller.send(Err(error)));
                return changes.into_iter().chain(deferred).collect();
            }
            // A deferred constraint failed. Bisect the batch to find the write that violates it.
            Err(StorageError::Constraint { .. }) if changes.len() > 1 => {
                let second = changes.split_off(changes.len() / 2);
                self.write(changes, None);
                self.write(second, None);
                return deferred;
            }
            Err(error) => vec![Err(error); changes.len()],
        };
        for (PendingWrite { caller, .. }, outcome) in changes.into_iter().zip(outcomes) {
            // Fails if the grain has stopped waiting.
            drop(caller.send(outcome));
        }
        deferred
    }

    fn commit(
        &self,
        changes: &mut Vec<PendingWrite>,
        deferred: &mut Vec<PendingWrite>,
        outcomes: &mut Vec<WriteResult>,
    ) -> Result<Ended, StorageError> {
        let mut began = None;
        let mut uses_savepoints = false;
        while let Some(change) = changes.get_mut(outcomes.len()) {
            if !change.sql.is_empty() && began.get_or_insert_with(Instant::now).elapsed() > SQL_SLICE {
                deferred.extend(changes.drain(outcomes.len()..));
                break;
            }

            // All later writes get one too, so that their failure does not repeat slow statements.
            uses_savepoints |= change.needs_savepoint;
            let changes_before = self.connection.total_changes();
            let outcome = if uses_savepoints { self.apply_in_savepoint(change) } else { self.apply(change) };
            match outcome {
                // Some errors, such as a full disk, roll back the whole transaction.
                Err(error) if self.connection.is_autocommit() => return Err(error),
                Err(error)
                    if !uses_savepoints
                        && (error != StorageError::StaleWriter
                            || self.connection.total_changes() != changes_before) =>
                {
                    change.needs_savepoint = true;
                    self.run("ROLLBACK").map_err(|error| self.unavailable(&error))?;
                    return Ok(Ended::RolledBack);
                }
                outcome => outcomes.push(outcome),
            }
        }
        self.end_transaction()
    }

    /// Commits, or rolls back if that fails.
    fn end_transaction(&self) -> Result<Ended, StorageError> {
        let Err(error) = self.run("COMMIT") else { return Ok(Ended::Committed) };
        if !self.connection.is_autocommit() {
            drop(self.run("ROLLBACK"));
        }
        let violated =
            user_sql::statement_error(&error).filter(|error| matches!(error, StorageError::Constraint { .. }));
        Err(violated.unwrap_or_else(|| failed(file::describe_error(self.path, &error))))
    }

    /// Applies one write atomically, inside a savepoint.
    fn apply_in_savepoint(&self, waiting: &PendingWrite) -> WriteResult {
        let run = |text| self.run(text).map_err(|error| self.unavailable(&error));
        run("SAVEPOINT change")?;
        let outcome = self.apply(waiting);
        if !self.connection.is_autocommit() {
            if outcome.is_err() {
                run("ROLLBACK TO change")?;
            }
            run("RELEASE change")?;
        }
        outcome
    }

    fn apply(&self, PendingWrite { change, sql, .. }: &PendingWrite) -> WriteResult {
        let applied = change(self.connection).map_err(|error| self.unavailable(&error))?;
        let applied = applied.ok_or(StorageError::StaleWriter)?;
        for sql in sql {
            let statement_error = |error| user_sql::statement_error(&error).unwrap_or_else(|| self.unavailable(&error));
            user_sql::run(self.connection, sql, STATEMENT_TIMEOUT).map_err(statement_error)?;
        }
        Ok(applied)
    }

    fn run(&self, text: &str) -> rusqlite::Result<()> {
        self.connection.prepare_cached(text)?.execute([]).map(drop)
    }

    fn unavailable(&self, error: &Error) -> StorageError {
        StorageError::Unavailable(file::describe_error(self.path, error))
    }
}
