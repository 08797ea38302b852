use bytes::Bytes;
pub use gristmill_core::transaction::{NewState, Order, Record, RowChange, StateChange};
use gristmill_messages::ClusterIdentity;

use crate::sql::Sql;

/// Changes that belong together: a storage makes all of them or none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Commit {
    /// The state of one grain.
    pub state: Option<StateChange>,
    /// Rows by their keys. No key is there twice, apart from that of [`RowChange::Append`].
    pub rows: Vec<(Bytes, RowChange)>,
    /// Statements of the user, which run in their order if the conditions of the other changes hold. If one fails, the
    /// commit is refused with [`Constraint`](crate::StorageError::Constraint) or
    /// [`Statement`](crate::StorageError::Statement).
    pub sql: Vec<Sql>,
}

impl Commit {
    /// A commit of these changes.
    #[must_use]
    pub const fn new(state: Option<StateChange>, rows: Vec<(Bytes, RowChange)>) -> Self {
        Self { state, rows, sql: Vec::new() }
    }

    /// One that puts `new` in the place of the version `old`.
    #[doc(hidden)]
    #[must_use]
    pub fn replace(grain: &ClusterIdentity, old: Option<u64>, new: Option<Record>) -> Self {
        let new = new.map_or(NewState::Nothing, NewState::Record);
        Self::new(Some(StateChange { grain: grain.clone(), old, new }), Vec::new())
    }
}

/// Whether a record has a state. That of a grain with only rows or statements has just a version.
#[must_use]
pub const fn has_state(record: &Record) -> bool {
    record.schema != 0 || !record.data.is_empty()
}

/// Random, so that none comes back after a removal.
#[must_use]
pub fn version() -> u64 {
    rand::random::<u64>() >> 1
}
