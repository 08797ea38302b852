//! The PostgreSQL backend.
//!
//! Each module imports only from those below it:
//!
//! | module | purpose |
//! | --- | --- |
//! | [`citus`] | keeps states and rows in distributed tables instead |
//! | [`engine`] | recognises servers that are not PostgreSQL |
//! | [`batch`] | combines concurrent commits, loads or scans into one transaction |
//! | [`schema`] | creates the tables, and checks privileges and server settings |
//! | [`index`] | defines and reads the secondary indexes |
//! | [`snapshots`] | detects old snapshots, which slow down scans |
//! | [`user_sql`] | runs the application's statements, queries and scripts |
//! | [`database`] | runs a job on a connection, with retries |
//! | [`pool`] | limits and reuses connections, and tracks abandoned transactions |
//! | [`statement`] | defines statements and jobs |
//! | [`connect`] | parses the connection string, finds the primary and negotiates TLS |
//! | [`failure`] | classifies errors |

mod batch;
mod citus;
mod connect;
mod database;
mod engine;
mod failure;
mod index;
mod pool;
mod schema;
mod snapshots;
mod statement;
mod user_sql;

use std::future::ready;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use deadpool_postgres::Pool;
use futures_util::TryFutureExt as _;
use gristmill_core::transaction::{Appended, IndexScan, Rows};
use gristmill_messages::ClusterIdentity;
use tokio::time::timeout_at;
use tokio_postgres::Row;
use tokio_postgres::types::{ToSql, Type};

use self::batch::Batcher;
use self::batch::commit::Commits;
use self::batch::load::{Loads, record};
use self::batch::scan::Scans;
use self::batch::sql_commit::SqlCommits;
use self::citus::{CITUS, Citus};
use self::connect::Connector;
use self::database::Database;
use self::engine::Engine;
use self::pool::ConnectionPool;
use self::schema::durability;
use self::schema::optional::OptionalObjects;
use self::snapshots::SnapshotMonitor;
use self::statement::{Access, Statement, Values};
use self::user_sql::session::Script;
use self::user_sql::{POSTGRES, Select};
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
/// them if they are missing. The database may also be a [Citus](PostgresBuilder::citus) cluster.
#[derive(Clone)]
pub struct PostgresStorage {
    database: Arc<Database>,
    commits: Arc<Batcher<Commits>>,
    /// Separate from `commits`, so that the application's statements delay no commit without any.
    sql_commits: Arc<Batcher<SqlCommits<Commits>>>,
    loads: Arc<Batcher<Loads>>,
    scans: Arc<Batcher<Scans>>,
    objects: Arc<OptionalObjects>,
    snapshots: Arc<SnapshotMonitor>,
    /// Takes the place of the batchers, the objects and the monitor above if the tables are distributed.
    citus: Option<Arc<Citus>>,
    engine: Engine,
    /// False if the database predates `gristmill_rows` and this role may not create the table.
    has_rows: bool,
    /// The schema that contained the tables when the backend connected.
    schema: Arc<str>,
    warns_of_durability: bool,
    warns_of_engine: bool,
    shares_transactions: bool,
}

/// A builder for a [`PostgresStorage`], returned by [`PostgresStorage::builder`].
#[derive(Clone)]
pub struct PostgresBuilder {
    address: String,
    connections: Option<usize>,
    distributes: bool,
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
        PostgresBuilder { address: url.into(), connections: None, distributes: false }
    }

    /// Creates a backend on an existing connection pool, whose limits and TLS settings apply.
    ///
    /// # Errors
    /// Fails if the database is unreachable or the tables cannot be created.
    pub async fn with_pool(pool: Pool) -> Result<Self, StorageError> {
        Self::with(ConnectionPool::external(pool), false).await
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

    /// Turns off the warning that the database is an engine other than PostgreSQL or Citus. Use it once that engine has
    /// passed Gristmill's tests, as described in `docs/operations/scaling.md`.
    #[must_use]
    pub const fn without_engine_warning(mut self) -> Self {
        self.warns_of_engine = false;
        self
    }

    /// Gives each turn with SQL statements a transaction of its own, which costs the database several times as much.
    ///
    /// By default, concurrent turns of different grains may share a transaction. Use this if a trigger or function
    /// depends on transaction boundaries: if it runs `SET LOCAL` or `NOTIFY`, or expects `now()` or the transaction id
    /// to differ between turns.
    #[must_use]
    pub const fn without_shared_transactions(mut self) -> Self {
        self.shares_transactions = false;
        self
    }

    async fn with(connections: ConnectionPool, distributes: bool) -> Result<Self, StorageError> {
        let database = Arc::new(Database { connections });
        let engine = Engine::of(&database).await.map_err(as_failed)?;
        Self::set_up(database, engine.clone(), distributes).await.map_err(|error| engine.explain(as_failed(error)))
    }

    async fn set_up(database: Arc<Database>, engine: Engine, distributes: bool) -> Result<Self, StorageError> {
        let is_distributed = citus::setup::prepare(&database, distributes).await?;
        let has_rows = is_distributed || schema::prepare_rows(&database).await?;
        let schema = schema::in_use(&database).await?.unwrap_or_default().into();
        let objects = Arc::<OptionalObjects>::default();
        if has_rows && !is_distributed {
            objects.create(&database).await?;
        }
        let snapshots = Arc::new(SnapshotMonitor::new(Arc::clone(&database)));
        let commits = Commits { objects: Arc::clone(&objects), snapshots: Arc::clone(&snapshots) };
        Ok(Self {
            sql_commits: Batcher::new(SqlCommits::new(commits.clone()), &database),
            commits: Batcher::new(commits, &database),
            loads: Batcher::new(Loads, &database),
            scans: Batcher::new(Scans(Arc::clone(&objects)), &database),
            citus: is_distributed.then(|| Arc::new(Citus::new(&database))),
            engine,
            database,
            objects,
            snapshots,
            has_rows,
            schema,
            warns_of_durability: true,
            warns_of_engine: true,
            shares_transactions: true,
        })
    }

    async fn read(&self, text: &'static str, values: Values) -> Result<Vec<Row>, StorageError> {
        Ok(self.database.run(Statement::read(text, values)).await?.0)
    }

    /// Precedes a read that may involve several workers.
    async fn await_visibility(&self) -> Result<(), StorageError> {
        if let Some(citus) = &self.citus { citus.await_visibility().await } else { Ok(()) }
    }

    /// Runs a scan as one statement, which Citus sends to all shards.
    async fn scan_alone(&self, keys: Range<&[u8]>, order: Order, limit: usize) -> Result<Rows, StorageError> {
        let text = match order {
            Order::Ascending => {
                "SELECT key, value FROM gristmill_rows WHERE key >= $1 AND key < $2 ORDER BY key LIMIT $3"
            }
            Order::Descending => {
                "SELECT key, value FROM gristmill_rows WHERE key >= $1 AND key < $2 ORDER BY key DESC LIMIT $3"
            }
        };
        self.await_visibility().await?;
        let rows = self.read(text, vec![bytes(keys.start), bytes(keys.end), number(clamp_limit(limit))]).await?;
        Ok(rows.iter().map(key_and_value).collect())
    }

    /// Returns the warnings about the tables and the server's settings.
    async fn warnings(&self) -> Result<Vec<String>, StorageError> {
        self.engine.check_sequence(&self.database).await?;
        schema::check_unchanged(&self.database, &self.schema).await?;
        let mut warnings = Vec::from_iter(schema::check_privileges(&self.database, self.has_rows).await?);
        if self.citus.is_some() {
            warnings.extend(citus::setup::check_distributed(&self.database, self.warns_of_durability).await?);
        } else if self.has_rows {
            warnings.extend(self.objects.check(&self.database).await?);
            warnings.extend(citus::setup::check_ordinary(&self.database).await?);
        }
        if self.warns_of_durability {
            warnings.extend(durability::warnings(&self.database).await?);
        }
        Ok(warnings)
    }

    /// Runs an idempotent statement that locks rows or sets a sequence.
    async fn read_and_lock(&self, text: &'static str, values: Values) -> Result<Vec<Row>, StorageError> {
        let mut statement = Statement::read(text, values);
        statement.access = Access::IdempotentWrite;
        Ok(self.database.run(statement).await?.0)
    }

    /// Runs a conditional write. Fails with [`StorageError::StaleWriter`] if it changes no row.
    async fn change(&self, text: &'static str, size: usize, values: Values) -> Result<(), StorageError> {
        match self.database.run(Statement::write(text, values, size)).await? {
            (_, 0) => Err(StorageError::StaleWriter),
            _ => Ok(()),
        }
    }
}

impl PostgresBuilder {
    /// Sets the maximum number of connections that this member opens. The default is 10 in a cluster of up to 8
    /// members, and falls to 4 with 20 members or more.
    ///
    /// Commits and reads are batched, and usually need two or three connections. More help if your own statements or
    /// queries are slow. Each connection is a server process, and the total for all members must fit within the
    /// server's `max_connections`.
    ///
    /// Writes leave one connection free for reads. With a limit of 1, a second connection is opened while a commit is
    /// stalled.
    #[must_use]
    pub fn connections(mut self, at_most: usize) -> Self {
        self.connections = Some(at_most);
        self
    }

    /// Creates the tables as distributed tables of [Citus](https://github.com/citusdata/citus), which spread over up to
    /// 16 workers. The address must be that of the coordinator. Once the tables exist, every backend recognises them,
    /// also without this option.
    ///
    /// Citus adds capacity for data, but costs throughput: read `docs/operations/scaling.md` first. Existing tables are
    /// not converted. Connect to a new schema or database, and move the data with
    /// [`copy_storage`](crate::copy_storage).
    #[must_use]
    #[doc(alias("distributed", "sharding"))]
    pub const fn citus(mut self) -> Self {
        self.distributes = true;
        self
    }

    /// Connects to the database.
    ///
    /// # Errors
    /// Fails if the address is invalid or the database is unreachable. With [`citus`](Self::citus), also if the
    /// database lacks that extension, or has tables of Gristmill that are not distributed.
    pub async fn connect(self) -> Result<PostgresStorage, StorageError> {
        let connector = Connector::new(&self.address).map_err(StorageError::Failed)?;
        PostgresStorage::with(ConnectionPool::new(connector, self.connections), self.distributes).await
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

fn key_and_value(row: &Row) -> (Bytes, Bytes) {
    (row.get::<_, Vec<u8>>(0).into(), row.get::<_, Vec<u8>>(1).into())
}

fn reminder(row: &Row) -> Reminder {
    let [version, due, period] = ["version", "due", "period"].map(|column| row.get::<_, i64>(column).cast_unsigned());
    Reminder { method: row.get("method"), due, period, version }
}

impl GrainStorage for PostgresStorage {
    fn load<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Option<Record>> {
        match &self.citus {
            Some(citus) => Box::pin(citus.load(grain)),
            None => Box::pin(self.loads.run(grain.clone())),
        }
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
        if let Some(citus) = &self.citus {
            return Box::pin(citus.commit(Commit::replace(grain, old, new), self.shares_transactions));
        }
        if self.has_rows {
            return Box::pin(async move { self.commits.run(Commit::replace(grain, old, new)).await.map(drop) });
        }
        Box::pin(async move {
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
            let (rows, _) = self.database.run(Statement::write(TAKE, values, 0)).await?;
            let leased =
                |row: &Row| (ClusterIdentity::new(row.get::<_, String>(0), row.get::<_, String>(1)), reminder(row));
            Ok(rows.iter().map(leased).collect())
        })
    }

    fn commit<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, ()> {
        Box::pin(async move { self.commit_and_locate(commit).await.map(drop) })
    }

    fn commit_and_locate<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, Vec<Appended>> {
        if let Some(citus) = &self.citus {
            return Box::pin(citus.commit(commit.clone(), self.shares_transactions).map_ok(|()| Vec::new()));
        }
        match commit.sql.is_empty() {
            _ if !self.has_rows => Box::pin(ready(Err(StorageError::NoTurns))),
            true => Box::pin(self.commits.run(commit.clone())),
            false if self.shares_transactions => Box::pin(self.sql_commits.run(commit.clone())),
            false => Box::pin(self.sql_commits.run_alone(commit.clone())),
        }
    }

    fn scan<'a>(&'a self, keys: Range<&'a [u8]>, order: Order, limit: usize) -> StorageFuture<'a, Rows> {
        if let Some(citus) = &self.citus {
            return Box::pin(async move {
                match citus.scan(&keys, order, limit).await? {
                    Some(rows) => Ok(rows),
                    None => self.scan_alone(keys, order, limit).await,
                }
            });
        }
        match order {
            _ if !self.has_rows => Box::pin(ready(Err(StorageError::NoTurns))),
            Order::Ascending => Box::pin(self.scans.run((keys.start.into()..keys.end.into(), limit))),
            Order::Descending => Box::pin(self.scan_alone(keys, order, limit)),
        }
    }

    fn scan_index<'a>(&'a self, scan: &'a IndexScan) -> StorageFuture<'a, Option<Rows>> {
        Box::pin(async move {
            let statement = match self.citus {
                Some(_) => citus::scan_index(scan),
                None => (self.objects.has_indexes() && self.objects.has_functions()).then(|| index::scan(scan)),
            };
            let Some(statement) = statement else { return Ok(None) };
            Ok(Some(self.database.run(statement).await?.0.iter().map(key_and_value).collect()))
        })
    }

    fn append_horizon(&self) -> Option<u64> {
        (self.has_rows && self.citus.is_none()).then(|| self.snapshots.horizon())?
    }

    fn set_cluster_size(&self, members: usize) {
        self.database.connections.set_cluster_size(members);
    }

    fn connection_usage(&self) -> Option<(usize, usize)> {
        Some((self.database.connections.in_use(), self.database.connections.max_size()))
    }

    fn names<'a>(
        &'a self,
        kind: &'a str,
        after: Option<&'a str>,
        order: Order,
        limit: usize,
    ) -> StorageFuture<'a, Vec<String>> {
        Box::pin(async move {
            self.await_visibility().await?;
            let values = vec![text(kind), text(after.unwrap_or_default()), number(clamp_limit(limit))];
            Ok(self.read(listing::names(after, order), values).await?.iter().map(|row| row.get(0)).collect())
        })
    }

    fn load_many<'a>(&'a self, kind: &'a str, names: &'a [String]) -> StorageFuture<'a, Vec<Option<Record>>> {
        const LOAD: &str = "SELECT version, schema, data FROM unnest($2) WITH ORDINALITY AS asked (name, number)
            LEFT JOIN LATERAL (SELECT * FROM gristmill_state WHERE kind = $1 AND identity = name FOR SHARE) AS found
            ON TRUE ORDER BY number";
        if let Some(citus) = &self.citus {
            return Box::pin(citus.load_many(kind, names));
        }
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
            self.await_visibility().await?;
            let (deadline, background) = (Budget::current().deadline, Caller::current().background);
            // Admit background work first, so that callers do not queue behind a backlog for a query permit.
            let _permit =
                self.database.admit(background.as_deref(), deadline).await.map_err(StorageError::Unavailable)?;
            let permit = timeout_at(deadline, self.database.connections.queries.acquire()).await.ok().flatten();
            let _query_permit =
                permit.ok_or_else(|| StorageError::Unavailable("timed out waiting for other queries".into()))?;
            let dialect = if self.citus.is_some() { &CITUS } else { &POSTGRES };
            self.database.run(Select { dialect, sql: sql.clone(), deadline, _query_permit }).await
        })
    }

    fn check_configuration(&self) -> StorageFuture<'_, Vec<String>> {
        Box::pin(async move {
            let mut warnings = match self.warnings().await {
                // Another engine may lack the catalogs that the checks read.
                Err(StorageError::Unavailable(_)) if !self.engine.is_postgres() => Vec::new(),
                checked => checked?,
            };
            warnings.extend(self.engine.warning().filter(|_| self.warns_of_engine));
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
            self.await_visibility().await?;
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
