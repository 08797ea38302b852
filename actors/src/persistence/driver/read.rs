//! Reads that take a grain's pending commits into account.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use gristmill_core::transaction::{Load, RowRead, RowScan, Rows, keys};
use gristmill_storage::{Order, Record, Sql, SqlRow, StorageError};
use tokio::task::coop::consume_budget;

use super::{Driver, Executor as _, Input, PipelineState};

impl Driver {
    /// Loads the record after all finished turns have committed.
    pub(crate) async fn load(self: &Arc<Self>) -> Result<Option<Record>, StorageError> {
        self.pipeline.settled().await;
        let purpose = self.pipeline.lock().machine.begin_load();
        let permit = self.backend.count_load();
        let record = self.pipeline.record_failure(self.backend.storage.load(&self.backend.grain).await)?;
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
        self.pipeline.settled().await;
        let keys =
            self.cluster.activation_handle(self.backend.activation).map(|it| it.queued_keys()).unwrap_or_default();
        let mut scans = Vec::new();
        if !keys.is_empty() {
            let (ranges, limit) = self.pipeline.lock().machine.look_up_with_load(keys);
            scans.extend(ranges.into_iter().map(|keys| RowScan { keys, limit }));
        }
        let lookups = scans.len();
        scans.extend(scan);
        if scans.is_empty() {
            return Ok((self.load().await?, None));
        }

        let purpose = self.pipeline.lock().machine.begin_load();
        let permit = self.backend.count_load();
        let (record, mut pages) = self.backend.storage.load_with_rows(&self.backend.grain, &scans).await?;
        permit.finish(true);
        let record = self.loaded(purpose, record)?;
        if pages.len() != scans.len() {
            return Ok((record, None));
        }
        if lookups > 0 {
            let answers = pages.drain(..lookups).flatten().collect();
            self.submit(self.pipeline.lock(), Input::Scanned(gristmill_core::transaction::Scan::Answers, Ok(answers)));
        }
        Ok((record, pages.pop()))
    }

    fn loaded(self: &Arc<Self>, purpose: Load, record: Option<Record>) -> Result<Option<Record>, StorageError> {
        self.backend.record_size(record.as_ref());
        self.submit(self.pipeline.lock(), Input::Loaded(purpose, Ok(record.as_ref().map(|record| record.version))));
        if self.pipeline.lock().machine.is_void() { Err(StorageError::StaleWriter) } else { Ok(record) }
    }

    pub(crate) fn has_state(&self) -> bool {
        self.pipeline.lock().has_state
    }

    /// Records that the grain has loaded its state.
    pub(crate) fn set_has_state(&self) {
        self.pipeline.lock().has_state = true;
    }

    /// Returns the key prefix of a collection.
    pub(crate) async fn open_collection(self: &Arc<Self>, name: &str) -> Result<Bytes, StorageError> {
        self.learn_version().await?;
        self.pipeline.lock().has_collections = true;
        Ok(keys::collection(&self.backend.grain, name))
    }

    /// Returns `true` if any collection of the grain has a row.
    pub(crate) async fn has_rows(&self) -> Result<bool, StorageError> {
        let has_collections = self.pipeline.lock().has_collections;
        Ok(has_collections
            && !self.read_rows(keys::collections(&self.backend.grain), Order::Ascending, 1).await?.is_empty())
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
        if let Some(Err(limit)) = self.pipeline.turn(|turn| turn.transaction.check_changes()) {
            return Err(StorageError::Invalid(limit.to_string()));
        }
        // A loop that the cache serves must not block its thread.
        consume_budget().await;
        self.complete(RowRead::new(keys, order, limit).cached(), order).await
    }

    async fn complete(&self, mut read: RowRead, order: Order) -> Result<Rows, StorageError> {
        while let Some(RowScan { keys, limit }) = self.continue_read(&mut read) {
            read.scanned(
                self.pipeline.record_failure(self.backend.storage.scan(&keys.start..&keys.end, order, limit).await)?,
            );
        }
        Ok(read.into_rows())
    }

    fn continue_read(&self, read: &mut RowRead) -> Option<RowScan> {
        let PipelineState { machine, turn, .. } = &mut *self.pipeline.lock();
        machine.continue_read(read, turn.as_deref_mut().map(|turn| &mut *turn.transaction))
    }

    /// Queries the user's tables after all finished turns have committed.
    pub(crate) async fn select(self: &Arc<Self>, sql: &Sql) -> Result<Vec<SqlRow>, StorageError> {
        self.learn_version().await?;
        self.pipeline.settled().await;
        let is_admitted = !self.pipeline.serves_from_memory();
        self.pipeline.record_failure(self.backend.query(sql, is_admitted).await)
    }

    /// Loads the version of the record, unless it is known. This must precede all reads: from then on, commits fail if
    /// another activation has written anything.
    pub(super) async fn learn_version(self: &Arc<Self>) -> Result<(), StorageError> {
        if !self.pipeline.lock().machine.knows_version() {
            self.load().await?;
        }
        Ok(())
    }
}
