//! What an activation reads while its commits are under way.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use super::{Commits, rows};
use crate::storage::{Order, RowChange, Sql, SqlRow, StorageError};

impl Commits {
    /// Loads the version of the grain's record, unless it is known. From then on nothing is stored once another
    /// activation has stored something, so this comes before all reading.
    pub(crate) async fn learn_version(&self) -> Result<(), StorageError> {
        if self.known_version().is_none() {
            let version = self.storage.load(&self.grain).await?.map(|record| record.version);
            let pipeline = &mut self.lock().pipeline;
            pipeline.set_version(pipeline.known_version().unwrap_or(version));
        }
        Ok(())
    }

    /// Returns how the keys of a collection begin.
    pub(crate) async fn open_collection(&self, name: &str) -> Result<Bytes, StorageError> {
        self.learn_version().await?;
        self.lock().has_collections = true;
        Ok(rows::collection(&self.grain, name))
    }

    /// Whether a collection of the grain has a row.
    pub(crate) async fn has_rows(&self) -> Result<bool, StorageError> {
        let has_collections = self.lock().has_collections;
        Ok(has_collections && !self.read_rows(rows::collections(&self.grain), Order::Ascending, 1).await?.is_empty())
    }

    /// The first rows of a range, as they will be when the running turn is stored.
    pub(crate) async fn read_rows(
        &self,
        keys: Range<Bytes>,
        order: Order,
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StorageError> {
        // Taken before the scan, so that it does not matter which commits are stored meanwhile.
        let changed: BTreeMap<_, _> = {
            let inner = self.lock();
            let all = inner.pipeline.rows().chain(inner.turn.as_deref().map(|turn| turn.rows()));
            all.flat_map(|rows| rows.range(keys.clone())).map(|(key, change)| (key.clone(), change.clone())).collect()
        };
        let removed = changed.values().filter(|change| **change == RowChange::Clear).count();
        let stored = self.storage.scan(&keys.start..&keys.end, order, limit.saturating_add(removed)).await?;
        let mut rows = BTreeMap::from_iter(stored);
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

    /// Reads the user's tables when all turns that have ended are stored.
    pub(crate) async fn select(&self, sql: &Sql) -> Result<Vec<SqlRow>, StorageError> {
        self.learn_version().await?;
        self.settled().await;
        self.storage.select(sql).await
    }
}
