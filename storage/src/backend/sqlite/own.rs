//! Statements of the user.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::types::ValueRef;
use rusqlite::{CachedStatement, Connection, Error, ErrorCode, Result};

use super::parameters::bound;
use super::{file, wrong};
use crate::error::StorageError;
use crate::sql::{Sql, SqlRow, SqlValue};

/// `SQLITE_CONSTRAINT_DATATYPE`: a value does not have the type of its column in a `STRICT` table.
const WRONG_TYPE: i32 = 3091;

/// Keeps the settings of a connection as they are. A `PRAGMA` acts when it is parsed, even behind another statement.
pub(super) fn guard(connection: &mut Connection) -> Result<()> {
    let authorizer = connection.authorizer(Some(|asked: AuthContext<'_>| match asked.action {
        AuthAction::Pragma { pragma_name, pragma_value: Some(_) } if pragma_name != "wal_checkpoint" => {
            Authorization::Deny
        }
        _ => Authorization::Allow,
    }));
    authorizer.into_result()?;
    connection.progress_handler(10_000, Some(|| ENDS.get().is_some_and(|ends| ends <= Instant::now()))).into_result()
}

/// The result of installing a hook, which is `()` in older versions of rusqlite.
trait HookResult {
    fn into_result(self) -> Result<()>;
}

impl HookResult for () {
    fn into_result(self) -> Result<()> {
        Ok(())
    }
}

impl HookResult for Result<()> {
    fn into_result(self) -> Result<()> {
        self
    }
}

thread_local! {
    /// When the statement of the user is interrupted that runs on this thread.
    static ENDS: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Runs a statement to its end, and returns its rows. Others wait meanwhile, so its time has a limit.
pub(super) fn run(connection: &Connection, sql: &Sql, limit: Duration) -> Result<Vec<SqlRow>> {
    run_bound(&mut bound(connection, sql)?, limit)
}

fn run_bound(statement: &mut CachedStatement<'_>, limit: Duration) -> Result<Vec<SqlRow>> {
    ENDS.set(Some(Instant::now() + limit));
    let rows = rows(statement);
    ENDS.set(None);
    rows
}

fn rows(statement: &mut CachedStatement<'_>) -> Result<Vec<SqlRow>> {
    let (mut rows, mut columns, mut found) = (statement.raw_query(), None::<Arc<[String]>>, Vec::new());
    while let Some(row) = rows.next()? {
        // Not before the first row: the table may have changed since the statement was prepared.
        #[allow(clippy::useless_conversion, reason = "older versions of rusqlite return a Vec")]
        let columns =
            columns.get_or_insert_with(|| row.as_ref().column_names().into_iter().map(String::from).collect());
        let values = (0..columns.len()).map(|at| row.get_ref(at).map(read)).collect::<Result<_>>()?;
        found.push(SqlRow::new(Arc::clone(columns), values));
    }
    Ok(found)
}

/// As [`run`], if the statement changes nothing.
pub(super) fn select(connection: &Connection, sql: &Sql, limit: Duration) -> Result<Vec<SqlRow>> {
    let mut statement = bound(connection, sql)?;
    if !statement.readonly() {
        return Err(wrong("a query only reads: hand changes to Turn::execute"));
    }
    run_bound(&mut statement, limit)
}

/// What the error of a statement means. None if it is one of the file.
pub(super) fn refusal(error: &Error) -> Option<StorageError> {
    let problem = error.to_string();
    match error.sqlite_error_code() {
        _ if file::extended_code(error) == Some(WRONG_TYPE) => Some(StorageError::Statement(problem)),
        Some(ErrorCode::ConstraintViolation) => {
            let name = match problem.split_once(" constraint failed") {
                Some((sort, "")) => sort,
                Some((_, name)) => match name.strip_prefix(": index ") {
                    Some(quoted) => quoted.trim_matches('\''),
                    None => name.trim_start_matches(": "),
                },
                // The words of a trigger.
                None => &problem,
            };
            Some(StorageError::Constraint { name: name.into(), problem })
        }
        None
        | Some(
            ErrorCode::Unknown
            | ErrorCode::TypeMismatch
            | ErrorCode::TooBig
            | ErrorCode::AuthorizationForStatementDenied,
        ) => Some(StorageError::Statement(problem)),
        Some(ErrorCode::OperationInterrupted) => Some(StorageError::Statement("it has taken too long".into())),
        Some(_) => None,
    }
}

fn read(value: ValueRef<'_>) -> SqlValue {
    match value {
        ValueRef::Null => SqlValue::Null,
        ValueRef::Integer(value) => value.into(),
        ValueRef::Real(value) => value.into(),
        ValueRef::Text(text) => str::from_utf8(text).map_or_else(|_| text.into(), SqlValue::from),
        ValueRef::Blob(bytes) => bytes.into(),
    }
}
