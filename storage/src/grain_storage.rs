//! The interface of a storage backend.

use std::fmt::Debug;
use std::future::ready;
use std::ops::Range;
use std::pin::Pin;

use bytes::Bytes;
use futures_util::future::try_join_all;
use gristmill_messages::ClusterIdentity;

use crate::commit::{Commit, Order, Record};
use crate::error::StorageError;
use crate::reminder::Reminder;
use crate::sql::{Sql, SqlRow};

/// Names or rows that are read at once to count them, where a storage cannot count.
const COUNTED: usize = 1_000;

/// A boxed future, so that storages can be chosen at run time.
pub type StorageFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, StorageError>> + Send + 'a>>;

/// Keeps one record for each grain, and its reminders. Shipped: [`MemoryStorage`](crate::MemoryStorage), and with the features of their names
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
    /// How text sorts is up to the storage. Without this method grains cannot be found (`ClusterContext::find`).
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
    /// reports them in `Health::warnings`.
    ///
    /// Fails with [`StorageError::Invalid`] if the storage cannot work at all. Then a member does not start.
    fn check_configuration(&self) -> StorageFuture<'_, Vec<String>> {
        Box::pin(ready(Ok(Vec::new())))
    }

    /// Raises the number of the last appended row to `at_least`, and returns it. Only [`copy_storage`](crate::copy_storage) uses this.
    fn appended(&self, at_least: u64) -> StorageFuture<'_, u64> {
        let _ = at_least;
        Box::pin(ready(Err(StorageError::NoTurns)))
    }

    /// The grains that have a record or reminders: those that follow this one in some order, at most `limit`. Only
    /// [`copy_storage`](crate::copy_storage) uses this.
    fn grains<'a>(
        &'a self,
        after: Option<&'a ClusterIdentity>,
        limit: usize,
    ) -> StorageFuture<'a, Vec<ClusterIdentity>> {
        let _ = (after, limit);
        Box::pin(ready(Err(StorageError::NoList)))
    }
}
