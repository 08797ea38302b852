//! An in-memory storage backend that follows the contract of `GrainStorage`.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use gristmill_core::transaction::{NewState, Record, RowChange, Rows, StateChange, Write};
use gristmill_messages::ClusterIdentity;
use prost::bytes::Bytes;

/// An SQL statement: the turn that it belongs to, and whether it violates a constraint.
pub(super) type Statement = (usize, bool);

#[derive(Debug, Default)]
pub(super) struct Storage {
    pub(super) records: HashMap<ClusterIdentity, Record>,
    pub(super) rows: BTreeMap<Bytes, Bytes>,
    appended: u64,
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

    pub(super) fn check(&self, Write { state, rows, statements }: &Write<Statement>) -> Result<(), CommitRefusal> {
        let holds = |(key, change): &(Bytes, RowChange)| match change {
            RowChange::Add(_) => !self.rows.contains_key(key),
            RowChange::Remove => self.rows.contains_key(key),
            RowChange::Append(_) | RowChange::Set(_) | RowChange::Clear => true,
        };
        if !state.iter().all(|state| self.version(&state.grain) == state.old) || !rows.iter().all(holds) {
            return Err(CommitRefusal::Conflict);
        }
        if statements.iter().any(|(_, violates)| *violates) { Err(CommitRefusal::Constraint) } else { Ok(()) }
    }

    pub(super) fn apply(&mut self, Write { state, rows, .. }: &Write<Statement>) {
        if let Some(StateChange { grain, new, .. }) = state {
            match new {
                NewState::Record(record) => drop(self.records.insert(grain.clone(), record.clone())),
                NewState::Version(version) => {
                    self.records.get_mut(grain).into_iter().for_each(|old| old.version = *version)
                }
                NewState::Nothing => drop(self.records.remove(grain)),
            }
        }
        for (key, change) in rows {
            match change {
                RowChange::Add(value) | RowChange::Set(value) => drop(self.rows.insert(key.clone(), value.clone())),
                RowChange::Append(value) => drop(self.append(key, value.clone())),
                RowChange::Remove | RowChange::Clear => drop(self.rows.remove(key)),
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
