//! Runs one statement after the other, each in a transaction of its own, and finds out what has become of it.
//!
//! Statements are sent without a name and with the types of their values, and no session has settings. So it does not
//! matter which connection of a pooler runs the next one.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::TryStreamExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Row};

use super::abandoned::CHECK_INTERVAL;
use super::connections::{Connections, Lease};
use super::failure::{Failure, Fault, in_time};
use crate::caller::Caller;
use crate::caller::budget::Budget;
use crate::caller::priority::Priority;
use crate::error::StorageError;

/// How long the database may take to answer. After that the connection is closed.
const ANSWER: Duration = Duration::from_secs(3);

/// How long the rest of an answer may take that has begun. A large state comes over a slow line.
pub(super) const TRANSFER: Duration = Duration::from_secs(60);

/// How long a check of abandoned transactions waits for a free connection before it makes room for one.
const ROOM_TIMEOUT: Duration = Duration::from_secs(1);

/// How often the primary is searched for while abandoned transactions block all writes.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(5);

pub(super) type Values = Vec<(Box<dyn ToSql + Sync + Send>, Type)>;

/// A statement with its values.
pub(super) struct Statement {
    pub(super) text: &'static str,
    pub(super) values: Values,
    pub(super) access: Access,
    /// How many bytes its values have, roughly.
    pub(super) size: usize,
}

/// What a transaction does to the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    /// It can be repeated after any failure like a read, but waits for synchronous standbys like a write.
    IdempotentWrite,
    Write,
}

/// The rows of an answer, and how many the statement has changed.
pub(super) type Answer = (Vec<Row>, u64);

/// One transaction on a connection.
pub(super) trait Job: Send + Sync + 'static {
    type Answer: Send + 'static;

    fn access(&self) -> Access;

    /// Whether its connection must not be used again.
    fn changes_session(&self) -> bool {
        false
    }

    /// Whether it has passed [`Database::admit`] already.
    fn is_admitted(&self) -> bool {
        false
    }

    /// Runs it, with `comment` before each statement.
    fn run(&self, client: &Client, comment: &str) -> impl Future<Output = Result<Self::Answer, Failure>> + Send;
}

pub(super) struct Database {
    pub(super) connections: Connections,
    /// Background work leaves a quarter of the connections to callers.
    background: Arc<Semaphore>,
}

impl Database {
    pub(super) fn new(connections: Connections) -> Self {
        let background = (connections.most() * 3 / 4).min(connections.max_writers() - 1).max(1);
        Self { connections, background: Arc::new(Semaphore::new(background)) }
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
        let background = Caller::current().background.filter(|_| !job.is_admitted());
        let (budget, job) = (Budget::of_caller(), Arc::new(job));
        let mut pause = Duration::from_millis(5);
        loop {
            let permit = self.admit(background.as_deref(), budget.until).await.map_err(StorageError::Unavailable)?;
            let lease = self.connections.get(job.access(), budget).await.map_err(StorageError::Unavailable)?;
            let (this, sent) = (Arc::clone(self), Arc::clone(&job));
            // In a task of its own: a caller that ends leaves no connection in the middle of a statement.
            let answer = tokio::spawn(async move { this.send(lease, &*sent).await }).await;
            drop(permit);
            let error = match answer {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(Fault::Refused(error))) => return Err(error),
                Ok(Err(Fault::Lost(error))) if job.access() == Access::Write => {
                    return Err(StorageError::Failed(error));
                }
                Ok(Err(Fault::Again(error) | Fault::Lost(error))) => error,
                Err(ended) => return Err(StorageError::Failed(ended.to_string())),
            };
            if Instant::now() + pause >= budget.outage {
                return Err(StorageError::Unavailable(error));
            }
            sleep(pause).await;
            pause = (pause * 2).min(Duration::from_millis(250));
        }
    }

    pub(super) async fn send<J: Job>(self: &Arc<Self>, lease: Lease, job: &J) -> Result<J::Answer, Fault> {
        let abandoned = &self.connections.abandoned;
        let tag = abandoned.tag();
        let answer = async {
            abandoned.check(lease.client(), &tag).await.map_err(Failure::before_changes)?;
            job.run(lease.client(), &tag.comment).await
        };
        let mut answer = answer.await;
        if lease.is_unreplicated() {
            let text = "the wait for a synchronous standby was cancelled: a failover may lose this commit";
            tracing::error!("{text}");
            answer = Err(Failure { fault: Fault::Lost(text.into()), closes: true });
        }
        match &answer {
            Err(failure) if failure.closes => {
                if abandoned.add(&tag, lease.fail()) {
                    tokio::spawn(monitor(Arc::downgrade(self)));
                }
            }
            _ if job.changes_session() => lease.close(),
            _ => lease.keep(),
        }
        answer.map_err(|failure| failure.fault)
    }
}

/// Checks abandoned transactions when no other statement does. Ends with the last of them, or with the storage.
async fn monitor(database: Weak<Database>) {
    let mut reconnected = Instant::now();
    while let Some(database) = database.upgrade().filter(|it| it.connections.abandoned.needs_monitor()) {
        let connections = &database.connections;
        let mut lease = std::pin::pin!(connections.get(Access::Read, Budget::of_caller()));
        let lease = loop {
            match timeout(ROOM_TIMEOUT, &mut lease).await {
                Ok(lease) => break lease,
                Err(_) if connections.are_all_held() => connections.abandoned.make_room(),
                Err(_) => {}
            }
        };
        if let Ok(lease) = lease {
            let tag = connections.abandoned.tag();
            match connections.abandoned.check(lease.client(), &tag).await {
                // No write can find out that there is a new primary, but a new connection does.
                Ok(()) if connections.are_writes_blocked() && reconnected.elapsed() >= RECONNECT_INTERVAL => {
                    // The server needs a moment to end the session.
                    let _permits = lease.fail();
                    sleep(CHECK_INTERVAL).await;
                    reconnected = Instant::now();
                }
                Ok(()) => lease.keep(),
                Err(_) => _ = connections.abandoned.add(&tag, lease.fail()),
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
}

impl Statement {
    pub(super) const fn read(text: &'static str, values: Values) -> Self {
        Self { text, values, access: Access::Read, size: 0 }
    }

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

    fn access(&self) -> Access {
        self.access
    }

    async fn run(&self, client: &Client, comment: &str) -> Result<Answer, Failure> {
        let (text, limit) = (format!("{comment}{}", self.text), Self::limit(self.size));
        let values: Vec<_> = self.values().collect();
        let mut rows = Box::pin(in_time(limit, client.query_typed_raw(&text, values)).await??);
        let all =
            in_time(if self.access == Access::Write { limit } else { TRANSFER }, rows.as_mut().try_collect()).await??;
        Ok((all, rows.rows_affected().unwrap_or_default()))
    }
}
