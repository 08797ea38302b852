//! The SQLite backend.
//!
//! After `ANALYZE` has seen few or similar rows, the planner may prefer to scan a table. So a statement names its
//! index, unless it seeks a unique key or needs no other columns than those of a primary key.

mod answers;
mod change;
mod counter;
mod deadline;
#[expect(clippy::disallowed_methods, reason = "a simulation has no database file")]
mod file;
mod memory;
mod parameters;
mod pragma;
mod script;
mod syntax;
mod user_sql;
#[expect(clippy::disallowed_methods, reason = "a simulation has no database file")]
mod wal;
mod writer;

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, Mutex, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryFutureExt as _;
use gristmill_core::transaction::{Appended, IndexScan, Rows};
use gristmill_messages::ClusterIdentity;
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OptionalExtension as _, Row};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use self::change::Positions;
use self::wal::WalLimiter;
use self::writer::{Applied, PendingWrite, Writer};
use crate::backend::{file_ops, listing};
use crate::caller::budget::Budget;
use crate::commit::{Commit, Order, Record};
use crate::error::StorageError;
use crate::grain_storage::{GrainStorage, StorageFuture};
use crate::reminder::Reminder;
use crate::sql::{Sql, SqlRow};
use crate::sync::lock;

/// A storage backend that keeps all data in a local [SQLite](https://sqlite.org) file.
///
/// All members on one machine may open the same file. It must not be on a network file system, so members on several
/// machines need PostgreSQL.
///
/// A save waits for a disk sync. Concurrent saves share one transaction (group commit), and loads do not wait for
/// writes. A process that is suspended while it writes blocks the others until it resumes or exits.
#[derive(Debug, Clone)]
pub struct SqliteStorage {
    path: Arc<Path>,
    executor: Executor,
}

/// Where the operations run.
#[derive(Debug, Clone)]
enum Executor {
    Threads {
        reads: mpsc::Sender<ReadJob>,
        queries: mpsc::Sender<ReadJob>,
        changes: mpsc::Sender<PendingWrite>,
        /// This field must be last, so that the channels above are closed before the threads are joined.
        _threads: Arc<Threads>,
    },
    /// On the calling task.
    Inline(Arc<Mutex<Connection>>),
}

#[derive(Clone, Copy)]
enum Reader {
    Loads,
    /// Application queries run on their own thread, so that a slow query does not delay activations.
    Queries,
}

/// The reader and writer threads. Dropping this waits until they have closed the database, so that after a graceful
/// shutdown all data is in the main file, not in the write-ahead log.
#[derive(Debug)]
struct Threads(Option<JoinHandle<()>>);

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(thread) = self.0.take() {
            let _ = thread.join();
        }
    }
}

type ReadJob = Box<dyn FnOnce(&Connection) + Send>;

/// Keeps the future of a public function `Sync`, which programs may rely on.
type SyncFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + Sync + 'a>>;

impl SqliteStorage {
    /// Opens or creates the file. The first time that it opens a file of version 0.1.1 alone, it adds an index, which
    /// takes a few seconds per million stored replies.
    ///
    /// # Errors
    /// Fails if the file cannot be opened or written, is not a SQLite database, or has the format of a newer version of
    /// this crate. `:memory:`, an empty path and URIs are rejected: use [`MemoryStorage`](crate::MemoryStorage) or a
    /// temporary file.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, StorageError> {
        Self::open_file(&path.into())
    }

    fn open_file(path: &Path) -> Result<Self, StorageError> {
        let path: Arc<Path> = file_ops::resolve(path)?.into();
        let writer = connect_writer(&path)?;

        let reader = connect_reader(&path)?;
        // Otherwise SQLite compiles a statement again whenever its `LIMIT` is bound.
        reader.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG, true).map_err(failed)?;
        let (reads, read_thread) = start_reader(reader, || ())?;

        let limiter =
            |pause| WalLimiter::open(&path, pause).map_err(|error| failed(file::describe_error(&path, &error)));
        let mut wal = limiter(wal::QUERY_PAUSE)?;
        let (queries, query_thread) = start_reader(connect_reader(&path)?, move || wal.enforce())?;

        let wal = Some(limiter(wal::COMMIT_PAUSE)?);
        let (changes, write_queue) = mpsc::channel();
        let written = Arc::clone(&path);
        let write_thread = start(move || {
            Writer { path: &written, connection: &writer, wal }.serve(&write_queue);
            // Close the writer last: only the last connection checkpoints and removes the write-ahead log.
            let _ = read_thread.join();
            let _ = query_thread.join();
        })?;

        let threads = Threads(Some(write_thread));
        Ok(Self { path, executor: Executor::Threads { reads, queries, changes, _threads: Arc::new(threads) } })
    }

    /// Runs a script of statements without parameters in one transaction. Use it for migrations such as `CREATE TABLE
    /// IF NOT EXISTS …` before the member starts.
    ///
    /// The script has its own connection, so its settings and temporary tables are discarded afterwards. It may contain
    /// `BEGIN` and `COMMIT`, and is still applied atomically. `PRAGMA foreign_keys = OFF` works as in SQLite's
    /// [procedure for changing a table](https://sqlite.org/lang_altertable.html#otheralter). `VACUUM` must be the only
    /// statement in its script.
    ///
    /// `BEGIN`, `COMMIT` and `ROLLBACK` work like a savepoint, and must be paired. Attached databases end with the
    /// script, and after a crash during the commit only one of the files may have its changes. A parameter such as `$1`
    /// is an error. Instead of `VACUUM INTO`, use [`backup`](Self::backup).
    ///
    /// # Pragmas
    /// - `foreign_keys = OFF` must be in effect for all of the script's changes except inserts. The script fails if it
    ///   adds rows without a parent.
    /// - `foreign_key_check`, `integrity_check` and `quick_check` fail the script if they find a problem.
    /// - `user_version` and `application_id` are stored with the script's other changes.
    /// - Switches such as `legacy_alter_table`, `case_sensitive_like` and `query_only` apply to the rest of the script,
    ///   as do temporary triggers. The script fails if no later statement could be affected.
    /// - Tuning such as `cache_size` and `busy_timeout` applies to the rest of the script, and logs a warning.
    /// - `journal_mode` and `synchronous` are errors, unless they have the backend's values, `WAL` and `FULL`.
    /// - `locking_mode`, `page_size`, `auto_vacuum` and `encoding` have no effect. A value other than the current one
    ///   logs a warning.
    /// - A process-wide setting such as `soft_heap_limit` outlasts the script, applies to all connections, and logs a
    ///   warning.
    /// - `wal_checkpoint` must be the only statement, and an unknown pragma is an error.
    ///
    /// # Errors
    /// Fails if a statement fails or cannot take effect, the script would leave a foreign key violated, or the file
    /// stays locked.
    pub async fn execute_batch(&self, statements: &str) -> Result<(), StorageError> {
        self.execute_batch_boxed(statements).await
    }

    #[expect(clippy::disallowed_methods, reason = "a simulation passes its scripts to `in_memory`")]
    #[inline(never)]
    fn execute_batch_boxed<'a>(&'a self, statements: &'a str) -> SyncFuture<'a, Result<(), StorageError>> {
        Box::pin(async move {
            let path = Arc::clone(&self.path);
            let statements = statements.to_owned();
            spawn_blocking(move || script::run(&path, &statements)).await.map_err(failed)?
        })
    }

    /// Writes a consistent snapshot to a new file with the same permissions. Members keep running during the backup,
    /// and the new file can be opened like the original.
    ///
    /// # Errors
    /// Fails if `path` already exists or cannot be written.
    pub async fn backup(&self, path: impl Into<PathBuf>) -> Result<(), StorageError> {
        self.backup_boxed(path.into()).await
    }

    #[expect(clippy::disallowed_methods, reason = "a simulation has no database file")]
    #[inline(never)]
    fn backup_boxed(&self, path: PathBuf) -> SyncFuture<'_, Result<(), StorageError>> {
        Box::pin(async move {
            let from = Arc::clone(&self.path);
            let to = file_ops::resolve(&path)?;
            spawn_blocking(move || file::copy(&from, &to)).await.map_err(failed)?
        })
    }

    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, StorageError> {
        self.run_on(Reader::Loads, read).await?.map_err(|error| self.unavailable(&error))
    }

    async fn run_on<T: Send + 'static>(
        &self,
        reader: Reader,
        read: impl FnOnce(&Connection) -> T + Send + 'static,
    ) -> Result<T, StorageError> {
        match (&self.executor, reader) {
            (Executor::Threads { reads, .. }, Reader::Loads) => run_on_reader(reads, read).await,
            (Executor::Threads { queries, .. }, Reader::Queries) => run_on_reader(queries, read).await,
            (Executor::Inline(connection), _) => Ok(read(&lock(connection))),
        }
    }

    fn unavailable(&self, error: &rusqlite::Error) -> StorageError {
        StorageError::Unavailable(file::describe_error(&self.path, error))
    }

    async fn apply(&self, commit: &Commit, positions: Positions) -> Result<Applied, StorageError> {
        let mut commit = commit.clone();
        let sql = std::mem::take(&mut commit.sql);
        self.change_with(sql, move |connection| change::commit(connection, &commit, positions)).await
    }

    async fn change(
        &self,
        change: impl Fn(&Connection) -> rusqlite::Result<Option<Applied>> + Send + 'static,
    ) -> Result<Applied, StorageError> {
        self.change_with(Vec::new(), change).await
    }

    async fn change_with(
        &self,
        sql: Vec<Sql>,
        change: impl Fn(&Connection) -> rusqlite::Result<Option<Applied>> + Send + 'static,
    ) -> Result<Applied, StorageError> {
        let (caller, outcome) = oneshot::channel();
        let waiting = PendingWrite {
            change: Box::new(change),
            needs_savepoint: !sql.is_empty(),
            sql,
            deadline: Budget::current().outage_deadline,
            caller,
        };
        match &self.executor {
            Executor::Threads { changes, .. } => changes.send(waiting).map_err(failed)?,
            Executor::Inline(connection) => {
                Writer { path: &self.path, connection: &lock(connection), wal: None }.write(vec![waiting], None);
            }
        }
        outcome.await.map_err(failed)?
    }
}

/// Also creates what the file lacks, and repairs its counter.
fn connect_writer(path: &Path) -> Result<Connection, StorageError> {
    let file_error = |error| failed(file::describe_error(path, &error));
    let mut writer = file::open(path)?;
    if !answers::has_index(&writer).map_err(file_error)? {
        answers::create_index(writer, path);
        writer = file::open(path)?;
    }
    counter::repair(&writer).map_err(file_error)?;

    user_sql::install_hooks(&mut writer).map_err(failed)?;
    writer.busy_handler(Some(file::poll_lock::<500>)).map_err(failed)?;
    Ok(writer)
}

fn connect_reader(path: &Path) -> Result<Connection, StorageError> {
    let mut connection = file::connect(path).map_err(|error| failed(file::describe_error(path, &error)))?;
    user_sql::install_hooks(&mut connection).map_err(failed)?;
    Ok(connection)
}

fn start_reader(
    connection: Connection,
    mut after_read: impl FnMut() + Send + 'static,
) -> Result<(mpsc::Sender<ReadJob>, JoinHandle<()>), StorageError> {
    let (reads, read_queue) = mpsc::channel::<ReadJob>();
    let thread = start(move || {
        for read in read_queue {
            read(&connection);
            after_read();
        }
    })?;
    Ok((reads, thread))
}

async fn run_on_reader<T: Send + 'static>(
    reader: &mpsc::Sender<ReadJob>,
    read: impl FnOnce(&Connection) -> T + Send + 'static,
) -> Result<T, StorageError> {
    let (caller, result) = oneshot::channel();
    let read = move |connection: &Connection| {
        if !caller.is_closed() {
            // Fails if the grain has stopped waiting.
            drop(caller.send(read(connection)));
        }
    };
    reader.send(Box::new(read)).map_err(failed)?;
    result.await.map_err(failed)
}

fn failed(error: impl ToString) -> StorageError {
    StorageError::Failed(error.to_string())
}

/// Creates an error for application SQL that this crate rejects.
fn invalid_sql(problem: impl Into<String>) -> rusqlite::Error {
    rusqlite::Error::ToSqlConversionFailure(problem.into().into())
}

/// Steps through all rows, because statements such as `PRAGMA incremental_vacuum` do part of their work per row.
fn run_to_end(connection: &Connection, text: &str) -> rusqlite::Result<()> {
    let mut statement = connection.prepare(text)?;
    let mut rows = statement.raw_query();
    while rows.next()?.is_some() {}
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "a simulation has no database file")]
fn start(task: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>, StorageError> {
    thread::Builder::new().name("gristmill-sqlite".into()).spawn(task).map_err(failed)
}

fn reminder(row: &Row<'_>) -> rusqlite::Result<Reminder> {
    let number = |column| Ok::<_, rusqlite::Error>(row.get::<_, i64>(column)?.cast_unsigned());
    Ok(Reminder {
        method: row.get("method")?,
        due: number("due")?,
        period: number("period")?,
        version: number("version")?,
    })
}

impl GrainStorage for SqliteStorage {
    fn load<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Option<Record>> {
        const LOAD: &str = "SELECT version, schema, data FROM gristmill_state WHERE kind = ?1 AND identity = ?2";
        let ClusterIdentity { kind, identity } = grain.clone();
        Box::pin(self.read(move |connection| {
            let record = |row: &Row<'_>| {
                let version = row.get::<_, i64>(0)?.cast_unsigned();
                let data = row.get::<_, Vec<u8>>(2)?.into();
                Ok(Record { version, schema: row.get(1)?, data })
            };
            connection.prepare_cached(LOAD)?.query_row([kind.as_str(), identity.as_str()], record).optional()
        }))
    }

    fn reminders<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Vec<Reminder>> {
        const LIST: &str = "SELECT method, version, due, period
            FROM gristmill_reminders INDEXED BY sqlite_autoindex_gristmill_reminders_1
            WHERE kind = ?1 AND identity = ?2";
        let ClusterIdentity { kind, identity } = grain.clone();
        Box::pin(self.read(move |connection| {
            connection.prepare_cached(LIST)?.query_map([kind.as_str(), identity.as_str()], reminder)?.collect()
        }))
    }

    fn replace_reminder<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        method: &'a str,
        old: Option<u64>,
        new: Option<Reminder>,
    ) -> StorageFuture<'a, ()> {
        let grain = grain.clone();
        let method = method.to_owned();
        Box::pin(async move {
            self.change(move |connection| change::reminder(connection, &grain, &method, old, new.as_ref())).await?;
            Ok(())
        })
    }

    fn due_reminders(&self, now: u64, again: u64, limit: usize) -> StorageFuture<'_, Vec<(ClusterIdentity, Reminder)>> {
        const ANY_DUE: &str =
            "SELECT 1 FROM gristmill_reminders INDEXED BY gristmill_reminders_due WHERE taken_until <= ?1";
        const DUE: &str = "SELECT kind, identity, method, version, due, period
            FROM gristmill_reminders INDEXED BY gristmill_reminders_due
            WHERE taken_until <= ?1 ORDER BY taken_until LIMIT ?2";
        const TAKE: &str =
            "UPDATE gristmill_reminders SET taken_until = ?4 WHERE kind = ?1 AND identity = ?2 AND method = ?3";
        Box::pin(async move {
            // Usually nothing is due, and a read is much cheaper than a write transaction.
            let any_due =
                move |connection: &Connection| connection.prepare_cached(ANY_DUE)?.exists([now.cast_signed()]);
            if !self.read(any_due).await? {
                return Ok(Vec::new());
            }
            let lease = self.change(move |connection| {
                let leased = |row: &Row<'_>| {
                    Ok((ClusterIdentity::new(row.get::<_, String>(0)?, row.get::<_, String>(1)?), reminder(row)?))
                };
                let limit = i64::try_from(limit).unwrap_or(i64::MAX);
                let values = [now.cast_signed(), limit];
                let leased: Vec<_> =
                    connection.prepare_cached(DUE)?.query_map(values, leased)?.collect::<Result<_, _>>()?;
                let mut take = connection.prepare_cached(TAKE)?;
                for (grain, reminder) in &leased {
                    take.execute((
                        grain.kind.as_str(),
                        grain.identity.as_str(),
                        &reminder.method,
                        again.cast_signed(),
                    ))?;
                }
                Ok(Some(Applied { leased, ..Applied::default() }))
            });
            Ok(lease.await?.leased)
        })
    }

    fn commit<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, ()> {
        Box::pin(self.apply(commit, Positions::Omit).map_ok(drop))
    }

    fn commit_and_locate<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, Vec<Appended>> {
        Box::pin(self.apply(commit, Positions::Report).map_ok(|applied| applied.appended))
    }

    fn commit_all<'a>(&'a self, commits: &'a [Commit]) -> StorageFuture<'a, ()> {
        let mut commits = commits.to_vec();
        let sql = commits.iter_mut().flat_map(|commit| std::mem::take(&mut commit.sql)).collect();
        Box::pin(self.change_with(sql, move |connection| change::commit_all(connection, &commits)).map_ok(drop))
    }

    fn scan<'a>(&'a self, keys: Range<&'a [u8]>, order: Order, limit: usize) -> StorageFuture<'a, Vec<(Bytes, Bytes)>> {
        const UP: &str = "SELECT key, value FROM gristmill_rows WHERE key >= ?1 AND key < ?2 ORDER BY key LIMIT ?3";
        const DOWN: &str =
            "SELECT key, value FROM gristmill_rows WHERE key >= ?1 AND key < ?2 ORDER BY key DESC LIMIT ?3";
        let text = if order == Order::Ascending { UP } else { DOWN };
        let start = keys.start.to_vec();
        let end = keys.end.to_vec();
        Box::pin(self.read(move |connection| {
            let limit = i64::try_from(limit).unwrap_or(i64::MAX);
            let row = |row: &Row<'_>| Ok((row.get::<_, Vec<u8>>(0)?.into(), row.get::<_, Vec<u8>>(1)?.into()));
            connection.prepare_cached(text)?.query_map((start, end, limit), row)?.collect()
        }))
    }

    fn scan_index<'a>(&'a self, scan: &'a IndexScan) -> StorageFuture<'a, Option<Rows>> {
        Box::pin(async move {
            let IndexScan::Answers { slot, times, limit } = scan.clone() else { return Ok(None) };
            // It may skip many answers of other slots, which must not delay activations.
            let rows = self.run_on(Reader::Queries, move |connection| answers::scan(connection, slot, times, limit));
            rows.await?.map_err(|error| self.unavailable(&error))
        })
    }

    fn names<'a>(
        &'a self,
        kind: &'a str,
        after: Option<&'a str>,
        order: Order,
        limit: usize,
    ) -> StorageFuture<'a, Vec<String>> {
        let text = listing::names([listing::FIRST_NAMES, listing::LAST_NAMES, listing::NAMES_BEFORE], after, order);
        let values = (kind.to_owned(), after.unwrap_or_default().to_owned(), i64::try_from(limit).unwrap_or(i64::MAX));
        Box::pin(
            self.read(move |connection| {
                connection.prepare_cached(text)?.query_map(values, |row| row.get(0))?.collect()
            }),
        )
    }

    fn count_rows<'a>(&'a self, keys: Range<&'a [u8]>) -> StorageFuture<'a, u64> {
        Box::pin(async move { listing::counted(self.select(&listing::count_rows(keys)).await) })
    }

    fn count_names<'a>(&'a self, kind: &'a str) -> StorageFuture<'a, u64> {
        const COUNT: &str = "SELECT count(*) AS count
            FROM gristmill_state INDEXED BY sqlite_autoindex_gristmill_state_1 WHERE kind = $1";
        Box::pin(async move { listing::counted(self.select(&Sql::new(COUNT).bind(kind)).await) })
    }

    fn locks_missing_records(&self) -> bool {
        true
    }

    fn runs_sql(&self) -> bool {
        true
    }

    fn select<'a>(&'a self, sql: &'a Sql) -> StorageFuture<'a, Vec<SqlRow>> {
        let sql = sql.clone();
        Box::pin(async move {
            sql.check()?;
            let limit =
                Budget::deadline_of_query().saturating_duration_since(Instant::now()).min(Duration::from_secs(30));
            let rows =
                self.run_on(Reader::Queries, move |connection| user_sql::select(connection, &sql, limit)).await?;
            rows.map_err(|error| user_sql::statement_error(&error).unwrap_or_else(|| self.unavailable(&error)))
        })
    }

    fn appended(&self, at_least: u64) -> StorageFuture<'_, u64> {
        Box::pin(async move {
            let raise = move |connection: &Connection| connection.execute(counter::RAISE, [at_least.cast_signed()]);
            self.change(move |connection| raise(connection).map(|_| Some(Applied::default()))).await?;
            self.read(|connection| connection.query_row(counter::READ, [], |row| row.get(0)))
                .await
                .map(i64::cast_unsigned)
        })
    }

    fn stored_kinds(&self) -> StorageFuture<'_, BTreeSet<String>> {
        Box::pin(self.read(|connection| {
            let mut kinds = BTreeSet::new();
            for query in [listing::NEXT_KIND, listing::NEXT_REMINDED_KIND] {
                let mut next_kind = connection.prepare_cached(query)?;
                let mut last = String::new();
                while let Some(kind) = next_kind.query_row([&last], |row| row.get(0)).optional()? {
                    last = kind;
                    kinds.insert(last.clone());
                }
            }
            Ok(kinds)
        }))
    }

    fn grains<'a>(
        &'a self,
        after: Option<&'a ClusterIdentity>,
        limit: usize,
    ) -> StorageFuture<'a, Vec<ClusterIdentity>> {
        const LIST: &str = "SELECT kind, identity FROM gristmill_state WHERE (kind, identity) > (?1, ?2)
            UNION SELECT kind, identity FROM gristmill_reminders WHERE (kind, identity) > (?1, ?2)
            ORDER BY kind, identity LIMIT ?3";
        let (kind, name) = after.map(|grain| (grain.kind.clone(), grain.identity.clone())).unwrap_or_default();
        Box::pin(self.read(move |connection| {
            let grain = |row: &Row<'_>| Ok(ClusterIdentity::new(row.get::<_, String>(0)?, row.get::<_, String>(1)?));
            let limit = i64::try_from(limit).unwrap_or(i64::MAX);
            connection.prepare_cached(LIST)?.query_map((kind, name, limit), grain)?.collect()
        }))
    }
}
