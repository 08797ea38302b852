//! Statements of the user: in the transaction of a commit, or in one that only reads.
//!
//! Values travel as text in both directions, and the server finds their types. So each type of a column works, those of
//! extensions, too, and no type is looked up, for which the driver would need a named statement.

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

use super::failure::{Failure, Fault, in_time};
use super::session;
use super::statement::{Access, Job, Statement, TRANSFER};
use crate::error::StorageError;
use crate::sql::{Sql, SqlRow, SqlValue, time};

/// A statement that waits for a lock, such as that of `ALTER TABLE`, gives its connection back and is tried again. The
/// server ends a slow one before this process would give it up, so that its outcome is known.
const WRITE: &str = "BEGIN; SET LOCAL lock_timeout = '100ms'; SET LOCAL statement_timeout = '2s';
    SET LOCAL extra_float_digits = 3";

/// The text of a value must not depend on the settings of the server.
const READ: &str = "BEGIN READ ONLY; SET LOCAL lock_timeout = '100ms'; SET LOCAL extra_float_digits = 3;
    SET LOCAL DateStyle = ISO; SET LOCAL bytea_output = hex; SET LOCAL cursor_tuple_fraction = 1";

/// A commit with statements of the user.
pub(super) struct Transaction {
    /// Checks the conditions, and makes the other changes.
    pub(super) first: Statement,
    pub(super) sql: Vec<Sql>,
}

/// A query of the user.
pub(super) struct Select {
    pub(super) sql: Sql,
    /// When its caller gives up.
    pub(super) until: Instant,
    pub(super) _place: OwnedSemaphorePermit,
}

impl Job for Transaction {
    type Answer = ();

    fn access(&self) -> Access {
        Access::Write
    }

    fn changes_session(&self) -> bool {
        self.sql.iter().any(session::outlasts_transaction)
    }

    async fn run(&self, client: &Client, comment: &str) -> Result<(), Failure> {
        let limit = Statement::limit(self.first.size + self.sql.iter().map(Sql::size).sum::<usize>());
        let reset = begin(self, client, comment, WRITE).await?;
        let first = async {
            let values: Vec<_> = self.first.values().collect();
            client.execute_typed(&format!("{comment}{}", self.first.text), &values).await.map(drop)
        };
        let own = self.sql.iter().map(|sql| execute(client, comment, sql).boxed());
        let steps = [first.boxed()].into_iter().chain(own).collect();
        let failed = in_time(limit, commit_all(client, comment, steps, &reset)).await??;
        match failed {
            None => Ok(()),
            Some((0, error)) => Err(error.into()),
            Some((_, error)) => Err(of_user(error)),
        }
    }
}

impl Job for Select {
    type Answer = Vec<SqlRow>;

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
        // Only a simple query returns text, and only an extended one takes values: a cursor joins both.
        let (declare, mut found) = (format!("{comment}DECLARE gristmill NO SCROLL CURSOR FOR "), Vec::new());
        let left = self.until.saturating_duration_since(Instant::now()).min(TRANSFER / 2).as_millis().max(1);
        let reset = begin(self, client, comment, &format!("{READ}; SET LOCAL statement_timeout = {left}")).await?;
        let fetch = format!("{comment}FETCH ALL FROM gristmill");
        let fetch = client.simple_query(&fetch).map(|all| all.map(|all| found = all));
        let steps = vec![execute(client, &declare, &self.sql).boxed(), fetch.boxed()];
        if let Some((_, error)) = in_time(TRANSFER, commit_all(client, comment, steps, &reset)).await?? {
            return Err(of_user(error));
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

/// Awaits the beginning of a transaction: if it failed, each later statement would be a transaction of its own. Returns
/// the statements that have to follow its end.
async fn begin(job: &impl Job, client: &Client, comment: &str, text: &str) -> Result<String, Failure> {
    let reset = if job.changes_session() { session::reset(client, comment).await? } else { String::new() };
    let begun = in_time(Statement::limit(0), client.batch_execute(&format!("{comment}{text}"))).await;
    begun.and_then(|begun| Ok(begun?)).map_err(Failure::before_changes)?;
    Ok(reset)
}

/// Sends the steps and the end of their transaction at once, so that no lock is held for a round trip, or while this
/// process stalls. Returns the first step that has failed, with its place: then the server has undone all of them.
async fn commit_all(
    client: &Client,
    comment: &str,
    steps: Vec<BoxFuture<'_, Result<(), Error>>>,
    reset: &str,
) -> Result<Option<(usize, Error)>, Failure> {
    let (mut sent, mut end) = (Vec::new(), "COMMIT");
    for mut step in steps {
        // The first poll sends it. The server does not know of a step that fails before.
        if let Some(outcome) = (&mut step).now_or_never() {
            end = if outcome.is_ok() { end } else { "ROLLBACK" };
            step = ready(outcome).boxed();
        }
        sent.push(step);
    }
    let first_failure = async {
        for (place, step) in sent.into_iter().enumerate() {
            if let Err(error) = step.await {
                return Some((place, error));
            }
        }
        None
    };
    let end = format!("{comment}{end}; {reset}");
    let ended = async {
        let mut answers = pin!(client.simple_query_raw(&end).await?);
        answers.try_next().await?;
        // The first answer decides. An error of the reset must not make a committed transaction run again.
        while let Ok(Some(_)) = answers.try_next().await {}
        Ok::<_, Error>(())
    };
    match tokio::join!(ended, first_failure) {
        (Ok(()), failed) => Ok(failed),
        (Err(error), _) => Err(match Failure::from(&error).fault {
            // By a deferred constraint.
            Fault::Refused(_) => of_user(error),
            _ => error.into(),
        }),
    }
}

async fn execute(client: &Client, before: &str, sql: &Sql) -> Result<(), Error> {
    let values: Vec<_> = sql.values().iter().map(Value).collect();
    let values: Vec<_> = values.iter().map(|value| (value as &(dyn ToSql + Sync), value.sent_as())).collect();
    client.execute_typed(&format!("{before}{}", sql.text()), &values).await.map(drop)
}

/// What an error of the user's statement means, whose transaction is undone.
fn of_user(error: Error) -> Failure {
    let failure = Failure::from(&error);
    let Some(told) = error.as_db_error() else { return StorageError::Statement(super::causes(&error)).into() };
    let (class, problem) = (told.code().code().get(..2).unwrap_or_default(), told.message().to_owned());
    if *told.code() == SqlState::QUERY_CANCELED {
        return StorageError::Statement(problem).into();
    }
    // The server lacks resources, is stopped, or is damaged.
    if matches!(failure.fault, Fault::Again(_)) && !failure.closes || ["53", "57", "58", "XX"].contains(&class) {
        return failure;
    }
    if class != "23" && told.routine() != Some("exec_stmt_raise") {
        return StorageError::Statement(problem).into();
    }
    let column = told.table().zip(told.column()).map(|(table, column)| format!("{table}.{column}"));
    let name = told.constraint().map(String::from).or(column).unwrap_or_else(|| problem.clone());
    StorageError::Constraint { name, problem }.into()
}

#[derive(Debug)]
struct Value<'a>(&'a SqlValue);

impl Value<'_> {
    const fn sent_as(&self) -> Type {
        if matches!(self.0, SqlValue::Bytes(_)) { Type::BYTEA } else { Type::UNKNOWN }
    }
}

impl ToSql for Value<'_> {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn StdError + Sync + Send>> {
        match self.0 {
            SqlValue::Null => return Ok(IsNull::Yes),
            SqlValue::Bool(value) => out.extend_from_slice(value.to_string().as_bytes()),
            SqlValue::Integer(value) => out.extend_from_slice(value.to_string().as_bytes()),
            SqlValue::Real(value) => out.extend_from_slice(value.to_string().as_bytes()),
            SqlValue::Text(text) => out.extend_from_slice(text.as_bytes()),
            SqlValue::Bytes(bytes) => out.extend_from_slice(bytes),
            SqlValue::Time(value) => out.extend_from_slice(format!("{}+00", time::written(*value)?).as_bytes()),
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
