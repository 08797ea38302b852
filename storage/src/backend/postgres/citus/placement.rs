//! Caches which worker stores each part. It only assigns compartments and connections, so it may be outdated after a
//! shard has moved. The [barrier](super::barrier) cannot tolerate that, and does not use it.
//!
//! The map is read again after each script, and before each check of the configuration or of the
//! [workers](super::direct). The read that began last replaces the whole map, and one that fails changes nothing.
//! Lookups never wait for a read.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::time::sleep;

use super::direct::Direct;
use super::layout::TablePart;
use super::shard_map::ShardMap;
use crate::backend::postgres::compartment::Workers;
use crate::backend::postgres::database::Database;
use crate::backend::postgres::worker_pool::WorkerPool;
use crate::error::StorageError;
use crate::sync::lock;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Placement {
    coordinator: Arc<Database>,
    map: Mutex<Arc<ShardMap>>,
    /// Set if this member connects to the workers.
    direct: Option<Direct>,
}

impl Placement {
    /// With `direct`, checks the workers once, and then periodically until the result is dropped.
    pub(super) async fn start(coordinator: &Arc<Database>, direct: Option<Direct>) -> Result<Arc<Self>, StorageError> {
        let map = Arc::new(ShardMap::read(coordinator).await?);
        coordinator.connections.bulkhead.set_workers(map.of_all_parts);
        let placement = Arc::new(Self { coordinator: Arc::clone(coordinator), map: Mutex::new(map), direct });
        if let Some(direct) = &placement.direct {
            direct.check(&placement.map()).await;
            tokio::spawn(keep_checking_workers(Arc::downgrade(&placement)).boxed());
        }
        Ok(placement)
    }

    pub(super) fn pool_of(&self, part: TablePart) -> Option<Arc<WorkerPool>> {
        self.direct.as_ref()?.pool_of(self.map().node_of(part)?)
    }

    pub(super) fn of_part(&self, part: TablePart) -> Workers {
        *lock(&self.map).of_part.get(part)
    }

    pub(super) fn of_user_tables(&self) -> Workers {
        lock(&self.map).of_user_tables
    }

    pub(super) async fn refresh(&self) -> Result<(), StorageError> {
        let new = ShardMap::read(&self.coordinator).await?;
        let mut map = lock(&self.map);
        if new.as_of >= map.as_of {
            // Under the lock, so that concurrent reads leave the bulkhead and the map in agreement.
            self.coordinator.connections.bulkhead.set_workers(new.of_all_parts);
            *map = Arc::new(new);
        }
        Ok(())
    }

    /// Refreshes the map, and returns warnings about the workers that this member should connect to.
    ///
    /// # Errors
    /// Fails if the map cannot be read, unless this member connects to the workers. Their periodic check reports that
    /// in a warning, which an error would hide.
    pub(super) async fn check(&self) -> Result<Vec<String>, StorageError> {
        let refreshed = self.refresh().await;
        match &self.direct {
            Some(direct) => Ok(direct.warnings()),
            None => refreshed.map(|()| Vec::new()),
        }
    }

    fn map(&self) -> Arc<ShardMap> {
        Arc::clone(&lock(&self.map))
    }
}

/// This needs a task, because the workers would expire in a program that never checks its configuration.
async fn keep_checking_workers(placement: Weak<Placement>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        let Some(placement) = placement.upgrade() else { return };
        let Some(direct) = &placement.direct else { return };
        match placement.refresh().await {
            Ok(()) => direct.check(&placement.map()).await,
            Err(error) => direct.record_failure(&error),
        }
    }
}
