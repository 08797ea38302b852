//! Classifies database errors by their effect on the transaction and on the connection.

use std::iter::successors;
use std::time::Duration;

use tokio::time::Instant;
use tokio_postgres::Error;
use tokio_postgres::error::{DbError, Severity, SqlState};

use super::timer::timeout;
use crate::error::StorageError;

/// The SQLSTATE that the commit function raises if a precondition does not hold.
const STALE_WRITER: &str = "GM001";

/// Errors that another connection does not have: the server has become read-only, or a function of the application has
/// deallocated the prepared statements.
const WRONG_SESSION: [SqlState; 2] = [SqlState::READ_ONLY_SQL_TRANSACTION, SqlState::INVALID_SQL_STATEMENT_NAME];

/// How often in a row, and for how long, a [`Fault::Suspect`] has to occur before it counts against the statement.
const SUSPECT_ATTEMPTS: u32 = 3;
const SUSPECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The outcome of a failed transaction.
#[derive(Clone)]
pub(super) enum Fault {
    /// Nothing was changed, and a retry may succeed.
    Retryable(String),
    /// The same, but the database worked until it ran an application statement, which is the cause if this repeats.
    Suspect(String),
    /// Nothing was changed, and the error is returned without a retry.
    Rejected(StorageError),
    /// The transaction may or may not have committed.
    UnknownOutcome(String),
}

/// A fault and its effect on the connection.
pub(super) struct Failure {
    pub(super) fault: Fault,
    /// The connection must not be used again.
    pub(super) closes_connection: bool,
}

/// The consecutive attempts of one unit of work that have ended with [`Fault::Suspect`].
#[derive(Default)]
pub(super) struct Suspicion {
    attempts: u32,
    since: Option<Instant>,
}

impl Suspicion {
    /// Records the fault of an attempt, and returns it, or the error of the statement once that is the cause.
    pub(super) fn judge(&mut self, fault: Fault, now: Instant, is_last_attempt: bool) -> Fault {
        let Fault::Suspect(problem) = fault else {
            *self = Self::default();
            return fault;
        };
        self.attempts += 1;
        let since = *self.since.get_or_insert(now);
        if self.attempts >= SUSPECT_ATTEMPTS && (is_last_attempt || now - since >= SUSPECT_TIMEOUT) {
            return Fault::Rejected(StorageError::Statement(problem));
        }
        Fault::Suspect(problem)
    }
}

/// Formats an error with its sources, because tokio-postgres puts the details only there.
pub(super) fn error_chain(error: &(dyn std::error::Error + 'static)) -> String {
    successors(Some(error), |&error| error.source()).map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

pub(super) async fn with_timeout<T>(limit: Duration, response: impl Future<Output = T>) -> Result<T, Failure> {
    timeout(limit, response).await.map_err(|_| {
        let fault = Fault::UnknownOutcome(format!("the database did not respond within {limit:?}"));
        Failure { fault, closes_connection: true }
    })
}

/// Returns whether the server has lost its connection to another, such as a worker. For its own connection it would
/// report `FATAL`, and a pooler would name no routine.
pub(super) fn is_remote(error: &DbError) -> bool {
    let is_lost = *error.code() == SqlState::CONNECTION_FAILURE || error.code().code().starts_with("57P");
    is_lost && error.parsed_severity() == Some(Severity::Error) && error.routine().is_some()
}

/// Returns whether the server itself, and not a pooler, has ended the session, so that no later statement runs.
pub(super) fn ends_session(error: &DbError) -> bool {
    error.parsed_severity() == Some(Severity::Fatal) && error.routine().is_some()
}

impl Failure {
    /// Classifies the error of a statement that is known to have changed nothing.
    pub(super) fn without_changes(error: Error) -> Self {
        if error.as_db_error().is_some_and(is_remote) {
            Self { fault: Fault::Retryable(error_chain(&error)), closes_connection: false }
        } else {
            error.into()
        }
    }

    /// Reclassifies a failure that occurred before any change was sent, so its outcome is known.
    pub(super) fn before_changes(self) -> Self {
        let fault = if let Fault::UnknownOutcome(text) = self.fault { Fault::Retryable(text) } else { self.fault };
        Self { fault, closes_connection: true }
    }
}

impl From<&Error> for Failure {
    fn from(error: &Error) -> Self {
        let fault = Fault::of(error);
        let closes_connection =
            matches!(fault, Fault::UnknownOutcome(_)) || error.code().is_some_and(|code| WRONG_SESSION.contains(code));
        Self { fault, closes_connection }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::from(&error)
    }
}

impl From<StorageError> for Failure {
    fn from(error: StorageError) -> Self {
        Self { fault: Fault::Rejected(error), closes_connection: false }
    }
}

impl Fault {
    fn of(error: &Error) -> Self {
        let text = error_chain(error);
        let Some(db_error) = error.as_db_error() else { return Self::UnknownOutcome(text) };
        let code = db_error.code();
        let class = code.code().get(..2).unwrap_or_default();

        // pgbouncer closes the connection at `BEGIN`.
        if *code == SqlState::PROTOCOL_VIOLATION && db_error.message().contains("statement pool") {
            let remedy = "statements and queries of your own need a pooler in transaction or session mode";
            return Self::Rejected(StorageError::Statement(format!("{}: {remedy}", db_error.message())));
        }
        // An `ERROR` rolls back the statement. After a more severe error, or one from a pooler, that is not certain.
        if db_error.parsed_severity() != Some(Severity::Error)
            || class == "08"
            || *code == SqlState::T_R_STATEMENT_COMPLETION_UNKNOWN
        {
            return Self::UnknownOutcome(text);
        }
        // Transient errors: a serialization failure, deadlock or lock timeout, or a cancelled statement.
        let transient = [SqlState::LOCK_NOT_AVAILABLE, SqlState::QUERY_CANCELED];
        if class == "40" || transient.contains(code) || WRONG_SESSION.contains(code) {
            return Self::Retryable(text);
        }
        // See `sequence::unless_behind`.
        if *code == SqlState::INVALID_TEXT_REPRESENTATION && db_error.routine() == Some("boolin") {
            return Self::Retryable(
                "the sequence gristmill_appended is behind, which would reorder durable calls".into(),
            );
        }
        let stale = code.code() == STALE_WRITER
            || *code == SqlState::UNIQUE_VIOLATION && db_error.table() == Some("gristmill_rows");
        Self::Rejected(if stale { StorageError::StaleWriter } else { StorageError::Unavailable(text) })
    }
}
