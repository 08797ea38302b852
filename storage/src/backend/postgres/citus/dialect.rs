//! How transactions begin on Citus, and what their errors mean.

use tokio_postgres::Error;
use tokio_postgres::error::{DbError, Severity, SqlState};

use crate::backend::postgres::failure::{Failure, Fault, ends_session, error_chain, is_remote};
use crate::backend::postgres::user_sql::{Dialect, errors};
use crate::error::StorageError;

/// The timeouts are as for a single server, and also reach the workers. In the sequential mode, a transaction has one
/// connection to each worker, so that its locks and its changes there are prepared together. Citus forwards the
/// whole text once for each setting after `propagate_set_commands`, so only those that need it are there.
const WRITE_SETTINGS: &str = "SET LOCAL citus.select_opens_transaction_block = on;
    SET LOCAL citus.multi_shard_modify_mode = 'sequential'; SET LOCAL citus.propagate_set_commands = 'local';
    SET LOCAL lock_timeout = '200ms'; SET LOCAL statement_timeout = '2s'; SET LOCAL extra_float_digits = 3";

pub(super) const CITUS: Dialect = Dialect {
    begin_write: "BEGIN",
    write_settings: WRITE_SETTINGS,
    forwards_settings: true,
    own_failure,
    user_failure,
    commit_failure,
};

/// For commits without statements of the application. They may have one phase, in which a serialization failure would
/// leave the outcome unknown.
pub(super) const WITHOUT_SQL: Dialect = Dialect { begin_write: "BEGIN ISOLATION LEVEL READ COMMITTED", ..CITUS };

/// A statement reports a precondition that does not hold by an invalid cast, or by a duplicate key.
fn own_failure(error: Error) -> Failure {
    match error.code() {
        Some(&SqlState::INVALID_TEXT_REPRESENTATION | &SqlState::UNIQUE_VIOLATION) => StorageError::StaleWriter.into(),
        _ => Failure::without_changes(error),
    }
}

fn user_failure(error: Error) -> Failure {
    match error.as_db_error() {
        Some(it) if is_remote(it) && !errors::is_raised(it) => Failure::without_changes(error),
        // Citus also reports the loss of a connection to a worker like this, but not the failure to open the next one.
        Some(it) if *it.code() == SqlState::INTERNAL_ERROR => {
            Failure { fault: Fault::Suspect(it.message().into()), closes_connection: ends_session(it) }
        }
        // The coordinator relays only the code and the texts of a worker's error.
        Some(it) if is_violation(it) && it.table().is_none() && it.constraint().is_none() => {
            let problem = it.message().to_owned();
            StorageError::Constraint { name: violated(&problem).unwrap_or_else(|| problem.clone()), problem }.into()
        }
        _ => errors::user_failure(error),
    }
}

/// Citus returns the same internal error for a commit that was stored and for one that was lost.
fn commit_failure(error: Error) -> Failure {
    if error.as_db_error().is_some_and(|it| is_violation(it) || errors::is_from_trigger(it)) {
        return user_failure(error);
    }
    // This is raised before the decision to commit.
    if error.code() == Some(&SqlState::T_R_SERIALIZATION_FAILURE) {
        return error.into();
    }
    Failure { fault: Fault::UnknownOutcome(error_chain(&error)), closes_connection: true }
}

fn is_violation(error: &DbError) -> bool {
    error.parsed_severity() == Some(Severity::Error)
        && (error.code().code().starts_with("23") || *error.code() == SqlState::RAISE_EXCEPTION)
}

/// Finds the constraint, or the table and column, in an English message about a shard.
fn violated(message: &str) -> Option<String> {
    let named = |noun: &str| {
        let name = message.split_once(&format!("{noun} \""))?.1.split('"').next()?;
        let is_shard = |(_, id): &(&str, &str)| id.len() >= 6 && id.bytes().all(|byte| byte.is_ascii_digit());
        Some(name.rsplit_once('_').filter(is_shard).map_or(name, |(name, _)| name))
    };
    named("constraint").map(String::from).or_else(|| Some(format!("{}.{}", named("relation")?, named("column")?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_of_a_single_server() {
        for (message, name) in [
            (r#"duplicate key value violates unique constraint "users_pkey_102040""#, Some("users_pkey")),
            (r#"new row for relation "users_102040" violates check constraint "over_18""#, Some("over_18")),
            (
                r#"null value in column "age" of relation "users_102040" violates not-null constraint"#,
                Some("users.age"),
            ),
            ("the account is frozen", None),
        ] {
            assert_eq!(violated(message).as_deref(), name);
        }
    }
}
