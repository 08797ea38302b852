//! State and reminders in PostgreSQL.

mod abandoned;
mod address;
mod connections;
mod durability;
mod failure;
mod hosts;
mod joint;
mod own;
mod scan;
mod schema;
mod session;
mod statement;
mod tables;
mod tls;

use std::error::Error;
use std::future::ready;
use std::iter::successors;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use deadpool_postgres::Pool;
use gristmill_messages::ClusterIdentity;
use tokio::sync::Semaphore;
use tokio::time::timeout_at;
use tokio_postgres::Row;
use tokio_postgres::types::{ToSql, Type};

use self::connections::Connections;
use self::hosts::Hosts;
use self::joint::{Request as _, Waiting};
use self::own::{Select, Transaction};
use self::scan::Scan;
use self::session::Script;
use self::statement::{Access, Database, Statement, Values};
use crate::backend::lists;
use crate::caller::Caller;
use crate::caller::budget::Budget;
use crate::commit::{Commit, Order, Record};
use crate::error::StorageError;
use crate::grain_storage::{GrainStorage, StorageFuture};
use crate::reminder::Reminder;
use crate::sql::{Sql, SqlRow};

/// Keeps all that is stored in a PostgreSQL database, which all members reach: in its tables `gristmill_state`,
/// `gristmill_reminders` and `gristmill_rows` in the current schema, which are created if they are missing.
#[derive(Clone)]
pub struct PostgresStorage {
    database: Arc<Database>,
    commits: Arc<Waiting<Commit>>,
    scans: Arc<Waiting<Scan>>,
    /// Queries of the user leave half of the connections to commits.
    queries: Arc<Semaphore>,
    /// Databases of before may have none, and not allow to make them.
    has_rows: bool,
    /// The schema of its tables when it connected.
    schema: Arc<str>,
    warns_of_durability: bool,
}

/// How to connect to a database: see [`PostgresStorage::builder`].
#[derive(Clone)]
pub struct PostgresBuilder {
    address: String,
    connections: usize,
}

impl PostgresStorage {
    /// Connects to a database, such as `postgres://user:password@host/database`.
    ///
    /// The address is a connection string as for `psql`: a URI, or a list of `keyword=value`. What it leaves out comes
    /// from the service file, the `PG*` environment variables, the password file and `~/.postgresql`. A parameter
    /// that is not supported is refused by name.
    ///
    /// By default TLS is used if the server offers it. Only `sslmode=verify-full` also protects against an attacker
    /// that can redirect connections. Of several hosts, as in `postgres://one,two/database`, the one that accepts
    /// writes is used, also after a failover.
    ///
    /// # Errors
    /// The address is wrong, or the database does not answer.
    pub async fn connect(url: &str) -> Result<Self, StorageError> {
        Self::builder(url).connect().await
    }

    /// As [`connect`](Self::connect), with other settings than the default.
    #[must_use]
    pub fn builder(url: &str) -> PostgresBuilder {
        PostgresBuilder { address: url.into(), connections: 10 }
    }

    /// Uses connections of your own. They have the limits and the encryption that you have given the pool.
    ///
    /// # Errors
    /// The database does not answer, or refuses to create the tables.
    pub async fn with_pool(pool: Pool) -> Result<Self, StorageError> {
        Self::with(Connections::of_pool(pool)).await
    }

    /// Runs statements without values in one transaction, such as `CREATE TABLE IF NOT EXISTS …` before the member
    /// starts. Members that do so at the same time wait for each other.
    ///
    /// What they do to their session, such as `SET search_path`, has no effect on other work. A `COMMIT` among them
    /// ends the transaction, and other members do not wait for the statements after it.
    ///
    /// # Errors
    /// A statement has failed, or they have taken more than a minute.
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

    async fn with(connections: Connections) -> Result<Self, StorageError> {
        let queries = Arc::new(Semaphore::new(connections.most().div_ceil(2)));
        let database = Arc::new(Database::new(connections));
        let has_rows = schema::prepare(&database).await.map_err(as_failed)?;
        let schema = schema::in_use(&database).await.map_err(as_failed)?.unwrap_or_default().into();
        let (commits, scans) = Default::default();
        Ok(Self { database, commits, scans, queries, has_rows, schema, warns_of_durability: true })
    }

    async fn read(&self, text: &'static str, values: Values) -> Result<Vec<Row>, StorageError> {
        Ok(self.database.run(Statement::read(text, values)).await?.0)
    }

    /// For a statement that locks rows or sets a sequence.
    async fn read_and_lock(&self, text: &'static str, values: Values) -> Result<Vec<Row>, StorageError> {
        Ok(self.database.run(Statement { access: Access::IdempotentWrite, ..Statement::read(text, values) }).await?.0)
    }

    /// Fails if no row was changed.
    async fn change(&self, text: &'static str, size: usize, values: Values) -> Result<(), StorageError> {
        match self.database.run(Statement { text, values, access: Access::Write, size }).await? {
            (_, 0) => Err(StorageError::StaleWriter),
            _ => Ok(()),
        }
    }
}

impl PostgresBuilder {
    /// How many connections this member opens at most; 10 by default. Each carries a statement at a time, and further
    /// ones wait. So more of them save more states at once, until the database is busy. Each is a process of the
    /// server, and those of all members have to fit into its `max_connections`.
    ///
    /// Writes leave one connection to reads. With a limit of 1, a second one is opened while a commit hangs.
    #[must_use]
    pub fn connections(mut self, at_most: usize) -> Self {
        self.connections = at_most.max(1);
        self
    }

    /// Connects.
    ///
    /// # Errors
    /// The address is wrong, or the database does not answer.
    pub async fn connect(self) -> Result<PostgresStorage, StorageError> {
        let address = address::Address::read(&self.address, &address::Environment::of_process());
        let hosts = Hosts::new(address.map_err(StorageError::Failed)?);
        PostgresStorage::with(Connections::new(hosts, self.connections)).await
    }
}

/// `Unavailable` would speak of a state that was not loaded.
fn as_failed(error: StorageError) -> StorageError {
    if let StorageError::Unavailable(text) = error { StorageError::Failed(text) } else { error }
}

/// The errors of tokio-postgres say what happened only in their causes.
fn causes(error: &(dyn Error + 'static)) -> String {
    successors(Some(error), |&error| error.source()).map(ToString::to_string).collect::<Vec<_>>().join(": ")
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

/// A limit that fits a column.
fn most(limit: usize) -> u64 {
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

    // A change locks the row first, and does not wait for that. So while another session has locked a row, its grain
    // tries again and again, but keeps no connection from the others.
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
                // It is planned already, and takes half the time.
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
        // Members that ask at the same time get different ones.
        const TAKE: &str = "WITH taken AS MATERIALIZED (
                SELECT kind, identity, method FROM gristmill_reminders
                WHERE taken_until <= $1 ORDER BY taken_until LIMIT $3 FOR UPDATE SKIP LOCKED
            )
            UPDATE gristmill_reminders AS all_of_them SET taken_until = $2 FROM taken
            WHERE all_of_them.kind = taken.kind AND all_of_them.identity = taken.identity
                AND all_of_them.method = taken.method
            RETURNING all_of_them.kind, all_of_them.identity, all_of_them.method, version, due, period";
        Box::pin(async move {
            let values = [now, again, most(limit)].map(number).into();
            let (rows, _) = self.database.run(Statement { text: TAKE, values, access: Access::Write, size: 0 }).await?;
            let taken =
                |row: &Row| (ClusterIdentity::new(row.get::<_, String>(0), row.get::<_, String>(1)), reminder(row));
            Ok(rows.iter().map(taken).collect())
        })
    }

    fn commit<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, ()> {
        Box::pin(async move {
            if !self.has_rows {
                return Err(StorageError::NoTurns);
            }
            if commit.sql.is_empty() {
                return self.database.ask(&self.commits, commit.clone()).await;
            }
            let first = Commit::statement(&[Arc::new(Commit::new(commit.state.clone(), commit.rows.clone()))]);
            self.database.run(Transaction { first, sql: commit.sql.clone() }).await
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
                return self.database.ask(&self.scans, Scan::new(keys, limit)).await;
            }
            let rows = self.read(LAST, vec![bytes(keys.start), bytes(keys.end), number(most(limit))]).await?;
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
            let values = vec![text(kind), text(after.unwrap_or_default()), number(most(limit))];
            Ok(self.read(lists::names(after, order), values).await?.iter().map(|row| row.get(0)).collect())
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
        Box::pin(lists::count_rows(self, keys))
    }

    fn count_names<'a>(&'a self, kind: &'a str) -> StorageFuture<'a, u64> {
        Box::pin(lists::count_names(self, kind))
    }

    fn runs_sql(&self) -> bool {
        true
    }

    fn select<'a>(&'a self, sql: &'a Sql) -> StorageFuture<'a, Vec<SqlRow>> {
        Box::pin(async move {
            sql.check()?;
            let (until, background) = (Budget::of_caller().until, Caller::current().background);
            // First, so that callers do not queue behind a backlog for their place.
            let _permit = self.database.admit(background.as_deref(), until).await.map_err(StorageError::Unavailable)?;
            let place = timeout_at(until, Arc::clone(&self.queries).acquire_owned()).await.ok().and_then(Result::ok);
            let _place = place.ok_or_else(|| StorageError::Unavailable("other queries take too long".into()))?;
            self.database.run(Select { sql: sql.clone(), until, _place }).await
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
        // The value of a new sequence is 1 before its first use, too. A needless `setval` could undo a `nextval`.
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
            let rows = self.read(LIST, vec![text(kind), text(name), number(most(limit))]).await?;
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
        // The address may have a password.
        f.debug_struct("PostgresBuilder").field("connections", &self.connections).finish_non_exhaustive()
    }
}
