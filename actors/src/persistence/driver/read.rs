//! Reads that take a grain's pending commits into account.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use gristmill_core::transaction::{Rows, keys};
use gristmill_storage::{Order, Record, RowChange, Sql, SqlRow, StorageError};

use super::{Driver, Input};

impl Driver {
    /// Loads the record after all finished turns have committed.
    pub(crate) async fn load(self: &Arc<Self>) -> Result<Option<Record>, StorageError> {
        self.settled().await;
        let purpose = self.lock().machine.begin_load();
        let record = self.record_failure(self.storage.load(&self.grain).await)?;
        self.record_size(record.as_ref());
        self.submit(self.lock(), Input::Loaded(purpose, Ok(record.as_ref().map(|record| record.version))));
        if self.lock().machine.is_void() { Err(StorageError::StaleWriter) } else { Ok(record) }
    }

    pub(crate) fn has_state(&self) -> bool {
        self.lock().has_state
    }

    /// Records that the grain has loaded its state.
    pub(crate) fn set_has_state(&self) {
        self.lock().has_state = true;
    }

    /// Returns the key prefix of a collection.
    pub(crate) async fn open_collection(self: &Arc<Self>, name: &str) -> Result<Bytes, StorageError> {
        self.learn_version().await?;
        self.lock().has_collections = true;
        Ok(keys::collection(&self.grain, name))
    }

    /// Returns `true` if any collection of the grain has a row.
    pub(crate) async fn has_rows(&self) -> Result<bool, StorageError> {
        let has_collections = self.lock().has_collections;
        Ok(has_collections && !self.read_rows(keys::collections(&self.grain), Order::Ascending, 1).await?.is_empty())
    }

    /// Returns the first rows of a range, including the changes of pending commits and of the running turn.
    pub(crate) async fn read_rows(&self, keys: Range<Bytes>, order: Order, limit: usize) -> Result<Rows, StorageError> {
        // Copied before the scan, so that it does not matter which commits finish in the meantime.
        let changed: BTreeMap<_, _> = {
            let inner = self.lock();
            let all = inner.machine.pending_rows().chain(inner.turn.as_deref().map(|turn| turn.transaction.rows()));
            all.flat_map(|rows| rows.range(keys.clone())).map(|(key, change)| (key.clone(), change.clone())).collect()
        };
        let removed = changed.values().filter(|change| **change == RowChange::Clear).count();
        let stored = self.storage.scan(&keys.start..&keys.end, order, limit.saturating_add(removed)).await;
        let mut rows = BTreeMap::from_iter(self.record_failure(stored)?);
        for (key, change) in changed {
            match change {
                RowChange::Set(value) => rows.insert(key, value),
                _ => rows.remove(&key),
            };
        }
        Ok(match order {
            Order::Ascending => rows.into_iter().take(limit).collect(),
            Order::Descending => rows.into_iter().rev().take(limit).collect(),
        })
    }

    /// Queries the user's tables after all finished turns have committed.
    pub(crate) async fn select(self: &Arc<Self>, sql: &Sql) -> Result<Vec<SqlRow>, StorageError> {
        self.learn_version().await?;
        self.settled().await;
        self.record_failure(self.storage.select(sql).await)
    }

    /// Loads the version of the record, unless it is known. This must precede all reads: from then on, commits fail if
    /// another activation has written anything.
    pub(super) async fn learn_version(self: &Arc<Self>) -> Result<(), StorageError> {
        if !self.lock().machine.knows_version() {
            self.load().await?;
        }
        Ok(())
    }

    /// Records a storage failure in the running turn, so that it does not count against a durable call.
    pub(crate) fn record_failure<T>(&self, read: Result<T, StorageError>) -> Result<T, StorageError> {
        if matches!(read, Err(StorageError::Failed(_) | StorageError::Unavailable(_))) {
            self.turn(|turn| turn.is_interrupted = true);
        }
        read
    }
}
