//! The connections to one worker of Citus.
//!
//! They are optional, because the coordinator can run the same statements. While the worker is unverified, unreachable
//! or stalled, work therefore uses the coordinator, whose pool has the bulkhead and decides what is an outage.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::connect::Connector;
use super::database::Database;
use super::pool::bulkhead::Demand;
use super::pool::{Checkout, ConnectionPool};
use super::statement::Access;
use crate::sync::lock;

/// The time without progress after which work stops waiting for a connection. They may all be waiting for another
/// worker that hangs. Work stays in a long queue that moves, because the coordinator would only add to the load.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// How often waiting work checks whether it should use the coordinator instead.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WorkerPoolId(u64);

pub(super) struct WorkerPool {
    pub(super) id: WorkerPoolId,
    pub(super) database: Arc<Database>,
    coordinator: Arc<Database>,
    /// Until when the last check of the worker holds.
    verified_until: Mutex<Option<Instant>>,
    /// When a read last got a connection.
    last_read: Mutex<Instant>,
    /// The same for writes, which leave one connection to reads.
    last_write: Mutex<Instant>,
}

impl WorkerPool {
    /// The pool is not used before the worker is verified.
    pub(super) fn new(connector: Connector, coordinator: &Arc<Database>) -> Self {
        let connections = ConnectionPool::new(connector, Some(coordinator.connections.limit_per_worker()));
        Self {
            id: WorkerPoolId(rand::random()),
            database: Database::new(connections),
            coordinator: Arc::clone(coordinator),
            verified_until: Mutex::default(),
            last_read: Mutex::new(Instant::now()),
            last_write: Mutex::new(Instant::now()),
        }
    }

    pub(super) fn set_verified_until(&self, end: Option<Instant>) {
        *lock(&self.verified_until) = end;
    }

    pub(super) fn is_verified(&self) -> bool {
        lock(&self.verified_until).is_some_and(|end| Instant::now() < end)
    }

    /// Returns `None` if the work should use the coordinator.
    pub(super) async fn try_get(&self, demand: Demand) -> Option<Checkout> {
        let began = Instant::now();
        let last_lease = if demand.access == Access::Read { &self.last_read } else { &self.last_write };
        let mut checkout = pin!(self.database.connections.try_get(demand));
        while self.is_usable() && began.max(*lock(last_lease)).elapsed() < STALL_TIMEOUT {
            if let Ok(checkout) = timeout(POLL_INTERVAL, &mut checkout).await {
                *lock(last_lease) = Instant::now();
                return checkout.ok();
            }
        }
        None
    }

    pub(super) fn is_usable(&self) -> bool {
        let connections = &self.database.connections;
        // A commit may need numbers from the coordinator.
        let is_reachable = connections.is_reachable() && self.coordinator.connections.is_reachable();
        self.is_verified() && is_reachable && connections.abandoned.is_empty()
    }
}
