//! Keeps the storage backend's configuration, and the warnings about it, up to date. A failover or a reload can change
//! it.

use std::sync::Arc;
use std::time::Duration;

use gristmill_messages::logging;
use gristmill_storage::StorageError;
use tokio::time::{sleep, timeout};

use crate::node::Node;
use crate::node::store::Store;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The longest time that startup waits for an unresponsive backend.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// Logs new warnings, and records the fingerprint. If the backend does not respond, the previous ones are kept.
///
/// # Errors
/// Returns the reason that the backend cannot work, which is also recorded as a warning.
pub(crate) async fn check(node: &Node, storage: &Store) -> Result<(), String> {
    let (warnings, works) = match timeout(CHECK_TIMEOUT, storage.check_configuration()).await {
        Ok(Ok(warnings)) => (Arc::new(warnings), Ok(())),
        Ok(Err(StorageError::Invalid(problem))) => (Arc::new(vec![problem.clone()]), Err(problem)),
        failed => {
            logging::debug!(?failed, "failed to check the configuration of the storage backend");
            return Ok(());
        }
    };
    let before = node.checks.replace_storage_warnings(Arc::clone(&warnings));
    for warning in warnings.iter().filter(|warning| !before.contains(warning)) {
        logging::warn!("{warning}");
    }
    if node.config.witness
        && node.config.hosting.keeps_memory
        && let Some(fingerprint) = storage.fingerprint(CHECK_TIMEOUT).await
    {
        node.witness.set_fingerprint(fingerprint);
    }
    works
}

/// Tells the backend the number of members. It also does so periodically, since a busy backend adapts in steps.
pub(super) async fn report_cluster_size(node: Arc<Node>, storage: Store) {
    let mut changes = node.view.changes();
    loop {
        storage.set_cluster_size(node.view.load().topology().members().len());
        drop(timeout(CHECK_INTERVAL, changes.changed()).await);
    }
}

pub(super) async fn keep_checking(node: Arc<Node>, storage: Store) {
    loop {
        sleep(CHECK_INTERVAL).await;
        // A running member continues, since the problem may be fixed.
        drop(check(&node, &storage).await);
    }
}
