//! Keeps the warnings about the configuration of the storage up to date. A failover or a reload can change it.

use std::sync::Arc;
use std::time::Duration;

use gristmill_storage::{GrainStorage, StorageError};
use tokio::time::{sleep, timeout};

use crate::node::Node;
use crate::node::store::Store;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The start does not wait longer for a storage that does not answer.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// Logs the warnings that are new. If the storage does not answer, the last ones stay.
///
/// # Errors
/// Why the storage cannot work. This is a warning, too.
pub(super) async fn check(node: &Node, storage: &Store) -> Result<(), String> {
    let (warnings, works) = match timeout(CHECK_TIMEOUT, storage.check_configuration()).await {
        Ok(Ok(warnings)) => (Arc::new(warnings), Ok(())),
        Ok(Err(StorageError::Invalid(problem))) => (Arc::new(vec![problem.clone()]), Err(problem)),
        failed => {
            tracing::debug!(?failed, "the configuration of the storage was not checked");
            return Ok(());
        }
    };
    let before = node.storage_warnings.swap(Arc::clone(&warnings));
    for warning in warnings.iter().filter(|warning| !before.contains(warning)) {
        tracing::warn!("{warning}");
    }
    works
}

pub(super) async fn keep_checking(node: Arc<Node>, storage: Store) {
    loop {
        sleep(CHECK_INTERVAL).await;
        // A member that runs continues, since the problem may be repaired.
        drop(check(&node, &storage).await);
    }
}
