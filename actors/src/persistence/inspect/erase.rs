//! Carries out one batch of an erasure.

use std::time::Duration;

use futures_util::future::join_all;
use gristmill_core::transaction::inspection::Command;
use gristmill_messages::ClusterIdentity;
use gristmill_storage::StorageError;

use super::error::InspectError;
use crate::call::schema::inspection::{BatchResult, ErasureBatch, FailedDeletion};
use crate::node::Work;
use crate::node::context::ClusterContext;
use crate::node::store::Store;
use crate::persistence::change::change;
use crate::persistence::delete::DeletionClass;
use crate::persistence::index_status::{IndexRecord, stored_indexes};

impl ErasureBatch {
    /// `timeout` is that of one deletion.
    pub(super) async fn execute(
        self,
        cluster: &ClusterContext,
        storage: &Store,
        timeout: Duration,
    ) -> Result<BatchResult, StorageError> {
        let cancelled = join_all(self.cancellations.iter().map(|command| cancel(cluster, command))).await;
        let cancelled_calls = cancelled.into_iter().sum::<Result<_, _>>()?;

        self.remove_unhosted_indexes(cluster, storage).await?;
        let failures = join_all(self.grains.into_iter().map(|grain| delete(cluster, grain, timeout))).await;
        Ok(BatchResult { cancelled_calls, failures: failures.into_iter().filter_map(Result::err).collect() })
    }

    /// Without a host, each deletion would read all entries. If the kind is deployed again, its indexes are rebuilt.
    async fn remove_unhosted_indexes(&self, cluster: &ClusterContext, storage: &Store) -> Result<(), StorageError> {
        let is_unhosted = |kind: &str| cluster.current_node().view.is_kind_removed(kind);
        if !self.grains.iter().any(|grain| is_unhosted(&grain.kind)) {
            return Ok(());
        }
        for index in stored_indexes(storage).await? {
            if !self.grains.iter().any(|grain| grain.kind == index.kind) {
                continue;
            }
            // A host that joins after this load changes the version, or finds the index outdated.
            let mut status = IndexRecord::load(storage, &index).await?;
            if is_unhosted(&index.kind) && !index.is_known(&cluster.topology()) {
                status.clear_entries(&index).await?;
                status.remove().await?;
            }
        }
        Ok(())
    }
}

async fn cancel(cluster: &ClusterContext, command: &Command) -> Result<u64, StorageError> {
    let _permit = cluster.current_node().admission.acquire(Work::background(Work::NO_KIND, Work::ERASURE), 0).await;
    let mut count = 0;
    change(cluster, command, &mut count).await?;
    Ok(count)
}

async fn delete(cluster: &ClusterContext, grain: ClusterIdentity, timeout: Duration) -> Result<(), FailedDeletion> {
    let deleted = cluster.grain(&grain).own().deadline(timeout).delete_as(DeletionClass::Background).await;
    deleted.map_err(|error| FailedDeletion { grain, error: InspectError::from(error).to_string() })
}
