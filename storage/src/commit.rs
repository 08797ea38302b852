use bytes::Bytes;
pub use gristmill_core::transaction::{NewState, Order, Record, RowChange, StateChange};
use gristmill_messages::ClusterIdentity;

use crate::environment::random;
use crate::sql::Sql;

/// A set of changes that a storage backend applies atomically.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Commit {
    /// The change to one grain's state.
    pub state: Option<StateChange>,
    /// The row changes, by key. Keys are unique, except those of [`RowChange::Append`].
    pub rows: Vec<(Bytes, RowChange)>,
    /// The application's SQL statements. They run in order if the preconditions of the other changes hold. If one
    /// fails, the commit fails with [`Constraint`](crate::StorageError::Constraint) or
    /// [`Statement`](crate::StorageError::Statement).
    pub sql: Vec<Sql>,
}

impl Commit {
    /// Creates a commit without SQL statements.
    #[must_use]
    pub const fn new(state: Option<StateChange>, rows: Vec<(Bytes, RowChange)>) -> Self {
        Self { state, rows, sql: Vec::new() }
    }

    /// Creates a commit that replaces the record with version `old` by `new`.
    pub(crate) fn replace(grain: &ClusterIdentity, old: Option<u64>, new: Option<Record>) -> Self {
        let new = new.map_or(NewState::Nothing, NewState::Record);
        Self::new(Some(StateChange { grain: grain.clone(), old, new }), Vec::new())
    }
}

/// Returns whether a record contains state. The record of a grain that uses only rows or SQL has just a version.
#[must_use]
pub const fn has_state(record: &Record) -> bool {
    record.schema != 0 || !record.data.is_empty()
}

/// Generates a version. It is random so that a deleted and recreated record does not reuse an earlier version.
#[must_use]
pub fn version() -> u64 {
    random::<u64>() >> 1
}
