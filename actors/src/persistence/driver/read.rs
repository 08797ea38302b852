//! Reads that take a grain's pending commits into account.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use gristmill_core::transaction::{Load, RowRead, RowScan, Rows, keys};
use gristmill_storage::{Order, Record, Sql, SqlRow, StorageError};
use tokio::task::coop::consume_budget;

use super::{Driver, DriverState, Input};
use crate::persistence::index_status::outdate_unknown;

impl Driver {
    /// Precedes the load of a state. It counts as a load, or all activations of a new member would begin at once.
    pub(crate) async fn check_indexes(&self) -> Result<(), StorageError> {
        let node = self.cluster.original_node();
        let _permit = (!node.has_checked_indexes.load(Ordering::Acquire)).then(|| self.count_load());
        outdate_unknown(node, &self.storage).await
    }

    /// Loads the record after all finished turns have committed.
    pub(crate) async fn load(self: &Arc<Self>) -> Result<Option<Record>, StorageError> {
        self.settled().await;
        let purpose = self.lock().machine.begin_load();
        let permit = self.count_load();
        let record = self.record_failure(self.storage.load(&self.grain).await)?;
        permit.finish(true);
        self.loaded(purpose, record)
    }

    /// Like [`load`](Self::load), for an activation in which no turn has begun. If the backend can, the same read
    /// returns the rows of `scan`, and looks up the idempotency keys of the calls in the mailbox.
    #[cfg(feature = "serde")]
    pub(crate) async fn first_load(
        self: &Arc<Self>,
        scan: Option<RowScan>,
    ) -> Result<(Option<Record>, Option<Rows>), StorageError> {
        self.settled().await;
        let keys = self.cluster.activation_handle(self.activation).map(|it| it.queued_keys()).unwrap_or_default();
        let mut scans = Vec::new();
        if !keys.is_empty() {
            let (ranges, limit) = self.lock().machine.look_up_with_load(keys);
            scans.extend(ranges.into_iter().map(|keys| RowScan { keys, limit }));
        }
        let lookups = scans.len();
        scans.extend(scan);
        if scans.is_empty() {
            return Ok((self.load().await?, None));
        }

        let purpose = self.lock().machine.begin_load();
        let permit = self.count_load();
        let (record, mut pages) = self.storage.load_with_rows(&self.grain, &scans).await?;
        permit.finish(true);
        let record = self.loaded(purpose, record)?;
        if pages.len() != scans.len() {
            return Ok((record, None));
        }
        if lookups > 0 {
            let answers = pages.drain(..lookups).flatten().collect();
            self.submit(self.lock(), Input::Scanned(gristmill_core::transaction::Scan::Answers, Ok(answers)));
        }
        Ok((record, pages.pop()))
    }

    fn loaded(self: &Arc<Self>, purpose: Load, record: Option<Record>) -> Result<Option<Record>, StorageError> {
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
        self.complete(RowRead::new(keys, order, limit), order).await
    }

    /// Like [`read_rows`](Self::read_rows), within a collection of the user, which only the grain's turns change.
    pub(crate) async fn read_collection(
        &self,
        keys: Range<Bytes>,
        order: Order,
        limit: usize,
    ) -> Result<Rows, StorageError> {
        // Otherwise a loop that removes rows would read the same one for ever.
        if let Some(Err(limit)) = self.turn(|turn| turn.transaction.check_changes()) {
            return Err(StorageError::Invalid(limit.to_string()));
        }
        // A loop that the cache serves must not block its thread.
        consume_budget().await;
        self.complete(RowRead::new(keys, order, limit).cached(), order).await
    }

    async fn complete(&self, mut read: RowRead, order: Order) -> Result<Rows, StorageError> {
        while let Some(RowScan { keys, limit }) = self.continue_read(&mut read) {
            read.scanned(self.record_failure(self.storage.scan(&keys.start..&keys.end, order, limit).await)?);
        }
        Ok(read.into_rows())
    }

    fn continue_read(&self, read: &mut RowRead) -> Option<RowScan> {
        let DriverState { machine, turn, .. } = &mut *self.lock();
        machine.continue_read(read, turn.as_deref_mut().map(|turn| &mut *turn.transaction))
    }

    /// Queries the user's tables after all finished turns have committed.
    pub(crate) async fn select(self: &Arc<Self>, sql: &Sql) -> Result<Vec<SqlRow>, StorageError> {
        self.learn_version().await?;
        self.settled().await;
        self.record_failure(self.query(sql).await)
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
