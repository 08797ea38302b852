//! The PostgreSQL backend.
//!
//! Each module imports only from those below it:
//!
//! | module | purpose |
//! | --- | --- |
//! | [`control`] | serves the control plane on a reserved connection |
//! | [`single`], [`citus`] | keep states and rows in ordinary or in distributed tables |
//! | [`recovery`] | terminates silent sessions and repairs the sequence, in the background |
//! | [`engine`] | recognises servers that are not PostgreSQL |
//! | [`batch`] | combines concurrent commits, loads or scans into one transaction |
//! | [`worker_pool`] | keeps the connections to one worker of Citus |
//! | [`schema`] | creates the tables, and checks privileges and server settings |
//! | [`sequence`] | keeps the sequence ahead of the stored calls |
//! | [`index`] | defines and reads the secondary indexes |
//! | [`snapshots`] | detects old snapshots, which slow down scans |
//! | [`user_sql`] | runs the application's statements, queries and scripts |
//! | [`sharing`] | decides which of those statements may share a transaction |
//! | [`warnings`] | adds failing logins to the warnings about the configuration |
//! | [`planner`] | keeps the plans of the backend's own statements independent of statistics |
//! | [`database`] | runs work on a connection, with retries |
//! | [`pool`] | limits and reuses connections, and tracks abandoned transactions |
//! | [`statement`] | defines statements and other units of work |
//! | [`compartment`] | groups transactions by what can slow them down |
//! | [`connect`] | parses the connection string, finds the primary and negotiates TLS |
//! | [`silence`] | limits how long the server waits for a client |
//! | [`failure`] | classifies errors |
//! | [`timer`] | times out responses, without counting the delays of this process |

mod batch;
mod citus;
mod compartment;
mod connect;
mod control;
mod database;
mod engine;
mod failure;
mod index;
mod planner;
mod pool;
mod recovery;
mod round_trip;
mod schema;
mod sequence;
mod sharing;
mod silence;
mod single;
mod snapshots;
mod statement;
mod timer;
mod user_sql;
mod warnings;
mod worker_pool;

use std::collections::BTreeSet;
use std::error::Error;
use std::future::ready;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use deadpool_postgres::Pool;
use futures_util::{FutureExt as _, TryFutureExt as _};
use gristmill_core::transaction::{Appended, IndexScan, RowScan, Rows};
use gristmill_messages::{ClusterIdentity, logging};
use tokio_postgres::Row;
use tokio_postgres::types::{ToSql, Type};

use self::batch::Batcher;
use self::batch::changes::CommitGroup;
use self::batch::reminders::ReminderReads;
use self::citus::Citus;
use self::connect::Connector;
use self::connect::password::PasswordSource;
use self::control::Control;
use self::database::{Database, Scope};
use self::engine::Engine;
use self::planner::{Planner, Query, queries};
use self::pool::ConnectionPool;
use self::recovery::Recovery;
use self::schema::durability;
use self::sequence::Sequence;
use self::sharing::SqlTransactions;
use self::single::Single;
use self::statement::{Statement, Values};
use self::user_sql::POSTGRES;
use self::user_sql::session::Script;
use self::warnings::Warnings;
use crate::backend::listing;
use crate::caller::Caller;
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
    tables: Arc<Tables>,
    planner: Arc<Planner>,
    reminder_reads: Arc<Batcher<ReminderReads>>,
    control: Option<Arc<Control>>,
    sequence: Arc<Sequence>,
    _recovery: Arc<Recovery>,
    engine: Engine,
    /// The database had the extension when the backend connected.
    has_citus: bool,
    /// The schema that contained the tables when the backend connected.
    schema: Arc<str>,
    warnings: Arc<Warnings>,
    warns_of_durability: bool,
    warns_of_engine: bool,
    sql_transactions: SqlTransactions,
}

/// Where the states and rows are. Each method that reads or changes them has to distinguish the two: on Citus, an
/// ordinary statement would go to all shards, and could miss a commit.
#[expect(clippy::large_enum_variant, reason = "a backend has one")]
enum Tables {
    Single(Single),
    Citus(Citus),
}

/// A builder for a [`PostgresStorage`], returned by [`PostgresStorage::builder`].
#[derive(Clone)]
pub struct PostgresBuilder {
    address: String,
    password: Option<Arc<PasswordSource>>,
    connections: Option<usize>,
    distributes: bool,
    connects_to_workers: bool,
}

/// What a builder asks of Citus.
#[derive(Default)]
struct CitusOptions {
    /// Missing tables are created as distributed ones.
    distributes: bool,
    /// The settings for connections to the workers, if there are to be any.
    workers: Option<Connector>,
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
    /// # Differences from `psql`
    /// - `verify-full` without a root file uses the system's roots. With `prefer`, a failed TLS handshake is an error,
    ///   where `psql` uses plain text or algorithms that this crate lacks.
    /// - A host is skipped if it is read-only or out of connections, drops the connection, rejects the login or fails
    ///   the TLS requirements, which are the same for every host.
    /// - If absent or 0, `connect_timeout` is 3 s for each server, and `keepalives_idle`, `keepalives_interval` and
    ///   `keepalives_count` are 5 s, 1 s and 5. `keepalives_retries` is accepted for the last.
    /// - A URI may have an unencoded `/`, `%` or `=` in its password, and `=` in its `options`. A byte order mark
    ///   before the address, and a newline after a URI, are ignored.
    /// - Password, service and PEM files may be in UTF-16, and have a byte order mark or CR line ends.
    /// - `gssencmode=prefer` follows `sslmode`, even with Kerberos credentials. `PGCLIENTENCODING` is ignored: text is
    ///   always UTF-8.
    ///
    /// These are not supported, and cause an error that names them:
    ///
    /// - A bare database name instead of `dbname=shop`, and an empty string unless the environment names a host.
    /// - Authentication with GSSAPI, SSPI or OAuth; `gssencmode=require`; `scram_client_key` and `scram_server_key`.
    /// - `require_auth`, except `scram-sha-256` together with `channel_binding=require`.
    /// - `target_session_attrs` with `read-only`, `standby` or `prefer-standby`; `replication`; a `client_encoding`
    ///   other than UTF-8; a `min_protocol_version` above 3.0.
    /// - `requirepeer` on a socket, abstract sockets, and LDAP lookup in a service file.
    /// - Encrypted client keys, `sslcertmode=require`, `sslkeylogfile`, partial and delta CRLs, and `sslmode=require`
    ///   with an `sslrootcert` that does not exist.
    /// - TLS before 1.2, certificates signed with SHA-1, and keys other than RSA with at least 2048 bits, ECDSA on
    ///   P-256 or P-384, and Ed25519.
    ///
    /// # Errors
    /// Fails if the address is invalid, the database is unreachable, or it has a setting that reorders durable calls.
    pub async fn connect(url: &str) -> Result<Self, StorageError> {
        Self::builder(url).connect().await
    }

    /// Returns a builder for connecting with custom settings.
    #[must_use]
    pub fn builder(url: &str) -> PostgresBuilder {
        PostgresBuilder {
            address: url.into(),
            password: None,
            connections: None,
            distributes: false,
            connects_to_workers: false,
        }
    }

    /// Creates a backend on an existing connection pool, whose limits and TLS settings apply. If it has 4 connections
    /// or more, a running member keeps one of them for the witness and the storage ownership.
    ///
    /// Backends that share a pool need 4 connections each for that. Once a grain has waited a second for the pool, the
    /// reserved connection exceeds the pool's size instead, until the pool has room again.
    ///
    /// # Errors
    /// Fails if the database is unreachable or the tables cannot be created.
    pub async fn with_pool(pool: Pool) -> Result<Self, StorageError> {
        Self::with(ConnectionPool::external(pool), CitusOptions::default()).await
    }

    /// Runs a script of statements without parameters in one transaction. Use it for migrations such as `CREATE TABLE
    /// IF NOT EXISTS …` before the member starts. An advisory lock serializes the scripts of all members.
    ///
    /// Changes to the session, such as `SET search_path`, do not affect other work. A `COMMIT` in the script ends the
    /// transaction and releases the lock, so other members do not wait for the statements after it.
    ///
    /// A `BEGIN` has no effect, and a `ROLLBACK` undoes all statements before it. Settings, roles, temporary tables and
    /// advisory locks end with the script, even behind a pooler.
    ///
    /// The script may be the output of `pg_dump --schema-only` or `--inserts` for your own tables, but may not contain
    /// `COPY … FROM stdin` or `psql` meta-commands. Run `VACUUM` and `CREATE INDEX CONCURRENTLY` with another client.
    ///
    /// # Errors
    /// Fails if a statement fails or the script takes more than a minute.
    pub async fn execute_batch(&self, statements: &str) -> Result<(), StorageError> {
        self.execute_batch_boxed(statements).await
    }

    #[inline(never)]
    fn execute_batch_boxed<'a>(&'a self, statements: &'a str) -> StorageFuture<'a, ()> {
        Box::pin(async move {
            self.database.run(Script::new(statements)).await.map_err(as_failed)?;
            // The script may have distributed a table.
            if let Err(error) = self.refresh_placement().await {
                logging::debug!(%error, "failed to read the placement of the shards; will retry");
            }
            Ok(())
        })
    }

    /// Turns off the warnings about settings under which the server can lose commits. Use it if they do not apply: for
    /// example, if the asynchronous standbys are never promoted, or the disks are replicated synchronously.
    #[must_use]
    pub const fn without_durability_warnings(mut self) -> Self {
        self.warns_of_durability = false;
        self
    }

    /// Turns off the warning that Gristmill has not been tested on this database engine, or this version of Citus. Use
    /// it once you have qualified the engine, as `docs/operations/scaling.md` describes.
    ///
    /// It also turns off the warning that the database is a Citus cluster, but Gristmill's tables are not distributed.
    #[must_use]
    pub const fn without_engine_warning(mut self) -> Self {
        self.warns_of_engine = false;
        self
    }

    /// Gives each turn with SQL statements a transaction of its own, which costs the database several times as much.
    ///
    /// By default, concurrent turns of different grains may share a transaction if their statements cannot observe
    /// that. Use this if another program depends on transaction boundaries, such as a consumer of logical decoding.
    #[must_use]
    pub const fn without_shared_transactions(mut self) -> Self {
        self.sql_transactions = SqlTransactions::Separate;
        self
    }

    #[inline(never)]
    fn with(connections: ConnectionPool, options: CitusOptions) -> StorageFuture<'static, Self> {
        Box::pin(async move {
            let database = Database::new(connections);
            let engine = Engine::of(&database).await.map_err(as_failed)?;
            Self::set_up(database, engine.clone(), options).await.map_err(|error| engine.explain(as_failed(error)))
        })
    }

    async fn set_up(database: Arc<Database>, engine: Engine, options: CitusOptions) -> Result<Self, StorageError> {
        // One of them may hold the lock for scripts.
        recovery::terminate_silent_sessions(&database).await;

        let has_citus = citus::setup::is_installed(&database).await?;
        let is_distributed = citus::setup::prepare(&database, has_citus, options.distributes).await?;
        let planner = Arc::<Planner>::default();
        let sequence = Arc::new(Sequence::new(Arc::clone(&planner)));
        let tables = if is_distributed {
            Tables::Citus(Citus::open(&database, &sequence, options.workers).await?)
        } else {
            Tables::Single(Single::open(&database, &planner, &sequence).await?)
        };

        // A member that starts does not wait long for `check_configuration`.
        engine.tolerate("a cached sequence", engine.check_sequence(&database).await)?;
        let schema = schema::in_use(&database).await?.unwrap_or_default().into();
        // A locked table or a failed worker does not prevent the start.
        if let Err(error) = sequence.repair(&database).await {
            logging::warn!(%error, "failed to check the sequence gristmill_appended; will retry");
        }
        sequence.check()?;

        let tables = Arc::new(tables);
        Ok(Self {
            reminder_reads: Batcher::new(ReminderReads(Arc::clone(&planner)), &database),
            control: Control::new(&database, &tables).map(Arc::new),
            _recovery: Arc::new(Recovery::start(Arc::clone(&database), Arc::clone(&sequence))),
            sequence,
            database,
            tables,
            planner,
            engine,
            has_citus,
            schema,
            warnings: Arc::default(),
            warns_of_durability: true,
            warns_of_engine: true,
            sql_transactions: SqlTransactions::Shared,
        })
    }

    /// False if the database predates `gristmill_rows` and this role may not create the table.
    fn has_rows(&self) -> bool {
        !matches!(&*self.tables, Tables::Single(single) if !single.has_rows)
    }

    /// Returns the reserved connection if the current caller may use it.
    fn control(&self) -> Option<&Control> {
        self.control.as_deref().filter(|_| self.has_control_connection() && Caller::current().is_control_plane)
    }

    /// Reads the states of any number of grains, with a statement that suits both kinds of tables.
    async fn read_states(&self, query: &Query, values: Values) -> Result<Vec<Row>, StorageError> {
        if let Tables::Citus(citus) = &*self.tables {
            citus.await_visibility().await?;
        }
        self.query(Scope::Shards, query, values).await
    }

    async fn query(&self, scope: Scope, query: &Query, values: Values) -> Result<Vec<Row>, StorageError> {
        Ok(self.database.execute(scope, self.planner.statement(query, values)).await?.rows)
    }

    async fn refresh_placement(&self) -> Result<(), StorageError> {
        match &*self.tables {
            Tables::Single(_) => Ok(()),
            Tables::Citus(citus) => citus.refresh_placement().await,
        }
    }

    async fn check_tables(&self) -> Result<Vec<String>, StorageError> {
        schema::check_unchanged(&self.database, &self.schema).await?;
        let worker_warnings = match &*self.tables {
            Tables::Single(_) => Vec::new(),
            Tables::Citus(citus) => citus.check_placement().await?,
        };
        let mut warnings = Vec::from_iter(schema::check_privileges(&self.database, self.has_rows()).await?);
        warnings.extend(match &*self.tables {
            Tables::Single(single) => single.check().await?,
            Tables::Citus(_) => [citus::setup::check(&self.database).await?, worker_warnings].concat(),
        });
        Ok(warnings)
    }

    async fn check_engine(&self) -> Result<Vec<String>, StorageError> {
        Ok(Vec::from_iter(match &*self.tables {
            Tables::Citus(_) => citus::setup::check_version(&self.database).await?,
            Tables::Single(_) if self.has_citus => citus::setup::check_ordinary(&self.database).await?,
            Tables::Single(_) => self.engine.warning(),
        }))
    }

    async fn check_durability(&self) -> Result<Vec<String>, StorageError> {
        let mut warnings = durability::warnings(&self.database).await?;
        if let Tables::Citus(_) = &*self.tables {
            warnings.extend(citus::setup::check_workers(&self.database).await?);
        }
        Ok(warnings)
    }
}

impl PostgresBuilder {
    /// Sets the maximum number of connections that this member opens. The default is 10 in a cluster of up to 8
    /// members, and falls to 4 with 20 members or more.
    ///
    /// Commits and reads are batched, and usually need two or three connections. More help if your own statements or
    /// queries are slow. Each connection is a server process, and the total for all members must fit within the
    /// server's `max_connections`. It excludes the connections of [`citus_direct`](Self::citus_direct) to the workers.
    ///
    /// Writes leave one connection free for reads. With a limit of 1, a second connection is opened while a commit is
    /// stalled. With 3 or more, one is reserved for the witness and the storage ownership.
    ///
    /// Without that connection, or while the server refuses it, the witness uses the others. If a read on it hangs and
    /// cannot be cancelled, its replacement exceeds the limit by one.
    ///
    /// # Slow statements
    /// Different statements of yours share a queue and a transaction only while each has been taking less than 5 ms.
    /// One that turns slow delays the transactions that it shares at that moment. Besides the reserved connection, your
    /// SQL leaves one free for each of these:
    ///
    /// - loads and scans, always;
    /// - commits without SQL, for a minute after the last one;
    /// - statements and queries that are at least twice as fast as the slowest, for a minute after different ones have
    ///   run.
    ///
    /// With a small limit, these three share what is left, and one turn with SQL and one query can always run. The
    /// first commit or fast statement after a minute without any may wait for one slow statement.
    ///
    /// # Abandoned statements
    /// A statement that gets no response within 3 s is abandoned. It counts against the limit for as long as
    /// `pg_stat_activity` shows it running, and the member stops it if it is read-only, or is waiting for a lock or the
    /// network. That check uses the connection for reads, or opens one more if abandoned statements hold all of them.
    #[must_use]
    pub fn connections(mut self, at_most: usize) -> Self {
        self.connections = Some(at_most);
        self
    }

    /// Reads the password from a file for each new connection, so that it can change while the node runs. This
    /// overrides any other password, including an earlier [`password_with`](Self::password_with).
    ///
    /// The file contains only the password, like a mounted secret, and may have any permissions. It may be UTF-8, or
    /// UTF-16 with a byte order mark. Line ends and byte order marks are ignored, but spaces are part of the password.
    ///
    /// A file that is missing, is empty or has several lines fails [`connect`](Self::connect). Later it fails only the
    /// new connection: the open ones keep serving, and the member reports a warning.
    #[must_use]
    #[doc(alias("password rotation", "mounted secret"))]
    pub fn password_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.password = Some(Arc::new(PasswordSource::File(path.into())));
        self
    }

    /// Calls a function for the password of each new connection, for example to get a short-lived IAM token. This
    /// overrides any other password, including an earlier [`password_file`](Self::password_file).
    ///
    /// The function runs on the runtime that calls [`connect`](Self::connect), and is cancelled after 10 s. Calls may
    /// overlap, and repeat about 20 times a second during an outage, so cache a password that is expensive to get.
    ///
    /// An error, a panic or a timeout fails `connect`. Later it fails only the new connection: the open ones keep
    /// serving, and the member reports a warning. The text of the error is logged, so it must not contain a secret.
    #[must_use]
    #[doc(alias("IAM", "token", "credentials"))]
    pub fn password_with<F, E>(mut self, password: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<String, E>> + Send + 'static,
        E: Into<Box<dyn Error + Send + Sync>> + 'static,
    {
        let source = PasswordSource::function(Arc::new(move || password().map_err(E::into).boxed()));
        self.password = Some(Arc::new(source));
        self
    }

    /// Creates the tables as distributed tables of [Citus](https://github.com/citusdata/citus), which spread over up to
    /// 16 workers. The address must be that of the coordinator. Once the tables exist, every backend recognises them,
    /// also without this option.
    ///
    /// All statements pass through the coordinator, so the throughput is lower than that of a single server. Use
    /// [`citus_direct`](Self::citus_direct) if the members can reach the workers, and read `docs/operations/scaling.md`
    /// first. Existing tables are not converted. Connect to a new schema or database, and move the data with
    /// [`copy_storage`](crate::copy_storage).
    #[must_use]
    #[doc(alias("distributed", "sharding"))]
    pub const fn citus(mut self) -> Self {
        self.distributes = true;
        self
    }

    /// Does the same as [`citus`](Self::citus), and sends commits and loads straight to the worker that stores their
    /// grain, so that the throughput grows with the number of workers. SQL statements and SQL queries still use the
    /// coordinator. Members with and without this option can run together.
    ///
    /// The backend connects to the host and port in `pg_dist_node`, with all other settings of the address. It opens
    /// up to 3 connections to each worker, or a third of [`connections`](Self::connections) if that is more. A worker
    /// that it cannot use causes a warning, and its statements go through the coordinator.
    ///
    /// A worker then coordinates commits too, so its failure can block grains on other workers until it is back.
    /// `docs/operations/citus.md` has the details, and the settings that the workers need.
    #[must_use]
    #[doc(alias("query from any node", "workers"))]
    pub const fn citus_direct(mut self) -> Self {
        self.connects_to_workers = true;
        self.citus()
    }

    /// Connects to the database.
    ///
    /// # Errors
    /// Fails if the address is invalid or the database is unreachable. With [`citus`](Self::citus), also if the
    /// database lacks that extension, or has tables of Gristmill that are not distributed.
    pub async fn connect(self) -> Result<PostgresStorage, StorageError> {
        let connector = Connector::new(&self.address, self.password).map_err(StorageError::Failed)?;
        let workers = self.connects_to_workers.then(|| connector.duplicate());
        let options = CitusOptions { distributes: self.distributes, workers };
        PostgresStorage::with(ConnectionPool::new(connector, self.connections), options).await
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

fn identity(row: &Row) -> ClusterIdentity {
    ClusterIdentity::new(row.get::<_, String>(0), row.get::<_, String>(1))
}

fn reminder(row: &Row) -> Reminder {
    let [version, due, period] = ["version", "due", "period"].map(|column| row.get::<_, i64>(column).cast_unsigned());
    Reminder { method: row.get("method"), due, period, version }
}

impl GrainStorage for PostgresStorage {
    fn load<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Option<Record>> {
        // The caller is known only once the future is polled.
        Box::pin(async move {
            match (self.control(), &*self.tables) {
                (Some(control), _) => Box::pin(control.load(grain)).await,
                (None, Tables::Single(single)) => single.load(grain).await,
                (None, Tables::Citus(citus)) => Box::pin(citus.load(grain)).await,
            }
        })
    }

    fn load_with_rows<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        scans: &'a [RowScan],
    ) -> StorageFuture<'a, (Option<Record>, Vec<Rows>)> {
        match &*self.tables {
            Tables::Single(single) => single.load_with_rows(grain, scans),
            Tables::Citus(_) => Box::pin(async { Ok((self.load(grain).await?, Vec::new())) }),
        }
    }

    fn replace<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        old: Option<u64>,
        new: Option<Record>,
    ) -> StorageFuture<'a, ()> {
        Box::pin(async move {
            match (self.control(), &*self.tables) {
                (Some(control), _) => Box::pin(control.commit(Commit::replace(grain, old, new))).await,
                (None, Tables::Single(single)) => single.replace(grain, old, new).await,
                (None, Tables::Citus(citus)) => {
                    let commit = Commit::replace(grain, old, new).into();
                    Box::pin(citus.commit(commit, SqlTransactions::Separate)).await.map(drop)
                }
            }
        })
    }

    fn reminders<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Vec<Reminder>> {
        Box::pin(self.reminder_reads.run(grain.clone()))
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
        Box::pin(async move {
            let mut values = vec![text(&grain.kind), text(&grain.identity), text(method)];
            if let Some(new) = &new {
                values.extend([new.version, new.due, new.period].map(number));
            }
            if let Some(old) = old {
                values.push(number(old));
            }

            let statement = match (old, new) {
                (None, None) => {
                    let exists = self.reminders(grain).await?.iter().any(|stored| stored.method == method);
                    return if exists { Err(StorageError::StaleWriter) } else { Ok(()) };
                }
                (None, Some(_)) => Statement::write(INSERT, values, 0),
                (Some(_), None) => self.planner.statement(&queries::DELETE_REMINDER, values),
                (Some(_), Some(_)) => self.planner.statement(&queries::UPDATE_REMINDER, values),
            };
            self.database.change(Scope::Local, statement).await
        })
    }

    fn due_reminders(&self, now: u64, again: u64, limit: usize) -> StorageFuture<'_, Vec<(ClusterIdentity, Reminder)>> {
        Box::pin(async move {
            let values = [now, again, clamp_limit(limit)].map(number).into();
            let rows = self.query(Scope::Local, &queries::TAKE_REMINDERS, values).await?;
            Ok(rows.iter().map(|row| (identity(row), reminder(row))).collect())
        })
    }

    fn commit<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, ()> {
        Box::pin(async move { self.commit_and_locate(commit).await.map(drop) })
    }

    fn commit_and_locate<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, Vec<Appended>> {
        self.commit_owned(commit.clone())
    }

    fn commit_owned(&self, commit: Commit) -> StorageFuture<'_, Vec<Appended>> {
        match &*self.tables {
            Tables::Single(single) => single.commit(commit.into(), self.sql_transactions),
            Tables::Citus(citus) => Box::pin(citus.commit(commit.into(), self.sql_transactions)),
        }
    }

    fn commit_all<'a>(&'a self, commits: &'a [Commit]) -> StorageFuture<'a, ()> {
        let group = CommitGroup::of_all(commits);
        match &*self.tables {
            Tables::Single(single) => Box::pin(single.commit(group, self.sql_transactions).map_ok(drop)),
            Tables::Citus(citus) => Box::pin(citus.commit(group, self.sql_transactions).map_ok(drop)),
        }
    }

    fn scan<'a>(&'a self, keys: Range<&'a [u8]>, order: Order, limit: usize) -> StorageFuture<'a, Rows> {
        match &*self.tables {
            Tables::Single(single) => single.scan(keys, order, limit),
            Tables::Citus(citus) => Box::pin(citus.scan(keys, order, limit)),
        }
    }

    fn scan_index<'a>(&'a self, scan: &'a IndexScan) -> StorageFuture<'a, Option<Rows>> {
        match &*self.tables {
            Tables::Single(single) => Box::pin(single.scan_index(scan)),
            Tables::Citus(citus) => Box::pin(citus.scan_index(scan)),
        }
    }

    fn append_horizon(&self) -> Option<u64> {
        match &*self.tables {
            Tables::Single(single) => single.append_horizon(),
            Tables::Citus(_) => None,
        }
    }

    fn set_cluster_size(&self, members: usize) {
        self.database.connections.set_cluster_size(members);
    }

    fn has_control_connection(&self) -> bool {
        self.control.is_some() && self.has_rows()
    }

    fn connection_usage(&self) -> Option<(usize, usize)> {
        Some((self.database.connections.in_use(), self.database.connections.limit()))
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
            let query =
                listing::names([&queries::FIRST_NAMES, &queries::LAST_NAMES, &queries::NAMES_BEFORE], after, order);
            let rows = self.read_states(query, values).await?;
            Ok(rows.iter().map(|row| row.get(0)).collect())
        })
    }

    fn load_many<'a>(&'a self, kind: &'a str, names: &'a [String]) -> StorageFuture<'a, Vec<Option<Record>>> {
        match &*self.tables {
            Tables::Single(single) => Box::pin(single.load_many(kind, names)),
            Tables::Citus(citus) => Box::pin(citus.load_many(kind, names)),
        }
    }

    fn count_rows<'a>(&'a self, keys: Range<&'a [u8]>) -> StorageFuture<'a, u64> {
        match &*self.tables {
            Tables::Single(single) if !single.has_rows => Box::pin(ready(Err(StorageError::NoTurns))),
            Tables::Single(_) => Box::pin(user_sql::count(&self.database, listing::count_rows(keys))),
            Tables::Citus(citus) => Box::pin(citus.count_rows(keys)),
        }
    }

    fn count_names<'a>(&'a self, kind: &'a str) -> StorageFuture<'a, u64> {
        let sql = Sql::new("SELECT count(*) AS count FROM gristmill_state WHERE kind = $1").bind(kind);
        match &*self.tables {
            Tables::Single(_) => Box::pin(user_sql::count(&self.database, sql)),
            Tables::Citus(_) => Box::pin(async move { listing::counted(self.select(&sql).await) }),
        }
    }

    fn fingerprint(&self) -> StorageFuture<'_, Option<String>> {
        // A physical copy keeps all ids, including the system identifier, but runs in another server process.
        const FINGERPRINT: &str = "SELECT concat_ws(' ', extract(epoch FROM pg_postmaster_start_time()), oid,
            'gristmill_state'::regclass::oid) FROM pg_database WHERE datname = current_database()";
        Box::pin(async move {
            let rows = self.database.read(Scope::Local, FINGERPRINT, Vec::new()).await?;
            Ok(rows.first().map(|row| row.get(0)))
        })
    }

    fn locks_missing_records(&self) -> bool {
        true
    }

    fn runs_sql(&self) -> bool {
        true
    }

    fn select<'a>(&'a self, sql: &'a Sql) -> StorageFuture<'a, Vec<SqlRow>> {
        match &*self.tables {
            Tables::Single(_) => Box::pin(user_sql::select(&self.database, &POSTGRES, sql)),
            Tables::Citus(citus) => Box::pin(citus.select(sql)),
        }
    }

    fn check_configuration(&self) -> StorageFuture<'_, Vec<String>> {
        Box::pin(self.warnings.refresh(&self.database.connections, async move {
            self.database.check_requested.notify_one();
            self.sequence.check()?;
            let engine = &self.engine;
            let mut warnings = engine.tolerate("a cached sequence", engine.check_sequence(&self.database).await)?;
            warnings.extend(engine.tolerate("missing tables and privileges", self.check_tables().await)?);
            if self.warns_of_engine {
                warnings.extend(self.check_engine().await?);
            }
            if self.warns_of_durability {
                warnings.extend(engine.tolerate("settings that lose commits", self.check_durability().await)?);
            }
            Ok(warnings)
        }))
    }

    fn appended(&self, at_least: u64) -> StorageFuture<'_, u64> {
        // A new sequence reports 1 even before its first use. An unnecessary `setval` could undo a `nextval`.
        const RAISE: &str = "SELECT CASE WHEN $1 > last THEN setval('gristmill_appended', $1) ELSE last END
            FROM (SELECT CASE WHEN is_called THEN last_value ELSE 0 END FROM gristmill_appended) AS counter (last)";
        Box::pin(async move {
            if !self.has_rows() {
                return Err(StorageError::NoTurns);
            }
            let rows = self.database.read_and_lock(Scope::Local, RAISE, vec![number(at_least)]).await?;
            Ok(rows.first().map_or(0, |row| row.get::<_, i64>(0).cast_unsigned()))
        })
    }

    fn stored_kinds(&self) -> StorageFuture<'_, BTreeSet<String>> {
        Box::pin(async move {
            let mut kinds = BTreeSet::new();
            for query in [&queries::NEXT_KIND, &queries::NEXT_REMINDED_KIND] {
                let mut last = String::new();
                while let Some(row) = self.query(Scope::Shards, query, vec![text(&last)]).await?.pop() {
                    last = row.get(0);
                    kinds.insert(last.clone());
                }
            }
            Ok(kinds)
        })
    }

    fn grains<'a>(
        &'a self,
        after: Option<&'a ClusterIdentity>,
        limit: usize,
    ) -> StorageFuture<'a, Vec<ClusterIdentity>> {
        Box::pin(async move {
            let (kind, name) = after.map(|grain| (&*grain.kind, &*grain.identity)).unwrap_or_default();
            let values = vec![text(kind), text(name), number(clamp_limit(limit))];
            let rows = self.read_states(&queries::GRAINS, values).await?;
            Ok(rows.iter().map(identity).collect())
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
