//! The connections of a member to PostgreSQL.
//!
//! Each carries one statement at a time, and their number is limited: further statements wait in a queue. When one
//! connection fails, all idle ones are closed with it, since the same fault may have cut them off, too. Idle ones are
//! also closed after a while, so that other members and programs can connect.
//!
//! The limit includes [abandoned](super::abandoned) transactions. Writes leave one connection free, so that grains can
//! be loaded and those transactions be checked while all commits wait for a synchronous standby.

use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use deadpool_postgres::{Object, Pool, PoolError, TimeoutType};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_postgres::Client;

use super::abandoned::{Abandoned, CHECK_INTERVAL};
use super::causes;
use super::hosts::{Hosts, Open, Refused, Why};
use super::statement::Access;
use crate::caller::budget::Budget;
use crate::sync::lock;

/// A connection that was idle for longer is asked whether it still answers, and has as much time to do so. A firewall
/// or a load balancer may have dropped it without a word.
const FRESH: Duration = Duration::from_secs(1);

/// After this time an idle connection is closed.
const KEPT: Duration = Duration::from_secs(10);

/// The pause before a database that was not reached is tried again.
const AGAIN: Duration = Duration::from_millis(100);

/// The pause after the server has refused one more connection.
const FULL: Duration = Duration::from_millis(250);

pub(super) struct Connections {
    source: Source,
    most: usize,
    slots: Arc<Semaphore>,
    writers: Arc<Semaphore>,
    pub(super) abandoned: Abandoned,
}

enum Source {
    Own(Arc<Own>),
    /// The user's, whose program may need them for other things, too.
    Pool(Pool),
}

struct Own {
    hosts: Hosts,
    /// With the time of the last use. The last one is taken first, so that the others can be closed.
    idle: Mutex<Vec<(Open, Instant)>>,
    /// The last failure to connect.
    refused: Mutex<Option<(Instant, Refused)>>,
}

/// A connection that carries no statement.
pub(super) struct Lease {
    connection: Connection,
    permits: Permits,
}

enum Connection {
    Own(Open, Arc<Own>),
    Pool(Object, Pool),
}

/// The share of the limits that one transaction has.
pub(super) struct Permits {
    slot: Option<OwnedSemaphorePermit>,
    writer: Option<OwnedSemaphorePermit>,
}

impl Permits {
    pub(super) const fn writes(&self) -> bool {
        self.writer.is_some()
    }

    pub(super) const fn has_slot(&self) -> bool {
        self.slot.is_some()
    }

    pub(super) fn release_slot(&mut self) {
        self.slot = None;
    }
}

impl Connections {
    pub(super) fn new(hosts: Hosts, most: usize) -> Self {
        let own = Arc::new(Own { hosts, idle: Mutex::default(), refused: Mutex::default() });
        tokio::spawn(close_idle(Arc::downgrade(&own)));
        Self::with(Source::Own(own), most)
    }

    pub(super) fn of_pool(pool: Pool) -> Self {
        let most = pool.status().max_size;
        Self::with(Source::Pool(pool), most)
    }

    fn with(source: Source, most: usize) -> Self {
        let most = most.clamp(1, Semaphore::MAX_PERMITS);
        let [slots, writers] = [most, max_writers(most)].map(|permits| Arc::new(Semaphore::new(permits)));
        Self { source, most, slots, writers, abandoned: Abandoned::new() }
    }

    /// How many there may be.
    pub(super) const fn most(&self) -> usize {
        self.most
    }

    /// How many of them may write.
    pub(super) fn max_writers(&self) -> usize {
        max_writers(self.most)
    }

    /// Whether abandoned transactions have all rights to write.
    pub(super) fn are_writes_blocked(&self) -> bool {
        self.abandoned.writers() >= self.max_writers()
    }

    pub(super) fn are_all_held(&self) -> bool {
        self.slots.available_permits() == 0
    }

    /// Waits for a connection.
    ///
    /// # Errors
    /// Why there is none.
    pub(super) async fn get(&self, access: Access, budget: Budget) -> Result<Lease, String> {
        let mut last = None;
        let found = async {
            loop {
                match self.take(access).await {
                    Ok(lease) => return Ok(lease),
                    Err(Refused { why: Why::Full, text }) => last = Some(text),
                    Err(Refused { why: Why::Down, text }) if Instant::now() < budget.outage => {
                        last = Some(text);
                        sleep(AGAIN).await;
                    }
                    Err(Refused { text, .. }) => return Err(text),
                }
            }
        };
        let found = timeout_at(budget.until, found).await;
        found.unwrap_or_else(|_| Err(last.unwrap_or_else(|| "all connections to the database are in use".into())))
    }

    async fn take(&self, access: Access) -> Result<Lease, Refused> {
        let asked = Instant::now();
        let writer = if access == Access::Read { None } else { self.writer().await? };
        // The semaphores are never closed.
        let slot = Arc::clone(&self.slots).acquire_owned().await.ok();
        let connection = match &self.source {
            Source::Own(own) => own.take(asked).await.map(|open| Connection::Own(open, Arc::clone(own))),
            Source::Pool(pool) => take_from(pool).await.map(|object| Connection::Pool(object, pool.clone())),
        };
        match connection {
            Ok(connection) => Ok(Lease { connection, permits: Permits { slot, writer } }),
            Err(refused) => {
                if refused.why == Why::Full {
                    // The others continue with the connections that there are.
                    tokio::spawn(async move {
                        sleep(FULL).await;
                        drop(slot);
                    });
                }
                Err(refused)
            }
        }
    }

    /// Waits for the right to write. While abandoned transactions have all of them, the database counts as down.
    async fn writer(&self) -> Result<Option<OwnedSemaphorePermit>, Refused> {
        let blocked = async {
            while !self.are_writes_blocked() {
                sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            permit = Arc::clone(&self.writers).acquire_owned() => Ok(permit.ok()),
            () = blocked => {
                let text = "earlier commits got no answer: the server is down, or waits for a synchronous standby";
                Err(Refused { why: Why::Down, text: text.into() })
            }
        }
    }
}

fn max_writers(connections: usize) -> usize {
    (connections - 1).max(1)
}

async fn take_from(pool: &Pool) -> Result<Object, Refused> {
    let why = |error: &PoolError| match error {
        PoolError::Timeout(TimeoutType::Wait) => Why::Full,
        PoolError::Backend(error) => Why::of(error),
        PoolError::Timeout(_) | PoolError::PostCreateHook(_) => Why::Down,
        PoolError::Closed | PoolError::NoRuntimeSpecified => Why::Wrong,
    };
    pool.get().await.map_err(|error| Refused { why: why(&error), text: causes(&error) })
}

impl Own {
    async fn take(&self, asked: Instant) -> Result<Open, Refused> {
        match self.idle().await {
            Some(open) => Ok(open),
            None => self.open(asked).await,
        }
    }

    async fn idle(&self) -> Option<Open> {
        loop {
            let (open, used) = lock(&self.idle).pop()?;
            if used.elapsed() < FRESH && !open.client.is_closed()
                || timeout(FRESH, open.client.check_connection()).await.is_ok_and(|answer| answer.is_ok())
            {
                return Some(open);
            }
            open.close();
            self.close_idle(Duration::ZERO);
        }
    }

    async fn open(&self, asked: Instant) -> Result<Open, Refused> {
        // While this caller waited for its turn, another one may have tried in vain.
        if let Some((_, refused)) = lock(&self.refused).clone().filter(|(at, _)| *at > asked) {
            return Err(refused);
        }
        let opened = self.hosts.open().await;
        if let Err(refused) = &opened
            && refused.why != Why::Full
        {
            *lock(&self.refused) = Some((Instant::now(), refused.clone()));
        }
        opened
    }

    /// Closes those that were not used for this time.
    fn close_idle(&self, kept: Duration) {
        lock(&self.idle).retain(|(_, used)| used.elapsed() < kept);
    }
}

async fn close_idle(home: Weak<Own>) {
    while let Some(own) = home.upgrade() {
        own.close_idle(KEPT);
        drop(own);
        sleep(KEPT / 4).await;
    }
}

impl Lease {
    pub(super) fn client(&self) -> &Client {
        match &self.connection {
            Connection::Own(open, _) => &open.client,
            Connection::Pool(object, _) => object,
        }
    }

    /// Whether a wait for synchronous standbys was cancelled. The user's pool does not show that.
    pub(super) fn is_unreplicated(&self) -> bool {
        matches!(&self.connection, Connection::Own(open, _) if open.is_unreplicated.load(Ordering::SeqCst))
    }

    /// Keeps the connection for the next statement.
    pub(super) fn keep(self) {
        match self.connection {
            Connection::Own(open, home) => lock(&home.idle).push((open, Instant::now())),
            Connection::Pool(object, _) => drop(object),
        }
    }

    /// Closes a connection that has no statement in flight.
    pub(super) fn close(self) {
        match self.connection {
            Connection::Own(open, _) => drop(open),
            Connection::Pool(object, _) => drop(Object::take(object)),
        }
    }

    /// Closes the connection, whatever is in flight, and those that are idle.
    pub(super) fn fail(self) -> Permits {
        match self.connection {
            Connection::Own(open, home) => {
                open.close();
                home.close_idle(Duration::ZERO);
            }
            Connection::Pool(object, pool) => {
                drop(Object::take(object));
                pool.retain(|_, _| false);
            }
        }
        self.permits
    }
}

impl fmt::Debug for Connections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            Source::Own(own) => {
                let idle = lock(&own.idle).len();
                f.debug_struct("Connections").field("at_most", &self.most).field("idle", &idle).finish()
            }
            Source::Pool(pool) => pool.status().fmt(f),
        }
    }
}
