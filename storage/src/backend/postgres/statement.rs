//! Statements, and the trait for transactions that run on a connection.
//!
//! Statements are unnamed, carry the types of their values, and rely on no session settings. They therefore work on any
//! server connection that a pooler chooses.

use std::time::Duration;

use futures_util::TryStreamExt as _;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Row};

use super::failure::{Failure, with_timeout};

/// How long the database may take to respond before the connection is closed.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the rest of a response may take once it has started, since a large state may cross a slow link.
pub(super) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) type Values = Vec<(Box<dyn ToSql + Sync + Send>, Type)>;

/// A statement with its values.
pub(super) struct Statement {
    pub(super) text: &'static str,
    pub(super) values: Values,
    pub(super) access: Access,
    /// The approximate size of the values in bytes.
    pub(super) size: usize,
}

/// The kind of access that a transaction needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    /// Can be retried after any failure like a read, but waits for synchronous standbys like a write.
    IdempotentWrite,
    Write,
}

/// The result rows and the number of affected rows.
pub(super) type StatementOutput = (Vec<Row>, u64);

/// One transaction on a connection.
pub(super) trait Job: Send + Sync + 'static {
    type Response: Send + 'static;

    fn access(&self) -> Access;

    /// Returns whether the job may change session state, so that its connection must not be reused.
    fn changes_session(&self) -> bool {
        false
    }

    /// Returns whether the job has already passed `Database::admit`.
    fn is_admitted(&self) -> bool {
        false
    }

    /// Runs the job, with `comment` in front of each statement.
    fn run(&self, client: &Client, comment: &str) -> impl Future<Output = Result<Self::Response, Failure>> + Send;
}

impl Statement {
    pub(super) const fn read(text: &'static str, values: Values) -> Self {
        Self { text, values, access: Access::Read, size: 0 }
    }

    /// Returns the response timeout for a statement of `size` bytes, which grows by one second per MiB.
    pub(super) fn timeout(size: usize) -> Duration {
        RESPONSE_TIMEOUT + Duration::from_secs((size >> 20) as u64)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = (&(dyn ToSql + Sync), Type)> {
        self.values.iter().map(|(value, kind)| (&**value as &(dyn ToSql + Sync), kind.clone()))
    }
}

impl Job for Statement {
    type Response = StatementOutput;

    fn access(&self) -> Access {
        self.access
    }

    async fn run(&self, client: &Client, comment: &str) -> Result<StatementOutput, Failure> {
        let (text, limit) = (format!("{comment}{}", self.text), Self::timeout(self.size));
        let values: Vec<_> = self.values().collect();
        let mut rows = Box::pin(with_timeout(limit, client.query_typed_raw(&text, values)).await??);
        let all = with_timeout(
            if self.access == Access::Write { limit } else { TRANSFER_TIMEOUT },
            rows.as_mut().try_collect(),
        )
        .await??;
        Ok((all, rows.rows_affected().unwrap_or_default()))
    }
}
