//! Makes a node use the new hosts of a [local kind](crate::Kind::local) that it does not host.
//!
//! Such a node calls the owner of each name. A cached activation is normally replaced when it ends, but a local grain
//! stays active when its owner changes. So the node replaces it after a topology change, behind a
//! [`flush`](super::flush). It cannot tell which kinds are local. Any other grain has moved, and needs a lookup anyway.
//!
//! The change follows one request timeout after the new topology, and reaches an activation with its own state. Later
//! messages wait for at most half of that timeout until the previous activation has handled the earlier ones. While the
//! node reads a stream of the grain, its calls and its new streams stay with the previous activation.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use crate::node::{Node, RemoteEntry};

/// How often a grain with an open stream is checked again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The number of entries that are checked without yielding.
const CHECK_BATCH: usize = 256;

pub(crate) async fn redirect_to_owners(node: Arc<Node>) {
    let mut view = node.view.changes();
    let mut entries = Vec::new();
    loop {
        let has_changed = if entries.is_empty() {
            view.changed().await.is_ok()
        } else {
            timeout(RETRY_INTERVAL, view.changed()).await.is_ok()
        };
        if has_changed {
            // Until then, a lookup at the previous owner may still add an entry.
            sleep(node.config.request_timeout).await;
            entries = node.pids.remote_entries(|grain| !node.me.kinds.contains(grain.kind.as_str()));
        }
        entries = redirect(&node, entries).await;
    }
}

/// Returns the entries that have to wait. A stream is pulled through the cache, and shows the changes of only its own
/// activation, so the calls stay with it.
async fn redirect(node: &Node, entries: Vec<RemoteEntry>) -> Vec<RemoteEntry> {
    let mut waiting = Vec::new();
    for (index, entry) in entries.into_iter().enumerate() {
        if index.is_multiple_of(CHECK_BATCH) {
            yield_now().await;
        }
        if node.view.load().owner(&entry.grain).is_none_or(|owner| owner.id == entry.member) {
            continue;
        }
        if !node.streams.by_grain.run_unless_counted(&entry.grain.stable_hash(), || node.pids.retire(&entry)) {
            waiting.push(entry);
        }
    }
    waiting
}
