//! Builds an index from the stored states, while their grains go on and without activating any.
//!
//! An index can be trusted only while all members that host its kind write its entries. So:
//!
//! | in the topology | what happens |
//! | --- | --- |
//! | some of them have the index | it is outdated: by these, and by the others before they load a state |
//! | all have it | one of them builds it, unless it is complete |
//! | none has it | one of them removes its entries |
//!
//! Each commit of a build names the version of the index's [`Status`]. So a build that was outdated or taken over
//! writes nothing any more. The next one continues at the last checkpoint, unless the index was outdated.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use gristmill_storage::internal::has_state;
use gristmill_storage::{GrainStorage, Order, RowChange, StorageError};
use tokio::time::timeout;

use crate::node::index::{AnyIndex, IndexId};
use crate::node::store::Store;
use crate::node::{Node, index};
use crate::persistence::index_status::{Checkpoint, Status, outdate_unknown, stored_indexes};

/// Grains or entries in one commit.
const TOGETHER: usize = 500;

/// How often a member looks while the topology stays the same.
const EVERY: Duration = Duration::from_secs(30);

/// The pause after a failure.
const AGAIN: Duration = Duration::from_secs(1);

/// Looks after the indexes of this member's kinds, as long as the node runs.
pub(crate) async fn keep_indexes(node: Arc<Node>, storage: Store) {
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

    fn is_in_charge(&self, index: &IndexId) -> bool {
        self.node.owner(&(&*index.kind, &*index.name).into()).is_some_and(|owner| owner.id == self.node.me.id)
    }

    /// Outdates the indexes that another member lacks. One of an older version of this crate does not do so itself.
    async fn outdate(&self) {
        let (mut changes, mut outdated) = (self.node.view_applied.subscribe(), BTreeSet::new());
        loop {
            let own = self.node.config.indexes.iter().map(|index| &index.id);
            outdated.extend(own.filter(|index| !self.is_everywhere(index)));
            while let Some(index) = outdated.first()
                && Status::outdate(&self.storage, index).await.is_ok()
            {
                outdated.pop_first();
            }
            drop(timeout(if outdated.is_empty() { EVERY } else { AGAIN }, changes.changed()).await);
        }
    }

    async fn update(&self) {
        let (mut changes, mut failed) = (self.node.view_applied.subscribe(), false);
        loop {
            let updated = self.update_once().await;
            match &updated {
                Err(error)
                    if !failed && *error != StorageError::StaleWriter && !self.node.config.indexes.is_empty() =>
                {
                    tracing::warn!(%error, "an index was not built, and is tried again");
                }
                _ => {}
            }
            failed = updated.is_err();
            drop(timeout(if failed { AGAIN } else { EVERY }, changes.changed()).await);
        }
    }

    async fn update_once(&self) -> Result<(), StorageError> {
        outdate_unknown(&self.node, &self.storage).await?;
        let mut built = Ok(());
        for index in &self.node.config.indexes {
            if self.is_in_charge(&index.id) && self.is_everywhere(&index.id) {
                match self.build(index).await {
                    // A quick retry would only read all states again.
                    Err(error @ StorageError::Invalid(_)) => tracing::warn!(%error, "an index cannot be built"),
                    result => built = built.and(result),
                }
            }
        }
        for index in stored_indexes(&self.storage).await? {
            let mut status = Status::load(&self.storage, &index).await?;
            if self.is_in_charge(&index) && !index.is_known(self.node.view.load().topology()) {
                self.empty(&index, &mut status).await?;
                status.remove().await?;
                tracing::info!(%index, "an index that no member has was removed");
            }
        }
        built
    }

    async fn build(&self, index: &AnyIndex) -> Result<(), StorageError> {
        let mut status = Status::load(&self.storage, &index.id).await?;
        if status.is_complete() {
            return Ok(());
        }
        let Checkpoint { mut last, unverified } = match status.checkpoint() {
            Some(checkpoint) => checkpoint,
            None => {
                self.check_state_type(index).await?;
                self.empty(&index.id, &mut status).await?;
                Checkpoint::default()
            }
        };
        tracing::info!(index = %index.id, after = last, "an index is being built");
        // Their page is added again.
        for entries in unverified.chunks(TOGETHER) {
            status.build(entries.iter().map(|entry| (entry.clone(), RowChange::Clear)).collect()).await?;
        }
        while self.is_everywhere(&index.id) {
            let mut names = self.storage.names(&index.id.kind, last.as_deref(), Order::Ascending, TOGETHER).await?;
            if names.is_empty() {
                status.complete().await?;
                tracing::info!(index = %index.id, "an index is complete");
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
        let (mut last, mut has_states) = (None, false);
        loop {
            let mut names = self.storage.names(&id.kind, last.as_deref(), Order::Ascending, TOGETHER).await?;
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
            return Err(StorageError::Invalid(format!("the index {id} reads a {state}, but no stored state is one")));
        }
        Ok(())
    }

    /// Removes all entries: members without the index may have changed their states.
    async fn empty(&self, index: &IndexId, status: &mut Status<'_>) -> Result<(), StorageError> {
        // Ends another member's build first.
        status.write(Vec::new()).await?;
        let Range { mut start, end } = index.keys();
        loop {
            let entries = self.storage.first_rows(start..end.clone(), TOGETHER).await?;
            let Some((last, _)) = entries.last() else { return Ok(()) };
            let is_last = entries.len() < TOGETHER;
            start = last.clone();
            status.write(entries.into_iter().map(|(entry, _)| (entry, RowChange::Clear)).collect()).await?;
            if is_last {
                return Ok(());
            }
        }
    }

    /// Adds the entries of these grains, which follow `last`, and locks none of them.
    ///
    /// A grain may change between reading and writing. So each entry that was added or removed is compared with the
    /// state afterwards, and corrected. Once they agree it stays right, since the grain writes each later change.
    async fn add(
        &self,
        index: &AnyIndex,
        last: Option<String>,
        names: &[String],
        status: &mut Status<'_>,
    ) -> Result<(), StorageError> {
        let read = || async {
            let records = self.storage.load_many(&index.id.kind, names).await?;
            let mut entries = BTreeSet::new();
            for (name, record) in names.iter().zip(records) {
                entries.extend(index::entries([index], name, record.as_ref()).into_iter().map(|entry| (entry, name)));
            }
            Ok::<_, StorageError>(entries)
        };
        let (mut written, mut exist) = (read().await?, true);
        status
            .set_checkpoint(&Checkpoint { last, unverified: written.iter().map(|(entry, _)| entry.clone()).collect() })
            .await?;
        while !written.is_empty() {
            let rows: Vec<_> =
                written.iter().map(|(entry, name)| (entry.clone(), index::change(name, exist))).collect();
            for rows in rows.chunks(TOGETHER) {
                status.build(rows.into()).await?;
            }
            let right = read().await?;
            written.retain(|entry| right.contains(entry) != exist);
            exist = !exist;
        }
        Ok(())
    }
}
