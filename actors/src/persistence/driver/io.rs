//! The effects that wait for the storage.

use std::future::poll_fn;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use gristmill_core::transaction::{CommitError, Load, NewState, Scan, StateChange, Write};
use tokio::time::sleep;

use super::turns::outcome_of_error;
use super::{Caller, Driver, Input, Waits};
use crate::call::{Deadline, GrainError, Origin, Running};
use crate::persistence::store::{caught, scan_all};
use crate::record::Outcome;
use crate::storage::{Commit, Sql, StorageError};

pub(super) enum Io {
    Flush,
    Sleep(Duration),
    Commit(Write<Sql>),
    Scan(Scan, Vec<Range<Bytes>>, usize),
    Load(Load),
}

impl Driver {
    /// Performs an effect in a new task, and then those that follow from it.
    pub(super) fn spawn(self: &Arc<Self>, io: Io) {
        let this = Arc::clone(self);
        self.cluster.life().runtime.spawn(async move {
            let mut next = Some(io);
            while let Some(io) = next {
                let input = this.perform(io).await;
                next = this.handle(this.lock(), input).io;
            }
        });
    }

    async fn perform(&self, io: Io) -> Input {
        let running = match &io {
            Io::Flush => return Input::Flush,
            Io::Sleep(delay) => return sleep(*delay).map(|()| Input::Timer).await,
            Io::Commit(_) | Io::Scan(Scan::Commit, ..) | Io::Load(Load::Resolve) => self.budget_of_commit(),
            Io::Scan(..) => Running { background: Some(Arc::clone(self.priority())), ..self.budget(None) },
            // It is repeated, so it does not wait for the end of an outage.
            Io::Load(_) => Running { activates: true, ..self.budget(None) },
        };
        let mut running = Some(Box::new(running));
        let mut performed = pin!(async {
            match io {
                Io::Flush => Input::Flush,
                Io::Sleep(_) => Input::Timer,
                Io::Commit(write) => Input::Committed(self.commit(write).await),
                Io::Scan(purpose, ranges, limit) => {
                    Input::Scanned(purpose, scan_all(&*self.storage, ranges, limit).await.map_err(changed_nothing))
                }
                Io::Load(purpose) => {
                    let record = caught(async { self.storage.load(&self.grain).await }).await.map_err(changed_nothing);
                    Input::Loaded(purpose, record.map(|record| record.map(|record| record.version)))
                }
            }
        });
        poll_fn(|cx| Running::run(&mut running, || performed.as_mut().poll(cx))).await
    }

    async fn commit(
        &self,
        Write { state, rows, statements: sql }: Write<Sql>,
    ) -> Result<(), CommitError<StorageError>> {
        let (commit, is_save) = (Commit { state, rows, sql }, self.lock().machine.is_saving());
        let stored = caught(async {
            // A storage without transactions has only `replace`.
            match commit.state.as_ref().filter(|_| is_save && commit.rows.is_empty()) {
                Some(StateChange { grain, old, new: NewState::Record(new) }) => {
                    self.storage.replace(grain, *old, Some(new.clone())).await
                }
                Some(StateChange { grain, old, new: NewState::Nothing }) => {
                    self.storage.replace(grain, *old, None).await
                }
                _ => self.storage.commit(&commit).await,
            }
        });
        stored.await.map_err(|error| match error {
            StorageError::StaleWriter => CommitError::Conflict(error),
            StorageError::Constraint { .. } | StorageError::Statement(_) if !commit.sql.is_empty() => {
                let refusal = GrainError::from(error.clone());
                if !refusal.is_final() {
                    let statements: Vec<_> = commit.sql.iter().take(10).map(Sql::text).collect();
                    tracing::warn!(identity = %self.grain, error = %refusal, ?statements, "a turn was not stored");
                }
                self.cluster.life().records.failures.add(&self.grain, "", Outcome::of(&refusal), &refusal);
                CommitError::Statement(error, outcome_of_error(&refusal))
            }
            StorageError::Unavailable(_) | StorageError::NotSaved(_) | StorageError::NoTurns => {
                CommitError::NotStored(error)
            }
            _ => CommitError::Unknown(error),
        })
    }

    /// A commit may take as long as its most patient caller waits. If none waits, it yields to those that do.
    fn budget_of_commit(&self) -> Running {
        let inner = self.lock();
        let callers = || inner.machine.committing_for();
        let deadlines = callers().map(|caller| caller.deadline);
        let end = deadlines.reduce(|one, other| one.zip(other).map(|(one, other)| one.max(other))).flatten();
        let is_live = |caller: &Caller| caller.deadline.is_some() || matches!(caller.waits, Waits::Save(..));
        let background = self.priority.get().filter(|_| !callers().any(is_live)).cloned();
        // The next activation waits while this one removes its attempt marker.
        let is_release = !inner.machine.is_open() && callers().next().is_none();
        let activates = is_release || callers().any(|caller| matches!(caller.waits, Waits::Save(_, true)));
        Running { activates, background, ..self.budget(end) }
    }

    /// Backends read from [`Running`] how long they may wait.
    fn budget(&self, end: Option<tokio::time::Instant>) -> Running {
        let origin = Origin { deadline: end.map(|end| Deadline { begin: end, end }), context: None };
        Running { origin, ..Running::new(Arc::clone(&self.grain), self.cluster.id()) }
    }
}

/// A read that has failed leaves no doubt about what is stored.
fn changed_nothing(error: StorageError) -> StorageError {
    if let StorageError::Failed(failure) = error { StorageError::Unavailable(failure) } else { error }
}
