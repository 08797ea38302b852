//! Storage operations in flight, and their responses.

use std::ops::Range;

use gristmill_core::transaction::keys::{self, Table};
use gristmill_core::transaction::{
    Appended, CommitError, IndexScan, Load, Machine, NewState, Record, Response, RowChange, Rows, Scan, Write,
};
use gristmill_messages::{ClusterIdentity, StableHasher};
use prost::bytes::Bytes;
use rand::RngExt as _;

use super::turn::rejection;
use super::{Event, World};
use crate::simulation::transactions::Defect;
use crate::simulation::transactions::cell::{Input, IsUnknown, Phase};
use crate::simulation::transactions::oracle::MAX_LATENCY;
use crate::simulation::transactions::storage::{CommitRefusal, Statement};

/// How long after it was abandoned a commit may still be applied.
pub(super) const MAX_LATENESS: u64 = 6_000;

/// The component that waits for an operation.
#[derive(Debug, Clone, Copy)]
pub(super) enum Owner {
    Cell(usize),
    Sweep(usize),
}

pub(super) enum Query {
    Commit(Write<Statement>),
    /// A commit that has its sequence numbers.
    Begun(Write<Statement>, Vec<Appended>),
    Index(IndexScan),
    /// The remaining ranges and the rows so far. Each range is read at a different time.
    Scan(Option<Scan>, Vec<Range<Bytes>>, usize, Rows),
    Load(Load),
    Record(ClusterIdentity),
}

pub(super) enum Answer {
    /// The result, and whether the commit included state.
    Committed(Result<Vec<Appended>, CommitError<IsUnknown>>, bool),
    NoIndex,
    Scanned(Option<Scan>, Result<Rows, IsUnknown>),
    Loaded(Option<Load>, Result<Option<Record>, IsUnknown>),
}

impl World {
    pub(super) fn ask(&mut self, owner: Owner, query: Query) {
        let latency = self.latency();
        self.schedule(latency, Event::Query(owner, query));
    }

    /// Executes an operation on the storage backend, even if its process has stopped.
    pub(super) fn execute(&mut self, owner: Owner, query: Query) {
        let fails = self.happens(self.faults.storage / if matches!(query, Query::Begun(..)) { 1.0 } else { 5.0 });
        let answer = match (query, owner) {
            (Query::Commit(write), _) => {
                let appended = self.storage.begin(&write);
                let takes = self.latency() / 2;
                return self.schedule(takes, Event::Query(owner, Query::Begun(write, appended)));
            }
            (Query::Begun(write, mut appended), _) => {
                let has_state = write.state.is_some();
                self.storage.end(&appended);
                let result = self.try_commit(owner, write, &appended, fails);
                appended.iter_mut().for_each(|position| position.is_first |= self.has(Defect::AlwaysFirst));
                appended.retain(|_| self.has_shortcuts);
                Answer::Committed(result.map(|()| appended), has_state)
            }
            (Query::Index(_), _) if !self.has_shortcuts => Answer::NoIndex,
            (Query::Index(_), _) if fails => Answer::Scanned(None, Err(false)),
            (Query::Index(scan), _) => {
                let is_blind = self.has(Defect::EmptyIndex) && matches!(scan, IndexScan::Inbox { .. });
                Answer::Scanned(None, Ok(if is_blind { Vec::new() } else { self.storage.scan_index(&scan) }))
            }
            (Query::Scan(scan, ..), _) if fails => Answer::Scanned(scan, Err(false)),
            (Query::Scan(scan, mut ranges, limit, mut rows), _) => {
                if !ranges.is_empty() {
                    let range = ranges.swap_remove(self.random.random_range(0..ranges.len()));
                    let is_page = scan == Some(Scan::Answers) && range.end != keys::after(&range.start);
                    let is_blind = is_page && self.has(Defect::EmptyKeyFilter);
                    rows.extend(self.storage.scan(&range, if is_blind { 0 } else { limit }));
                }
                if !ranges.is_empty() {
                    let latency = self.random.random_range(0..2);
                    return self.schedule(latency, Event::Query(owner, Query::Scan(scan, ranges, limit, rows)));
                }
                match self.defect {
                    Some(Defect::ReversedInbox) if scan == Some(Scan::Inbox) => rows.reverse(),
                    Some(Defect::ShallowDeletion) if scan == Some(Scan::Commit) && limit > 2 => rows.clear(),
                    _ => {}
                }
                Answer::Scanned(scan, Ok(rows))
            }
            (Query::Load(load), Owner::Cell(cell)) => {
                let record = self.storage.records.get(&self.oracle.grains[self.cells[cell].grain]).cloned();
                Answer::Loaded(Some(load), if fails { Err(false) } else { Ok(record) })
            }
            (Query::Record(record), _) if !fails => {
                Answer::Loaded(None, Ok(self.storage.records.get(&record).cloned()))
            }
            (Query::Record(_) | Query::Load(_), _) => Answer::Loaded(None, Err(false)),
        };
        let latency = self.latency();
        self.schedule(latency, Event::Answer(owner, answer));
    }

    /// Returns the activation that may continue.
    pub(super) fn answer(&mut self, owner: Owner, answer: Answer) -> Option<usize> {
        let cell = match owner {
            Owner::Cell(cell) => Some(cell).filter(|cell| self.cells[*cell].machine.is_some())?,
            Owner::Sweep(sweep) => {
                let response = match answer {
                    Answer::Committed(Ok(_), _) => Response::Committed,
                    Answer::NoIndex => Response::NoIndex,
                    Answer::Scanned(_, Ok(rows)) => Response::Scanned(rows),
                    Answer::Loaded(_, Ok(record)) => Response::Loaded(record),
                    Answer::Committed(Err(_), _) | Answer::Scanned(_, Err(_)) | Answer::Loaded(_, Err(_)) => {
                        Response::Failed
                    }
                };
                self.sweep(sweep, response);
                return None;
            }
        };
        match answer {
            Answer::Committed(result, has_state) => self.committed(cell, result, has_state),
            Answer::NoIndex => {}
            Answer::Scanned(scan, result) => {
                if scan == Some(Scan::Answers) {
                    self.cells[cell].phase = Phase::Idle;
                    // The caller gets the error.
                    result.is_err().then(|| self.cells[cell].mailbox.pop_front());
                }
                self.handle(cell, Input::Scanned(scan?, result));
            }
            Answer::Loaded(load, record) => {
                let count =
                    |record: Record| (record.version, record.data.first_chunk().copied().map_or(0, u64::from_be_bytes));
                self.loaded(cell, load?, record.map(|record| record.map(count)));
            }
        }
        Some(cell)
    }

    /// The horizon that the backend reports.
    pub(super) fn horizon(&self) -> Option<u64> {
        let horizon = if self.has(Defect::EarlyHorizon) { self.storage.appended } else { self.storage.horizon() };
        self.has_snapshot.then_some(horizon)
    }

    /// Applies a commit for which nobody waits, if its conditions hold.
    pub(super) fn commit_at_once(&mut self, write: &Write<Statement>) -> bool {
        let appended = self.storage.begin(write);
        self.storage.end(&appended);
        self.commit(None, write, &appended).is_ok()
    }

    /// Applies a commit if its conditions hold. `cell` is the activation that waits for it.
    fn commit(
        &mut self,
        cell: Option<usize>,
        write: &Write<Statement>,
        appended: &[Appended],
    ) -> Result<(), CommitRefusal> {
        let checked = self.storage.check(write);
        self.log(|| format!("storage: {checked:?} for {write:?}"));
        // A stopping activation tries to remove a marker even if it has failed to store it.
        let is_open = |cell: &usize| self.cells[*cell].machine.as_ref().is_some_and(Machine::is_open);
        if let (Err(CommitRefusal::Conflict), Some(cell)) = (checked, cell.filter(is_open)) {
            self.check(self.oracle.conflicted(self.cells[cell].grain, cell, self.cells[cell].activated));
        }
        checked?;
        self.oracle.wrote(cell, write, self.now);
        let hasher = StableHasher::new().u64(self.report.trace).u64(self.now);
        self.report.trace = write.rows.iter().fold(hasher, |hasher, (key, _)| hasher.field(key)).finish();
        let deleted = self.oracle.commit(write, &self.storage, self.now);
        self.storage.apply(write, appended);
        let had_record = write.state.as_ref().is_some_and(|state| state.old.is_some());
        let deleted = deleted.map(|grain| grain.filter(|_| had_record));
        self.check(deleted.and_then(|grain| grain.map_or(Ok(()), |grain| self.oracle.deleted(grain, &self.storage))));
        if self.jobs.is_enabled {
            self.check_jobs(cell, write);
        }
        Ok(())
    }

    fn try_commit(
        &mut self,
        owner: Owner,
        mut write: Write<Statement>,
        appended: &[Appended],
        fails: bool,
    ) -> Result<(), CommitError<IsUnknown>> {
        let cell = if let Owner::Cell(cell) = owner { Some(cell) } else { None };
        self.inject_defect(&mut write);
        self.inject_job_defect(&mut write);
        // On a full disk, only commits without new state succeed.
        let has_data = write.state.as_ref().is_some_and(|state| matches!(state.new, NewState::Record(_)));
        if self.is_faulty && self.now < self.full_until && has_data {
            return Err(CommitError::NotStored(false));
        }
        match fails.then(|| self.random.random_range(0..5)) {
            None => self.commit(cell, &write, appended).map_err(|refusal| match refusal {
                CommitRefusal::Conflict => CommitError::Conflict(false),
                CommitRefusal::Constraint => CommitError::Statement(false, rejection()),
            }),
            Some(0) => Err(CommitError::NotStored(false)),
            Some(1) => Err(CommitError::Unknown(true)),
            Some(draw) => {
                let longest = [0, 200, MAX_LATENESS][draw - 2];
                let lateness = self.random.random_range(0..=longest);
                self.schedule(lateness, Event::LateCommit(write));
                Err(CommitError::Unknown(true))
            }
        }
    }

    fn inject_defect(&self, Write { state, rows, .. }: &mut Write<Statement>) {
        match self.defect {
            Some(Defect::AnyVersion) => {
                state.iter_mut().for_each(|state| state.old = self.storage.version(&state.grain))
            }
            Some(Defect::LostAnswer) => rows.retain(|(_, change)| !matches!(change, RowChange::Add(_))),
            Some(Defect::LostCancellation) => {
                rows.retain(|(key, change)| {
                    *change != RowChange::Clear || !Table::Schedule.has(key) && !Table::Due.has(key)
                });
            }
            Some(Defect::UnconditionalRemove) => {
                rows.iter_mut()
                    .filter(|(_, change)| *change == RowChange::Remove)
                    .for_each(|row| row.1 = RowChange::Clear);
            }
            _ => {}
        }
    }

    pub(super) fn latency(&mut self) -> u64 {
        let longest = if self.happens(0.05) { MAX_LATENCY } else { 8 };
        self.random.random_range(0..longest)
    }
}
