//! The connections to one worker of Citus.
//!
//! They are only a shortcut, because the coordinator can run the same statements. Whenever they are in doubt, work
//! therefore uses the coordinator, whose pool has the bulkhead and decides what is an outage.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::connect::Connector;
use super::database::Database;
use super::pool::bulkhead::Demand;
use super::pool::{ConnectionPool, Lease};
use crate::sync::lock;

/// How long work waits for a connection to the worker. They may all be waiting for another worker that hangs.
const MAX_WAIT: Duration = Duration::from_secs(1);

pub(super) struct WorkerPool {
    pub(super) database: Arc<Database>,
    coordinator: Arc<Database>,
    /// Until when the last check of the worker holds.
    verified_until: Mutex<Option<Instant>>,
}

impl WorkerPool {
    /// The pool is not used before the worker is verified.
    pub(super) fn new(connector: Connector, coordinator: &Arc<Database>) -> Self {
        let connections = ConnectionPool::new(connector, Some(coordinator.connections.limit_per_worker()));
        Self { database: Database::new(connections), coordinator: Arc::clone(coordinator), verified_until: None.into() }
    }

    pub(super) fn set_verified_until(&self, end: Option<Instant>) {
        *lock(&self.verified_until) = end;
    }

    pub(super) fn is_verified(&self) -> bool {
        lock(&self.verified_until).is_some_and(|end| Instant::now() < end)
    }

    /// Returns `None` if the work should use the coordinator.
    pub(super) async fn try_get(&self, demand: Demand<'_>) -> Option<Lease> {
        let connections = &self.database.connections;
        // A commit may need numbers from the coordinator.
        let is_reachable = connections.is_reachable() && self.coordinator.connections.is_reachable();
        if !self.is_verified() || !is_reachable || !connections.abandoned.is_empty() {
            return None;
        }
        timeout(MAX_WAIT, connections.try_get(demand)).await.ok()?.ok()
    }
}
