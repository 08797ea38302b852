//! The connection pool.
//!
//! The number of connections is limited, and each runs one statement at a time, so further statements queue. When a
//! connection fails, all idle ones are replaced too, because the same fault may have broken them. Idle connections also
//! time out, so that other members and programs can connect. Neither applies while [logins] fail.
//!
//! The limit includes [abandoned] transactions. Writes leave one connection free, so that grains can be loaded and
//! those transactions can be checked while all commits wait for a synchronous standby.

pub(super) mod abandoned;
mod built_in;
pub(super) mod bulkhead;
mod external;
mod logins;
mod permits;
pub(super) mod reserved;

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use deadpool_postgres::{ClientWrapper, Object, Pool};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::abandoned::{AbandonedTransactions, CHECK_INTERVAL, Tag};
pub(super) use self::built_in::IDLE_TIMEOUT;
use self::built_in::{BuiltInConnection, BuiltInPool};
use self::bulkhead::{Bulkhead, BulkheadPermit, Demand};
use self::external::ExternalPool;
pub(super) use self::logins::RECONNECT_BACKOFF;
use self::logins::{Logins, SERVER_FULL_BACKOFF};
use self::permits::{Limit, Permits};
use self::reserved::MIN_UNRESERVED;
use super::connect::{ConnectError, ConnectErrorKind, Connector};
use super::statement::{Access, Session};
use crate::caller::budget::Budget;

const ALL_IN_USE: &str = "all connections to the database are in use";

/// Without a configured size, the members share this number of connections. PostgreSQL allows 100 by default.
const CLUSTER_CONNECTIONS: usize = 80;

/// The limits of one member's share.
const DEFAULT_SIZE: RangeInclusive<usize> = 4..=10;

/// Two connections for writes, and one for reads. With few, the batches are larger, and cost a busy worker less.
const MIN_PER_WORKER: usize = 3;

pub(super) struct ConnectionPool {
    source: PoolSource,
    /// Without one, the limit follows the number of members.
    configured_limit: Option<usize>,
    /// The part of the limit that the control plane uses.
    reserved: AtomicUsize,
    /// The number of members that share the database.
    members: AtomicUsize,
    slots: Limit,
    writers: Limit,
    pub(super) bulkhead: Bulkhead,
    pub(super) abandoned: Arc<AbandonedTransactions>,
}

enum PoolSource {
    BuiltIn(Arc<BuiltInPool>),
    External(Arc<ExternalPool>),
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
}

/// A connection that is checked out of the pool.
pub(super) struct Checkout {
    connection: PooledConnection,
    permits: Permits,
}

enum PooledConnection {
    BuiltIn(Box<BuiltInConnection>, Arc<BuiltInPool>),
    External(Box<Tagged<Object>>, Arc<ExternalPool>),
    /// A reserved connection that the application's pool no longer counts.
    Detached(Box<Tagged<ClientWrapper>>, Arc<ExternalPool>),
}

impl ConnectionPool {
    pub(super) fn new(connector: Connector, max_size: Option<usize>) -> Self {
        let abandoned = Arc::new(AbandonedTransactions::new());
        Self::with(PoolSource::BuiltIn(BuiltInPool::start(connector, Arc::clone(&abandoned))), max_size, abandoned)
    }

    pub(super) fn external(pool: Pool) -> Self {
        let max_size = pool.status().max_size;
        let abandoned = Arc::new(AbandonedTransactions::new());
        Self::with(PoolSource::External(ExternalPool::start(pool)), Some(max_size), abandoned)
    }

    fn with(source: PoolSource, max_size: Option<usize>, abandoned: Arc<AbandonedTransactions>) -> Self {
        let size = max_size.unwrap_or(*DEFAULT_SIZE.end()).clamp(1, Semaphore::MAX_PERMITS);
        let limits = limits(size);
        Self {
            source,
            configured_limit: max_size.map(|_| size),
            reserved: AtomicUsize::new(0),
            members: AtomicUsize::new(1),
            slots: Limit::new(limits.slots),
            writers: Limit::new(limits.writers),
            bulkhead: Bulkhead::new(size),
            abandoned,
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
        let Limits { slots, writers } = limits(limit - reserved);
        let before = self.max_size();
        // Slow SQL must not take all connections of a pool that cannot grow.
        let usable = self.with_logins(|logins, open| if logins.can_wait(open, Instant::now()) { open } else { slots });
        self.bulkhead.resize(slots.min(usable));
        // The writers shrink first, so that they are not left with all connections.
        if self.writers.resize(writers) {
            self.slots.resize(slots);
        }
        if let PoolSource::BuiltIn(pool) = &self.source
            && slots < before
            && !self.keeps_all(slots)
        {
            pool.shrink(slots.saturating_sub(self.slots.in_use()));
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

    /// Returns the limit for each worker of Citus, if this is the pool of its coordinator.
    pub(super) fn limit_per_worker(&self) -> usize {
        self.configured_limit.map_or(MIN_PER_WORKER, |limit| (limit / 3).max(MIN_PER_WORKER).min(limit))
    }

    /// Returns whether the pool has shrunk below the number of connections in use.
    pub(super) fn is_over_limit(&self) -> bool {
        let size = self.slots.size();
        self.slots.in_use() > size && !self.keeps_all(size)
    }

    /// Returns whether the open connections fit into `size` and cannot be replaced. Many slots may then belong to work
    /// that only waits for them.
    fn keeps_all(&self, size: usize) -> bool {
        self.with_logins(|logins, open| logins.are_failing() && open <= size)
    }

    pub(super) fn login_warning(&self) -> Option<String> {
        self.with_logins(|logins, open| logins.warning(open, Instant::now()))
    }

    pub(super) fn are_logins_failing(&self) -> bool {
        self.with_logins(|logins, _| logins.are_failing())
    }

    /// Returns whether work can expect to get a connection.
    pub(super) fn is_reachable(&self) -> bool {
        self.with_logins(|logins, open| !logins.are_failing() || logins.can_wait(open, Instant::now()))
    }

    /// Returns whether work has just used an open connection.
    pub(super) fn is_serving(&self) -> bool {
        self.with_logins(|logins, open| logins.is_serving(open, Instant::now()))
    }

    /// Returns the error for work that has waited for a connection until its deadline.
    pub(super) fn shortage(&self) -> String {
        self.login_warning().map_or_else(|| ALL_IN_USE.into(), |warning| format!("{ALL_IN_USE}, and {warning}"))
    }

    /// Reads the outcome of logins, and the number of open connections.
    fn with_logins<T>(&self, read: impl FnOnce(&Logins, usize) -> T) -> T {
        match &self.source {
            PoolSource::BuiltIn(pool) => pool.with_logins(read),
            PoolSource::External(pool) => pool.with_logins(read),
        }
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
    pub(super) async fn get(&self, demand: Demand, budget: Budget) -> Result<Checkout, String> {
        let mut last = None;
        let found = async {
            loop {
                match self.try_get(demand).await {
                    Ok(checkout) => return Ok(checkout),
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
        found.unwrap_or_else(|_| Err(last.unwrap_or_else(|| self.shortage())))
    }

    /// Waits for the permits, and for a connection unless logins fail and no open one can serve.
    pub(super) async fn try_get(&self, demand: Demand) -> Result<Checkout, ConnectError> {
        let requested_at = Instant::now();
        let admitted = self.pass_bulkhead(demand).await?;
        let writer = if demand.access == Access::Read { None } else { self.writer().await? };
        let slot = self.slots.acquire().await;

        let connection = match &self.source {
            PoolSource::BuiltIn(pool) => {
                pool.take(&self.slots, requested_at).await.map(|open| PooledConnection::BuiltIn(open, Arc::clone(pool)))
            }
            PoolSource::External(pool) => {
                let object = Box::pin(pool.take()).await;
                object.map(|client| {
                    let connection = Box::new(Tagged { client, tag: self.abandoned.tag() });
                    PooledConnection::External(connection, Arc::clone(pool))
                })
            }
        };
        match connection {
            Ok(connection) => Ok(Checkout { connection, permits: Permits { slot, writer, _bulkhead: admitted } }),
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

    /// Waits for a permit of the bulkhead. A long wait counts as an outage if there are abandoned transactions.
    async fn pass_bulkhead(&self, demand: Demand) -> Result<Option<BulkheadPermit>, ConnectError> {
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
    Limits { slots: size, writers }
}

impl Checkout {
    pub(super) fn session(&self) -> Session<'_> {
        let external = |client, comment| Session { client, comment, cache: None, is_worker: false };
        match &self.connection {
            PooledConnection::BuiltIn(it, pool) => Session {
                client: &it.open.client,
                comment: &it.tag.comment,
                cache: Some(&it.statements),
                is_worker: pool.is_worker(),
            },
            PooledConnection::External(it, _) => external(&it.client, &it.tag.comment),
            PooledConnection::Detached(it, _) => external(&it.client, &it.tag.comment),
        }
    }

    /// Returns whether a wait for synchronous standbys was cancelled. An external pool does not expose this.
    pub(super) fn is_unreplicated(&self) -> bool {
        matches!(&self.connection, PooledConnection::BuiltIn(it, _) if it.open.is_unreplicated.load(Ordering::SeqCst))
    }

    /// Returns the connection to the pool.
    pub(super) fn release(self) {
        match self.connection {
            PooledConnection::BuiltIn(connection, pool) => pool.release(connection),
            PooledConnection::External(connection, pool) => pool.release(connection.client),
            PooledConnection::Detached(client, _) => drop(client),
        }
    }

    /// Replaces a connection whose session was changed. A direct one is kept, and reset, if logins fail.
    pub(super) async fn replace(self) {
        // A reset would remove the settings of a pooler, or of a hook of the application's pool.
        let is_direct = self.session().is_direct();
        match self.connection {
            PooledConnection::BuiltIn(connection, pool) if is_direct => pool.reset_and_retire(connection).await,
            _ => self.close(),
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

    /// Closes the connection even if a statement is in flight, and replaces all idle connections.
    pub(super) fn fail(self) -> (Tag, Permits) {
        let tag = match self.connection {
            PooledConnection::BuiltIn(connection, pool) => {
                connection.open.close();
                pool.retire_idle();
                connection.tag
            }
            PooledConnection::External(connection, pool) => {
                let Tagged { client, tag } = *connection;
                drop(Object::take(client));
                pool.close_idle();
                tag
            }
            PooledConnection::Detached(connection, pool) => {
                pool.close_idle();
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
                let idle = pool.idle();
                f.debug_struct("Connections").field("at_most", &self.limit()).field("idle", &idle).finish()
            }
            PoolSource::External(external) => external.pool.status().fmt(f),
        }
    }
}
