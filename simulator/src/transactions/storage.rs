//! An in-memory storage backend that follows the contract of `GrainStorage`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;

use gristmill_core::transaction::keys::{self, Table};
use gristmill_core::transaction::{
    Appended, IndexScan, NewState, Record, RowChange, Rows, StateChange, StoredAnswer, Write,
};
use gristmill_messages::ClusterIdentity;
use prost::Message as _;
use prost::bytes::Bytes;

/// An SQL statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Statement {
    pub(super) turn: usize,
    pub(super) violates_constraint: bool,
}

#[derive(Debug, Default)]
pub(super) struct Storage {
    pub(super) records: HashMap<ClusterIdentity, Record>,
    pub(super) rows: BTreeMap<Bytes, Bytes>,
    /// The last sequence number that was assigned.
    pub(super) appended: u64,
    /// The sequence numbers of commits that have begun and not ended.
    unfinished: BTreeSet<u64>,
}

/// The reason why a commit was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CommitRefusal {
    Conflict,
    Constraint,
}

impl Storage {
    pub(super) fn version(&self, grain: &ClusterIdentity) -> Option<u64> {
        self.records.get(grain).map(|record| record.version)
    }

    pub(super) fn scan(&self, range: &Range<Bytes>, limit: usize) -> Rows {
        self.rows.range(range.clone()).take(limit).map(|(key, value)| (key.clone(), value.clone())).collect()
    }

    pub(super) fn scan_index(&self, scan: &IndexScan) -> Rows {
        match scan {
            IndexScan::Answers { slot, times, limit } => {
                let time = |(_, value): &(_, Bytes)| StoredAnswer::decode(value.clone()).unwrap_or_default().answered;
                let mut rows = self.scan(&Table::Answers.of_slot(*slot), usize::MAX);
                rows.sort_by_key(|row| IndexScan::round_down(time(row)));
                rows.into_iter().filter(|row| times.contains(&time(row))).take(*limit).collect()
            }
            IndexScan::Inbox { slot, after, limit } => {
                let keys = self.rows.range(Table::Inbox.of_slot(*slot)).map(|(key, _)| key);
                let keys = keys.filter(|key| key.last_chunk().is_some_and(|end| u64::from_be_bytes(*end) > *after));
                keys.take(*limit).map(|key| (key.clone(), Bytes::new())).collect()
            }
        }
    }

    pub(super) fn horizon(&self) -> u64 {
        self.unfinished.first().map_or(self.appended, |number| number - 1)
    }

    /// Assigns the sequence numbers of a commit, whose rows become visible later.
    pub(super) fn begin(&mut self, write: &Write<Statement>) -> Vec<Appended> {
        let mut positions = Vec::new();
        for (inbox, _) in write.rows.iter().filter(|(_, change)| matches!(change, RowChange::Append(_))) {
            self.appended += 1;
            self.unfinished.insert(self.appended);
            let is_first = self.scan(&keys::prefixed(inbox.clone()), 1).is_empty();
            positions.push(Appended { number: self.appended, is_first });
        }
        positions
    }

    /// Ends a commit, before it is applied or rejected.
    pub(super) fn end(&mut self, appended: &[Appended]) {
        for position in appended {
            self.unfinished.remove(&position.number);
        }
    }

    pub(super) fn check(&self, Write { state, rows, statements }: &Write<Statement>) -> Result<(), CommitRefusal> {
        let holds = |(key, change): &(Bytes, RowChange)| match change {
            RowChange::Add(_) => !self.rows.contains_key(key),
            RowChange::Remove => self.rows.contains_key(key),
            RowChange::Append(_) | RowChange::Set(_) | RowChange::Clear => true,
        };
        if !state.iter().all(|state| self.version(&state.grain) == state.old) || !rows.iter().all(holds) {
            return Err(CommitRefusal::Conflict);
        }
        if statements.iter().any(|statement| statement.violates_constraint) {
            Err(CommitRefusal::Constraint)
        } else {
            Ok(())
        }
    }

    pub(super) fn apply(&mut self, Write { state, rows, .. }: &Write<Statement>, appended: &[Appended]) {
        if let Some(StateChange { grain, new, .. }) = state {
            match new {
                NewState::Record(record) => {
                    self.records.insert(grain.clone(), record.clone());
                }
                NewState::Version(version) => {
                    if let Some(record) = self.records.get_mut(grain) {
                        record.version = *version;
                    }
                }
                NewState::Nothing => {
                    self.records.remove(grain);
                }
            }
        }

        let mut numbers = appended.iter().map(|position| position.number.to_be_bytes());
        for (key, change) in rows {
            match change {
                RowChange::Add(value) | RowChange::Set(value) => {
                    self.rows.insert(key.clone(), value.clone());
                }
                RowChange::Append(value) => {
                    if let Some(number) = numbers.next() {
                        self.rows.insert([key, &number[..]].concat().into(), value.clone());
                    }
                }
                RowChange::Remove | RowChange::Clear => {
                    self.rows.remove(key);
                }
            }
        }
    }

    /// Returns the key of the row.
    pub(super) fn append(&mut self, prefix: &[u8], value: Bytes) -> Bytes {
        self.appended += 1;
        let key = Bytes::from([prefix, &self.appended.to_be_bytes()].concat());
        self.rows.insert(key.clone(), value);
        key
    }
}
