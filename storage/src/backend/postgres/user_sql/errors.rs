//! Decides whether the application's SQL or the database has caused an error. Only the former counts against a call.

use tokio_postgres::Error;
use tokio_postgres::error::{DbError, Severity, SqlState};

use crate::backend::postgres::failure::{Failure, Fault, ends_session, error_chain};
use crate::error::StorageError;

#[derive(Debug, PartialEq, Eq)]
enum Cause {
    /// A constraint or a trigger has rejected the change.
    Violation,
    Statement,
    /// Another transaction, or a fault of the server.
    Database,
    /// The statement, if the error repeats.
    Uncertain,
}

/// Classifies the error of an application statement whose transaction was rolled back.
pub(in crate::backend::postgres) fn user_failure(error: Error) -> Failure {
    let Some(db_error) = error.as_db_error() else { return StorageError::Statement(error_chain(&error)).into() };
    let problem = db_error.message().to_owned();
    if *db_error.code() == SqlState::IDLE_IN_TRANSACTION_SESSION_TIMEOUT && ends_session(db_error) {
        return Failure::from(error).before_changes();
    }
    if ends_session(db_error) {
        return Failure { fault: Fault::Suspect(problem), closes_connection: true };
    }
    let code = db_error.code().code();
    let cause = if is_raised(db_error) { cause_of_raised(code) } else { cause(code) };
    match cause {
        Cause::Violation => {
            let column = db_error.table().zip(db_error.column()).map(|(table, column)| format!("{table}.{column}"));
            let name = db_error.constraint().map(String::from).or(column).unwrap_or_else(|| problem.clone());
            StorageError::Constraint { name, problem }.into()
        }
        Cause::Statement => StorageError::Statement(problem).into(),
        Cause::Database => error.into(),
        Cause::Uncertain => Failure { fault: Fault::Suspect(problem), closes_connection: false },
    }
}

/// Classifies the error of a `COMMIT`, which runs the deferred constraints and triggers.
pub(super) fn commit_failure(error: Error) -> Failure {
    let is_rolled_back = matches!(Failure::from(&error).fault, Fault::Rejected(_));
    if is_rolled_back || error.as_db_error().is_some_and(is_from_trigger) { user_failure(error) } else { error.into() }
}

/// Returns whether only a deferred trigger can have caused this error of a `COMMIT`.
pub(in crate::backend::postgres) fn is_from_trigger(error: &DbError) -> bool {
    let is_invalid = matches!(class(error.code().code()), "21" | "22" | "2F" | "38" | "39" | "42" | "P0");
    error.parsed_severity() == Some(Severity::Error) && (is_invalid || is_raised(error))
}

/// `RAISE` can report any SQLSTATE.
pub(in crate::backend::postgres) fn is_raised(error: &DbError) -> bool {
    error.routine() == Some("exec_stmt_raise")
}

fn class(code: &str) -> &str {
    code.get(..2).unwrap_or_default()
}

fn cause(code: &str) -> Cause {
    match (class(code), code) {
        ("23", _) => Cause::Violation,
        // An unknown outcome on a foreign server, `temp_file_limit`, and `statement_timeout`.
        (_, "40003" | "53400" | "57014") => Cause::Statement,
        // A conflict, a lock timeout, a full disk, an I/O error, and corrupted data.
        ("40", _) | (_, "55P03" | "53100" | "58030" | "XX001" | "XX002") => Cause::Database,
        // For example, the statement needs too much memory or a missing file.
        ("53" | "57" | "58", _) => Cause::Uncertain,
        _ => Cause::Statement,
    }
}

fn cause_of_raised(code: &str) -> Cause {
    match (class(code), code) {
        (_, "40003") => Cause::Violation,
        // The function asks for a retry.
        ("40", _) | (_, "55P03") => Cause::Uncertain,
        // It reports a fault, which may pass.
        ("53" | "57" | "58" | "XX", _) => Cause::Statement,
        _ => Cause::Violation,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_of_the_server_count_only_if_they_are_raised() {
        for code in ["40001", "40P01", "55P03", "53100", "58030", "XX001"] {
            assert_eq!(cause(code), Cause::Database, "{code}");
            assert_ne!(cause_of_raised(code), Cause::Database, "{code}");
        }
    }
}
