//! The PostgreSQL backend.
//!
//! Each module imports only from those below it:
//!
//! | module | purpose |
//! | --- | --- |
//! | [`schema`] | creates the tables, and checks privileges and server settings |
//! | [`user_sql`] | runs the application's statements, queries and scripts |
//! | [`batch`] | combines pending commits or scans into one statement |
//! | [`database`] | runs a job on a connection, with retries |
//! | [`pool`] | limits and reuses connections, and tracks abandoned transactions |
//! | [`connect`] | parses the connection string, finds the primary and negotiates TLS |
//! | [`statement`] | defines statements and jobs |
//! | [`failure`] | classifies errors |

mod batch;
mod connect;
mod database;
mod failure;
mod pool;
mod schema;
mod statement;
mod user_sql;

use std::future::ready;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use deadpool_postgres::Pool;
use gristmill_messages::ClusterIdentity;
use tokio::sync::Semaphore;
use tokio::time::timeout_at;
use tokio_postgres::Row;
use tokio_postgres::types::{ToSql, Type};

use self::batch::scan::Scan;
use self::batch::{BatchQueue, Batchable as _};
use self::connect::Connector;
use self::database::Database;
use self::pool::ConnectionPool;
use self::schema::durability;
use self::statement::{Access, Statement, Values};
use self::user_sql::session::Script;
use self::user_sql::{Select, SqlCommit};
use crate::backend::listing;
use crate::caller::Caller;
use crate::caller::budget::Budget;
use crate::commit::{Commit, Order, Record};
use crate::error::StorageError;
use crate::grain_storage::{GrainStorage, StorageFuture};
use crate::reminder::Reminder;
use crate::sql::{Sql, SqlRow};

/// A storage backend that keeps all data in a PostgreSQL database, which every member must be able to reach.
///
/// It uses the tables `gristmill_state`, `gristmill_reminders` and `gristmill_rows` in the current schema, and creates
/// them if they are missing.
#[derive(Clone)]
pub struct PostgresStorage {
    database: Arc<Database>,
    commits: Arc<BatchQueue<Commit>>,
    scans: Arc<BatchQueue<Scan>>,
    /// Limits application queries to half of the connections, leaving the rest for commits.
    queries: Arc<Semaphore>,
    /// False if the database predates `gristmill_rows` and this role may not create the table.
    has_rows: bool,
    /// The schema that contained the tables when the backend connected.
    schema: Arc<str>,
    warns_of_durability: bool,
}

/// A builder for a [`PostgresStorage`], returned by [`PostgresStorage::builder`].
#[derive(Clone)]
pub struct PostgresBuilder {
    address: String,
    connections: usize,
}

impl PostgresStorage {
    /// Connects to a database, such as `postgres://user:password@host/database`.
    ///
    /// The address is a connection string as for `psql`: a URI or a list of `keyword=value` pairs. Omitted parameters
    /// come from the service file, the `PG*` environment variables, the password file and `~/.postgresql`. An
    /// unsupported parameter causes an error that names it.
    ///
    /// By default, TLS is used if the server offers it. Only `sslmode=verify-full` also protects against an attacker
    /// who can redirect connections. If the address lists several hosts, as in `postgres://one,two/database`, the
    /// backend uses the one that accepts writes, and follows a failover.
    ///
    /// # Errors
    /// Fails if the address is invalid or the database is unreachable.
    pub async fn connect(url: &str) -> Result<Self, StorageError> {
        Self::builder(url).connect().await
    }

    /// Returns a builder for connecting with custom settings.
    #[must_use]
    pub fn builder(url: &str) -> PostgresBuilder {
        PostgresBuilder { address: url.into(), connections: 10 }
    }

    /// Creates a backend on an existing connection pool, whose limits and TLS settings apply.
    ///
    /// # Errors
    /// Fails if the database is unreachable or the tables cannot be created.
    pub async fn with_pool(pool: Pool) -> Result<Self, StorageError> {
        Self::with(ConnectionPool::external(pool)).await
    }

    /// Runs a script of statements without parameters in one transaction. Use it for migrations such as `CREATE TABLE
    /// IF NOT EXISTS …` before the member starts. An advisory lock serializes the scripts of all members.
    ///
    /// Changes to the session, such as `SET search_path`, do not affect other work. A `COMMIT` in the script ends the
    /// transaction and releases the lock, so other members do not wait for the statements after it.
    ///
    /// # Errors
    /// Fails if a statement fails or the script takes more than a minute.
    pub async fn execute_batch(&self, statements: &str) -> Result<(), StorageError> {
        self.database.run(Script::new(statements)).await.map_err(as_failed)
    }

    /// Turns off the warnings about settings under which the server can lose commits. Use it if they do not apply: for
    /// example, if the asynchronous standbys are never promoted, or the disks are replicated synchronously.
    #[must_use]
    pub const fn without_durability_warnings(mut self) -> Self {
        self.warns_of_durability = false;
        self
    }

    async fn with(connections: ConnectionPool) -> Result<Self, StorageError> {
        let queries = Arc::new(Semaphore::new(connections.max_size().div_ceil(2)));
        let database = Arc::new(Database::new(connections));
        let has_rows = schema::prepare(&database).await.map_err(as_failed)?;
        let schema = schema::in_use(&database).await.map_err(as_failed)?.unwrap_or_default().into();
        let (commits, scans) = Default::default();
        Ok(Self { database, commits, scans, queries, has_rows, schema, warns_of_durability: true })
    }

    async fn read(&self, text: &'static str, values: Values) -> Result<Vec<Row>, StorageError> {
        Ok(self.database.run(Statement::read(text, values)).await?.0)
    }

    /// Runs an idempotent statement that locks rows or sets a sequence.
    async fn read_and_lock(&self, text: &'static str, values: Values) -> Result<Vec<Row>, StorageError> {
        Ok(self.database.run(Statement { access: Access::IdempotentWrite, ..Statement::read(text, values) }).await?.0)
    }

    /// Runs a conditional write. Fails with [`StorageError::StaleWriter`] if it changes no row.
    async fn change(&self, text: &'static str, size: usize, values: Values) -> Result<(), StorageError> {
        match self.database.run(Statement { text, values, access: Access::Write, size }).await? {
            (_, 0) => Err(StorageError::StaleWriter),
            _ => Ok(()),
        }
    }
}

impl PostgresBuilder {
    /// Sets the maximum number of connections that this member opens. The default is 10.
    ///
    /// Each connection runs one statement at a time, and further statements queue. More connections therefore raise
    /// write throughput until the database is saturated. Each connection is a server process, and the total for all
    /// members must fit within the server's `max_connections`.
    ///
    /// Writes leave one connection free for reads. With a limit of 1, a second connection is opened while a commit is
    /// stalled.
    #[must_use]
    pub fn connections(mut self, at_most: usize) -> Self {
        self.connections = at_most.max(1);
        self
    }

    /// Connects to the database.
    ///
    /// # Errors
    /// Fails if the address is invalid or the database is unreachable.
    pub async fn connect(self) -> Result<PostgresStorage, StorageError> {
        let connector = Connector::new(&self.address).map_err(StorageError::Failed)?;
        PostgresStorage::with(ConnectionPool::new(connector, self.connections)).await
    }
}

/// Converts `Unavailable` to `Failed` where its message, that the state was not loaded, would be misleading.
fn as_failed(error: StorageError) -> StorageError {
    if let StorageError::Unavailable(text) = error { StorageError::Failed(text) } else { error }
}

fn text(text: &str) -> (Box<dyn ToSql + Sync + Send>, Type) {
    (Box::new(text.to_owned()), Type::TEXT)
}

fn bytes(bytes: &[u8]) -> (Box<dyn ToSql + Sync + Send>, Type) {
    (Box::new(bytes.to_vec()), Type::BYTEA)
}

fn number(number: u64) -> (Box<dyn ToSql + Sync + Send>, Type) {
    (Box::new(number.cast_signed()), Type::INT8)
}

/// Clamps a limit to the range of a `BIGINT`.
fn clamp_limit(limit: usize) -> u64 {
    u64::try_from(limit).unwrap_or(u64::MAX).min(u64::MAX >> 1)
}

fn record(row: &Row) -> Option<Record> {
    let version = row.get::<_, Option<i64>>(0)?.cast_unsigned();
    Some(Record { version, schema: row.get::<_, i32>(1).cast_unsigned(), data: row.get::<_, Vec<u8>>(2).into() })
}

fn reminder(row: &Row) -> Reminder {
    let [version, due, period] = ["version", "due", "period"].map(|column| row.get::<_, i64>(column).cast_unsigned());
    Reminder { method: row.get("method"), due, period, version }
}

impl GrainStorage for PostgresStorage {
    fn load<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Option<Record>> {
        const LOAD: &str = "SELECT version, schema, data FROM gristmill_state WHERE kind = $1 AND identity = $2";
        Box::pin(async move {
            let rows = self.read(LOAD, vec![text(&grain.kind), text(&grain.identity)]).await?;
            Ok(rows.first().and_then(record))
        })
    }

    // A write first locks its row with `NOWAIT`. While another session holds that lock, the grain keeps retrying, but
    // does not tie up a connection that other grains need.
    fn replace<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        old: Option<u64>,
        new: Option<Record>,
    ) -> StorageFuture<'a, ()> {
        const INSERT: &str = "INSERT INTO gristmill_state VALUES ($1, $2, $3, $4, $5) ON CONFLICT DO NOTHING";
        const UPDATE: &str = "WITH own AS (
                SELECT FROM gristmill_state WHERE kind = $1 AND identity = $2 AND version = $6
                FOR NO KEY UPDATE NOWAIT
            )
            UPDATE gristmill_state SET version = $3, schema = $4, data = $5
            WHERE kind = $1 AND identity = $2 AND version = $6 AND EXISTS (SELECT FROM own)";
        const DELETE: &str = "WITH own AS (
                SELECT FROM gristmill_state WHERE kind = $1 AND identity = $2 AND version = $3 FOR UPDATE NOWAIT
            )
            DELETE FROM gristmill_state
            WHERE kind = $1 AND identity = $2 AND version = $3 AND EXISTS (SELECT FROM own)";
        Box::pin(async move {
            if self.has_rows {
                // The commit function has cached plans, which halves the latency.
                return self.commit(&Commit::replace(grain, old, new)).await;
            }
            let mut values = vec![text(&grain.kind), text(&grain.identity)];
            let Some(Record { version, schema, data }) = new else {
                return match old {
                    Some(old) => {
                        values.push(number(old));
                        self.change(DELETE, 0, values).await
                    }
                    None if self.load(grain).await?.is_some() => Err(StorageError::StaleWriter),
                    None => Ok(()),
                };
            };
            let size = data.len();
            values.extend([
                number(version),
                (Box::new(schema.cast_signed()) as _, Type::INT4),
                (Box::new(Vec::from(data)) as _, Type::BYTEA),
            ]);
            values.extend(old.map(number));
            self.change(if old.is_none() { INSERT } else { UPDATE }, size, values).await
        })
    }

    fn reminders<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Vec<Reminder>> {
        const LIST: &str =
            "SELECT method, version, due, period FROM gristmill_reminders WHERE kind = $1 AND identity = $2";
        Box::pin(async move {
            let rows = self.read(LIST, vec![text(&grain.kind), text(&grain.identity)]).await?;
            Ok(rows.iter().map(reminder).collect())
        })
    }

    fn replace_reminder<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        method: &'a str,
        old: Option<u64>,
        new: Option<Reminder>,
    ) -> StorageFuture<'a, ()> {
        const INSERT: &str =
            "INSERT INTO gristmill_reminders VALUES ($1, $2, $3, $4, $5, $6, $5) ON CONFLICT DO NOTHING";
        const UPDATE: &str = "WITH own AS (
                SELECT FROM gristmill_reminders
                WHERE kind = $1 AND identity = $2 AND method = $3 AND version = $7 FOR NO KEY UPDATE NOWAIT
            )
            UPDATE gristmill_reminders SET version = $4, due = $5, period = $6, taken_until = $5
            WHERE kind = $1 AND identity = $2 AND method = $3 AND version = $7 AND EXISTS (SELECT FROM own)";
        const DELETE: &str = "WITH own AS (
                SELECT FROM gristmill_reminders
                WHERE kind = $1 AND identity = $2 AND method = $3 AND version = $4 FOR UPDATE NOWAIT
            )
            DELETE FROM gristmill_reminders
            WHERE kind = $1 AND identity = $2 AND method = $3 AND version = $4 AND EXISTS (SELECT FROM own)";
        Box::pin(async move {
            let mut values = vec![text(&grain.kind), text(&grain.identity), text(method)];
            values.extend(new.iter().flat_map(|new| [new.version, new.due, new.period]).chain(old).map(number));
            match (old, new) {
                (None, None) => match self.reminders(grain).await?.iter().any(|stored| stored.method == method) {
                    true => Err(StorageError::StaleWriter),
                    false => Ok(()),
                },
                (None, Some(_)) => self.change(INSERT, 0, values).await,
                (Some(_), None) => self.change(DELETE, 0, values).await,
                (Some(_), Some(_)) => self.change(UPDATE, 0, values).await,
            }
        })
    }

    fn due_reminders(&self, now: u64, again: u64, limit: usize) -> StorageFuture<'_, Vec<(ClusterIdentity, Reminder)>> {
        // `SKIP LOCKED` gives members that poll concurrently different reminders.
        const TAKE: &str = "WITH taken AS MATERIALIZED (
                SELECT kind, identity, method FROM gristmill_reminders
                WHERE taken_until <= $1 ORDER BY taken_until LIMIT $3 FOR UPDATE SKIP LOCKED
            )
            UPDATE gristmill_reminders AS all_of_them SET taken_until = $2 FROM taken
            WHERE all_of_them.kind = taken.kind AND all_of_them.identity = taken.identity
                AND all_of_them.method = taken.method
            RETURNING all_of_them.kind, all_of_them.identity, all_of_them.method, version, due, period";
        Box::pin(async move {
            let values = [now, again, clamp_limit(limit)].map(number).into();
            let (rows, _) = self.database.run(Statement { text: TAKE, values, access: Access::Write, size: 0 }).await?;
            let leased =
                |row: &Row| (ClusterIdentity::new(row.get::<_, String>(0), row.get::<_, String>(1)), reminder(row));
            Ok(rows.iter().map(leased).collect())
        })
    }

    fn commit<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, ()> {
        Box::pin(async move {
            if !self.has_rows {
                return Err(StorageError::NoTurns);
            }
            if commit.sql.is_empty() {
                return self.database.run_batched(&self.commits, commit.clone()).await;
            }
            let first = Commit::statement(&[Arc::new(Commit::new(commit.state.clone(), commit.rows.clone()))]);
            self.database.run(SqlCommit { first, sql: commit.sql.clone() }).await
        })
    }

    fn scan<'a>(&'a self, keys: Range<&'a [u8]>, order: Order, limit: usize) -> StorageFuture<'a, Vec<(Bytes, Bytes)>> {
        const LAST: &str =
            "SELECT key, value FROM gristmill_rows WHERE key >= $1 AND key < $2 ORDER BY key DESC LIMIT $3";
        Box::pin(async move {
            if !self.has_rows {
                return Err(StorageError::NoTurns);
            }
            if order == Order::Ascending {
                return self.database.run_batched(&self.scans, Scan::new(keys, limit)).await;
            }
            let rows = self.read(LAST, vec![bytes(keys.start), bytes(keys.end), number(clamp_limit(limit))]).await?;
            Ok(rows.iter().map(|row| (row.get::<_, Vec<u8>>(0).into(), row.get::<_, Vec<u8>>(1).into())).collect())
        })
    }

    fn names<'a>(
        &'a self,
        kind: &'a str,
        after: Option<&'a str>,
        order: Order,
        limit: usize,
    ) -> StorageFuture<'a, Vec<String>> {
        Box::pin(async move {
            let values = vec![text(kind), text(after.unwrap_or_default()), number(clamp_limit(limit))];
            Ok(self.read(listing::names(after, order), values).await?.iter().map(|row| row.get(0)).collect())
        })
    }

    fn load_many<'a>(&'a self, kind: &'a str, names: &'a [String]) -> StorageFuture<'a, Vec<Option<Record>>> {
        const LOAD: &str = "SELECT version, schema, data FROM unnest($2) WITH ORDINALITY AS asked (name, number)
            LEFT JOIN LATERAL (SELECT * FROM gristmill_state WHERE kind = $1 AND identity = name FOR SHARE) AS found
            ON TRUE ORDER BY number";
        Box::pin(async move {
            let rows = self.read_and_lock(LOAD, vec![text(kind), (Box::new(names.to_vec()), Type::TEXT_ARRAY)]).await?;
            Ok(rows.iter().map(record).collect())
        })
    }

    fn count_rows<'a>(&'a self, keys: Range<&'a [u8]>) -> StorageFuture<'a, u64> {
        if !self.has_rows {
            return Box::pin(ready(Err(StorageError::NoTurns)));
        }
        Box::pin(listing::count_rows(self, keys))
    }

    fn count_names<'a>(&'a self, kind: &'a str) -> StorageFuture<'a, u64> {
        Box::pin(listing::count_names(self, kind))
    }

    fn runs_sql(&self) -> bool {
        true
    }

    fn select<'a>(&'a self, sql: &'a Sql) -> StorageFuture<'a, Vec<SqlRow>> {
        Box::pin(async move {
            sql.check()?;
            let (deadline, background) = (Budget::current().deadline, Caller::current().background);
            // Admit background work first, so that callers do not queue behind a backlog for a query permit.
            let _permit =
                self.database.admit(background.as_deref(), deadline).await.map_err(StorageError::Unavailable)?;
            let permit =
                timeout_at(deadline, Arc::clone(&self.queries).acquire_owned()).await.ok().and_then(Result::ok);
            let _query_permit =
                permit.ok_or_else(|| StorageError::Unavailable("timed out waiting for other queries".into()))?;
            self.database.run(Select { sql: sql.clone(), deadline, _query_permit }).await
        })
    }

    fn check_configuration(&self) -> StorageFuture<'_, Vec<String>> {
        Box::pin(async move {
            schema::check_unchanged(&self.database, &self.schema).await?;
            let mut warnings = Vec::from_iter(schema::check_privileges(&self.database, self.has_rows).await?);
            if self.warns_of_durability {
                warnings.extend(durability::warnings(&self.database).await?);
            }
            Ok(warnings)
        })
    }

    fn appended(&self, at_least: u64) -> StorageFuture<'_, u64> {
        // A new sequence reports 1 even before its first use. An unnecessary `setval` could undo a `nextval`.
        const RAISE: &str = "SELECT CASE WHEN $1 > last THEN setval('gristmill_appended', $1) ELSE last END
            FROM (SELECT CASE WHEN is_called THEN last_value ELSE 0 END FROM gristmill_appended) AS counter (last)";
        Box::pin(async move {
            if !self.has_rows {
                return Err(StorageError::NoTurns);
            }
            let rows = self.read_and_lock(RAISE, vec![number(at_least)]).await?;
            Ok(rows.first().map_or(0, |row| row.get::<_, i64>(0).cast_unsigned()))
        })
    }

    fn grains<'a>(
        &'a self,
        after: Option<&'a ClusterIdentity>,
        limit: usize,
    ) -> StorageFuture<'a, Vec<ClusterIdentity>> {
        const LIST: &str = "SELECT * FROM (
                (SELECT kind, identity FROM gristmill_state WHERE (kind, identity) > ($1, $2) ORDER BY 1, 2 LIMIT $3)
                UNION (
                    SELECT DISTINCT kind, identity FROM gristmill_reminders WHERE (kind, identity) > ($1, $2)
                    ORDER BY 1, 2 LIMIT $3
                )
            ) AS grains ORDER BY 1, 2 LIMIT $3";
        Box::pin(async move {
            let (kind, name) = after.map(|grain| (&*grain.kind, &*grain.identity)).unwrap_or_default();
            let rows = self.read(LIST, vec![text(kind), text(name), number(clamp_limit(limit))]).await?;
            Ok(rows.iter().map(|row| ClusterIdentity::new(row.get::<_, String>(0), row.get::<_, String>(1))).collect())
        })
    }
}

impl std::fmt::Debug for PostgresStorage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PostgresStorage").field("connections", &self.database.connections).finish()
    }
}

impl std::fmt::Debug for PostgresBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The address may contain a password.
        f.debug_struct("PostgresBuilder").field("connections", &self.connections).finish_non_exhaustive()
    }
}
