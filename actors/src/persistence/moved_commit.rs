//! Finds the outcome of a commit that an earlier activation has [left in doubt](recovery::moved).

use gristmill_core::transaction::keys;
use gristmill_core::transaction::recovery::moved::{Evidence, Observation, Unresolvable};
use gristmill_core::transaction::recovery::{self, Resolution};
use gristmill_messages::ClusterIdentity;
use gristmill_storage::internal::Caller;
use gristmill_storage::{Commit, Sql, StorageError};
use tokio::time::sleep;

use crate::call::outcome::Outcome;
use crate::node::context::ClusterContext;
use crate::runtime::clock::wall_clock;
use crate::telemetry::warn_throttled;

/// Retries until the storage backend answers. It can be cancelled and repeated.
pub(crate) async fn resolve_moved_commit(
    cluster: &ClusterContext,
    grain: &ClusterIdentity,
    evidence: &Evidence,
) -> Result<Resolution, Unresolvable> {
    let node = cluster.original_node();
    let mut attempts = 0_u32;
    loop {
        match send_fence(cluster, grain, evidence).await {
            Ok(observation) => {
                if let Some(resolution) = evidence.resolve(observation, wall_clock())? {
                    return Ok(resolution);
                }
            }
            Err(error) if attempts == 0 => {
                warn_throttled!(node, identity = %grain, %error, "a moved grain waits for the outcome of a commit");
                node.telemetry.failure(grain, "", Outcome::Failed, &error);
            }
            Err(_) => {}
        }
        attempts = attempts.saturating_add(1);
        sleep(recovery::backoff(attempts, grain.stable_hash())).await;
    }
}

async fn send_fence(
    cluster: &ClusterContext,
    grain: &ClusterIdentity,
    evidence: &Evidence,
) -> Result<Observation, StorageError> {
    let storage = cluster.storage().ok_or(StorageError::NoStorage)?.on_behalf_of(Caller::default());
    let fence = evidence.fence::<Sql>(grain);
    // Without the lease, a newer activation may have loaded the version.
    cluster.lease().held().await;
    if storage.commit(&Commit::new(fence.state, fence.rows)).await.is_ok() {
        return Ok(Observation::Fenced);
    }
    Ok(match evidence {
        Evidence::Receipt { key, .. } => {
            let mut rows = storage.first_rows(keys::only(key.clone()), 1).await?;
            Observation::Receipt(rows.pop().map(|(_, row)| row))
        }
        Evidence::Version { .. } => Observation::Version(storage.load(grain).await?.map(|record| record.version)),
    })
}
