//! The connection pool.
//!
//! The number of connections is limited, and each runs one statement at a time, so further statements queue. When a
//! connection fails, all idle ones are closed too, because the same fault may have broken them. Idle connections also
//! time out, so that other members and programs can connect.
//!
//! The limit includes [abandoned] transactions. Writes leave one connection free, so that grains can be loaded and
//! those transactions can be checked while all commits wait for a synchronous standby.

pub(super) mod abandoned;
mod permits;

use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use deadpool_postgres::{Object, Pool, PoolError, TimeoutType};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_postgres::Client;

use self::abandoned::{AbandonedTransactions, CHECK_INTERVAL};
use self::permits::Permits;
use super::connect::{ConnectError, ConnectErrorKind, Connector, OpenConnection};
use super::failure::error_chain;
use super::statement::Access;
use crate::caller::budget::Budget;
use crate::sync::lock;

/// A connection that has been idle for longer is validated before use, with the same timeout. A firewall or load
/// balancer may have dropped it silently.
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(1);

/// The time after which an idle connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The backoff before reconnecting to an unreachable database.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(100);

/// The backoff after the server has rejected a connection because it has too many.
const SERVER_FULL_BACKOFF: Duration = Duration::from_millis(250);

pub(super) struct ConnectionPool {
    source: PoolSource,
    max_size: usize,
    slots: Arc<Semaphore>,
    writers: Arc<Semaphore>,
    pub(super) abandoned: AbandonedTransactions,
}

enum PoolSource {
    BuiltIn(Arc<BuiltInPool>),
    /// The application's pool, which it may also use for other work.
    External(Pool),
}

struct BuiltInPool {
    connector: Connector,
    /// Idle connections with their last use. The most recent is reused first, so that the others can time out.
    idle: Mutex<Vec<(OpenConnection, Instant)>>,
    /// The last failure to connect.
    last_error: Mutex<Option<(Instant, ConnectError)>>,
}

/// A connection that is checked out of the pool.
pub(super) struct Lease {
    connection: PooledConnection,
    permits: Permits,
}

enum PooledConnection {
    BuiltIn(OpenConnection, Arc<BuiltInPool>),
    External(Object, Pool),
}

impl ConnectionPool {
    pub(super) fn new(connector: Connector, max_size: usize) -> Self {
        let pool = Arc::new(BuiltInPool { connector, idle: Mutex::default(), last_error: Mutex::default() });
        tokio::spawn(close_idle(Arc::downgrade(&pool)));
        Self::with(PoolSource::BuiltIn(pool), max_size)
    }

    pub(super) fn external(pool: Pool) -> Self {
        let max_size = pool.status().max_size;
        Self::with(PoolSource::External(pool), max_size)
    }

    fn with(source: PoolSource, max_size: usize) -> Self {
        let max_size = max_size.clamp(1, Semaphore::MAX_PERMITS);
        let [slots, writers] = [max_size, max_writers(max_size)].map(|permits| Arc::new(Semaphore::new(permits)));
        Self { source, max_size, slots, writers, abandoned: AbandonedTransactions::new() }
    }

    /// Returns the maximum number of connections.
    pub(super) const fn max_size(&self) -> usize {
        self.max_size
    }

    /// Returns the maximum number of connections that may write concurrently.
    pub(super) fn max_writers(&self) -> usize {
        max_writers(self.max_size)
    }

    /// Returns whether abandoned transactions hold all write permits.
    pub(super) fn are_writes_blocked(&self) -> bool {
        self.abandoned.writers() >= self.max_writers()
    }

    pub(super) fn are_all_held(&self) -> bool {
        self.slots.available_permits() == 0
    }

    /// Waits for a connection.
    ///
    /// # Errors
    /// Returns the reason if no connection becomes available within the budget.
    pub(super) async fn get(&self, access: Access, budget: Budget) -> Result<Lease, String> {
        let mut last = None;
        let found = async {
            loop {
                match self.take(access).await {
                    Ok(lease) => return Ok(lease),
                    Err(ConnectError { kind: ConnectErrorKind::TooManyConnections, text }) => last = Some(text),
                    Err(ConnectError { kind: ConnectErrorKind::Unreachable, text })
                        if Instant::now() < budget.outage_deadline =>
                    {
                        last = Some(text);
                        sleep(RECONNECT_BACKOFF).await;
                    }
                    Err(ConnectError { text, .. }) => return Err(text),
                }
            }
        };
        let found = timeout_at(budget.deadline, found).await;
        found.unwrap_or_else(|_| Err(last.unwrap_or_else(|| "all connections to the database are in use".into())))
    }

    async fn take(&self, access: Access) -> Result<Lease, ConnectError> {
        let requested_at = Instant::now();
        let writer = if access == Access::Read { None } else { self.writer().await? };
        // The semaphores are never closed.
        let slot = Arc::clone(&self.slots).acquire_owned().await.ok();
        let connection = match &self.source {
            PoolSource::BuiltIn(pool) => {
                pool.take(requested_at).await.map(|open| PooledConnection::BuiltIn(open, Arc::clone(pool)))
            }
            PoolSource::External(pool) => {
                take_from(pool).await.map(|object| PooledConnection::External(object, pool.clone()))
            }
        };
        match connection {
            Ok(connection) => Ok(Lease { connection, permits: Permits { slot, writer } }),
            Err(error) => {
                if error.kind == ConnectErrorKind::TooManyConnections {
                    // Hold the slot for a while, so that other statements use the existing connections.
                    tokio::spawn(async move {
                        sleep(SERVER_FULL_BACKOFF).await;
                        drop(slot);
                    });
                }
                Err(error)
            }
        }
    }

    /// Waits for a write permit. While abandoned transactions hold them all, the database counts as unreachable.
    async fn writer(&self) -> Result<Option<OwnedSemaphorePermit>, ConnectError> {
        let blocked = async {
            while !self.are_writes_blocked() {
                sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            permit = Arc::clone(&self.writers).acquire_owned() => Ok(permit.ok()),
            () = blocked => {
                let text = "earlier commits got no response: the server is down or waiting for a synchronous standby";
                Err(ConnectError { kind: ConnectErrorKind::Unreachable, text: text.into() })
            }
        }
    }
}

fn max_writers(connections: usize) -> usize {
    (connections - 1).max(1)
}

async fn take_from(pool: &Pool) -> Result<Object, ConnectError> {
    let kind = |error: &PoolError| match error {
        PoolError::Timeout(TimeoutType::Wait) => ConnectErrorKind::TooManyConnections,
        PoolError::Backend(error) => ConnectErrorKind::of(error),
        PoolError::Timeout(_) | PoolError::PostCreateHook(_) => ConnectErrorKind::Unreachable,
        PoolError::Closed | PoolError::NoRuntimeSpecified => ConnectErrorKind::Rejected,
    };
    pool.get().await.map_err(|error| ConnectError { kind: kind(&error), text: error_chain(&error) })
}

impl BuiltInPool {
    async fn take(&self, requested_at: Instant) -> Result<OpenConnection, ConnectError> {
        match self.idle().await {
            Some(open) => Ok(open),
            None => self.open(requested_at).await,
        }
    }

    async fn idle(&self) -> Option<OpenConnection> {
        loop {
            let (open, used) = lock(&self.idle).pop()?;
            if used.elapsed() < VALIDATION_TIMEOUT && !open.client.is_closed()
                || timeout(VALIDATION_TIMEOUT, open.client.check_connection())
                    .await
                    .is_ok_and(|response| response.is_ok())
            {
                return Some(open);
            }
            open.close();
            self.close_idle(Duration::ZERO);
        }
    }

    async fn open(&self, requested_at: Instant) -> Result<OpenConnection, ConnectError> {
        // Reuse the error of any attempt that failed while this caller was queued.
        if let Some((_, error)) = lock(&self.last_error).clone().filter(|(at, _)| *at > requested_at) {
            return Err(error);
        }
        let opened = self.connector.open().await;
        if let Err(error) = &opened
            && error.kind != ConnectErrorKind::TooManyConnections
        {
            *lock(&self.last_error) = Some((Instant::now(), error.clone()));
        }
        opened
    }

    /// Closes the connections that have been idle for at least `max_idle`.
    fn close_idle(&self, max_idle: Duration) {
        lock(&self.idle).retain(|(_, used)| used.elapsed() < max_idle);
    }
}

async fn close_idle(weak: Weak<BuiltInPool>) {
    while let Some(pool) = weak.upgrade() {
        pool.close_idle(IDLE_TIMEOUT);
        drop(pool);
        sleep(IDLE_TIMEOUT / 4).await;
    }
}

impl Lease {
    pub(super) fn client(&self) -> &Client {
        match &self.connection {
            PooledConnection::BuiltIn(open, _) => &open.client,
            PooledConnection::External(object, _) => object,
        }
    }

    /// Returns whether a wait for synchronous standbys was cancelled. An external pool does not expose this.
    pub(super) fn is_unreplicated(&self) -> bool {
        matches!(&self.connection, PooledConnection::BuiltIn(open, _) if open.is_unreplicated.load(Ordering::SeqCst))
    }

    /// Returns the connection to the pool.
    pub(super) fn release(self) {
        match self.connection {
            PooledConnection::BuiltIn(open, pool) => lock(&pool.idle).push((open, Instant::now())),
            PooledConnection::External(object, _) => drop(object),
        }
    }

    /// Closes a connection that has no statement in flight.
    pub(super) fn close(self) {
        match self.connection {
            PooledConnection::BuiltIn(open, _) => drop(open),
            PooledConnection::External(object, _) => drop(Object::take(object)),
        }
    }

    /// Closes the connection even if a statement is in flight, and closes all idle connections.
    pub(super) fn fail(self) -> Permits {
        match self.connection {
            PooledConnection::BuiltIn(open, pool) => {
                open.close();
                pool.close_idle(Duration::ZERO);
            }
            PooledConnection::External(object, pool) => {
                drop(Object::take(object));
                pool.retain(|_, _| false);
            }
        }
        self.permits
    }
}

impl fmt::Debug for ConnectionPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            PoolSource::BuiltIn(pool) => {
                let idle = lock(&pool.idle).len();
                f.debug_struct("Connections").field("at_most", &self.max_size).field("idle", &idle).finish()
            }
            PoolSource::External(pool) => pool.status().fmt(f),
        }
    }
}
