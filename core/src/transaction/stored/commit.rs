//! The changes that a storage backend commits.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

use super::keys;

/// Keys and values, as a scan returns them.
pub type Rows = Vec<(Bytes, Bytes)>;

/// The persisted state of a grain.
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
    /// The expected stored version, or `None` if no record may exist. On a mismatch the commit is rejected.
    pub old: Option<u64>,
    /// The new state.
    pub new: NewState,
}

/// The result of a [`StateChange`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NewState {
    /// This record.
    Record(Record),
    /// The existing record, with this new version. Only used if a record exists.
    Version(u64),
    /// No record.
    Nothing,
}

/// A change of a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RowChange {
    /// Inserts a row. The commit is rejected if the key exists.
    Add(Bytes),
    /// Inserts a row whose key is extended by an 8-byte big-endian sequence number. The number is greater than that of
    /// every row appended earlier, anywhere in the backend, and is never reused. Within one commit, later appends get
    /// greater numbers.
    Append(Bytes),
    /// Deletes the row. The commit is rejected if it does not exist.
    Remove,
    /// Inserts or overwrites the row (an upsert).
    #[doc(alias = "upsert")]
    Set(Bytes),
    /// Deletes the row if it exists.
    Clear,
}

/// Adds a change to those of a commit, in place of an earlier one of that row.
///
/// A job may end and start again in one commit. The row that it inserts then still exists.
pub(crate) fn put_row(rows: &mut BTreeMap<Bytes, RowChange>, key: Bytes, change: RowChange) {
    let change = match change {
        RowChange::Add(value) if keys::is_job_row(&key) && rows.contains_key(&key) => RowChange::Set(value),
        other => other,
    };
    rows.insert(key, change);
}

/// The order in which rows are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// The lowest key first.
    Ascending,
    /// The highest key first.
    Descending,
}

/// The changes of one commit. `S` is a user's SQL statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write<S> {
    /// The record, with the version that it must have.
    pub state: Option<StateChange>,
    /// No key occurs twice, except with [`RowChange::Append`].
    pub rows: Vec<(Bytes, RowChange)>,
    /// Executed last, in order.
    pub statements: Vec<S>,
}

/// The position that a commit has given to a [`RowChange::Append`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    /// The sequence number at the end of the key.
    pub number: u64,
    /// The prefix has no row left from a commit that had finished before this one began. A backend that has not checked
    /// this reports `false`.
    pub is_first: bool,
}

/// The state after a turn. The commit assigns its version.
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

impl NewState {
    /// Changes only the version of a record, or creates one without a state.
    pub(crate) const fn fence(old: Option<u64>, version: u64) -> Self {
        match old {
            Some(_) => Self::Version(version),
            None => Self::Record(Record { version, schema: 0, data: Bytes::new() }),
        }
    }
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
    pub(crate) const fn of_rows(rows: Vec<(Bytes, RowChange)>) -> Self {
        Self { state: None, rows, statements: Vec::new() }
    }
}
