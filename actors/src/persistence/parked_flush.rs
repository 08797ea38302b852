//! Stores the [`ParkedFlush`] of an earlier activation.
//!
//! An outage must not fail the activation that waits for this. A caller deletes a grain that cannot be activated
//! directly in the backend, and the flush of a grain without a record would then bring it back.
//!
//! A member that leaves parks its last flush as soon as that fails or an outage is known. If the flush only hangs, it
//! does so halfway through the time that is reserved for flushes. A turn that waits for its commit is not in the parked
//! flush, and its caller gets an unknown outcome. A state that has no new owner, or exceeds a frame, stays on its
//! member, which keeps trying until its grace period ends.
//!
//! The new owner stores the state and its index entries before it activates the grain, and needs no caller for that. It
//! retries without a time limit, and passes the flush on if the grain moves again. Calls, reads and deletions wait
//! meanwhile. The state counts in the new owner's `unsaved_state_age`. It is reported as lost there if another
//! activation has written the record, or if the backend rejects it for good.
//!
//! Storing the flush also excludes a commit that the earlier activation has left in flight, unless that deletes the
//! grain.

use bytes::Bytes;
use gristmill_core::transaction::NewState;
use gristmill_core::transaction::write_behind::{FlushStep, ParkedFlush};
use gristmill_messages::ClusterIdentity;
use gristmill_storage::internal::Caller;
use gristmill_storage::{Commit, Record, RowChange, StorageError};
use prost::Message as _;
use tokio::time::sleep;

use super::index_status::outdate_unknown;
use crate::call::outcome::Outcome;
use crate::node::context::ClusterContext;
use crate::node::index;
use crate::runtime::clock::wall_clock;
use crate::telemetry::losses::Loss;
use crate::telemetry::warn_throttled;

/// Returns once an encoded flush is stored, or its loss is reported. It can be cancelled and repeated.
pub(crate) async fn store_parked_flush(cluster: &ClusterContext, grain: &ClusterIdentity, encoded: Bytes) {
    match ParkedFlush::decode(encoded) {
        Ok(flush) => ArrivedFlush::new(cluster, grain, flush).store().await,
        Err(error) => cluster.original_node().telemetry.report_loss(Loss::UnsavedState, grain, &error),
    }
}

/// Counts in the metric `unsaved_state_age` for as long as it exists.
struct ArrivedFlush<'a> {
    cluster: &'a ClusterContext,
    grain: &'a ClusterIdentity,
    flush: ParkedFlush,
}

impl<'a> ArrivedFlush<'a> {
    fn new(cluster: &'a ClusterContext, grain: &'a ClusterIdentity, flush: ParkedFlush) -> Self {
        cluster.original_node().telemetry.metrics.unsaved_state_age.replace(None, flush.unsaved_since());
        Self { cluster, grain, flush }
    }

    async fn store(self) {
        use StorageError::{Failed, NotSaved, StaleWriter, Unavailable};
        let node = self.cluster.original_node();
        let mut attempts = 0_u32;
        while let Err(error) = self.attempt().await {
            // A state that the backend rejects would make its grain unavailable for ever.
            let is_transient = matches!(error, Failed(_) | NotSaved(_) | StaleWriter | Unavailable(_));
            if !is_transient {
                self.give_up(&error);
                return;
            }
            if attempts == 0 {
                warn_throttled!(node, identity = %self.grain, %error, "a grain waits until its moved state is stored");
                node.telemetry.failure(self.grain, "", Outcome::Failed, &error);
            }
            attempts = attempts.saturating_add(1);
            sleep(self.flush.backoff(attempts)).await;
        }
    }

    async fn attempt(&self) -> Result<(), StorageError> {
        let storage = self.cluster.storage().ok_or(StorageError::NoStorage)?.on_behalf_of(Caller::default());
        outdate_unknown(self.cluster.original_node(), &storage).await?;
        let old = storage.load(self.grain).await?;
        match self.flush.step(self.grain, old.as_ref().map(|record| record.version), wall_clock()) {
            FlushStep::Commit(change, mut rows) => {
                if let NewState::Record(new) = &change.new {
                    rows.extend(self.index_changes(old.as_ref(), new));
                }
                // Without the lease, a newer activation may have loaded the state.
                self.cluster.lease().held().await;
                storage.commit(&Commit::new(Some(change), rows)).await?;
            }
            FlushStep::Finish => {}
            FlushStep::GiveUp => self.give_up(&StorageError::StaleWriter),
        }
        Ok(())
    }

    fn index_changes(&self, old: Option<&Record>, new: &Record) -> Vec<(Bytes, RowChange)> {
        let node = self.cluster.original_node();
        let name = &self.grain.identity;
        let indexes = || node.config.indexes.iter().filter(|index| index.id.kind == self.grain.kind);
        let mut before = index::entries(&node.telemetry, indexes(), name, old);
        before.extend(index::entries_of_versions(&node.telemetry, indexes(), name, old));
        let after = index::entries(&node.telemetry, indexes(), name, Some(new));
        before.union(&after).map(|entry| (entry.clone(), index::change(name, after.contains(entry)))).collect()
    }

    fn give_up(&self, error: &StorageError) {
        if self.flush.unsaved_since().is_some() {
            self.cluster.original_node().telemetry.report_loss(Loss::UnsavedState, self.grain, error);
        }
    }
}

impl Drop for ArrivedFlush<'_> {
    fn drop(&mut self) {
        self.cluster.original_node().telemetry.metrics.unsaved_state_age.replace(self.flush.unsaved_since(), None);
    }
}
