//! Storage operations in flight, and their responses.

use std::ops::Range;

use gristmill_core::transaction::{CommitError, Load, Record, Rows, Scan, Write, recovery};
use prost::bytes::Bytes;
use rand::RngExt as _;

use super::{Event, World};
use crate::transactions::atomic::Defect;
use crate::transactions::atomic::cell::{Input, Mail};
use crate::transactions::atomic::oracle::Reply;
use crate::transactions::cell::StorageFault;
use crate::transactions::storage::{CommitRefusal, Statement};

pub(super) enum Query {
    Commit(Writer, Vec<Write<Statement>>),
    /// A commit for which nobody waits any more.
    LateCommit(Vec<Write<Statement>>),
    LookUp(Vec<Range<Bytes>>, usize),
    Load(Load),
}

/// What waits for a commit.
#[derive(Clone, Copy)]
pub(super) enum Writer {
    Machine,
    Fence,
    /// The last part of this attempt.
    LastPart(usize),
}

pub(super) enum Response {
    Committed(Writer, Result<(), CommitFailure>),
    LookedUp(Result<Rows, StorageFault>),
    Loaded(Load, Result<Option<Record>, StorageFault>),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum CommitFailure {
    Refused(CommitRefusal),
    NotStored,
    Unknown,
}

impl World {
    pub(super) fn ask(&mut self, cell: usize, query: Query) {
        let latency = self.latency();
        self.schedule(latency, Event::Query(cell, query));
    }

    /// Executes an operation on the storage backend, even if its activation has ended.
    pub(super) fn execute(&mut self, cell: usize, query: Query) {
        let fails = self.happens(self.faults.storage / if matches!(query, Query::Commit(..)) { 1.0 } else { 5.0 });
        let response = match query {
            Query::Commit(writer, writes) if fails => Response::Committed(writer, Err(self.fail_commit(cell, writes))),
            Query::Commit(writer, writes) => {
                Response::Committed(writer, self.commit(&writes).map_err(CommitFailure::Refused))
            }
            Query::LateCommit(writes) => {
                self.report.late_commits += usize::from(self.commit(&writes).is_ok());
                return;
            }
            Query::LookUp(..) if fails => Response::LookedUp(Err(StorageFault::NotStored)),
            Query::LookUp(ranges, limit) => {
                Response::LookedUp(Ok(ranges.iter().flat_map(|range| self.storage.scan(range, limit)).collect()))
            }
            Query::Load(load) if fails => Response::Loaded(load, Err(StorageFault::NotStored)),
            Query::Load(load) => {
                Response::Loaded(load, Ok(self.storage.records.get(&self.grains[self.cells[cell].grain]).cloned()))
            }
        };
        let latency = self.latency();
        self.schedule(latency, Event::Response(cell, response));
    }

    fn fail_commit(&mut self, cell: usize, writes: Vec<Write<Statement>>) -> CommitFailure {
        match self.random.random_range(0..5) {
            0 => return CommitFailure::NotStored,
            1 => {}
            draw => {
                let lateness = self.random.random_range(0..=[0, 20, 1_000][draw - 2]);
                self.schedule(lateness, Event::Query(cell, Query::LateCommit(writes)));
            }
        }
        CommitFailure::Unknown
    }

    /// Applies all writes if all their conditions hold.
    fn commit(&mut self, writes: &[Write<Statement>]) -> Result<(), CommitRefusal> {
        let checks: Vec<_> = writes.iter().map(|write| self.storage.check(write)).collect();
        self.log(|| format!("storage: {checks:?} for {writes:?}"));
        let valid = checks.iter().take_while(|check| check.is_ok()).count();
        if valid == writes.len() || self.has(Defect::SeparateCommits) {
            for write in &writes[..valid] {
                self.storage.apply(write, &[]);
            }
            let checked = self.oracle.stored(&writes[..valid]);
            self.check(checked);
        }
        // Statements run after all versions are checked.
        if checks.contains(&Err(CommitRefusal::Conflict)) {
            return Err(CommitRefusal::Conflict);
        }
        checks.into_iter().collect()
    }

    pub(super) fn respond(&mut self, cell: usize, response: Response) {
        match response {
            Response::Committed(writer, result) => self.committed(cell, writer, result),
            Response::LookedUp(result) => {
                self.cells[cell].is_loading = false;
                self.cells[cell].has_looked_up = result.is_ok();
                if result.is_err()
                    && let Some(Mail::Part(message)) = self.cells[cell].mailbox.pop_front()
                {
                    self.transmit(Event::Reply(message.sender, message.attempt, Reply::Aborted));
                }
                self.handle(cell, Input::Scanned(Scan::Answers, result));
            }
            Response::Loaded(Load::Grain(_), Err(_)) => self.crash(cell),
            Response::Loaded(load, record) => {
                self.handle(cell, Input::Loaded(load, record.clone().map(|it| it.map(|record| record.version))));
                if let (Load::Grain(_), Ok(record)) = (load, record) {
                    self.start(cell, record);
                }
            }
        }
    }

    fn committed(&mut self, cell: usize, writer: Writer, result: Result<(), CommitFailure>) {
        let input = match (writer, result) {
            (Writer::LastPart(attempt), result) => {
                match result {
                    Ok(()) => self.receive_answer(cell, attempt, Reply::Returned(attempt)),
                    Err(CommitFailure::Unknown) => self.fence(cell, attempt, Some(Reply::Returned(attempt))),
                    Err(CommitFailure::Refused(CommitRefusal::Constraint)) => {
                        self.receive_answer(cell, attempt, Reply::Refused(attempt));
                    }
                    Err(_) => self.receive_answer(cell, attempt, Reply::Aborted),
                }
                return;
            }
            (Writer::Fence, Ok(())) => Input::Recovery(recovery::Input::Fenced),
            (Writer::Fence, Err(_)) => Input::Recovery(recovery::Input::FenceFailed),
            (Writer::Machine, Ok(())) => Input::Committed(Ok(Vec::new())),
            (Writer::Machine, Err(failure)) => Input::Committed(Err(match failure {
                CommitFailure::Refused(_) => CommitError::Conflict(StorageFault::NotStored),
                CommitFailure::NotStored => CommitError::NotStored(StorageFault::NotStored),
                CommitFailure::Unknown => CommitError::Unknown(StorageFault::MayBeStored),
            })),
        };
        self.handle(cell, input);
    }
}
