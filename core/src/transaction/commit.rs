//! What a storage backend is asked to change.

use alloc::vec::Vec;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

/// Keys and values, as a scan returns them.
pub type Rows = Vec<(Bytes, Bytes)>;

/// What is stored of a grain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// Changes with each write. Below 2^63, so that it fits a `BIGINT`.
    pub version: u64,
    /// The schema version of the state.
    pub schema: u32,
    /// The encoded state.
    pub data: Bytes,
}

/// A change of a grain's [`Record`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateChange {
    /// The grain that the record belongs to.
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

/// The changes of one commit. `S` is an SQL statement of the user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write<S> {
    /// The record, with the version that it must have.
    pub state: Option<StateChange>,
    /// No key occurs twice, except with [`RowChange::Append`].
    pub rows: Vec<(Bytes, RowChange)>,
    /// These run last, in their order.
    pub statements: Vec<S>,
}

/// The state that a turn leaves. The commit gives it a version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NewData {
    /// An encoded state.
    Saved {
        /// Its schema version.
        schema: u32,
        /// Its bytes.
        data: Bytes,
    },
    /// No record.
    Cleared,
}

impl NewData {
    /// The record of a grain that has rows or statements but no state. Its version fences stale activations.
    pub const WITHOUT_STATE: Self = Self::Saved { schema: 0, data: Bytes::new() };
}

impl RowChange {
    /// The length of the value.
    #[doc(hidden)]
    #[must_use]
    pub fn value_len(&self) -> usize {
        match self {
            Self::Add(value) | Self::Append(value) | Self::Set(value) => value.len(),
            Self::Remove | Self::Clear => 0,
        }
    }
}

impl<S> Write<S> {
    pub(super) const fn of_rows(rows: Vec<(Bytes, RowChange)>) -> Self {
        Self { state: None, rows, statements: Vec::new() }
    }
}
