//! Runs the application's SQL statements, either in the transaction of a commit or in a read-only transaction.
//!
//! Values are sent and received as text, and the server infers their types. This supports every column type, including
//! those of extensions, and avoids type lookups, for which the driver would need a named prepared statement.

pub(super) mod errors;
mod pipeline;
mod query;
pub(super) mod session;

use std::error::Error as StdError;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::{join_all, try_join_all};
use futures_util::{FutureExt as _, TryStreamExt as _};
use tokio::time::Instant;
use tokio_postgres::types::{Format, IsNull, ToSql, Type, to_sql_checked};
use tokio_postgres::{Client, Error, Row, SimpleQueryMessage, Statement as Prepared};

use self::errors::{commit_failure, user_failure};
use self::pipeline::{Ended, commit_all};
use self::query::QueryText;
use super::compartment::{Compartment, Fingerprint, Workers};
use super::database::Database;
use super::failure::{Failure, ends_session, with_timeout};
use super::sharing::SchemaCheck;
use super::silence::{LINK_TIMEOUT, declare_timeout, query_settings, transaction_settings};
use super::statement::{Access, Session, Statement, TRANSFER_TIMEOUT, Work};
use crate::backend::listing::counted;
use crate::caller::budget::Budget;
use crate::error::StorageError;
use crate::sql::{Sql, SqlRow, SqlValue, time};

/// A statement that waits for a lock, such as one held by `ALTER TABLE`, releases its connection and is retried. The
/// server cancels a slow statement before this process times out, so that the outcome is known.
const WRITE_SETTINGS: &str = "SET LOCAL lock_timeout = '100ms'; SET LOCAL statement_timeout = '2s';
    SET LOCAL extra_float_digits = 3";

/// As in [`WRITE_SETTINGS`].
const STATEMENT_TIMEOUT_MS: usize = 2_000;

/// The text format of values must not depend on the server's settings.
const BEGIN_READ: &str = "BEGIN READ ONLY; SET LOCAL lock_timeout = '100ms'; SET LOCAL extra_float_digits = 3;
    SET LOCAL DateStyle = ISO; SET LOCAL bytea_output = hex; SET LOCAL cursor_tuple_fraction = 1";

/// A count of a few rows must not read the table, whatever share the statistics give them.
const COUNT_SETTINGS: &str = "SET LOCAL enable_seqscan = off; SET LOCAL jit = off; ";

/// The number of executions in one transaction from which a statement is prepared.
const MIN_PREPARED: usize = 3;

/// How a kind of server begins a transaction, and what its errors mean.
pub(super) struct Dialect {
    pub(super) begin_write: &'static str,
    pub(super) write_settings: &'static str,
    /// The server forwards the whole request that has the settings. So the `BEGIN` needs a request of its own, or each
    /// worker would log a warning for it.
    pub(super) forwards_settings: bool,
    /// Classifies the error of one of the library's statements, after which the transaction was rolled back.
    pub(super) own_failure: fn(Error) -> Failure,
    /// The same for an application statement.
    pub(super) user_failure: fn(Error) -> Failure,
    pub(super) commit_failure: fn(Error) -> Failure,
}

/// A single PostgreSQL server.
pub(super) const POSTGRES: Dialect = Dialect {
    begin_write: "BEGIN",
    write_settings: WRITE_SETTINGS,
    forwards_settings: false,
    own_failure: Failure::from,
    user_failure,
    commit_failure,
};

/// A transaction that commits changes of the library together with application statements.
pub(super) struct Transaction<'a> {
    pub(super) dialect: &'static Dialect,
    /// The statements that check the preconditions and apply the state and row changes.
    pub(super) first: Statement,
    pub(super) rest: Vec<Statement>,
    pub(super) statements: &'a [&'a Sql],
    /// Set if the statements belong to several commits.
    pub(super) schema_check: Option<SchemaCheck<'a>>,
    pub(super) changes_session: bool,
}

/// An application query, or a count.
struct Select {
    dialect: &'static Dialect,
    sql: Sql,
    /// Further settings of its transaction.
    settings: &'static str,
    /// The caller's deadline.
    deadline: Instant,
}

/// Runs a query in a read-only transaction.
pub(super) async fn select(
    database: &Arc<Database>,
    dialect: &'static Dialect,
    sql: &Sql,
) -> Result<Vec<SqlRow>, StorageError> {
    sql.check()?;
    database.run(Select { dialect, sql: sql.clone(), settings: "", deadline: Budget::deadline_of_query() }).await
}

/// Runs one of the backend's counts on a single server.
pub(super) async fn count(database: &Arc<Database>, sql: Sql) -> Result<u64, StorageError> {
    let rows = async {
        sql.check()?;
        let deadline = Budget::deadline_of_query();
        database.run(Select { dialect: &POSTGRES, sql, settings: COUNT_SETTINGS, deadline }).await
    };
    counted(rows.await)
}

impl Dialect {
    /// Returns the requests that begin a write whose client waits this long for each response.
    fn begin_requests(&self, limit: Duration) -> Vec<String> {
        let Self { begin_write, write_settings, .. } = *self;
        let settings = format!("{}; {write_settings}", transaction_settings(limit));
        if self.forwards_settings {
            vec![begin_write.into(), settings]
        } else {
            vec![format!("{begin_write}; {settings}")]
        }
    }
}

impl Transaction<'_> {
    /// Returns the rows of the first of its own statements. Adds the time of each application statement to `times`, up
    /// to and including one that fails.
    pub(super) async fn run(&self, session: Session<'_>, times: &mut Vec<Duration>) -> Result<Vec<Row>, Failure> {
        let Self { first, rest, .. } = self;
        let limit = Statement::timeout(self.size());
        // The text of a cached statement cannot declare a longer timeout.
        let prepared_first = first.prepare(session).await?.filter(|_| limit == Statement::timeout(0));
        let begin_requests = self.dialect.begin_requests(limit);
        let begun = begin(self.changes_session, session, &begin_requests);

        let client = session.client;
        let comment = &declare_timeout(session.comment, limit);
        // Nothing is prepared on Citus, where the first statement is not either.
        let cache = session.cache.filter(|_| prepared_first.is_some());
        let session = Session { comment, cache, ..session };
        let (reset, prepared) = tokio::join!(biased; begun, self.prepare(session));
        let reset = reset?;
        let prepared = prepared?;

        let mut rows = Vec::new();
        let first = async {
            rows = first.send(session, prepared_first).await?.try_collect().await?;
            Ok(())
        };
        let timeout = self.statement_timeout_ms();
        let set_timeout = format!("{comment}{}", set_statement_timeout(timeout));
        let mut steps = vec![first.boxed()];
        for own in rest {
            let step = async move { own.send(session, None).await?.try_for_each(|_| ready(Ok(()))).await };
            steps.push(step.boxed());
        }
        if timeout != STATEMENT_TIMEOUT_MS {
            steps.push(client.batch_execute(&set_timeout).boxed());
        }
        let own_steps = steps.len();

        for sql in self.statements {
            let prepared = prepared.iter().find(|(other, _)| is_same(sql, other)).map(|(_, prepared)| prepared);
            steps.push(execute(client, comment, sql, prepared).boxed());
        }
        if let Some(check) = &self.schema_check {
            steps.push(check.run(session).boxed());
        }

        let mut step_times = Vec::new();
        let ended = commit_all(session, steps, &reset, limit, &mut step_times).await;
        times.extend(step_times.into_iter().skip(own_steps).take(self.statements.len()));
        self.check_outcome(ended?, own_steps)?;
        Ok(rows)
    }

    fn size(&self) -> usize {
        let rest: usize = self.rest.iter().map(|own| own.size).sum();
        let statements: usize = self.statements.iter().map(|sql| sql.size()).sum();
        self.first.size + rest + statements
    }

    /// The time that the server allows for each of the application's statements.
    fn statement_timeout_ms(&self) -> usize {
        // The statements of several commits have to share the time that one may take.
        let shares = if self.schema_check.is_some() { self.statements.len() + 1 } else { 1 };
        // The server's timer already runs while the values arrive.
        let mebibytes = self.statements.iter().map(|sql| sql.size() >> 20).max().unwrap_or(0);
        STATEMENT_TIMEOUT_MS / shares + 1_000 * mebibytes
    }

    /// Classifies an error by the step that caused it. The application's statements follow the first `own_steps`.
    fn check_outcome(&self, ended: Ended, own_steps: usize) -> Result<(), Failure> {
        match ended {
            Ended::Committed => Ok(()),
            Ended::StepFailed(step, error) if step >= own_steps => Err((self.dialect.user_failure)(error)),
            Ended::StepFailed(_, error) if error.as_db_error().is_some_and(ends_session) => {
                Err(Failure::from(error).before_changes())
            }
            Ended::StepFailed(_, error) => Err((self.dialect.own_failure)(error)),
            Ended::CommitFailed(error) => Err((self.dialect.commit_failure)(error)),
        }
    }

    /// Prepares the statements that repeat. They last only for this transaction, whose locks keep the types of their
    /// parameters from changing. An invalid one aborts the transaction, so that its first step fails.
    async fn prepare(&self, session: Session<'_>) -> Result<Vec<(&Sql, Prepared)>, Failure> {
        let mut repeated: Vec<&Sql> = Vec::new();
        if session.is_direct() && self.schema_check.is_some() {
            for sql in self.statements {
                let executions = || self.statements.iter().filter(|other| is_same(sql, other));
                if !repeated.iter().any(|other| is_same(sql, other)) && executions().nth(MIN_PREPARED - 1).is_some() {
                    repeated.push(sql);
                }
            }
        }

        let prepare = repeated.into_iter().map(|sql| async move {
            let types: Vec<_> = sql.values().iter().map(|value| TextParameter(value).sent_as()).collect();
            Some((sql, session.client.prepare_typed(&format!("{}{}", session.comment, sql.text()), &types).await.ok()?))
        });
        let prepared = with_timeout(Statement::timeout(0), join_all(prepare)).await.map_err(Failure::before_changes)?;
        Ok(prepared.into_iter().flatten().collect())
    }
}

impl Work for Select {
    type Response = Vec<SqlRow>;

    fn access(&self) -> Access {
        Access::Read
    }

    fn changes_session(&self) -> bool {
        session::outlasts_transaction(&self.sql)
    }

    fn compartment(&self) -> Compartment {
        Compartment { sql: Some(Fingerprint::of(&self.sql)), workers: Workers::ALL }
    }

    async fn run(&self, session: Session<'_>) -> Result<Vec<SqlRow>, Failure> {
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        let limit = (remaining + Statement::timeout(0)).min(TRANSFER_TIMEOUT);
        let client = session.client;
        let comment = &declare_timeout(session.comment, limit);
        let session = Session { comment, ..session };

        let timeout = remaining.min(TRANSFER_TIMEOUT / 2);
        let settings = query_settings(limit.min(LINK_TIMEOUT), timeout);
        let request = format!("{BEGIN_READ}; {}{settings}", self.settings);
        let reset = begin(self.changes_session(), session, &[request]).await?;

        let QueryText { declare, fetch } = QueryText::new(comment, &self.sql);
        let mut found = Vec::new();
        let fetch = async {
            found = client.simple_query(&fetch).await?;
            Ok(())
        };
        let declare = declare.as_deref().map(|declare| execute(client, declare, &self.sql, None).boxed());
        let steps = declare.into_iter().chain([fetch.boxed()]).collect();
        match commit_all(session, steps, &reset, limit, &mut Vec::new()).await? {
            Ended::Committed => {}
            Ended::StepFailed(_, error) => return Err((self.dialect.user_failure)(error)),
            Ended::CommitFailed(error) => return Err((self.dialect.commit_failure)(error)),
        }
        Ok(rows_of(&found))
    }
}

/// `pg_stat_statements` would keep a `SET` for each size of a batch. But only a `SET` reaches the workers of Citus,
/// which have to know of a longer timeout.
fn set_statement_timeout(milliseconds: usize) -> String {
    if milliseconds < STATEMENT_TIMEOUT_MS {
        format!("SELECT set_config('statement_timeout', '{milliseconds}', TRUE)")
    } else {
        format!("SET LOCAL statement_timeout = {milliseconds}")
    }
}

fn rows_of(messages: &[SimpleQueryMessage]) -> Vec<SqlRow> {
    let mut columns: Option<Arc<[String]>> = None;
    let mut rows = Vec::new();
    for message in messages {
        let SimpleQueryMessage::Row(row) = message else { continue };
        let columns = columns.get_or_insert_with(|| row.columns().iter().map(|it| it.name().into()).collect());
        let values = (0..row.len()).map(|at| row.get(at).into()).collect();
        rows.push(SqlRow::new(Arc::clone(columns), values));
    }
    rows
}

/// Begins a transaction and awaits the result, because after a failed `BEGIN` each later statement would autocommit.
/// Returns the statements that reset the session after the transaction.
async fn begin(
    changes_session: bool,
    Session { client, comment, .. }: Session<'_>,
    requests: &[String],
) -> Result<String, Failure> {
    let reset = if changes_session { session::reset(client, comment).await? } else { String::new() };
    // See `declare_timeout` for the semicolon.
    let send = async |text| client.batch_execute(&format!("{comment}; {text}")).await;
    let begun = with_timeout(Statement::timeout(0), try_join_all(requests.iter().map(send))).await;
    begun.and_then(|begun| Ok(begun?)).map_err(Failure::before_changes)?;
    Ok(reset)
}

/// Returns whether two statements differ only in values of the same types.
fn is_same(one: &Sql, other: &Sql) -> bool {
    let sent_as = |value| TextParameter(value).sent_as();
    one.text() == other.text() && one.values().iter().map(sent_as).eq(other.values().iter().map(sent_as))
}

async fn execute(client: &Client, before: &str, sql: &Sql, prepared: Option<&Prepared>) -> Result<(), Error> {
    let values: Vec<_> = sql.values().iter().map(TextParameter).collect();
    if let Some(prepared) = prepared {
        return client.execute_raw(prepared, values).await.map(drop);
    }
    let values: Vec<_> = values.iter().map(|value| (value as &(dyn ToSql + Sync), value.sent_as())).collect();
    client.execute_typed(&format!("{before}{}", sql.text()), &values).await.map(drop)
}

#[derive(Debug)]
struct TextParameter<'a>(&'a SqlValue);

impl TextParameter<'_> {
    const fn sent_as(&self) -> Type {
        if matches!(self.0, SqlValue::Bytes(_)) { Type::BYTEA } else { Type::UNKNOWN }
    }
}

impl ToSql for TextParameter<'_> {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn StdError + Sync + Send>> {
        match self.0 {
            SqlValue::Null => return Ok(IsNull::Yes),
            SqlValue::Bool(value) => out.extend_from_slice(value.to_string().as_bytes()),
            SqlValue::Integer(value) => out.extend_from_slice(value.to_string().as_bytes()),
            SqlValue::Real(value) => out.extend_from_slice(value.to_string().as_bytes()),
            SqlValue::Text(text) => out.extend_from_slice(text.as_bytes()),
            SqlValue::Bytes(bytes) => out.extend_from_slice(bytes),
            SqlValue::Time(value) => out.extend_from_slice(format!("{}+00", time::format(*value)?).as_bytes()),
        }
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        if self.sent_as() == Type::BYTEA { Format::Binary } else { Format::Text }
    }

    to_sql_checked!();
}
