//! Runs the application's SQL statements, either in the transaction of a commit or in a read-only transaction.
//!
//! Values are sent and received as text, and the server infers their types. This supports every column type, including
//! those of extensions, and avoids type lookups, for which the driver would need a named prepared statement.

pub(super) mod session;

use std::error::Error as StdError;
use std::future::ready;
use std::pin::pin;
use std::sync::Arc;

use bytes::BytesMut;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, TryStreamExt as _};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{Format, IsNull, ToSql, Type, to_sql_checked};
use tokio_postgres::{Client, Error, SimpleQueryMessage};

use super::failure::{Failure, Fault, error_chain, with_timeout};
use super::statement::{Access, Job, Statement, TRANSFER_TIMEOUT};
use crate::error::StorageError;
use crate::sql::{Sql, SqlRow, SqlValue, time};

/// A statement that waits for a lock, such as one held by `ALTER TABLE`, releases its connection and is retried. The
/// server cancels a slow statement before this process times out, so that the outcome is known.
const BEGIN_WRITE: &str = "BEGIN; SET LOCAL lock_timeout = '100ms'; SET LOCAL statement_timeout = '2s';
    SET LOCAL extra_float_digits = 3";

/// The text format of values must not depend on the server's settings.
const BEGIN_READ: &str = "BEGIN READ ONLY; SET LOCAL lock_timeout = '100ms'; SET LOCAL extra_float_digits = 3;
    SET LOCAL DateStyle = ISO; SET LOCAL bytea_output = hex; SET LOCAL cursor_tuple_fraction = 1";

/// A commit that includes application statements.
pub(super) struct SqlCommit {
    /// The statement that checks the preconditions and applies the state and row changes.
    pub(super) first: Statement,
    pub(super) sql: Vec<Sql>,
}

/// An application query.
pub(super) struct Select {
    pub(super) sql: Sql,
    /// The caller's deadline.
    pub(super) deadline: Instant,
    pub(super) _query_permit: OwnedSemaphorePermit,
}

impl Job for SqlCommit {
    type Response = ();

    fn access(&self) -> Access {
        Access::Write
    }

    fn changes_session(&self) -> bool {
        self.sql.iter().any(session::outlasts_transaction)
    }

    async fn run(&self, client: &Client, comment: &str) -> Result<(), Failure> {
        let limit = Statement::timeout(self.first.size + self.sql.iter().map(Sql::size).sum::<usize>());
        let reset = begin(self, client, comment, BEGIN_WRITE).await?;
        let first = async {
            let values: Vec<_> = self.first.values().collect();
            client.execute_typed(&format!("{comment}{}", self.first.text), &values).await.map(drop)
        };
        let statements = self.sql.iter().map(|sql| execute(client, comment, sql).boxed());
        let steps = [first.boxed()].into_iter().chain(statements).collect();
        let failed = with_timeout(limit, commit_all(client, comment, steps, &reset)).await??;
        match failed {
            None => Ok(()),
            Some((0, error)) => Err(error.into()),
            Some((_, error)) => Err(user_failure(error)),
        }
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

    async fn run(&self, client: &Client, comment: &str) -> Result<Vec<SqlRow>, Failure> {
        // Only the simple query protocol returns text, and only the extended one takes values. A cursor combines both.
        let (declare, mut found) = (format!("{comment}DECLARE gristmill NO SCROLL CURSOR FOR "), Vec::new());
        let remaining =
            self.deadline.saturating_duration_since(Instant::now()).min(TRANSFER_TIMEOUT / 2).as_millis().max(1);
        let reset =
            begin(self, client, comment, &format!("{BEGIN_READ}; SET LOCAL statement_timeout = {remaining}")).await?;
        let fetch = format!("{comment}FETCH ALL FROM gristmill");
        let fetch = client.simple_query(&fetch).map(|all| all.map(|all| found = all));
        let steps = vec![execute(client, &declare, &self.sql).boxed(), fetch.boxed()];
        if let Some((_, error)) = with_timeout(TRANSFER_TIMEOUT, commit_all(client, comment, steps, &reset)).await?? {
            return Err(user_failure(error));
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
async fn begin(job: &impl Job, client: &Client, comment: &str, text: &str) -> Result<String, Failure> {
    let reset = if job.changes_session() { session::reset(client, comment).await? } else { String::new() };
    let begun = with_timeout(Statement::timeout(0), client.batch_execute(&format!("{comment}{text}"))).await;
    begun.and_then(|begun| Ok(begun?)).map_err(Failure::before_changes)?;
    Ok(reset)
}

/// Pipelines the steps and the `COMMIT`, so that no lock is held across a round trip or while this process stalls.
/// Returns the index and error of the first failed step, in which case the server has rolled back all steps.
async fn commit_all(
    client: &Client,
    comment: &str,
    steps: Vec<BoxFuture<'_, Result<(), Error>>>,
    reset: &str,
) -> Result<Option<(usize, Error)>, Failure> {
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
        for (index, step) in sent.into_iter().enumerate() {
            if let Err(error) = step.await {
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
    match tokio::join!(ended, first_failure) {
        (Ok(()), failed) => Ok(failed),
        (Err(error), _) => Err(match Failure::from(&error).fault {
            // A deferred constraint failed.
            Fault::Rejected(_) => user_failure(error),
            _ => error.into(),
        }),
    }
}

async fn execute(client: &Client, before: &str, sql: &Sql) -> Result<(), Error> {
    let values: Vec<_> = sql.values().iter().map(TextParameter).collect();
    let values: Vec<_> = values.iter().map(|value| (value as &(dyn ToSql + Sync), value.sent_as())).collect();
    client.execute_typed(&format!("{before}{}", sql.text()), &values).await.map(drop)
}

/// Classifies the error of an application statement whose transaction was rolled back.
fn user_failure(error: Error) -> Failure {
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

    fn encode_format(&self, sent_as: &Type) -> Format {
        if *sent_as == Type::BYTEA { Format::Binary } else { Format::Text }
    }

    to_sql_checked!();
}
