//! Whether an index is complete, or how far its build has come, in a record of the kind `gristmill` that is named like
//! the index's marker.

use gristmill_storage::internal::version;
use gristmill_storage::{Commit, GrainStorage, NewState, Order, Record, RowChange, StateChange, StorageError};
use std::sync::atomic::Ordering;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message;

use crate::node::Node;
use crate::node::index::IndexId;
use crate::node::store::Store;

const KIND: &str = "gristmill";

const COMPLETE: &[u8] = b"complete";

/// Precedes a [`Checkpoint`]. Version 0.1.1 takes all data but [`COMPLETE`] for an outdated index.
const BUILDING: &[u8] = b"building";

/// Where a build continues after a failure, or on another member.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Checkpoint {
    /// The entries are right up to and including this grain.
    #[prost(string, optional, tag = "1")]
    pub(crate) last: Option<String>,
    /// Entries of later grains that the build may have written for a state that has changed since.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(crate) unverified: Vec<Bytes>,
}

/// The record of an index, as it was loaded. Each change gives it a new version, and fails if another member has
/// changed it meanwhile.
pub(crate) struct Status<'a> {
    storage: &'a Store,
    place: ClusterIdentity,
    record: Option<Record>,
}

impl<'a> Status<'a> {
    pub(crate) async fn load(storage: &'a Store, index: &IndexId) -> Result<Self, StorageError> {
        let place = ClusterIdentity::new(KIND, index.marker().as_str());
        Ok(Self { record: storage.load(&place).await?, storage, place })
    }

    /// Notes that entries may be missing or wrong. That also ends a build.
    pub(crate) async fn outdate(storage: &'a Store, index: &IndexId) -> Result<(), StorageError> {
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

    /// None if the build has to begin from the start.
    pub(crate) fn checkpoint(&self) -> Option<Checkpoint> {
        Checkpoint::decode(self.record.as_ref()?.data.strip_prefix(BUILDING)?).ok()
    }

    pub(crate) async fn set_checkpoint(&mut self, checkpoint: &Checkpoint) -> Result<(), StorageError> {
        self.replace(Some([BUILDING, &checkpoint.encode_to_vec()].concat().into()), Vec::new()).await
    }

    /// Changes entries, and keeps the checkpoint.
    pub(crate) async fn build(&mut self, entries: Vec<(Bytes, RowChange)>) -> Result<(), StorageError> {
        let (record, new) = (self.record.as_mut().ok_or(StorageError::StaleWriter)?, version());
        let state = StateChange { grain: self.place.clone(), old: Some(record.version), new: NewState::Version(new) };
        self.storage.commit(&Commit::new(Some(state), entries)).await?;
        record.version = new;
        Ok(())
    }

    /// Changes entries, and leaves the index outdated.
    pub(crate) async fn write(&mut self, entries: Vec<(Bytes, RowChange)>) -> Result<(), StorageError> {
        self.replace(Some(Bytes::new()), entries).await
    }

    pub(crate) async fn complete(mut self) -> Result<(), StorageError> {
        self.replace(Some(COMPLETE.into()), Vec::new()).await
    }

    pub(crate) async fn remove(mut self) -> Result<(), StorageError> {
        self.replace(None, Vec::new()).await
    }

    async fn replace(&mut self, by: Option<Bytes>, rows: Vec<(Bytes, RowChange)>) -> Result<(), StorageError> {
        let new = by.map(|data| Record { version: version(), schema: 1, data });
        let old = self.record.as_ref().map(|record| record.version);
        self.storage.commit(&Commit::new(Commit::replace(&self.place, old, new.clone()).state, rows)).await?;
        self.record = new;
        Ok(())
    }
}

/// The indexes that have a record.
pub(crate) async fn stored_indexes(storage: &Store) -> Result<Vec<IndexId>, StorageError> {
    match storage.names(KIND, None, Order::Ascending, usize::MAX).await {
        Err(StorageError::NoList) => Ok(Vec::new()),
        names => Ok(names?.iter().filter_map(|name| IndexId::parse(name)).collect()),
    }
}

/// Outdates the indexes of this member's kinds that its program lacks, as after a rollback, unless that is done.
pub(crate) async fn outdate_unknown(node: &Node, storage: &Store) -> Result<(), StorageError> {
    let is_done = || node.has_checked_indexes.load(Ordering::Acquire);
    if !is_done() {
        for index in stored_indexes(storage).await? {
            if !is_done() && node.me.kinds.contains(&*index.kind) && !node.me.kinds.contains(&index.marker()) {
                Status::outdate(storage, &index).await?;
            }
        }
        node.has_checked_indexes.store(true, Ordering::Release);
    }
    Ok(())
}
