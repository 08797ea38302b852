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
use crate::transactions::Defect;
use crate::transactions::cell::{Input, Phase, StorageFault};
use crate::transactions::oracle::MAX_LATENCY;
use crate::transactions::storage::{CommitRefusal, Statement};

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
    Scan(PendingScan),
    Load(Load),
    Record(ClusterIdentity),
}

/// A scan in progress. Each range is read at a different time.
pub(super) struct PendingScan {
    /// `None` for a sweep.
    purpose: Option<Scan>,
    remaining: Vec<Range<Bytes>>,
    limit: usize,
    rows: Rows,
}

pub(super) enum Answer {
    Committed { result: Result<Vec<Appended>, CommitError<StorageFault>>, has_state: bool },
    NoIndex,
    Scanned(Option<Scan>, Result<Rows, StorageFault>),
    Loaded(Option<Load>, Result<Option<Record>, StorageFault>),
}

impl Query {
    pub(super) const fn scan(purpose: Option<Scan>, ranges: Vec<Range<Bytes>>, limit: usize) -> Self {
        Self::Scan(PendingScan { purpose, remaining: ranges, limit, rows: Vec::new() })
    }
}

impl Answer {
    fn into_response(self) -> Response {
        match self {
            Self::Committed { result: Ok(_), .. } => Response::Committed,
            Self::NoIndex => Response::NoIndex,
            Self::Scanned(_, Ok(rows)) => Response::Scanned(rows),
            Self::Loaded(_, Ok(record)) => Response::Loaded(record),
            Self::Committed { result: Err(_), .. } | Self::Scanned(_, Err(_)) | Self::Loaded(_, Err(_)) => {
                Response::Failed
            }
        }
    }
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
                self.schedule(takes, Event::Query(owner, Query::Begun(write, appended)));
                return;
            }
            (Query::Begun(write, appended), _) => self.end_commit(owner, write, appended, fails),
            (Query::Index(_), _) if !self.has_shortcuts => Answer::NoIndex,
            (Query::Index(_), _) if fails => Answer::Scanned(None, Err(StorageFault::NotStored)),
            (Query::Index(scan), _) => {
                let is_blind = self.has(Defect::EmptyIndex) && matches!(scan, IndexScan::Inbox { .. });
                Answer::Scanned(None, Ok(if is_blind { Vec::new() } else { self.storage.scan_index(&scan) }))
            }
            (Query::Scan(scan), _) if fails => Answer::Scanned(scan.purpose, Err(StorageFault::NotStored)),
            (Query::Scan(mut scan), _) => {
                self.read_next_range(&mut scan);
                if !scan.remaining.is_empty() {
                    let latency = self.random.random_range(0..2);
                    self.schedule(latency, Event::Query(owner, Query::Scan(scan)));
                    return;
                }
                self.end_scan(scan)
            }
            (Query::Load(load), Owner::Cell(cell)) => {
                let record = self.storage.records.get(&self.oracle.grains[self.cells[cell].grain]).cloned();
                Answer::Loaded(Some(load), if fails { Err(StorageFault::NotStored) } else { Ok(record) })
            }
            (Query::Record(record), _) if !fails => {
                Answer::Loaded(None, Ok(self.storage.records.get(&record).cloned()))
            }
            (Query::Record(_) | Query::Load(_), _) => Answer::Loaded(None, Err(StorageFault::NotStored)),
        };
        let latency = self.latency();
        self.schedule(latency, Event::Answer(owner, answer));
    }

    fn end_commit(
        &mut self,
        owner: Owner,
        write: Write<Statement>,
        mut appended: Vec<Appended>,
        fails: bool,
    ) -> Answer {
        let has_state = write.state.is_some();
        self.storage.end(&appended);
        let result = self.try_commit(owner, write, &appended, fails);
        for position in &mut appended {
            position.is_first |= self.has(Defect::AlwaysFirst);
        }
        if !self.has_shortcuts {
            appended.clear();
        }
        Answer::Committed { result: result.map(|()| appended), has_state }
    }

    fn read_next_range(&mut self, scan: &mut PendingScan) {
        if scan.remaining.is_empty() {
            return;
        }
        let range = scan.remaining.swap_remove(self.random.random_range(0..scan.remaining.len()));
        let is_page = scan.purpose == Some(Scan::Answers) && range.end != keys::after(&range.start);
        let is_blind = is_page && self.has(Defect::EmptyKeyFilter);
        if !is_blind {
            scan.rows.extend(self.storage.scan(&range, scan.limit));
        }
    }

    fn end_scan(&self, PendingScan { purpose, limit, mut rows, .. }: PendingScan) -> Answer {
        match self.defect {
            Some(Defect::ReversedInbox) if purpose == Some(Scan::Inbox) => rows.reverse(),
            Some(Defect::ShallowDeletion) if purpose == Some(Scan::Commit) && limit > 2 => rows.clear(),
            _ => {}
        }
        Answer::Scanned(purpose, Ok(rows))
    }

    /// Returns the activation that may continue.
    pub(super) fn answer(&mut self, owner: Owner, answer: Answer) -> Option<usize> {
        let cell = match owner {
            Owner::Cell(cell) => Some(cell).filter(|cell| self.cells[*cell].machine.is_some())?,
            Owner::Sweep(sweep) => {
                self.sweep(sweep, answer.into_response());
                return None;
            }
        };
        match answer {
            Answer::Committed { result, has_state } => self.committed(cell, result, has_state),
            Answer::NoIndex => {}
            Answer::Scanned(scan, result) => {
                if scan == Some(Scan::Answers) {
                    self.cells[cell].phase = Phase::Idle;
                    if result.is_err() {
                        // The caller gets the error.
                        self.cells[cell].mailbox.pop_front();
                    }
                }
                self.handle(cell, Input::Scanned(scan?, result));
            }
            Answer::Loaded(load, record) => self.loaded(cell, load?, record),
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
        // A stopping or recovering activation tries to remove a marker even if it has failed to store it.
        let is_release = |cell: &usize| {
            let has_receipt = write.rows.iter().any(|(key, _)| Table::Answers.has(key));
            self.cells[*cell].history.is_some() && write.state.is_none() && !has_receipt
        };
        let is_open = |cell: &usize| self.cells[*cell].machine.as_ref().is_some_and(Machine::is_open);
        if checked == Err(CommitRefusal::Conflict)
            && let Some(cell) = cell.filter(|cell| is_open(cell) && !is_release(cell))
        {
            self.check(self.oracle.conflicted(self.cells[cell].grain, cell, self.cells[cell].activated));
        }
        checked?;

        self.oracle.wrote(cell, write, self.now);
        let hasher = StableHasher::new().u64(self.report.trace).u64(self.now);
        self.report.trace = write.rows.iter().fold(hasher, |hasher, (key, _)| hasher.field(key)).finish();
        let deleted = self.oracle.commit(write, &self.storage, self.now);
        self.storage.apply(write, appended);

        let had_record = write.state.as_ref().is_some_and(|state| state.old.is_some());
        match deleted {
            Ok(Some(grain)) if had_record => self.check(self.oracle.deleted(grain, &self.storage)),
            Ok(_) => {}
            Err(violation) => self.check(Err(violation)),
        }
        Ok(())
    }

    fn try_commit(
        &mut self,
        owner: Owner,
        mut write: Write<Statement>,
        appended: &[Appended],
        fails: bool,
    ) -> Result<(), CommitError<StorageFault>> {
        let cell = if let Owner::Cell(cell) = owner { Some(cell) } else { None };
        self.inject_defect(&mut write);
        // On a full disk, only commits without new state succeed.
        let has_data = write.state.as_ref().is_some_and(|state| matches!(state.new, NewState::Record(_)));
        if self.is_faulty && self.now < self.full_until && has_data {
            return Err(CommitError::NotStored(StorageFault::NotStored));
        }
        if !fails {
            return self.commit(cell, &write, appended).map_err(|refusal| match refusal {
                CommitRefusal::Conflict => CommitError::Conflict(StorageFault::NotStored),
                CommitRefusal::Constraint => CommitError::Statement(StorageFault::NotStored, rejection()),
            });
        }
        match self.random.random_range(0..5) {
            0 => Err(CommitError::NotStored(StorageFault::NotStored)),
            1 => Err(CommitError::Unknown(StorageFault::MayBeStored)),
            draw => {
                let longest = [0, 200, MAX_LATENESS][draw - 2];
                let lateness = self.random.random_range(0..=longest);
                self.schedule(lateness, Event::LateCommit(write));
                Err(CommitError::Unknown(StorageFault::MayBeStored))
            }
        }
    }

    fn inject_defect(&self, Write { state, rows, .. }: &mut Write<Statement>) {
        match self.defect {
            Some(Defect::AnyVersion) => {
                if let Some(state) = state {
                    state.old = self.storage.version(&state.grain);
                }
            }
            Some(Defect::LostAnswer) => rows.retain(|(_, change)| !matches!(change, RowChange::Add(_))),
            Some(Defect::LostCancellation) => {
                rows.retain(|(key, change)| {
                    *change != RowChange::Clear || !Table::Schedule.has(key) && !Table::Due.has(key)
                });
            }
            Some(Defect::UnconditionalRemove) => {
                for (_, change) in rows {
                    if *change == RowChange::Remove {
                        *change = RowChange::Clear;
                    }
                }
            }
            _ => {}
        }
    }

    fn latency(&mut self) -> u64 {
        let longest = if self.happens(0.05) { MAX_LATENCY } else { 8 };
        self.random.random_range(0..longest)
    }
}
