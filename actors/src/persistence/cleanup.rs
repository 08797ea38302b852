//! How the background removal of leftover data shares the storage backend with other work.

use gristmill_storage::{Commit, StorageError};

use crate::node::store::Store;
use crate::node::{Node, Work};

/// The pause after a request, as a multiple of its duration.
pub(crate) const PAUSE_FACTOR: u32 = 3;

/// Commits as background work.
pub(crate) async fn commit(node: &Node, storage: &Store, commit: &Commit) -> Result<(), StorageError> {
    let permit = node.admission.acquire(Work::background(Work::NO_KIND, Work::UPKEEP), 0).await;
    let committed = storage.commit(commit).await;
    if let Some(permit) = permit {
        permit.finish_commit(committed.is_ok(), commit.rows.len());
    }
    committed
}
