//! What an error of the database means for its transaction and for its connection.

use std::time::Duration;

use tokio::time::timeout;
use tokio_postgres::Error;
use tokio_postgres::error::{Severity, SqlState};

use super::{causes, tables};
use crate::error::StorageError;

/// Why there is no answer, or a bad one.
pub(super) enum Fault {
    /// Nothing was changed, and the next try may succeed.
    Again(String),
    /// Nothing was changed.
    Refused(StorageError),
    /// It may have been done, or not.
    Lost(String),
}

/// A fault, and what it means for the connection.
pub(super) struct Failure {
    pub(super) fault: Fault,
    /// The connection must not be used again.
    pub(super) closes: bool,
}

pub(super) async fn in_time<T>(limit: Duration, answer: impl Future<Output = T>) -> Result<T, Failure> {
    timeout(limit, answer).await.map_err(|_| {
        let fault = Fault::Lost(format!("the database has not answered within {limit:?}"));
        Failure { fault, closes: true }
    })
}

impl Failure {
    /// The same, where no change was sent yet.
    pub(super) fn before_changes(self) -> Self {
        let fault = if let Fault::Lost(text) = self.fault { Fault::Again(text) } else { self.fault };
        Self { fault, closes: true }
    }
}

impl From<&Error> for Failure {
    fn from(error: &Error) -> Self {
        let fault = Fault::of(error);
        let closes = matches!(fault, Fault::Lost(_)) || error.code() == Some(&SqlState::READ_ONLY_SQL_TRANSACTION);
        Self { fault, closes }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::from(&error)
    }
}

impl From<StorageError> for Failure {
    fn from(refusal: StorageError) -> Self {
        Self { fault: Fault::Refused(refusal), closes: false }
    }
}

impl Fault {
    fn of(error: &Error) -> Self {
        let text = causes(error);
        let Some(told) = error.as_db_error() else { return Self::Lost(text) };
        let (class, code) = (told.code().code().get(..2).unwrap_or_default(), told.code());
        // pgbouncer closes the connection at `BEGIN`.
        if *code == SqlState::PROTOCOL_VIOLATION && told.message().contains("statement pool") {
            let remedy = "statements and queries of your own need a pooler in transaction or session mode";
            return Self::Refused(StorageError::Statement(format!("{}: {remedy}", told.message())));
        }
        // An `ERROR` undoes the statement. After a worse one, or one of a pooler, that is not certain.
        if told.parsed_severity() != Some(Severity::Error)
            || class == "08"
            || *code == SqlState::T_R_STATEMENT_COMPLETION_UNKNOWN
        {
            return Self::Lost(text);
        }
        // Another transaction was quicker, holds the row, or is in the way; the server has become read-only; or the
        // statement was cancelled.
        let passes = [&SqlState::LOCK_NOT_AVAILABLE, &SqlState::READ_ONLY_SQL_TRANSACTION, &SqlState::QUERY_CANCELED];
        if class == "40" || passes.contains(&code) {
            return Self::Again(text);
        }
        let stale = code.code() == tables::STALE;
        Self::Refused(if stale { StorageError::StaleWriter } else { StorageError::Unavailable(text) })
    }
}
