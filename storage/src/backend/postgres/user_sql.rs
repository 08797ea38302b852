//! Runs the application's SQL statements, either in the transaction of a commit or in a read-only transaction.
//!
//! Values are sent and received as text, and the server infers their types. This supports every column type, including
//! those of extensions, and avoids type lookups, for which the driver would need a named prepared statement.

pub(super) mod session;

use std::error::Error as StdError;
use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::{BoxFuture, join_all};
use futures_util::{FutureExt as _, TryStreamExt as _};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout_at};
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{Format, IsNull, ToSql, Type, to_sql_checked};
use tokio_postgres::{Client, Error, Row, SimpleQueryMessage, Statement as Prepared};

use super::database::Database;
use super::failure::{Failure, Fault, error_chain, with_timeout};
use super::sharing::SchemaCheck;
use super::statement::{Access, Job, Session, Statement, TRANSFER_TIMEOUT};
use crate::caller::Caller;
use crate::caller::budget::Budget;
use crate::error::StorageError;
use crate::sql::{Sql, SqlRow, SqlValue, time};

/// A statement that waits for a lock, such as one held by `ALTER TABLE`, releases its connection and is retried. The
/// server cancels a slow statement before this process times out, so that the outcome is known.
const BEGIN_WRITE: &str = "BEGIN; SET LOCAL lock_timeout = '100ms'; SET LOCAL statement_timeout = '2s';
    SET LOCAL extra_float_digits = 3";

/// As in [`BEGIN_WRITE`].
const STATEMENT_TIMEOUT_MS: usize = 2_000;

/// The text format of values must not depend on the server's settings.
const BEGIN_READ: &str = "BEGIN READ ONLY; SET LOCAL lock_timeout = '100ms'; SET LOCAL extra_float_digits = 3;
    SET LOCAL DateStyle = ISO; SET LOCAL bytea_output = hex; SET LOCAL cursor_tuple_fraction = 1";

/// The number of executions in one transaction from which a statement is prepared.
const MIN_PREPARED: usize = 3;

/// How a kind of server begins a transaction, and what its errors mean.
pub(super) struct Dialect {
    pub(super) begin_write: &'static str,
    /// Classifies the error of one of the library's statements, after which the transaction was rolled back.
    pub(super) own_failure: fn(Error) -> Failure,
    /// The same for an application statement.
    pub(super) user_failure: fn(Error) -> Failure,
    pub(super) commit_failure: fn(Error) -> Failure,
}

/// A single PostgreSQL server.
pub(super) const POSTGRES: Dialect =
    Dialect { begin_write: BEGIN_WRITE, own_failure: Failure::from, user_failure, commit_failure };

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

/// An application query.
struct Select {
    dialect: &'static Dialect,
    sql: Sql,
    /// The caller's deadline.
    deadline: Instant,
    _query_permit: OwnedSemaphorePermit,
}

/// Runs a query in a read-only transaction.
pub(super) async fn select(
    database: &Arc<Database>,
    dialect: &'static Dialect,
    sql: &Sql,
) -> Result<Vec<SqlRow>, StorageError> {
    sql.check()?;
    let (deadline, background) = (Budget::current().deadline, Caller::current().background);
    // Admit background work first, so that callers do not queue behind a backlog for a query permit.
    let _permit = database.admit(background.as_deref(), deadline).await.map_err(StorageError::Unavailable)?;
    let permit = timeout_at(deadline, database.connections.queries.acquire()).await.ok().flatten();
    let _query_permit =
        permit.ok_or_else(|| StorageError::Unavailable("timed out waiting for other queries".into()))?;
    database.run(Select { dialect, sql: sql.clone(), deadline, _query_permit }).await
}

impl Transaction<'_> {
    /// Returns the rows of the first of its own statements. Adds the time of each application statement to `times`, up
    /// to and including one that fails.
    pub(super) async fn run(&self, session: Session<'_>, times: &mut Vec<Duration>) -> Result<Vec<Row>, Failure> {
        let (Session { client, comment, .. }, mut rows) = (session, Vec::new());
        let Self { first, rest, .. } = self;
        let sizes = rest.iter().chain([first]).map(|own| own.size).chain(self.statements.iter().map(|sql| sql.size()));
        let (limit, prepared_first) = (Statement::timeout(sizes.sum()), first.prepare(session).await?);
        let (reset, prepared) =
            tokio::join!(biased; begin(self.changes_session, session, self.dialect.begin_write), self.prepare(session));
        let (reset, prepared) = (reset?, prepared?);
        let first = async {
            rows = first.send(session, prepared_first).await?.try_collect().await?;
            Ok(())
        };
        // The statements of several commits have to share the time that one may take.
        let timeout = STATEMENT_TIMEOUT_MS / (self.statements.len() + 1);
        let (set_timeout, mut steps) =
            (format!("{comment}SET LOCAL statement_timeout = {timeout}"), vec![first.boxed()]);
        steps
            .extend(rest.iter().map(|own| {
                async move { own.send(session, None).await?.try_for_each(|_| ready(Ok(()))).await }.boxed()
            }));
        if self.schema_check.is_some() {
            steps.push(client.batch_execute(&set_timeout).boxed());
        }
        let own_steps = steps.len();
        steps.extend(self.statements.iter().map(|sql| {
            let prepared = prepared.iter().find(|(other, _)| is_same(sql, other)).map(|(_, prepared)| prepared);
            execute(client, comment, sql, prepared).boxed()
        }));
        if let Some(check) = &self.schema_check {
            steps.push(check.run(session).boxed());
        }
        let mut step_times = Vec::new();
        let failed = with_timeout(limit, commit_all(client, comment, steps, &reset, &mut step_times)).await;
        times.extend(step_times.into_iter().skip(own_steps).take(self.statements.len()));
        match failed?.map_err(self.dialect.commit_failure)? {
            None => Ok(rows),
            Some((step, error)) if step < own_steps => Err((self.dialect.own_failure)(error)),
            Some((_, error)) => Err((self.dialect.user_failure)(error)),
        }
    }

    /// Prepares the statements that repeat. They last only for this transaction, whose locks keep the types of their
    /// parameters from changing. An invalid one aborts the transaction, so that its first step fails.
    async fn prepare(&self, session: Session<'_>) -> Result<Vec<(&Sql, Prepared)>, Failure> {
        let mut repeated: Vec<&Sql> = Vec::new();
        for sql in self.statements.iter().filter(|_| session.is_direct() && self.schema_check.is_some()) {
            let executions = || self.statements.iter().filter(|other| is_same(sql, other));
            if !repeated.iter().any(|other| is_same(sql, other)) && executions().nth(MIN_PREPARED - 1).is_some() {
                repeated.push(sql);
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

impl Job for Select {
    type Response = Vec<SqlRow>;

    fn access(&self) -> Access {
        Access::Read
    }

    fn changes_session(&self) -> bool {
        session::outlasts_transaction(&self.sql)
    }

    fn is_admitted(&self) -> bool {
        true
    }

    async fn run(&self, session: Session<'_>) -> Result<Vec<SqlRow>, Failure> {
        let Session { client, comment, .. } = session;
        // Only the simple query protocol returns text, and only the extended one takes values. A cursor combines both.
        let (declare, mut found) = (format!("{comment}DECLARE gristmill NO SCROLL CURSOR FOR "), Vec::new());
        let remaining =
            self.deadline.saturating_duration_since(Instant::now()).min(TRANSFER_TIMEOUT / 2).as_millis().max(1);
        let reset =
            begin(self.changes_session(), session, &format!("{BEGIN_READ}; SET LOCAL statement_timeout = {remaining}"))
                .await?;
        let fetch = format!("{comment}FETCH ALL FROM gristmill");
        let fetch = client.simple_query(&fetch).map(|all| all.map(|all| found = all));
        let steps = vec![execute(client, &declare, &self.sql, None).boxed(), fetch.boxed()];
        let ended = with_timeout(TRANSFER_TIMEOUT, commit_all(client, comment, steps, &reset, &mut Vec::new())).await?;
        if let Some((_, error)) = ended.map_err(self.dialect.commit_failure)? {
            return Err((self.dialect.user_failure)(error));
        }
        let mut columns: Option<Arc<[String]>> = None;
        let rows = found.iter().filter_map(|message| {
            let SimpleQueryMessage::Row(row) = message else { return None };
            let columns = columns.get_or_insert_with(|| row.columns().iter().map(|it| it.name().into()).collect());
            Some(SqlRow::new(Arc::clone(columns), (0..row.len()).map(|at| row.get(at).into()).collect()))
        });
        Ok(rows.collect())
    }
}

/// Begins a transaction and awaits the result, because after a failed `BEGIN` each later statement would autocommit.
/// Returns the statements that reset the session after the transaction.
async fn begin(
    changes_session: bool,
    Session { client, comment, .. }: Session<'_>,
    text: &str,
) -> Result<String, Failure> {
    let reset = if changes_session { session::reset(client, comment).await? } else { String::new() };
    let begun = with_timeout(Statement::timeout(0), client.batch_execute(&format!("{comment}{text}"))).await;
    begun.and_then(|begun| Ok(begun?)).map_err(Failure::before_changes)?;
    Ok(reset)
}

/// Pipelines the steps and the `COMMIT`, so that no lock is held across a round trip or while this process stalls.
/// Returns the index and error of the first failed step, in which case the server has rolled back all steps. `times`
/// receives the time between the response to each step and that to the one before. The error is that of the `COMMIT`.
async fn commit_all(
    client: &Client,
    comment: &str,
    steps: Vec<BoxFuture<'_, Result<(), Error>>>,
    reset: &str,
    times: &mut Vec<Duration>,
) -> Result<Option<(usize, Error)>, Error> {
    let (mut sent, mut end) = (Vec::new(), "COMMIT");
    for mut step in steps {
        // The first poll sends the step. If it fails before that, the server does not know and must be told to roll
        // back.
        if let Some(outcome) = (&mut step).now_or_never() {
            end = if outcome.is_ok() { end } else { "ROLLBACK" };
            step = ready(outcome).boxed();
        }
        sent.push(step);
    }
    let first_failure = async {
        let mut last = Instant::now();
        for (index, step) in sent.into_iter().enumerate() {
            let (result, now) = (step.await, Instant::now());
            times.push(now - std::mem::replace(&mut last, now));
            if let Err(error) = result {
                return Some((index, error));
            }
        }
        None
    };
    let end = format!("{comment}{end}; {reset}");
    let ended = async {
        let mut responses = pin!(client.simple_query_raw(&end).await?);
        responses.try_next().await?;
        // The first response decides. An error in the reset must not cause a committed transaction to be retried.
        while let Ok(Some(_)) = responses.try_next().await {}
        Ok::<_, Error>(())
    };
    let (ended, failed) = tokio::join!(ended, first_failure);
    ended.map(|()| failed)
}

fn commit_failure(error: Error) -> Failure {
    match Failure::from(&error).fault {
        // A deferred constraint failed.
        Fault::Rejected(_) => user_failure(error),
        _ => error.into(),
    }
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

/// Classifies the error of an application statement whose transaction was rolled back.
pub(super) fn user_failure(error: Error) -> Failure {
    let failure = Failure::from(&error);
    let Some(db_error) = error.as_db_error() else { return StorageError::Statement(error_chain(&error)).into() };
    let (class, problem) = (db_error.code().code().get(..2).unwrap_or_default(), db_error.message().to_owned());
    if *db_error.code() == SqlState::QUERY_CANCELED {
        return StorageError::Statement(problem).into();
    }
    // These classes mean that the server is out of resources, is shutting down, or has an internal error.
    if matches!(failure.fault, Fault::Retryable(_)) && !failure.closes_connection
        || ["53", "57", "58", "XX"].contains(&class)
    {
        return failure;
    }
    if class != "23" && db_error.routine() != Some("exec_stmt_raise") {
        return StorageError::Statement(problem).into();
    }
    let column = db_error.table().zip(db_error.column()).map(|(table, column)| format!("{table}.{column}"));
    let name = db_error.constraint().map(String::from).or(column).unwrap_or_else(|| problem.clone());
    StorageError::Constraint { name, problem }.into()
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
