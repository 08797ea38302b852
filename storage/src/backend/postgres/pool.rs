//! The connection pool.
//!
//! The number of connections is limited, and each runs one statement at a time, so further statements queue. When a
//! connection fails, all idle ones are closed too, because the same fault may have broken them. Idle connections also
//! time out, so that other members and programs can connect.
//!
//! The limit includes [abandoned] transactions. Writes leave one connection free, so that grains can be loaded and
//! those transactions can be checked while all commits wait for a synchronous standby.

pub(super) mod abandoned;
pub(super) mod bulkhead;
mod permits;
pub(super) mod reserved;

use std::fmt;
use std::ops::RangeInclusive;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use deadpool_postgres::{ClientWrapper, Object, Pool, PoolError, TimeoutType};
use futures_util::FutureExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::abandoned::{AbandonedTransactions, CHECK_INTERVAL, Tag};
use self::bulkhead::{Bulkhead, BulkheadPermit, Demand};
use self::permits::{Limit, Permits};
use self::reserved::MIN_UNRESERVED;
use super::connect::{ConnectError, ConnectErrorKind, Connector, OpenConnection};
use super::failure::error_chain;
use super::statement::{Access, Session, StatementCache};
use super::timer;
use crate::caller::budget::Budget;
use crate::sync::lock;

/// A connection that has been idle for longer is validated before use, with the same timeout. A firewall or load
/// balancer may have dropped it silently.
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the application's pool may take to validate an idle connection, and to provide any other. It may have no
/// timeouts of its own.
const EXTERNAL_VALIDATION_TIMEOUT: Duration = Duration::from_secs(3);
const EXTERNAL_TIMEOUT: Duration = Duration::from_secs(30);

/// A longer wait for the application's pool suggests that the application holds all but the reserved connection.
const EXTERNAL_EXHAUSTED_AFTER: Duration = Duration::from_secs(1);

/// The time after which an idle connection is closed.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The backoff before reconnecting to an unreachable database.
pub(super) const RECONNECT_BACKOFF: Duration = Duration::from_millis(100);

/// The backoff after the server has rejected a connection because it has too many.
const SERVER_FULL_BACKOFF: Duration = Duration::from_millis(250);

pub(super) const ALL_IN_USE: &str = "all connections to the database are in use";

/// Without a configured size, the members share this number of connections. PostgreSQL allows 100 by default.
const CLUSTER_CONNECTIONS: usize = 80;

/// The limits of one member's share.
const DEFAULT_SIZE: RangeInclusive<usize> = 4..=10;

pub(super) struct ConnectionPool {
    source: PoolSource,
    /// Without one, the limit follows the number of members.
    configured_limit: Option<usize>,
    /// The part of the limit that the control plane uses.
    reserved: AtomicUsize,
    /// Work has waited for the application's pool for long.
    is_external_exhausted: AtomicBool,
    /// The number of members that share the database.
    members: AtomicUsize,
    slots: Limit,
    writers: Limit,
    /// Limits background work, so that a quarter of the connections remain for callers.
    pub(super) background: Limit,
    pub(super) bulkhead: Bulkhead,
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
    idle: Mutex<Vec<IdleConnection>>,
    /// The last failure to connect.
    last_error: Mutex<Option<(Instant, ConnectError)>>,
    /// Each connection has a weak reference, so that they can be counted.
    connections: Arc<()>,
    /// The server has refused a connection while only the reserved one was open.
    is_starved: AtomicBool,
}

struct BuiltInConnection {
    open: OpenConnection,
    tag: Tag,
    statements: StatementCache,
    _counted: Weak<()>,
}

struct IdleConnection {
    connection: Box<BuiltInConnection>,
    since: Instant,
}

/// A connection from the application's pool.
struct Tagged<C> {
    client: C,
    tag: Tag,
}

/// The number of connections for each purpose.
struct Limits {
    slots: usize,
    writers: usize,
    background: usize,
}

/// A connection that is checked out of the pool.
pub(super) struct Lease {
    connection: PooledConnection,
    permits: Permits,
}

enum PooledConnection {
    BuiltIn(Box<BuiltInConnection>, Arc<BuiltInPool>),
    External(Box<Tagged<Object>>, Pool),
    /// A reserved connection that the application's pool no longer counts.
    Detached(Box<Tagged<ClientWrapper>>, Pool),
}

impl ConnectionPool {
    pub(super) fn new(connector: Connector, max_size: Option<usize>) -> Self {
        let pool = Arc::new(BuiltInPool {
            connector,
            idle: Mutex::default(),
            last_error: Mutex::default(),
            connections: Arc::default(),
            is_starved: AtomicBool::new(false),
        });
        tokio::spawn(close_idle(Arc::downgrade(&pool)).boxed());
        Self::with(PoolSource::BuiltIn(pool), max_size)
    }

    pub(super) fn external(pool: Pool) -> Self {
        let max_size = pool.status().max_size;
        Self::with(PoolSource::External(pool), Some(max_size))
    }

    fn with(source: PoolSource, max_size: Option<usize>) -> Self {
        let size = max_size.unwrap_or(*DEFAULT_SIZE.end()).clamp(1, Semaphore::MAX_PERMITS);
        let limits = limits(size);
        Self {
            source,
            configured_limit: max_size.map(|_| size),
            reserved: AtomicUsize::new(0),
            is_external_exhausted: AtomicBool::new(false),
            members: AtomicUsize::new(1),
            slots: Limit::new(limits.slots),
            writers: Limit::new(limits.writers),
            background: Limit::new(limits.background),
            bulkhead: Bulkhead::new(size),
            abandoned: AbandonedTransactions::new(),
        }
    }

    /// Adapts the default size to the number of members.
    pub(super) fn set_cluster_size(&self, members: usize) {
        self.members.store(members, Ordering::Relaxed);
        self.resize();
    }

    /// Leaves a part of the limit to the control plane.
    pub(super) fn set_reserved(&self, connections: usize) {
        self.reserved.store(connections, Ordering::Relaxed);
        self.resize();
    }

    /// It may take several calls to shrink a busy pool.
    fn resize(&self) {
        let limit = self.limit();
        let reserved = self.reserved.load(Ordering::Relaxed).min(limit.saturating_sub(MIN_UNRESERVED));
        let Limits { slots, writers, background } = limits(limit - reserved);
        let before = self.max_size();
        self.bulkhead.resize(slots);
        // The parts shrink first, so that none of them is left with all connections.
        let has_resized_writers = self.writers.resize(writers);
        let has_resized_background = self.background.resize(background);
        if has_resized_writers && has_resized_background {
            self.slots.resize(slots);
        }
        if let PoolSource::BuiltIn(pool) = &self.source
            && slots < before
        {
            lock(&pool.idle).truncate(slots.saturating_sub(self.slots.in_use()));
        }
    }

    pub(super) fn members(&self) -> usize {
        self.members.load(Ordering::Relaxed)
    }

    /// Returns the maximum number of connections, including the reserved one.
    pub(super) fn limit(&self) -> usize {
        let share = CLUSTER_CONNECTIONS / self.members().max(1);
        self.configured_limit.unwrap_or_else(|| share.clamp(*DEFAULT_SIZE.start(), *DEFAULT_SIZE.end()))
    }

    /// Returns whether the pool has shrunk below the number of connections in use.
    pub(super) fn is_over_limit(&self) -> bool {
        self.slots.in_use() > self.slots.size()
    }

    /// Returns, once, whether the pool needs the place of the reserved connection on a full server.
    pub(super) fn take_starvation(&self) -> bool {
        matches!(&self.source, PoolSource::BuiltIn(pool) if pool.is_starved.swap(false, Ordering::Relaxed))
    }

    /// Returns the maximum number of connections, without the reserved one.
    pub(super) fn max_size(&self) -> usize {
        self.slots.size()
    }

    /// Returns the number of connections that are checked out or being opened, and of abandoned transactions. While
    /// the bulkhead is full, those that it keeps free count too, so that operators see the shortage.
    pub(super) fn in_use(&self) -> usize {
        if self.bulkhead.is_full() {
            return self.limit();
        }
        self.slots.in_use() + self.reserved.load(Ordering::Relaxed)
    }

    /// Returns the maximum number of connections that may write concurrently.
    pub(super) fn max_writers(&self) -> usize {
        self.writers.size()
    }

    /// Returns whether abandoned transactions hold all write permits.
    pub(super) fn are_writes_blocked(&self) -> bool {
        self.abandoned.writers() >= self.max_writers()
    }

    pub(super) fn are_all_held(&self) -> bool {
        self.slots.is_exhausted()
    }

    /// Waits for a connection.
    ///
    /// # Errors
    /// Returns the reason if no connection becomes available within the budget.
    pub(super) async fn get(&self, demand: Demand<'_>, budget: Budget) -> Result<Lease, String> {
        let mut last = None;
        let found = async {
            loop {
                match self.try_get(demand).await {
                    Ok(lease) => return Ok(lease),
                    Err(ConnectError { kind, text }) if kind.is_retried(&budget) => {
                        last = Some(text);
                        if kind == ConnectErrorKind::Unreachable {
                            sleep(RECONNECT_BACKOFF).await;
                        }
                    }
                    Err(ConnectError { text, .. }) => return Err(text),
                }
            }
        };
        let found = timeout_at(budget.deadline, found).await;
        found.unwrap_or_else(|_| Err(last.unwrap_or_else(|| ALL_IN_USE.into())))
    }

    /// Waits for the permits, and makes one attempt to connect if no connection is idle.
    pub(super) async fn try_get(&self, demand: Demand<'_>) -> Result<Lease, ConnectError> {
        let requested_at = Instant::now();
        let admitted = self.pass_bulkhead(demand).await?;
        let writer = if demand.access == Access::Read { None } else { self.writer().await? };
        let slot = self.slots.acquire().await;

        let connection = match &self.source {
            PoolSource::BuiltIn(pool) => pool
                .take(requested_at, &self.abandoned)
                .await
                .map(|open| PooledConnection::BuiltIn(open, Arc::clone(pool))),
            PoolSource::External(pool) => {
                let object = Box::pin(self.take_external(pool)).await;
                object.map(|client| {
                    let connection = Box::new(Tagged { client, tag: self.abandoned.tag() });
                    PooledConnection::External(connection, pool.clone())
                })
            }
        };
        match connection {
            Ok(connection) => Ok(Lease { connection, permits: Permits { slot, writer, _bulkhead: admitted } }),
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

    async fn take_external(&self, pool: &Pool) -> Result<Object, ConnectError> {
        let mut taken = pin!(take_from(pool));
        if let Ok(taken) = timeout(EXTERNAL_EXHAUSTED_AFTER, &mut taken).await {
            return taken;
        }
        self.is_external_exhausted.store(pool.status().size >= pool.status().max_size, Ordering::Relaxed);
        taken.await
    }

    /// Waits for a permit of the bulkhead. A long wait counts as an outage if there are abandoned transactions.
    async fn pass_bulkhead(&self, demand: Demand<'_>) -> Result<Option<BulkheadPermit>, ConnectError> {
        if !self.bulkhead.limits(demand.compartment) {
            return Ok(None);
        }
        let mut permit = Box::pin(self.bulkhead.acquire(demand));
        loop {
            match timeout(CHECK_INTERVAL, &mut permit).await {
                Ok(permit) => return Ok(Some(permit)),
                Err(_) if self.abandoned.is_empty() => self.bulkhead.admit(),
                Err(_) => {
                    let text =
                        "earlier statements got no response: a server is down or waiting for a synchronous standby";
                    return Err(ConnectError { kind: ConnectErrorKind::Unreachable, text: text.into() });
                }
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
            permit = self.writers.acquire() => Ok(permit),
            () = blocked => {
                let text = "earlier commits got no response: the server is down or waiting for a synchronous standby";
                Err(ConnectError { kind: ConnectErrorKind::Unreachable, text: text.into() })
            }
        }
    }
}

fn limits(size: usize) -> Limits {
    let writers = (size - 1).max(1);
    Limits { slots: size, writers, background: (size * 3 / 4).min(writers - 1).max(1) }
}

async fn take_from(pool: &Pool) -> Result<Object, ConnectError> {
    let kind = |error: &PoolError| match error {
        PoolError::Timeout(TimeoutType::Wait) => ConnectErrorKind::TooManyConnections,
        PoolError::Backend(error) => ConnectErrorKind::of(error),
        PoolError::Timeout(_) | PoolError::PostCreateHook(_) => ConnectErrorKind::Unreachable,
        PoolError::Closed | PoolError::NoRuntimeSpecified => ConnectErrorKind::Rejected,
    };
    let has_idle = pool.status().available > 0;
    let limit = if has_idle { EXTERNAL_VALIDATION_TIMEOUT } else { EXTERNAL_TIMEOUT };
    let Ok(taken) = timer::timeout(limit, pool.get()).await else {
        pool.retain(|_, _| false);
        let text = format!("the connection pool provided no connection within {limit:?}");
        return Err(ConnectError { kind: ConnectErrorKind::TooManyConnections, text });
    };
    taken.map_err(|error| ConnectError { kind: kind(&error), text: error_chain(&error) })
}

impl BuiltInPool {
    /// The rare paths are boxed, since their futures take several kilobytes.
    async fn take(
        &self,
        requested_at: Instant,
        tags: &AbandonedTransactions,
    ) -> Result<Box<BuiltInConnection>, ConnectError> {
        loop {
            let Some(IdleConnection { connection, since }) = lock(&self.idle).pop() else { break };
            let client = &connection.open.client;
            if since.elapsed() < VALIDATION_TIMEOUT && !client.is_closed()
                || matches!(Box::pin(timer::timeout(VALIDATION_TIMEOUT, client.check_connection())).await, Ok(Ok(())))
            {
                return Ok(connection);
            }
            connection.open.close();
            self.close_idle(Duration::ZERO);
        }
        let open = Box::pin(self.open(requested_at)).await?;
        Ok(self.wrap(open, tags.tag()))
    }

    fn wrap(&self, open: OpenConnection, tag: Tag) -> Box<BuiltInConnection> {
        let statements = StatementCache::default();
        Box::new(BuiltInConnection { open, tag, statements, _counted: Arc::downgrade(&self.connections) })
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
        let is_refused = opened.as_ref().is_err_and(|error| error.kind == ConnectErrorKind::TooManyConnections);
        self.is_starved.store(is_refused && Arc::weak_count(&self.connections) == 1, Ordering::Relaxed);
        opened
    }

    /// Closes the connections that have been idle for at least `max_idle`.
    fn close_idle(&self, max_idle: Duration) {
        lock(&self.idle).retain(|idle| idle.since.elapsed() < max_idle);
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
    pub(super) fn session(&self) -> Session<'_> {
        match &self.connection {
            PooledConnection::BuiltIn(it, _) => {
                Session { client: &it.open.client, comment: &it.tag.comment, cache: Some(&it.statements) }
            }
            PooledConnection::External(it, _) => Session { client: &it.client, comment: &it.tag.comment, cache: None },
            PooledConnection::Detached(it, _) => Session { client: &it.client, comment: &it.tag.comment, cache: None },
        }
    }

    /// Returns whether a wait for synchronous standbys was cancelled. An external pool does not expose this.
    pub(super) fn is_unreplicated(&self) -> bool {
        matches!(&self.connection, PooledConnection::BuiltIn(it, _) if it.open.is_unreplicated.load(Ordering::SeqCst))
    }

    /// Returns the connection to the pool.
    pub(super) fn release(self) {
        match self.connection {
            PooledConnection::BuiltIn(connection, pool) => {
                lock(&pool.idle).push(IdleConnection { connection, since: Instant::now() });
            }
            PooledConnection::External(object, _) => drop(object),
            PooledConnection::Detached(client, _) => drop(client),
        }
    }

    /// Closes a connection that has no statement in flight.
    pub(super) fn close(self) {
        match self.connection {
            PooledConnection::BuiltIn(open, _) => drop(open),
            PooledConnection::External(object, _) => drop(Object::take(object.client)),
            PooledConnection::Detached(client, _) => drop(client),
        }
    }

    /// Closes the connection even if a statement is in flight, and closes all idle connections.
    pub(super) fn fail(self) -> (Tag, Permits) {
        let tag = match self.connection {
            PooledConnection::BuiltIn(connection, pool) => {
                connection.open.close();
                pool.close_idle(Duration::ZERO);
                connection.tag
            }
            PooledConnection::External(connection, pool) => {
                let Tagged { client, tag } = *connection;
                drop(Object::take(client));
                pool.retain(|_, _| false);
                tag
            }
            PooledConnection::Detached(connection, pool) => {
                pool.retain(|_, _| false);
                connection.tag
            }
        };
        (tag, self.permits)
    }
}

impl fmt::Debug for ConnectionPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            PoolSource::BuiltIn(pool) => {
                let idle = lock(&pool.idle).len();
                f.debug_struct("Connections").field("at_most", &self.limit()).field("idle", &idle).finish()
            }
            PoolSource::External(pool) => pool.status().fmt(f),
        }
    }
}
