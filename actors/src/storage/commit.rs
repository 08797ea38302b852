use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

use crate::storage::{Record, Sql};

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

/// A change of a grain's [`Record`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateChange {
    /// Whose record it is.
    pub grain: ClusterIdentity,
    /// The version that has to be stored, or `None` if there has to be no record. Otherwise the commit is refused.
    pub old: Option<u64>,
    /// What takes its place.
    pub new: NewState,
}

/// What a [`StateChange`] leaves behind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NewState {
    /// This record.
    Record(Record),
    /// The old record with this version. There is an old one.
    Version(u64),
    /// No record.
    Nothing,
}

/// A change of a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RowChange {
    /// A new row. The commit is refused if there is one with this key.
    Add(Bytes),
    /// A new row, whose key continues with 8 bytes: a number, the most significant byte first. It is greater than that
    /// of each row that was appended before, anywhere in the storage, and never comes back. Of several in one commit,
    /// a later one has a greater number.
    Append(Bytes),
    /// Takes the row away. The commit is refused if there is none.
    Remove,
    /// This row, whatever there was.
    Set(Bytes),
    /// No row, whatever there was.
    Clear,
}

/// In which order rows are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// The lowest key first.
    Ascending,
    /// The highest key first.
    Descending,
}

impl RowChange {
    /// Bytes of the value.
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Add(value) | Self::Append(value) | Self::Set(value) => value.len(),
            Self::Remove | Self::Clear => 0,
        }
    }
}

impl Commit {
    /// A commit of these changes.
    #[must_use]
    pub const fn new(state: Option<StateChange>, rows: Vec<(Bytes, RowChange)>) -> Self {
        Self { state, rows, sql: Vec::new() }
    }

    /// One that puts `new` in the place of the version `old`.
    pub(crate) fn replace(grain: &ClusterIdentity, old: Option<u64>, new: Option<Record>) -> Self {
        let new = new.map_or(NewState::Nothing, NewState::Record);
        Self::new(Some(StateChange { grain: grain.clone(), old, new }), Vec::new())
    }
}
