//! Whether an index is complete, in a record of the kind `gristmill` that is named like the index's marker.

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

use super::IndexId;
use crate::storage::{Commit, GrainStorage, Order, Record, RowChange, StorageError, version};

const KIND: &str = "gristmill";

const COMPLETE: &[u8] = b"complete";

/// The record of an index, as it was loaded. Each change gives it a new version, and fails if another member has
/// changed it meanwhile.
pub(crate) struct Status<'a> {
    storage: &'a dyn GrainStorage,
    place: ClusterIdentity,
    record: Option<Record>,
}

impl<'a> Status<'a> {
    pub(crate) async fn load(storage: &'a dyn GrainStorage, index: &IndexId) -> Result<Self, StorageError> {
        let place = ClusterIdentity::new(KIND, index.marker().as_str());
        Ok(Self { record: storage.load(&place).await?, storage, place })
    }

    /// Notes that entries may be missing or wrong. That also ends a build.
    pub(crate) async fn outdate(storage: &'a dyn GrainStorage, index: &IndexId) -> Result<(), StorageError> {
        loop {
            match Self::load(storage, index).await?.write(Vec::new()).await {
                Err(StorageError::StaleWriter) => {}
                done => return done,
            }
        }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.record.as_ref().is_some_and(|record| record.data == COMPLETE)
    }

    /// Changes entries, and leaves the index incomplete.
    pub(crate) async fn write(&mut self, entries: Vec<(Bytes, RowChange)>) -> Result<(), StorageError> {
        self.replace(Some(b""), entries).await
    }

    pub(crate) async fn complete(mut self) -> Result<(), StorageError> {
        self.replace(Some(COMPLETE), Vec::new()).await
    }

    pub(crate) async fn remove(mut self) -> Result<(), StorageError> {
        self.replace(None, Vec::new()).await
    }

    async fn replace(&mut self, by: Option<&'static [u8]>, rows: Vec<(Bytes, RowChange)>) -> Result<(), StorageError> {
        let new = by.map(|data| Record { version: version(), schema: 1, data: data.into() });
        let old = self.record.as_ref().map(|record| record.version);
        self.storage.commit(&Commit { rows, ..Commit::replace(&self.place, old, new.clone()) }).await?;
        self.record = new;
        Ok(())
    }
}

/// The indexes that have a record.
pub(crate) async fn stored_indexes(storage: &dyn GrainStorage) -> Result<Vec<IndexId>, StorageError> {
    match storage.names(KIND, None, Order::Ascending, usize::MAX).await {
        Err(StorageError::NoList) => Ok(Vec::new()),
        names => Ok(names?.iter().filter_map(|name| IndexId::parse(name)).collect()),
    }
}
