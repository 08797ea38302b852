//! The status of an index: complete, outdated, or partly built. It is stored in a record of the kind `gristmill`, named
//! after the index's marker.

use std::ops::Range;

use bytes::Bytes;
use gristmill_core::transaction::keys;
use gristmill_messages::ClusterIdentity;
use gristmill_storage::internal::version;
use gristmill_storage::{Commit, GrainStorage, NewState, Order, Record, RowChange, StateChange, StorageError};
use prost::Message;

use crate::node::Node;
use crate::node::index::{IndexId, grain_of};
use crate::node::store::Store;

pub(crate) const KIND: &str = "gristmill";

/// The number of entries that one read returns.
const SCAN_BATCH: usize = 1_000;

/// The number of entries that one commit removes.
const CLEAR_BATCH: usize = 500;

const COMPLETE: &[u8] = b"complete";

/// Precedes a [`Checkpoint`]. Version 0.1.1 treats any data other than [`COMPLETE`] as an outdated index.
const BUILDING: &[u8] = b"building";

/// The point from which a build resumes after a failure, or on another member.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Checkpoint {
    /// The entries are correct up to and including this grain.
    #[prost(string, optional, tag = "1")]
    pub(crate) last: Option<String>,
    /// Entries of later grains that the build may have written for a state that has changed since.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(crate) unverified: Vec<Bytes>,
}

/// The loaded status record of an index. Each change gives it a new version, and fails if another member has changed it
/// in the meantime.
pub(crate) struct IndexRecord<'a> {
    storage: &'a Store,
    identity: ClusterIdentity,
    record: Option<Record>,
}

impl<'a> IndexRecord<'a> {
    pub(crate) async fn load(storage: &'a Store, index: &IndexId) -> Result<Self, StorageError> {
        let identity = ClusterIdentity::new(KIND, index.marker().as_str());
        let record = storage.load(&identity).await?;
        Ok(Self { storage, identity, record })
    }

    /// Marks the index as outdated: entries may be missing or wrong. This also aborts a build.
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

    /// Returns `None` if the build must start from the beginning.
    pub(crate) fn checkpoint(&self) -> Option<Checkpoint> {
        Checkpoint::decode(self.record.as_ref()?.data.strip_prefix(BUILDING)?).ok()
    }

    pub(crate) async fn set_checkpoint(&mut self, checkpoint: &Checkpoint) -> Result<(), StorageError> {
        self.replace(Some([BUILDING, &checkpoint.encode_to_vec()].concat().into()), Vec::new()).await
    }

    /// Changes entries, and keeps the checkpoint.
    pub(crate) async fn build(&mut self, entries: Vec<(Bytes, RowChange)>) -> Result<(), StorageError> {
        let record = self.record.as_mut().ok_or(StorageError::StaleWriter)?;
        let new = version();
        let state =
            StateChange { grain: self.identity.clone(), old: Some(record.version), new: NewState::Version(new) };
        self.storage.commit(&Commit::new(Some(state), entries)).await?;
        record.version = new;
        Ok(())
    }

    /// Changes entries, and leaves the index outdated.
    pub(crate) async fn write(&mut self, entries: Vec<(Bytes, RowChange)>) -> Result<(), StorageError> {
        self.replace(Some(Bytes::new()), entries).await
    }

    /// Removes all entries, and leaves the index outdated.
    pub(crate) async fn clear_entries(&mut self, index: &IndexId) -> Result<(), StorageError> {
        // Fences off another member's build first.
        self.write(Vec::new()).await?;
        let Range { mut start, end } = index.keys();
        loop {
            let entries = self.storage.first_rows(start..end.clone(), CLEAR_BATCH).await?;
            let Some((last, _)) = entries.last() else { return Ok(()) };
            let is_last = entries.len() < CLEAR_BATCH;
            start = last.clone();
            self.write(entries.into_iter().map(|(entry, _)| (entry, RowChange::Clear)).collect()).await?;
            if is_last {
                return Ok(());
            }
        }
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
        let state = StateChange {
            grain: self.identity.clone(),
            old,
            new: new.clone().map_or(NewState::Nothing, NewState::Record),
        };
        self.storage.commit(&Commit::new(Some(state), rows)).await?;
        self.record = new;
        Ok(())
    }
}

/// Returns the name of the index whose status is in this record, unless it is complete.
///
/// # Errors
/// The record cannot be loaded.
pub async fn incomplete_index(
    storage: &dyn GrainStorage,
    record: &ClusterIdentity,
) -> Result<Option<String>, StorageError> {
    let Some(index) = IndexId::parse(&record.identity) else { return Ok(None) };
    let status = storage.load(record).await?;
    Ok(status.filter(|status| status.data != COMPLETE).map(|_| index.to_string()))
}

/// Lists the indexes that have a status record.
pub(crate) async fn stored_indexes(storage: &Store) -> Result<Vec<IndexId>, StorageError> {
    match storage.names(KIND, None, Order::Ascending, usize::MAX).await {
        Err(StorageError::NoList) => Ok(Vec::new()),
        names => Ok(names?.iter().filter_map(|name| IndexId::parse(name)).collect()),
    }
}

/// Finds the entries of a grain without the index functions, by reading all entries of the indexes of its kind.
pub(crate) async fn scan_entries(storage: &Store, grain: &ClusterIdentity) -> Result<Vec<Bytes>, StorageError> {
    let mut entries = Vec::new();
    for index in stored_indexes(storage).await? {
        if index.kind != grain.kind {
            continue;
        }
        let all = index.keys();
        let mut next = Some(all.start);
        while let Some(start) = next {
            let mut rows = storage.first_rows(start..all.end.clone(), SCAN_BATCH).await?;
            next = rows.get(SCAN_BATCH - 1).map(|(last, _)| keys::after(last));
            rows.retain(|(key, value)| grain_of(key, value).is_some_and(|name| name == grain.identity));
            entries.extend(rows.into_iter().map(|(key, _)| key));
        }
    }
    Ok(entries)
}

/// Marks as outdated the indexes of this member's kinds that its program does not declare, for example after a
/// rollback. Does nothing once it has succeeded after the warm-up.
pub(crate) async fn outdate_unknown(node: &Node, storage: &Store) -> Result<(), StorageError> {
    let is_done = || node.checks.has_checked_indexes();
    if is_done() {
        return Ok(());
    }

    // While this member withholds a kind, the others would build its indexes again.
    let announced = node.announced_kinds();
    for index in stored_indexes(storage).await? {
        let is_unknown = announced.contains(&*index.kind) && !node.me.kinds.contains(&index.marker());
        if is_unknown && !is_done() {
            IndexRecord::outdate(storage, &index).await?;
        }
    }
    if announced.len() >= node.me.kinds.len() {
        node.checks.confirm_indexes();
    }
    Ok(())
}
