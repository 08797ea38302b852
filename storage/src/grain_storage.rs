//! The interface of a storage backend.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::future::ready;
use std::ops::Range;
use std::pin::Pin;

use bytes::Bytes;
use futures_util::TryFutureExt as _;
use futures_util::future::try_join_all;
use gristmill_core::transaction::{Appended, IndexScan, RowScan, Rows};
use gristmill_messages::ClusterIdentity;

use crate::commit::{Commit, Order, Record};
use crate::error::StorageError;
use crate::reminder::Reminder;
use crate::sql::{Sql, SqlRow};

/// The page size with which the default methods count names and rows.
const COUNT_PAGE_SIZE: usize = 1_000;

/// The future that [`GrainStorage`] methods return. It is boxed so that the backend can be chosen at run time.
pub type StorageFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, StorageError>> + Send + 'a>>;

/// A storage backend: the database that holds a cluster's persistent data.
///
/// A backend stores three kinds of data:
///
/// - one versioned [`Record`] per grain, which holds its state;
/// - ordered key-value *rows*, which hold collections, index entries, durable and scheduled calls, dead letters and the
///   replies stored under idempotency keys;
/// - [`Reminder`]s.
///
/// It may also run the application's [`Sql`] statements. Every backend implements [`load`](Self::load), and either
/// [`commit`](Self::commit) or [`replace`](Self::replace). The other methods enable optional features. The built-in
/// backends are [`MemoryStorage`](crate::MemoryStorage) and, behind the Cargo features `sqlite`, `postgres` and `redb`,
/// `SqliteStorage`, `PostgresStorage` and the legacy `RedbStorage`.
///
/// Each cluster needs its own backend, because its members process all pending calls and due reminders in it. Members
/// identify a backend by the record `gristmill/storage`. They register in the record `gristmill/members`, which
/// prevents a second cluster from starting on the same backend.
///
/// After a network partition, two activations of a grain may overlap and both may write. Writes therefore use
/// optimistic concurrency: each one names the version of the record that it replaces.
///
/// To implement a backend, read `docs/writing-a-backend.md` in the repository, and run the contract test suite in
/// `gristmill_testkit::storage`.
///
/// # The contract
///
/// - **Commits are atomic and durable.** Check all conditions and apply all changes in one transaction. Return `Ok`
///   only once a crash cannot undo it. Later reads on every member must see it, so do not read from a replica or a
///   cache.
/// - **Conditions** keep a stale activation from writing. `StateChange` and `RowChange` state the condition and the
///   effect of each change. The sequence of `RowChange::Append` is shared by all keys, and never repeats a number, even
///   after a deletion or a restart. Gaps are allowed.
/// - **Errors state whether anything was written**, which is passed on to callers. Nothing was after
///   [`StorageError::StaleWriter`], [`StorageError::Unavailable`], and [`StorageError::Constraint`] or
///   [`StorageError::Statement`] for an SQL statement of the application. Return [`StorageError::Failed`] when in
///   doubt, for example if the connection is lost after the commit was sent.
/// - **Timeouts.** A grain serves nothing while its commit hangs, and a member does not cancel it. Fail an operation
///   that has had no answer for a few seconds.
/// - **Scans** are ordered by the unsigned bytes of the keys. A range whose start is not below its end is empty. The
///   limit can be 0 or `usize::MAX`.
/// - **Versions** are below 2^63. They are random, so compare them only for equality.
/// - **Sizes.** The test suite writes keys of 2,100 bytes, records and values of 3 MB, and commits of 1,000 rows.
/// - **Identities.** Compare kind and name separately and case-sensitively. Both are UTF-8 and may contain `/`. Accept
///   any kind, including `gristmill`.
///
/// A backend with only `load` and `replace` supports state, but no transactions.
///
/// Wrapping a built-in backend is correct, but loses optimisations that are not part of the stable trait: activating a
/// grain with one read, starting a durable call without reading it back, expiry through an index, the handling of old
/// snapshots, and a connection limit that follows the cluster size.
#[doc(alias = "storage backend", alias = "persistence")]
pub trait GrainStorage: Debug + Send + Sync + 'static {
    /// Loads the record of a grain, if it has one.
    fn load<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Option<Record>>;

    /// Replaces the record with version `old` by `new` (compare-and-swap). `None` means that there is no record. On
    /// success the change is durable.
    ///
    /// Fails with [`StorageError::StaleWriter`] if the stored version differs, and with [`StorageError::Unavailable`]
    /// if nothing was changed for another reason. After any other error the outcome is unknown.
    ///
    /// The default implementation calls [`commit`](Self::commit).
    fn replace<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        old: Option<u64>,
        new: Option<Record>,
    ) -> StorageFuture<'a, ()> {
        let commit = Commit::replace(grain, old, new);
        Box::pin(async move { self.commit(&commit).await })
    }

    /// Returns the reminders of a grain, in any order. Reminders require this method,
    /// [`replace_reminder`](Self::replace_reminder) and [`due_reminders`](Self::due_reminders).
    fn reminders<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Vec<Reminder>> {
        let _ = grain;
        Box::pin(ready(Err(StorageError::NoReminders)))
    }

    /// Replaces the reminder for `method` with version `old` by `new`. If `old` is `None`, the reminder must not exist
    /// yet. If `new` is `None`, it is removed.
    ///
    /// Fails with [`StorageError::StaleWriter`] if the stored version differs.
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

    /// Leases up to `limit` reminders that are due at `now`, the most overdue first. They are not returned again, to
    /// any member, before `again`. A reminder that replaces a leased one can be returned as soon as it is due. Times
    /// are in milliseconds since the Unix epoch.
    fn due_reminders(&self, now: u64, again: u64, limit: usize) -> StorageFuture<'_, Vec<(ClusterIdentity, Reminder)>> {
        let _ = (now, again, limit);
        Box::pin(ready(Err(StorageError::NoReminders)))
    }

    /// Applies all changes of a commit atomically. On success they are durable. Transactional turns and durable calls
    /// require this method and [`scan`](Self::scan).
    ///
    /// Fails with [`StorageError::StaleWriter`] if a precondition does not hold, and with [`StorageError::Unavailable`]
    /// if nothing was changed for another reason. After any other error the outcome is unknown.
    fn commit<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, ()> {
        let _ = commit;
        Box::pin(ready(Err(StorageError::NoTurns)))
    }

    /// Applies several commits in one transaction: all of them, or none. Atomic calls require this method. Never
    /// implement it as a loop over [`commit`](Self::commit).
    ///
    /// No grain occurs twice, and no key except with `RowChange::Append`. Appended rows are numbered in the order of
    /// the commits. Their SQL statements run in that order too, if all preconditions hold. The errors are those of
    /// `commit`, and concern all commits. The default implementation fails with [`StorageError::NoAtomicCalls`].
    fn commit_all<'a>(&'a self, commits: &'a [Commit]) -> StorageFuture<'a, ()> {
        let _ = commits;
        Box::pin(ready(Err(StorageError::NoAtomicCalls)))
    }

    /// Returns the first `limit` rows in the half-open range `keys`, sorted by key in the given order.
    fn scan<'a>(&'a self, keys: Range<&'a [u8]>, order: Order, limit: usize) -> StorageFuture<'a, Vec<(Bytes, Bytes)>> {
        let _ = (keys, order, limit);
        Box::pin(ready(Err(StorageError::NoTurns)))
    }

    /// Counts the rows in the half-open range `keys`. The default implementation reads them all.
    fn count_rows<'a>(&'a self, keys: Range<&'a [u8]>) -> StorageFuture<'a, u64> {
        Box::pin(async move {
            let mut count = 0;
            let mut start = keys.start.to_vec();
            loop {
                let rows = self.scan(&start..keys.end, Order::Ascending, COUNT_PAGE_SIZE).await?;
                let Some((last, _)) = rows.last() else { return Ok(count) };
                count += rows.len() as u64;
                start = [&**last, &[0]].concat();
            }
        })
    }

    /// Returns the names of up to `limit` grains of a kind that have a record, starting after `after` in the given
    /// order. The backend chooses the collation. Queries (`ClusterContext::find`) require this method.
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

    /// Counts the grains of a kind that have a record. The default implementation reads all their names.
    fn count_names<'a>(&'a self, kind: &'a str) -> StorageFuture<'a, u64> {
        Box::pin(async move {
            let mut count = 0;
            let mut last = None;
            loop {
                let mut names = self.names(kind, last.as_deref(), Order::Ascending, COUNT_PAGE_SIZE).await?;
                count += names.len() as u64;
                last = names.pop();
                if last.is_none() {
                    return Ok(count);
                }
            }
        })
    }

    /// Returns the kinds that have a record or a reminder, so that members can report those that none of them hosts.
    /// Each member calls this twice a minute, so seek from one kind to the next instead of reading every grain.
    fn stored_kinds(&self) -> StorageFuture<'_, BTreeSet<String>> {
        Box::pin(ready(Err(StorageError::NoList)))
    }

    /// Returns the result of [`load`](Self::load) for each of the named grains of a kind, in the same order. A backend
    /// that runs commits concurrently must wait for those that have started to change one of these records. Index
    /// builds rely on this.
    fn load_many<'a>(&'a self, kind: &'a str, names: &'a [String]) -> StorageFuture<'a, Vec<Option<Record>>> {
        load_each(names, &|name| Box::pin(async move { self.load(&ClusterIdentity::new(kind, name)).await }))
    }

    /// Returns whether [`commit`](Self::commit) runs the statements in [`Commit::sql`]. If not, that list is always
    /// empty.
    fn runs_sql(&self) -> bool {
        false
    }

    /// Runs a read-only query and returns its rows. A statement that would write fails with
    /// [`StorageError::Statement`].
    fn select<'a>(&'a self, sql: &'a Sql) -> StorageFuture<'a, Vec<SqlRow>> {
        let _ = sql;
        Box::pin(ready(Err(StorageError::NoSql)))
    }

    /// Returns warnings about the database's configuration, one sentence each, especially for settings under which it
    /// can lose an acknowledged commit. A member calls this at startup and every few seconds, logs each new warning,
    /// and reports the warnings in `Health::warnings`.
    ///
    /// Fails with [`StorageError::Invalid`] if the backend cannot work at all, which prevents the member from starting.
    fn check_configuration(&self) -> StorageFuture<'_, Vec<String>> {
        Box::pin(ready(Ok(Vec::new())))
    }

    /// Raises the sequence number of the last appended row to at least `at_least`, and returns its new value. Only
    /// [`copy_storage`](crate::copy_storage) uses this method.
    fn appended(&self, at_least: u64) -> StorageFuture<'_, u64> {
        let _ = at_least;
        Box::pin(ready(Err(StorageError::NoTurns)))
    }

    /// Returns up to `limit` grains that have a record or reminders, starting after `after` in any consistent order.
    /// [`copy_storage`](crate::copy_storage) requires this method.
    ///
    /// An erasure uses it to find the grains that have only reminders. For that, sort by kind first, and begin with the
    /// first grain of a kind if the name in `after` is empty.
    fn grains<'a>(
        &'a self,
        after: Option<&'a ClusterIdentity>,
        limit: usize,
    ) -> StorageFuture<'a, Vec<ClusterIdentity>> {
        let _ = (after, limit);
        Box::pin(ready(Err(StorageError::NoList)))
    }

    // The remaining methods are optimisations and diagnostics of the built-in backends, and not a stable API. Their
    // defaults are always correct, but a backend that wraps a built-in one loses the optimisations.

    /// Like [`load`](Self::load), but also returns the rows of each ascending scan, in order, or of none of them. The
    /// rows must not be older than the record.
    #[doc(hidden)]
    fn load_with_rows<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        scans: &'a [RowScan],
    ) -> StorageFuture<'a, (Option<Record>, Vec<Rows>)> {
        let _ = scans;
        Box::pin(self.load(grain).map_ok(|record| (record, Vec::new())))
    }

    /// Like [`commit`](Self::commit), but returns the position of each appended row, in order, or none of them.
    #[doc(hidden)]
    fn commit_and_locate<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, Vec<Appended>> {
        Box::pin(self.commit(commit).map_ok(|()| Vec::new()))
    }

    /// Like [`commit_and_locate`](Self::commit_and_locate), for a backend that would otherwise copy the commit.
    #[doc(hidden)]
    fn commit_owned(&self, commit: Commit) -> StorageFuture<'_, Vec<Appended>> {
        Box::pin(async move { self.commit_and_locate(&commit).await })
    }

    /// Whether [`commit_all`](Self::commit_all) keeps a record from being created while a commit requires that there is
    /// none. Otherwise each grain of an atomic call gets a record, whose version it can lock.
    #[doc(hidden)]
    fn locks_missing_records(&self) -> bool {
        false
    }

    /// Reads rows through a secondary index. Returns `None` if the backend does not have it.
    #[doc(hidden)]
    fn scan_index<'a>(&'a self, scan: &'a IndexScan) -> StorageFuture<'a, Option<Rows>> {
        let _ = scan;
        Box::pin(ready(Ok(None)))
    }

    /// Returns `Some` while an old snapshot keeps deleted rows in the database, so that they slow down scans. Every row
    /// that has been or will be appended with at most this sequence number is visible to scans that begin afterwards.
    #[doc(hidden)]
    fn append_horizon(&self) -> Option<u64> {
        None
    }

    /// Tells the backend how many members share its database. A member calls this when that changes, and every few
    /// seconds.
    #[doc(hidden)]
    fn set_cluster_size(&self, members: usize) {
        let _ = members;
    }

    /// Returns whether `load` and `replace` use a reserved connection for the control plane. They may then be called
    /// from another runtime, and complete while the application's runtime is blocked.
    #[doc(hidden)]
    fn has_control_connection(&self) -> bool {
        false
    }

    /// Identifies the running database, whatever the login. Backends with the same fingerprint see each other's writes,
    /// so a copy has another one. It may change when the server restarts.
    #[doc(hidden)]
    fn fingerprint(&self) -> StorageFuture<'_, Option<String>> {
        Box::pin(ready(Ok(None)))
    }

    /// Returns the number of connections that are in use, and their limit, if the backend has a pool.
    #[doc(hidden)]
    fn connection_usage(&self) -> Option<(usize, usize)> {
        None
    }
}

/// It is not generic, because a user's crate compiles the default methods of its backend.
#[inline(never)]
fn load_each<'a>(
    names: &'a [String],
    load: &dyn Fn(&'a String) -> StorageFuture<'a, Option<Record>>,
) -> StorageFuture<'a, Vec<Option<Record>>> {
    Box::pin(try_join_all(names.iter().map(load)))
}
