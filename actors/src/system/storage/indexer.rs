//! Builds an index from the stored states, without pausing or activating any grain.
//!
//! An index is reliable only while all members that host its kind maintain it:
//!
//! | hosts that have the index | action |
//! | --- | --- |
//! | some | They mark it as outdated, and so do the others before they load a state. |
//! | all | One of them builds it, unless it is complete. |
//! | none | One host removes its entries. |
//!
//! Each commit of a build is conditional on the version of the index's [`IndexRecord`], so a build that was outdated or
//! taken over cannot write any more. The next build resumes at the last checkpoint, unless the index was outdated.
//!
//! Two programs can save states without marking the index as outdated: one on the other side of a partition with
//! `Downing::Off`, and one of a version without indexes that never shares a cluster with this one. Only a new name
//! repairs the index then.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use gristmill_messages::logging;
use gristmill_storage::internal::has_state;
use gristmill_storage::{Order, RowChange, StorageError};
use tokio::time::timeout;

use crate::node::index::{AnyIndex, IndexId};
use crate::node::store::Store;
use crate::node::{Node, index};
use crate::persistence::index_status::{Checkpoint, IndexRecord, outdate_unknown, stored_indexes};

/// The number of grains in one commit.
const BUILD_BATCH: usize = 500;

/// How often a member checks its indexes while the topology is unchanged.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The backoff after a failure.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// Maintains the indexes of this member's kinds, for as long as the node runs.
pub(crate) async fn maintain_indexes(node: Arc<Node>, storage: Store) {
    let indexer = Indexer { node, storage };
    tokio::join!(indexer.outdate(), indexer.update());
}

struct Indexer {
    node: Arc<Node>,
    storage: Store,
}

impl Indexer {
    fn is_everywhere(&self, index: &IndexId) -> bool {
        index.missing_on(self.node.view.load().topology()).is_none()
    }

    fn is_responsible(&self, index: &IndexId) -> bool {
        self.node.owner(&(&*index.kind, &*index.name).into()).is_some_and(|owner| owner.id == self.node.me.id)
    }

    /// Marks the indexes that another member lacks as outdated. Members of older versions do not do this themselves.
    async fn outdate(&self) {
        let mut changes = self.node.view.changes();
        let mut outdated = BTreeSet::new();
        loop {
            let own = self.node.config.indexes.iter().map(|index| &index.id);
            outdated.extend(own.filter(|index| !self.is_everywhere(index)));
            while let Some(index) = outdated.first()
                && IndexRecord::outdate(&self.storage, index).await.is_ok()
            {
                outdated.pop_first();
            }
            let delay = if outdated.is_empty() { CHECK_INTERVAL } else { RETRY_BACKOFF };
            let _ = timeout(delay, changes.changed()).await;
        }
    }

    async fn update(&self) {
        let mut changes = self.node.view.changes();
        let mut failed = false;
        loop {
            let updated = self.update_once().await;
            if let Err(error) = &updated
                && !failed
                && *error != StorageError::StaleWriter
                && !self.node.config.indexes.is_empty()
            {
                logging::warn!(%error, "failed to build an index; retrying");
            }

            failed = updated.is_err();
            let delay = if failed { RETRY_BACKOFF } else { CHECK_INTERVAL };
            let _ = timeout(delay, changes.changed()).await;
        }
    }

    async fn update_once(&self) -> Result<(), StorageError> {
        outdate_unknown(&self.node, &self.storage).await?;
        let mut built = Ok(());
        for index in &self.node.config.indexes {
            if self.is_responsible(&index.id) && self.is_everywhere(&index.id) {
                match self.build(index).await {
                    // A quick retry would only read all states again.
                    Err(error @ StorageError::Invalid(_)) => logging::warn!(%error, "an index cannot be built"),
                    result => built = built.and(result),
                }
            }
        }
        self.remove_unused().await?;
        built
    }

    async fn remove_unused(&self) -> Result<(), StorageError> {
        let is_unused =
            |index: &IndexId| self.is_responsible(index) && !index.is_known(self.node.view.load().topology());
        for index in stored_indexes(&self.storage).await?.into_iter().filter(is_unused) {
            let mut status = IndexRecord::load(&self.storage, &index).await?;
            // A member that has joined in the meantime may have built it.
            if is_unused(&index) {
                status.clear_entries(&index).await?;
                status.remove().await?;
                logging::info!(%index, "removed an index that no member uses");
            }
        }
        Ok(())
    }

    async fn build(&self, index: &AnyIndex) -> Result<(), StorageError> {
        let mut status = IndexRecord::load(&self.storage, &index.id).await?;
        if status.is_complete() {
            return Ok(());
        }
        let Checkpoint { mut last, unverified } = match status.checkpoint() {
            Some(checkpoint) => checkpoint,
            None => {
                self.check_state_type(index).await?;
                status.clear_entries(&index.id).await?;
                Checkpoint::default()
            }
        };
        logging::info!(index = %index.id, after = last, "an index is being built");
        // The page that they belong to is added again below.
        for entries in unverified.chunks(BUILD_BATCH) {
            status.build(entries.iter().map(|entry| (entry.clone(), RowChange::Clear)).collect()).await?;
        }
        while self.is_everywhere(&index.id) {
            let mut names = self.storage.names(&index.id.kind, last.as_deref(), Order::Ascending, BUILD_BATCH).await?;
            if names.is_empty() {
                status.complete().await?;
                logging::info!(index = %index.id, "an index is complete");
                break;
            }
            self.add(index, last, &names, &mut status).await?;
            last = names.pop();
        }
        Ok(())
    }

    /// Fails if the kind has states and the index decodes none of them, which means that it names the wrong type.
    /// Otherwise the build skips the states that do not decode.
    async fn check_state_type(&self, index: &AnyIndex) -> Result<(), StorageError> {
        let AnyIndex { id, state, .. } = index;
        let mut last = None;
        let mut has_states = false;
        loop {
            let mut names = self.storage.names(&id.kind, last.as_deref(), Order::Ascending, BUILD_BATCH).await?;
            if names.is_empty() {
                break;
            }
            let records = self.storage.load_many(&id.kind, &names).await?;
            for record in records.iter().flatten().filter(|record| has_state(record)) {
                if index.can_read(record) {
                    return Ok(());
                }
                has_states = true;
            }
            last = names.pop();
        }
        if has_states {
            return Err(StorageError::Invalid(format!("the index {id} reads a {state}, but no state decodes as one")));
        }
        Ok(())
    }

    /// Adds the entries of these grains, which follow `last`, without locking the grains.
    ///
    /// A grain may change between the read and the write, so each entry that was added or removed is then compared with
    /// the state and corrected. Once the two agree the entry stays correct, since the grain writes every later change.
    async fn add(
        &self,
        index: &AnyIndex,
        last: Option<String>,
        names: &[String],
        status: &mut IndexRecord<'_>,
    ) -> Result<(), StorageError> {
        let read = || async {
            let records = self.storage.load_many(&index.id.kind, names).await?;
            let mut entries = BTreeSet::new();
            for (name, record) in names.iter().zip(records) {
                let own = index::entries(&self.node.telemetry, [index], name, record.as_ref());
                entries.extend(own.into_iter().map(|entry| (entry, name)));
            }
            Ok::<_, StorageError>(entries)
        };

        let mut written = read().await?;
        let unverified = written.iter().map(|(entry, _)| entry.clone()).collect();
        status.set_checkpoint(&Checkpoint { last, unverified }).await?;

        let mut exist = true;
        while !written.is_empty() {
            let rows: Vec<_> =
                written.iter().map(|(entry, name)| (entry.clone(), index::change(name, exist))).collect();
            for rows in rows.chunks(BUILD_BATCH) {
                status.build(rows.into()).await?;
            }
            let right = read().await?;
            written.retain(|entry| right.contains(entry) != exist);
            exist = !exist;
        }
        Ok(())
    }
}
