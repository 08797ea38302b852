//! Storage backends: where the state, rows, durable calls and reminders of grains are kept.

pub(crate) mod claim;
mod commit;
mod copy;
#[cfg(any(feature = "redb", feature = "sqlite"))]
mod files;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod lists;
mod memory;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod patience;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "redb")]
mod redb;
mod sql;
#[cfg(feature = "sqlite")]
mod sqlite;

use std::fmt::Debug;
use std::future::ready;
use std::ops::Range;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
#[doc(inline)]
pub use gristmill_core::transaction::{NewState, Order, Record, RowChange, StateChange};
use gristmill_messages::ClusterIdentity;
use prost::Message;

pub use self::commit::Commit;
pub use self::copy::copy_storage;
pub use self::memory::MemoryStorage;
#[cfg(feature = "postgres")]
pub use self::postgres::{PostgresBuilder, PostgresStorage};
#[cfg(feature = "redb")]
pub use self::redb::{RedbBuilder, RedbStorage};
pub use self::sql::{FromSqlValue, Sql, SqlRow, SqlValue};
pub(crate) use self::sql::{from_hex, hex};
#[cfg(feature = "sqlite")]
pub use self::sqlite::SqliteStorage;
use crate::call::{ErrorCode, GrainError, Running};
use crate::timer::since_1970;

/// Names or rows that are read at once to count them, where a storage cannot count.
const COUNTED: usize = 1_000;

/// A boxed future, so that storages can be chosen at run time.
pub type StorageFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, StorageError>> + Send + 'a>>;

/// Keeps one record for each grain, and its reminders. Shipped: [`MemoryStorage`], and with the features of their names
/// `SqliteStorage`, `PostgresStorage` and `RedbStorage`.
///
/// Each cluster needs a storage of its own, as its members take all reminders that are due. They tell storages apart by
/// a record of the grain `gristmill/storage`, and name themselves in one of `gristmill/members`, so that no other
/// cluster starts on the same storage.
///
/// Two activations of a grain may overlap after a partition, and both may write. So each record has a version, and a
/// write names the one that it replaces.
pub trait GrainStorage: Debug + Send + Sync + 'static {
    /// What is stored of a grain, if anything is.
    fn load<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Option<Record>>;

    /// Replaces the record of the version `old` by `new`, where `None` stands for no record. When this returns, a crash
    /// does not undo it.
    ///
    /// Fails with [`StorageError::StaleWriter`] if another version is stored, and with [`StorageError::Unavailable`] if
    /// nothing has happened for another reason. After other errors it may have happened.
    ///
    /// A storage with [`commit`](Self::commit) needs no method of its own for this.
    fn replace<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        old: Option<u64>,
        new: Option<Record>,
    ) -> StorageFuture<'a, ()> {
        let commit = Commit::replace(grain, old, new);
        Box::pin(async move { self.commit(&commit).await })
    }

    /// The reminders of a grain, in any order. Without this method and the next two, grains have no reminders.
    fn reminders<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Vec<Reminder>> {
        let _ = grain;
        Box::pin(ready(Err(StorageError::NoReminders)))
    }

    /// Puts `new` in the place of the reminder with this method and the version `old`. Without `old` there is none yet;
    /// without `new` it is removed.
    ///
    /// Fails with [`StorageError::StaleWriter`] if something else is stored.
    fn replace_reminder<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        method: &'a str,
        old: Option<u64>,
        new: Option<Reminder>,
    ) -> StorageFuture<'a, ()> {
        let _ = (grain, method, old, new);
        Box::pin(ready(Err(StorageError::NoReminders)))
    }

    /// Returns reminders that are due at `now`, at most `limit`, those first that have waited longest. No member
    /// gets these again before `again`. The replacement of one can be returned as soon as it is due. The times are
    /// milliseconds since 1970.
    fn due_reminders(&self, now: u64, again: u64, limit: usize) -> StorageFuture<'_, Vec<(ClusterIdentity, Reminder)>> {
        let _ = (now, again, limit);
        Box::pin(ready(Err(StorageError::NoReminders)))
    }

    /// Makes all changes of a commit, or none. When this returns, a crash does not undo them. Without this method and
    /// [`scan`](Self::scan), grains have no turns that send calls.
    ///
    /// Fails with [`StorageError::StaleWriter`] if a condition does not hold, and with [`StorageError::Unavailable`] if
    /// nothing has happened for another reason. After other errors it may have happened.
    fn commit<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, ()> {
        let _ = commit;
        Box::pin(ready(Err(StorageError::NoTurns)))
    }

    /// The rows from one key up to another, which is not included: the first ones in this order of their keys, at most
    /// `limit`.
    fn scan<'a>(&'a self, keys: Range<&'a [u8]>, order: Order, limit: usize) -> StorageFuture<'a, Vec<(Bytes, Bytes)>> {
        let _ = (keys, order, limit);
        Box::pin(ready(Err(StorageError::NoTurns)))
    }

    /// How many rows there are from one key up to another. By default they are read.
    fn count_rows<'a>(&'a self, keys: Range<&'a [u8]>) -> StorageFuture<'a, u64> {
        Box::pin(async move {
            let (mut count, mut start) = (0, keys.start.to_vec());
            loop {
                let rows = self.scan(&start..keys.end, Order::Ascending, COUNTED).await?;
                let Some((last, _)) = rows.last() else { return Ok(count) };
                (count, start) = (count + rows.len() as u64, [&**last, &[0]].concat());
            }
        })
    }

    /// The names of the grains of a kind that have a record: those that follow `after` in this order, at most `limit`.
    /// How text sorts is up to the storage. Without this method grains cannot be [found](crate::ClusterContext::find).
    fn names<'a>(
        &'a self,
        kind: &'a str,
        after: Option<&'a str>,
        order: Order,
        limit: usize,
    ) -> StorageFuture<'a, Vec<String>> {
        let _ = (kind, after, order, limit);
        Box::pin(ready(Err(StorageError::NoList)))
    }

    /// How many grains of a kind have a record. By default their names are read.
    fn count_names<'a>(&'a self, kind: &'a str) -> StorageFuture<'a, u64> {
        Box::pin(async move {
            let (mut count, mut last) = (0, None);
            loop {
                let mut names = self.names(kind, last.as_deref(), Order::Ascending, COUNTED).await?;
                (count, last) = (count + names.len() as u64, names.pop());
                if last.is_none() {
                    return Ok(count);
                }
            }
        })
    }

    /// What [`load`](Self::load) returns for each of these grains of a kind, in their order. A storage whose commits
    /// overlap waits for those that have begun to change one of these records: the build of an index relies on it.
    fn load_many<'a>(&'a self, kind: &'a str, names: &'a [String]) -> StorageFuture<'a, Vec<Option<Record>>> {
        let load = move |name| async move { self.load(&ClusterIdentity::new(kind, name)).await };
        Box::pin(try_join_all(names.iter().map(load)))
    }

    /// Whether [`commit`](Self::commit) runs the statements in [`Commit::sql`]. If not, it gets none.
    fn runs_sql(&self) -> bool {
        false
    }

    /// The rows of a statement that only reads. One that would change something fails with
    /// [`StorageError::Statement`].
    fn select<'a>(&'a self, sql: &'a Sql) -> StorageFuture<'a, Vec<SqlRow>> {
        let _ = sql;
        Box::pin(ready(Err(StorageError::NoSql)))
    }

    /// Returns warnings about the configuration of the database, a sentence for each: above all, settings under which
    /// it can lose a confirmed commit. A member checks at its start and every few seconds, logs each new warning, and
    /// reports them in [`Health::warnings`](crate::Health::warnings).
    ///
    /// Fails with [`StorageError::Invalid`] if the storage cannot work at all. Then a member does not start.
    fn check_configuration(&self) -> StorageFuture<'_, Vec<String>> {
        Box::pin(ready(Ok(Vec::new())))
    }

    /// Raises the number of the last appended row to `at_least`, and returns it. Only [`copy_storage`] uses this.
    fn appended(&self, at_least: u64) -> StorageFuture<'_, u64> {
        let _ = at_least;
        Box::pin(ready(Err(StorageError::NoTurns)))
    }

    /// The grains that have a record or reminders: those that follow this one in some order, at most `limit`. Only
    /// [`copy_storage`] uses this.
    fn grains<'a>(
        &'a self,
        after: Option<&'a ClusterIdentity>,
        limit: usize,
    ) -> StorageFuture<'a, Vec<ClusterIdentity>> {
        let _ = (after, limit);
        Box::pin(ready(Err(StorageError::NoList)))
    }
}

/// Whether a record has a state. That of a grain with only rows or statements has just a version.
pub(crate) const fn has_state(record: &Record) -> bool {
    record.schema != 0 || !record.data.is_empty()
}

/// A call that a grain has asked for: see [`GrainContext::remind`](crate::GrainContext::remind). The called method may
/// take it as its message.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Reminder {
    /// The method that is called.
    #[prost(string, tag = "1")]
    pub method: String,
    /// When, in milliseconds since 1970.
    #[prost(uint64, tag = "2")]
    pub due: u64,
    /// Milliseconds until the next call; 0: there is one call.
    #[prost(uint64, tag = "3")]
    pub period: u64,
    /// Another one for each reminder that is stored. Below 2^63, as databases have it.
    #[prost(uint64, tag = "4")]
    pub version: u64,
}

impl Reminder {
    pub(crate) fn new(method: &str, after: Duration, period: Duration) -> Self {
        let due = milliseconds(since_1970().saturating_add(after));
        Self { method: method.into(), due, period: milliseconds(period), version: version() }
    }

    /// How long ago it was due. After an outage, since the first call that was missed.
    #[must_use]
    pub fn late(&self) -> Duration {
        since_1970().saturating_sub(Duration::from_millis(self.due))
    }

    /// What follows when it is taken now. Calls that were missed do not.
    pub(crate) fn next(&self) -> Option<Self> {
        let missed = milliseconds(self.late()).checked_div(self.period)?;
        Some(Self { due: self.due + (missed + 1) * self.period, version: version(), ..self.clone() })
    }
}

/// Random, so that none comes back after a removal.
pub(crate) fn version() -> u64 {
    rand::random::<u64>() >> 1
}

/// The wall clock, in milliseconds since 1970.
pub(crate) fn wall_clock() -> u64 {
    milliseconds(since_1970())
}

/// At most a thousand years, so that sums fit the columns of a database.
pub(crate) fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX).min(1_000 * 365 * 24 * 60 * 60 * 1_000)
}

/// Why state was not loaded or saved. With `?` it becomes a [`GrainError`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StorageError {
    /// The stored state has changed since the grain loaded it, because two activations overlap. Nothing was saved. This
    /// activation ends, and the next one has the current state: calling again helps.
    #[error("the stored state has changed since this activation loaded it")]
    StaleWriter,
    /// The state was saved by a newer version of the program, which this one would damage.
    #[error("the state has schema {stored}, but this member knows only {known}: update the member")]
    NewerSchema {
        /// What is stored.
        stored: u32,
        /// What the grain asked for.
        known: u32,
    },
    /// The encoded state would exceed [`max_state_size`](crate::ClusterConfigBuilder::max_state_size). Nothing was
    /// saved. As a [`GrainError`] it is [`ErrorCode::Internal`] with the detail `max_state_size`, so a durable call is
    /// retried, and succeeds once the limit is raised.
    #[error("the state has {bytes} bytes, {limit} at most: keep long lists in Rows, or raise max_state_size")]
    #[non_exhaustive]
    StateTooLarge {
        /// Its size.
        bytes: usize,
        /// The largest size that this grain may save.
        limit: usize,
    },
    /// The stored bytes are another message.
    #[error("the stored state does not decode: {0}")]
    Malformed(prost::DecodeError),
    /// The member has no storage: see [`ClusterConfigBuilder::storage`](crate::ClusterConfigBuilder::storage).
    #[error("this member has no storage: set one with ClusterConfigBuilder::storage")]
    NoStorage,
    /// The storage is your own, and keeps no reminders: see [`GrainStorage::reminders`].
    #[error("the storage of this member keeps no reminders")]
    NoReminders,
    /// The storage cannot store several changes at once: it is redb, your own without [`GrainStorage::commit`], or a
    /// PostgreSQL database where this member may not create the table `gristmill_rows`.
    #[error(
        "the storage of this member has no turns: use SqliteStorage, or PostgresStorage with a role that may \
        create tables"
    )]
    NoTurns,
    /// The storage has no tables of yours: see [`GrainStorage::runs_sql`].
    #[error("the storage of this member runs no SQL: use SqliteStorage or PostgresStorage")]
    NoSql,
    /// A statement of yours has violated a constraint, or a trigger has refused it. Nothing was saved. As a
    /// [`GrainError`] it is a refusal, [`ErrorCode::FailedPrecondition`], with the name as its detail `constraint`.
    #[error("the constraint `{name}` is violated: {problem}")]
    Constraint {
        /// As the database names it, or else `table.column`.
        name: String,
        /// In the words of the database.
        problem: String,
    },
    /// A statement of yours is wrong, or does not fit the table or its values. Nothing was saved. Trying again helps
    /// once the program or the table has changed.
    #[error("a statement has failed: {0}")]
    Statement(String),
    /// The program asks for [`Rows`](crate::Rows) or an [`Index`](crate::Index) that cannot work, or the storage is
    /// misconfigured. The text says what to change. Nothing was saved.
    #[error("{0}")]
    Invalid(String),
    /// The storage does not say what is in it: see [`GrainStorage::grains`] and [`GrainStorage::names`].
    #[error("the storage does not list its grains: use SqliteStorage or PostgresStorage")]
    NoList,
    /// A grain has one state: put all values into its message.
    #[error("this grain has loaded its state before: put all values into one message")]
    LoadedTwice,
    /// The state was not loaded: see [`State::load`](crate::State::load).
    #[error("the state was not loaded: do it in on_activate")]
    NotLoaded,
    /// The storage has failed, in its own words, before the state was loaded. Trying again may help. From a
    /// [`GrainStorage`]: nothing was loaded or changed.
    #[error("the state was not loaded, since the storage has failed: {0}")]
    Unavailable(String),
    /// The storage has failed, in its own words, and nothing was saved. Trying again may help.
    #[error("nothing was saved, since the storage has failed: {0}")]
    NotSaved(String),
    /// The storage has failed, in its own words. What was to be saved may have been, or not.
    #[error("the storage has failed: {0}")]
    Failed(String),
}

impl StorageError {
    /// The error for a grain that has tried to read, while it activates or later.
    pub(crate) fn of_reading(self) -> Self {
        let error = if let Self::Failed(failure) = self { Self::Unavailable(failure) } else { self };
        if Running::has_activated() { error.after_activation() } else { error }
    }

    /// The error for a grain that is active, and may have done something before.
    pub(crate) fn after_activation(self) -> Self {
        match self {
            Self::Unavailable(failure) => Self::NotSaved(failure),
            other => other,
        }
    }
}

impl From<StorageError> for GrainError {
    fn from(error: StorageError) -> Self {
        let code = match &error {
            StorageError::Constraint { name, .. } => {
                return Self::new(ErrorCode::FailedPrecondition, error.to_string()).with("constraint", name);
            }
            StorageError::StateTooLarge { limit, .. } => {
                return Self::internal(&error).with("max_state_size", limit.to_string());
            }
            // Not `ErrorCode::Unavailable`, with which the call would be repeated: the grain may have called others.
            StorageError::StaleWriter | StorageError::NotSaved(_) => ErrorCode::Aborted,
            StorageError::Unavailable(_) => ErrorCode::Unavailable,
            StorageError::Failed(_) => ErrorCode::Unknown,
            _ => ErrorCode::Internal,
        };
        Self::new(code, error.to_string())
    }
}
