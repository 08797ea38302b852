//! Opens the connection of the [control plane](crate::backend::postgres::control), which needs no permit of the pool.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, Weak};

use deadpool_postgres::{Object, Pool};

use super::abandoned::AbandonedTransactions;
use super::permits::{Limit, Permits};
use super::{Checkout, ConnectionPool, PoolSource, PooledConnection, Tagged};
use crate::backend::postgres::connect::ConnectError;
use crate::sync::lock;

/// The pool keeps one connection for writes and one for reads.
pub(super) const MIN_UNRESERVED: usize = 2;

/// Backends may share a pool of the application. Together they reserve at most one in this many of its connections.
const EXTERNAL_SHARE: usize = 4;

static EXTERNAL_RESERVATIONS: Mutex<Vec<Weak<Reservation>>> = Mutex::new(Vec::new());

/// The right to reserve a connection.
pub(in crate::backend::postgres) struct Reservation {
    external: Option<Pool>,
    /// The transactions of earlier reserved connections.
    pub(in crate::backend::postgres) abandoned: AbandonedTransactions,
    /// Held by an abandoned write, of which there is at most one.
    writer: Limit,
}

pub(in crate::backend::postgres) struct ReservedConnection {
    pub(in crate::backend::postgres) checkout: Checkout,
}

impl Reservation {
    /// Returns `None` if the pool is too small.
    pub(in crate::backend::postgres) fn new(pool: &ConnectionPool) -> Option<Arc<Self>> {
        let new =
            |external| Arc::new(Self { external, abandoned: AbandonedTransactions::new(), writer: Limit::new(1) });
        let PoolSource::External(external) = &pool.source else {
            return (pool.limit() > MIN_UNRESERVED).then(|| new(None));
        };
        let external = &external.pool;
        let mut all = lock(&EXTERNAL_RESERVATIONS);
        all.retain(|other| other.strong_count() > 0);
        let pools = all.iter().filter_map(|other| other.upgrade()?.external.clone());
        let others = pools.filter(|other| std::ptr::eq(other.manager(), external.manager())).count();
        if others >= pool.limit() / EXTERNAL_SHARE {
            return None;
        }
        let reservation = new(Some(external.clone()));
        all.push(Arc::downgrade(&reservation));
        Some(reservation)
    }

    /// Opens a connection that the current runtime drives. An exhausted pool of the application can only pass on one of
    /// its own, which [is replaced](ReservedConnection::is_reusable) later.
    pub(in crate::backend::postgres) async fn open(
        &self,
        pool: &ConnectionPool,
    ) -> Result<ReservedConnection, ConnectError> {
        let tag = self.abandoned.tag();
        let connection = match &pool.source {
            PoolSource::BuiltIn(pool) => PooledConnection::BuiltIn(pool.open_reserved(tag).await?, Arc::clone(pool)),
            PoolSource::External(pool) => {
                let client = pool.open_reserved().await?;
                PooledConnection::External(Box::new(Tagged { client, tag }), Arc::clone(pool))
            }
        };
        Ok(ReservedConnection { checkout: Checkout { connection, permits: Permits::default() } })
    }

    /// Closes a connection whose transaction may still be running.
    pub(in crate::backend::postgres) fn abandon(&self, connection: ReservedConnection, writes: bool) {
        let (tag, mut permits) = connection.checkout.fail();
        if writes {
            permits.writer = self.writer.try_acquire();
        }
        self.abandoned.add((tag, permits));
    }
}

impl ReservedConnection {
    /// Gives this connection's place back to an exhausted pool of the application. An application that keeps all other
    /// connections checked out would otherwise leave none for grains.
    pub(in crate::backend::postgres) fn make_room(mut self) -> Self {
        self.checkout.connection = match self.checkout.connection {
            PooledConnection::External(connection, pool) if pool.is_exhausted.swap(false, Ordering::Relaxed) => {
                let Tagged { client, tag } = *connection;
                PooledConnection::Detached(Box::new(Tagged { client: Object::take(client), tag }), pool)
            }
            connection => connection,
        };
        self
    }

    /// Gives this connection to a pool that has no other and cannot open one. The pool then serves all work with it.
    /// Otherwise the member would keep its grains, because the witness works, and fail all their calls.
    pub(in crate::backend::postgres) fn unless_pool_starves(self, connections: &ConnectionPool) -> Option<Self> {
        let counted = usize::from(matches!(self.checkout.connection, PooledConnection::External(..)));
        if !connections.with_logins(|logins, open| logins.are_failing() && open == counted) {
            return Some(self);
        }
        match self.checkout.connection {
            PooledConnection::BuiltIn(connection, pool) => pool.adopt(connection.open),
            _ => self.checkout.release(),
        }
        None
    }

    /// Returns false if the connection is closed. So it does once the application's pool has room for a new connection,
    /// if another runtime drives this one, or this one exceeds the pool's size.
    pub(in crate::backend::postgres) fn is_reusable(&self) -> bool {
        let is_replaced = match &self.checkout.connection {
            PooledConnection::BuiltIn(..) => false,
            PooledConnection::External(connection, external) => {
                external.pool.is_closed()
                    || external.room() > 0 && Object::metrics(&connection.client).recycle_count > 0
            }
            PooledConnection::Detached(_, external) => external.pool.is_closed() || external.room() > MIN_UNRESERVED,
        };
        !is_replaced && !self.checkout.session().client.is_closed()
    }
}
