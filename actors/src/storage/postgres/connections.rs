//! The connections of a member to PostgreSQL.
//!
//! Each carries one statement at a time, and their number is limited: further statements wait in a queue. When one
//! connection fails, all idle ones are closed with it, since the same fault may have cut them off, too. Idle ones are
//! also closed after a while, so that other members and programs can connect.

use std::fmt;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use deadpool_postgres::{Object, Pool, PoolError, TimeoutType};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_postgres::Client;

use super::causes;
use super::hosts::{Hosts, Open, Refused, Why};
use crate::storage::patience::Patience;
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

/// Where connections come from.
pub(super) enum Connections {
    Own(Arc<Own>),
    /// Of the user, whose program may need them for other things, too.
    Pool(Pool),
}

pub(super) struct Own {
    hosts: Hosts,
    most: usize,
    slots: Arc<Semaphore>,
    /// With the time of the last use. The last one is taken first, so that the others can be closed.
    idle: Mutex<Vec<(Open, Instant)>>,
    /// The last failure to connect.
    refused: Mutex<Option<(Instant, Refused)>>,
}

/// A connection that carries no statement.
pub(super) enum Lease {
    Own { open: Open, slot: OwnedSemaphorePermit, home: Arc<Own> },
    Pool(Object, Pool),
}

impl Connections {
    pub(super) fn new(hosts: Hosts, most: usize) -> Self {
        let (slots, idle, refused) = (Arc::new(Semaphore::new(most)), Mutex::default(), Mutex::default());
        let own = Arc::new(Own { hosts, most, slots, idle, refused });
        tokio::spawn(close_idle(Arc::downgrade(&own)));
        Self::Own(own)
    }

    /// How many there may be.
    pub(super) fn most(&self) -> usize {
        match self {
            Self::Own(own) => own.most,
            Self::Pool(pool) => pool.status().max_size,
        }
    }

    /// Waits for a connection.
    ///
    /// # Errors
    /// Why there is none.
    pub(super) async fn get(&self, patience: Patience) -> Result<Lease, String> {
        let mut last = None;
        let found = async {
            loop {
                let refused = match self {
                    Self::Own(own) => own.take().await,
                    Self::Pool(pool) => take_from(pool).await,
                };
                match refused {
                    Ok(lease) => return Ok(lease),
                    Err(Refused { why: Why::Full, text }) => last = Some(text),
                    Err(Refused { why: Why::Down, text }) if Instant::now() < patience.outage => {
                        last = Some(text);
                        sleep(AGAIN).await;
                    }
                    Err(Refused { text, .. }) => return Err(text),
                }
            }
        };
        let found = timeout_at(patience.until, found).await;
        found.unwrap_or_else(|_| Err(last.unwrap_or_else(|| "all connections to the database are in use".into())))
    }
}

async fn take_from(pool: &Pool) -> Result<Lease, Refused> {
    let why = |error: &PoolError| match error {
        PoolError::Timeout(TimeoutType::Wait) => Why::Full,
        PoolError::Backend(error) => Why::of(error),
        PoolError::Timeout(_) | PoolError::PostCreateHook(_) => Why::Down,
        PoolError::Closed | PoolError::NoRuntimeSpecified => Why::Wrong,
    };
    match pool.get().await {
        Ok(object) => Ok(Lease::Pool(object, pool.clone())),
        Err(error) => {
            if matches!(error, PoolError::Backend(_)) && why(&error) == Why::Full {
                sleep(FULL).await;
            }
            Err(Refused { why: why(&error), text: causes(&error) })
        }
    }
}

impl Own {
    async fn take(self: &Arc<Self>) -> Result<Lease, Refused> {
        let asked = Instant::now();
        let slot = Arc::clone(&self.slots).acquire_owned().await;
        let slot = slot.map_err(|error| Refused { why: Why::Wrong, text: error.to_string() })?;
        let open = match self.idle().await {
            Some(open) => open,
            None => match self.open(asked).await {
                Ok(open) => open,
                Err(refused) => {
                    if refused.why == Why::Full {
                        // The others go on with the connections that there are.
                        slot.forget();
                        let slots = Arc::clone(&self.slots);
                        tokio::spawn(async move {
                            sleep(FULL).await;
                            slots.add_permits(1);
                        });
                    }
                    return Err(refused);
                }
            },
        };
        Ok(Lease::Own { open, slot, home: Arc::clone(self) })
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
        match self {
            Self::Own { open, .. } => &open.client,
            Self::Pool(object, _) => object,
        }
    }

    /// Keeps the connection for the next statement.
    pub(super) fn keep(self) {
        if let Self::Own { open, slot, home } = self {
            lock(&home.idle).push((open, Instant::now()));
            drop(slot);
        }
    }

    /// Closes the connection, whatever is under way, and those that are idle.
    pub(super) fn close(self) {
        match self {
            Self::Own { open, home, .. } => {
                open.close();
                home.close_idle(Duration::ZERO);
            }
            Self::Pool(object, pool) => {
                drop(Object::take(object));
                pool.retain(|_, _| false);
            }
        }
    }
}

impl fmt::Debug for Connections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Own(own) => {
                let idle = lock(&own.idle).len();
                f.debug_struct("Connections").field("at_most", &own.most).field("idle", &idle).finish()
            }
            Self::Pool(pool) => pool.status().fmt(f),
        }
    }
}
