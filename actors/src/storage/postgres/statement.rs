//! Runs one statement after the other, each in a transaction of its own, and finds out what has become of it.
//!
//! Statements are sent without a name and with the types of their values, and no session has settings. So it does not
//! matter which connection of a pooler runs the next one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::TryStreamExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_postgres::error::{Severity, SqlState};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Error, Row};

use super::connections::{Connections, Lease};
use super::{causes, tables};
use crate::call::{Priority, Running};
use crate::storage::StorageError;
use crate::storage::patience::Patience;

/// How long the database may take to answer. After that the connection is closed.
const ANSWER: Duration = Duration::from_secs(3);

/// How long the rest of an answer may take that has begun. A large state comes over a slow line.
pub(super) const TRANSFER: Duration = Duration::from_secs(60);

/// Cancels statements that this process has given up. They wait for a lock, such as that of `ALTER TABLE`, and would go
/// on to do so after their connection was closed.
const CANCEL: &str = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity
    WHERE starts_with(query, $1) AND wait_event_type = 'Lock' AND now() - query_start > '1 s'";

pub(super) type Values = Vec<(Box<dyn ToSql + Sync + Send>, Type)>;

/// A statement with its values.
pub(super) struct Statement {
    pub(super) text: &'static str,
    pub(super) values: Values,
    /// Whether it changes nothing, so that it can be repeated after any failure.
    pub(super) only_reads: bool,
    /// How many bytes its values have, roughly.
    pub(super) size: usize,
}

/// The rows of an answer, and how many the statement has changed.
pub(super) type Answer = (Vec<Row>, u64);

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
    /// No answer has come in time.
    is_given_up: bool,
}

/// One transaction on a connection.
pub(super) trait Job: Send + Sync + 'static {
    type Answer: Send + 'static;

    /// Whether it changes nothing, so that it can be repeated after any failure.
    fn only_reads(&self) -> bool;

    /// Whether it has passed [`Database::admit`] already.
    fn is_admitted(&self) -> bool {
        false
    }

    /// Runs it, with `mark` before each statement that may wait.
    fn run(&self, client: &Client, mark: &str) -> impl Future<Output = Result<Self::Answer, Failure>> + Send;
}

pub(super) struct Database {
    pub(super) connections: Connections,
    /// Background work leaves a quarter of the connections to callers.
    background: Arc<Semaphore>,
    /// A comment before each statement, by which this process finds its own.
    mark: String,
    /// Whether a statement was given up, and may still wait for a lock.
    given_up: AtomicBool,
}

impl Database {
    pub(super) fn new(connections: Connections) -> Self {
        let mark = format!("/* gristmill {:08x} */ ", rand::random::<u32>());
        let background = Arc::new(Semaphore::new((connections.most() * 3 / 4).max(1)));
        Self { connections, background, mark, given_up: AtomicBool::new(false) }
    }

    /// Waits until background work may take a connection, which it does while it has the permit. Other work needs none.
    pub(super) async fn admit(
        &self,
        background: Option<&Priority>,
        until: Instant,
    ) -> Result<Option<OwnedSemaphorePermit>, String> {
        let Some(priority) = background else { return Ok(None) };
        tokio::select! {
            biased;
            () = priority.raised() => Ok(None),
            permit = Arc::clone(&self.background).acquire_owned() => Ok(permit.ok()),
            () = sleep_until(until) => Err("other durable calls use all connections that callers leave free".into()),
        }
    }

    /// Waits for a connection as long as the caller of the running grain waits, and runs the job.
    ///
    /// # Errors
    /// `Unavailable` if nothing was changed, and `Failed` if that is not known.
    pub(super) async fn run<J: Job>(self: &Arc<Self>, job: J) -> Result<J::Answer, StorageError> {
        let background = Running::background().filter(|_| !job.is_admitted());
        let (patience, job) = (Patience::of_caller(), Arc::new(job));
        let mut pause = Duration::from_millis(5);
        loop {
            let permit = self.admit(background.as_deref(), patience.until).await.map_err(StorageError::Unavailable)?;
            let lease = self.connections.get(patience).await.map_err(StorageError::Unavailable)?;
            let (this, sent) = (Arc::clone(self), Arc::clone(&job));
            // In a task of its own: a caller that ends leaves no connection in the middle of a statement.
            let answer = tokio::spawn(async move { this.send(lease, &*sent).await }).await;
            drop(permit);
            let error = match answer {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(Fault::Refused(error))) => return Err(error),
                Ok(Err(Fault::Lost(error))) if !job.only_reads() => return Err(StorageError::Failed(error)),
                Ok(Err(Fault::Again(error) | Fault::Lost(error))) => error,
                Err(ended) => return Err(StorageError::Failed(ended.to_string())),
            };
            if Instant::now() + pause >= patience.outage {
                return Err(StorageError::Unavailable(error));
            }
            sleep(pause).await;
            pause = (pause * 2).min(Duration::from_millis(250));
        }
    }

    /// Runs several statements without values in one transaction.
    pub(super) async fn run_all(&self, text: &str) -> Result<(), StorageError> {
        let lease = self.connections.get(Patience::of_caller()).await.map_err(StorageError::Unavailable)?;
        let Ok(done) = timeout(TRANSFER, lease.client().batch_execute(text)).await else {
            lease.close();
            return Err(StorageError::Failed(format!("the database has not answered within {TRANSFER:?}")));
        };
        // After an error the text may have left a transaction open.
        if done.is_ok() {
            lease.keep()
        } else {
            lease.close()
        }
        done.map_err(|error| StorageError::Failed(causes(&error)))
    }

    pub(super) async fn send<J: Job>(&self, lease: Lease, job: &J) -> Result<J::Answer, Fault> {
        let answer = async {
            self.cancel_given_up(lease.client()).await?;
            job.run(lease.client(), &self.mark).await
        };
        let answer = answer.await;
        match &answer {
            Err(failure) if failure.closes => {
                self.given_up.fetch_or(failure.is_given_up, Ordering::Relaxed);
                lease.close();
            }
            _ => lease.keep(),
        }
        answer.map_err(|failure| failure.fault)
    }

    async fn cancel_given_up(&self, client: &Client) -> Result<(), Failure> {
        if !self.given_up.swap(false, Ordering::Relaxed) {
            return Ok(());
        }
        let values: Values = vec![(Box::new(self.mark.clone()), Type::TEXT)];
        match (Statement { text: CANCEL, values, only_reads: true, size: 0 }).run(client, &self.mark).await {
            Err(failure) if failure.is_given_up => Err(failure.before_changes()),
            _ => Ok(()),
        }
    }
}

impl Statement {
    /// How long the answer to so many bytes may take: a second more for each MiB.
    pub(super) fn limit(size: usize) -> Duration {
        ANSWER + Duration::from_secs((size >> 20) as u64)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = (&(dyn ToSql + Sync), Type)> {
        self.values.iter().map(|(value, kind)| (&**value as &(dyn ToSql + Sync), kind.clone()))
    }
}

impl Job for Statement {
    type Answer = Answer;

    fn only_reads(&self) -> bool {
        self.only_reads
    }

    async fn run(&self, client: &Client, mark: &str) -> Result<Answer, Failure> {
        let (text, limit) = (format!("{mark}{}", self.text), Self::limit(self.size));
        let values: Vec<_> = self.values().collect();
        let mut rows = Box::pin(in_time(limit, client.query_typed_raw(&text, values)).await??);
        let all = in_time(if self.only_reads { TRANSFER } else { limit }, rows.as_mut().try_collect()).await??;
        Ok((all, rows.rows_affected().unwrap_or_default()))
    }
}

pub(super) async fn in_time<T>(limit: Duration, answer: impl Future<Output = T>) -> Result<T, Failure> {
    timeout(limit, answer).await.map_err(|_| {
        let fault = Fault::Lost(format!("the database has not answered within {limit:?}"));
        Failure { fault, closes: true, is_given_up: true }
    })
}

impl Failure {
    /// The same, where no change was sent yet.
    pub(super) fn before_changes(self) -> Self {
        let fault = if let Fault::Lost(text) = self.fault { Fault::Again(text) } else { self.fault };
        Self { fault, closes: true, ..self }
    }
}

impl From<&Error> for Failure {
    fn from(error: &Error) -> Self {
        let fault = Fault::of(error);
        let closes = matches!(fault, Fault::Lost(_)) || error.code() == Some(&SqlState::READ_ONLY_SQL_TRANSACTION);
        Self { fault, closes, is_given_up: false }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::from(&error)
    }
}

impl From<StorageError> for Failure {
    fn from(refusal: StorageError) -> Self {
        Self { fault: Fault::Refused(refusal), closes: false, is_given_up: false }
    }
}

impl Fault {
    fn of(error: &Error) -> Self {
        let text = causes(error);
        let Some(told) = error.as_db_error() else { return Self::Lost(text) };
        let (class, code) = (told.code().code().get(..2).unwrap_or_default(), told.code());
        // An `ERROR` undoes the statement. After a worse one, or one of a pooler, that is not certain.
        if told.parsed_severity() != Some(Severity::Error)
            || class == "08"
            || *code == SqlState::T_R_STATEMENT_COMPLETION_UNKNOWN
        {
            return Self::Lost(text);
        }
        // Another transaction was quicker, holds the row, or is in the way; the server has become read-only; or this
        // storage has cancelled the statement together with others.
        let passes = [&SqlState::LOCK_NOT_AVAILABLE, &SqlState::READ_ONLY_SQL_TRANSACTION, &SqlState::QUERY_CANCELED];
        if class == "40" || passes.contains(&code) {
            return Self::Again(text);
        }
        let stale = code.code() == tables::STALE;
        Self::Refused(if stale { StorageError::StaleWriter } else { StorageError::Unavailable(text) })
    }
}
