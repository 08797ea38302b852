//! Statements, and the trait for transactions that run on a connection.
//!
//! Statements carry the types of their values and rely on no session settings. They are prepared only on a direct
//! connection, and are otherwise unnamed. They therefore work on any server connection that a pooler chooses.

use std::borrow::Cow;
use std::pin::pin;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use futures_util::TryStreamExt as _;
use gristmill_messages::logging;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Error, Row, RowStream, Statement as Prepared};

use super::compartment::Compartment;
use super::connect::direct::configure_if_direct;
use super::failure::{Failure, Fault, with_timeout};
use super::silence::{MAX_UNDECLARED_TIMEOUT, declare_timeout};
use crate::sync::lock;

/// How long the database may take to respond before the connection is closed.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the rest of a response may take once it has started, since a large state may cross a slow link.
pub(super) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(60);

/// Restores the defaults of a session. `DISCARD ALL` would also remove the statements that the driver has prepared.
pub(super) const RESET: &str = "SET SESSION AUTHORIZATION DEFAULT; RESET ALL; CLOSE ALL; UNLISTEN *; DISCARD TEMP;
    SELECT pg_catalog.pg_advisory_unlock_all();
    DO $reset$ DECLARE prepared TEXT; BEGIN
        FOR prepared IN SELECT name FROM pg_catalog.pg_prepared_statements WHERE from_sql LOOP
            EXECUTE pg_catalog.format('DEALLOCATE %I', prepared);
        END LOOP;
    END $reset$";

pub(super) type Values = Vec<(Box<dyn ToSql + Sync + Send>, Type)>;

/// A statement with its values.
pub(super) struct Statement {
    pub(super) text: Cow<'static, str>,
    pub(super) values: Values,
    pub(super) access: Access,
    /// The approximate size of the values in bytes.
    pub(super) size: usize,
    /// Set by [`prepared`](Self::prepared).
    is_prepared: bool,
}

/// A connection, for the duration of a unit of work.
#[derive(Clone, Copy)]
pub(super) struct Session<'a> {
    pub(super) client: &'a Client,
    /// The SQL comment to put in front of each statement.
    pub(super) comment: &'a str,
    /// `None` for a connection of the application's pool, which may reset it at any time.
    pub(super) cache: Option<&'a StatementCache>,
    /// The server is a worker of Citus, which has only the distributed tables.
    pub(super) is_worker: bool,
}

/// The prepared statements of a connection.
#[derive(Default)]
pub(super) struct StatementCache {
    is_direct: OnceLock<bool>,
    statements: Mutex<Vec<(Cow<'static, str>, Prepared)>>,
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
pub(super) struct StatementOutput {
    pub(super) rows: Vec<Row>,
    pub(super) affected: u64,
}

/// One transaction on a connection.
pub(super) trait Work: Send + Sync + 'static {
    type Response: Send + 'static;

    fn access(&self) -> Access;

    /// Returns whether the work may change session state, so that its connection must not be reused.
    fn changes_session(&self) -> bool {
        false
    }

    fn compartment(&self) -> Compartment {
        Compartment::default()
    }

    fn run(&self, session: Session<'_>) -> impl Future<Output = Result<Self::Response, Failure>> + Send;
}

impl Statement {
    pub(super) fn new(text: impl Into<Cow<'static, str>>, values: Values, access: Access) -> Self {
        Self { text: text.into(), values, access, size: 0, is_prepared: false }
    }

    pub(super) fn read(text: &'static str, values: Values) -> Self {
        Self::new(text, values, Access::Read)
    }

    pub(super) fn write(text: impl Into<Cow<'static, str>>, values: Values, size: usize) -> Self {
        Self { size, ..Self::new(text, values, Access::Write) }
    }

    /// Prepares the statement where the connection allows it. Its plan must not depend on the size of a table.
    pub(super) const fn prepared(mut self) -> Self {
        self.is_prepared = true;
        self
    }

    /// Returns the response timeout for a statement of `size` bytes, which grows by one second per MiB.
    pub(super) fn timeout(size: usize) -> Duration {
        RESPONSE_TIMEOUT + Duration::from_secs((size >> 20) as u64)
    }

    pub(super) async fn run(&self, session: Session<'_>) -> Result<StatementOutput, Failure> {
        let limit = Self::timeout(self.size);
        let declared = (limit > MAX_UNDECLARED_TIMEOUT).then(|| declare_timeout(session.comment, limit));
        let session = declared.as_deref().map_or(session, |comment| Session { comment, cache: None, ..session });
        let prepared = self.prepare(session).await?;

        let failure = if self.access == Access::Write { Failure::from } else { Failure::without_changes };
        let mut rows = pin!(with_timeout(limit, self.send(session, prepared)).await?.map_err(failure)?);
        let limit = if self.access == Access::Write { limit } else { TRANSFER_TIMEOUT };
        let all = with_timeout(limit, rows.as_mut().try_collect()).await?.map_err(failure)?;
        Ok(StatementOutput { rows: all, affected: rows.rows_affected().unwrap_or_default() })
    }

    /// Returns the prepared statement, if there is to be one.
    pub(super) async fn prepare(&self, session: Session<'_>) -> Result<Option<Prepared>, Failure> {
        if !self.is_prepared {
            return Ok(None);
        }
        let Some(cache) = session.cache else { return Ok(None) };
        if let Some((_, prepared)) = lock(&cache.statements).iter().find(|(text, _)| *text == self.text) {
            return Ok(Some(prepared.clone()));
        }
        if !session.is_direct() {
            return Ok(None);
        }
        let text = format!("{}{}", session.comment, self.text);
        let types: Vec<_> = self.values.iter().map(|(_, kind)| kind.clone()).collect();
        let prepared = before_changes(Box::pin(session.client.prepare_typed(&text, &types))).await?;
        lock(&cache.statements).push((self.text.clone(), prepared.clone()));
        Ok(Some(prepared))
    }

    /// Sends the statement when the future is first polled. `prepared` is the result of [`prepare`](Self::prepare).
    pub(super) async fn send(&self, session: Session<'_>, prepared: Option<Prepared>) -> Result<RowStream, Error> {
        let values = self.values.iter().map(|(value, kind)| (&**value as &(dyn ToSql + Sync), kind.clone()));
        match prepared {
            Some(prepared) => session.client.query_raw(&prepared, Vec::from_iter(values.map(|it| it.0))).await,
            None => {
                let text = format!("{}{}", session.comment, self.text);
                session.client.query_typed_raw(&text, Vec::from_iter(values)).await
            }
        }
    }
}

impl Session<'_> {
    /// On the first use of a connection, finds out whether it is direct, and if so sets its timeouts.
    pub(super) async fn configure(self) -> Result<(), Failure> {
        if let Some(cache) = self.cache.filter(|cache| cache.is_direct.get().is_none()) {
            let is_direct = match before_changes(Box::pin(configure_if_direct(self.client, self.comment))).await {
                // The user may not read the settings, or another engine lacks them.
                Err(Failure { fault: Fault::Rejected(error), .. }) => {
                    logging::warn!(%error, "failed to set the timeouts of a PostgreSQL session");
                    false
                }
                result => result?,
            };
            cache.is_direct.get_or_init(|| is_direct);
        }
        Ok(())
    }

    /// Returns whether the connection is known to lead to one server process, so that statements can be prepared.
    pub(super) fn is_direct(self) -> bool {
        self.cache.and_then(|cache| cache.is_direct.get()) == Some(&true)
    }
}

/// Runs a request that changes nothing. Callers box it, so that this rare path does not enlarge their futures.
async fn before_changes<T>(request: impl Future<Output = Result<T, Error>>) -> Result<T, Failure> {
    let response = with_timeout(RESPONSE_TIMEOUT, request).await.and_then(|response| Ok(response?));
    response.map_err(|failure| match failure.fault {
        Fault::UnknownOutcome(_) => failure.before_changes(),
        _ => failure,
    })
}
