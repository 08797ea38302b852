//! Runs the application's SQL statements.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::types::ValueRef;
use rusqlite::{CachedStatement, Connection, Error, ErrorCode, Result};

use super::deadline::{CHECK_INTERVAL, Deadline};
use super::parameters::prepare_and_bind;
use super::{file, invalid_sql};
use crate::error::StorageError;
use crate::sql::{Sql, SqlRow, SqlValue};

/// `SQLITE_CONSTRAINT_DATATYPE`: a value does not have the type of its column in a `STRICT` table.
const WRONG_TYPE: i32 = 3091;

/// `SQLITE_CORRUPT_VTAB`: a full-text index does not match its content, usually because of a wrong trigger.
const INCONSISTENT_VIRTUAL_TABLE: i32 = 267;

/// The pragmas whose argument is not a new setting. A function such as `pragma_table_info` runs its pragma.
const PRAGMAS_WITHOUT_SETTING: [&str; 11] = [
    "foreign_key_check",
    "foreign_key_list",
    "index_info",
    "index_list",
    "index_xinfo",
    "integrity_check",
    "quick_check",
    "table_info",
    "table_list",
    "table_xinfo",
    "wal_checkpoint",
];

/// Installs the hooks that enforce timeouts and keep statements from changing the connection's settings. A `PRAGMA`
/// takes effect when it is parsed, even if it follows another statement.
pub(super) fn install_hooks(connection: &mut Connection) -> Result<()> {
    let authorizer = connection.authorizer(Some(|context: AuthContext<'_>| match context.action {
        AuthAction::Pragma { pragma_name, pragma_value: Some(_) }
            if !PRAGMAS_WITHOUT_SETTING.contains(&pragma_name) =>
        {
            Authorization::Deny
        }
        _ => Authorization::Allow,
    }));
    authorizer.into_result()?;
    let is_late = || DEADLINE.with_borrow_mut(|deadline| deadline.as_mut().is_some_and(Deadline::check));
    connection.progress_handler(CHECK_INTERVAL, Some(is_late)).into_result()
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
    /// The time at which the application statement running on this thread is interrupted.
    static DEADLINE: RefCell<Option<Deadline>> = const { RefCell::new(None) };
}

/// Runs a statement to completion and returns its rows. It has a timeout because it blocks other statements.
pub(super) fn run(connection: &Connection, sql: &Sql, limit: Duration) -> Result<Vec<SqlRow>> {
    run_bound(&mut prepare_and_bind(connection, sql)?, limit)
}

fn run_bound(statement: &mut CachedStatement<'_>, limit: Duration) -> Result<Vec<SqlRow>> {
    DEADLINE.set(Some(Deadline::after(limit)));
    let rows = rows(statement);
    DEADLINE.set(None);
    rows
}

fn rows(statement: &mut CachedStatement<'_>) -> Result<Vec<SqlRow>> {
    let mut rows = statement.raw_query();
    let mut columns = None::<Arc<[String]>>;
    let mut found = Vec::new();
    while let Some(row) = rows.next()? {
        // Read the names after the first step: the table may have changed since the statement was prepared.
        #[allow(clippy::useless_conversion, reason = "older versions of rusqlite return a Vec")]
        let columns =
            columns.get_or_insert_with(|| row.as_ref().column_names().into_iter().map(String::from).collect());
        let values = (0..columns.len()).map(|at| row.get_ref(at).map(read)).collect::<Result<_>>()?;
        found.push(SqlRow::new(Arc::clone(columns), values));
    }
    Ok(found)
}

/// Like [`run`], but rejects a statement that writes.
pub(super) fn select(connection: &Connection, sql: &Sql, limit: Duration) -> Result<Vec<SqlRow>> {
    let mut statement = prepare_and_bind(connection, sql)?;
    if !statement.readonly() {
        return Err(invalid_sql("a query must be read-only: pass writes to Turn::execute"));
    }
    run_bound(&mut statement, limit)
}

/// Classifies an error caused by the statement. Returns `None` for an error caused by the database file.
/// Unlike `DatabaseBusy`, `DatabaseLocked` is a conflict within the connection.
pub(super) fn statement_error(error: &Error) -> Option<StorageError> {
    let problem = error.to_string();
    match error.sqlite_error_code() {
        _ if matches!(file::extended_code(error), Some(WRONG_TYPE | INCONSISTENT_VIRTUAL_TABLE)) => {
            Some(StorageError::Statement(problem))
        }
        Some(ErrorCode::ConstraintViolation) => {
            let name = match problem.split_once(" constraint failed") {
                Some((sort, "")) => sort,
                Some((_, name)) => match name.strip_prefix(": index ") {
                    Some(quoted) => quoted.trim_matches('\''),
                    None => name.trim_start_matches(": "),
                },
                // A message raised by a trigger.
                None => &problem,
            };
            Some(StorageError::Constraint { name: name.into(), problem })
        }
        None
        | Some(
            ErrorCode::Unknown
            | ErrorCode::TypeMismatch
            | ErrorCode::TooBig
            | ErrorCode::ParameterOutOfRange
            | ErrorCode::ApiMisuse
            | ErrorCode::OperationAborted
            | ErrorCode::DatabaseLocked
            | ErrorCode::AuthorizationForStatementDenied,
        ) => Some(StorageError::Statement(problem)),
        Some(ErrorCode::OperationInterrupted) => Some(StorageError::Statement("it timed out".into())),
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
