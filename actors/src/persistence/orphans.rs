//! Removes the [orphans](PossibleOrphans) of version 0.1.1 from the schedule, and tracks whether any may be left.
//!
//! Members pass that knowledge on in the record of the storage ownership. Older versions drop it there, and a copy of
//! the backend lacks that record. The pass is therefore repeated after a rollback or a copy.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::ownership::{self, Owners};
use gristmill_core::transaction::PossibleOrphans;
use gristmill_core::transaction::keys::{self, Table};
use gristmill_messages::logging;
use gristmill_storage::{Commit, StorageError};
use prost::Message as _;
use tokio::time::{Instant, sleep};

use super::cleanup;
use crate::call::reserved::{STORED_TOPIC_KIND, SWEEPER_KIND};
use crate::node::Node;
use crate::node::store::Store;

const PAGE: usize = 500;

const RETRY_BACKOFF: Duration = Duration::from_secs(5);

/// Makes a pass whenever one is needed and no member can add orphans, for as long as the node runs.
pub(crate) async fn remove_orphans(node: Arc<Node>, storage: Store) {
    let mut changes = node.view.changes();
    let mut cursor = Table::Due.all().start;
    loop {
        if has_no_orphans(&node) || has_old_member(&node) {
            cursor = Table::Due.all().start;
            if changes.changed().await.is_err() {
                return;
            }
            continue;
        }
        let began = Instant::now();
        match clean_page(&node, &storage, cursor.clone()).await {
            Ok(Some(next)) => {
                cursor = next;
                sleep((began.elapsed() * cleanup::PAUSE_FACTOR).min(RETRY_BACKOFF)).await;
            }
            Ok(None) => node.checks.set_has_no_orphans(true),
            Err(StorageError::NoTurns) => return,
            Err(error) => {
                // The sweeper warns of a backend that fails.
                logging::debug!(%error, "failed to check the schedule for rows of version 0.1.1; retrying");
                sleep(RETRY_BACKOFF).await;
            }
        }
    }
}

/// Whether this member knows that the schedule has no orphans. It forgets that once it sees a member that adds them.
pub(crate) fn has_no_orphans(node: &Node) -> bool {
    if has_old_member(node) {
        node.checks.set_has_no_orphans(false);
    }
    node.checks.has_no_orphans()
}

/// Whether the members have recorded that the schedule has no orphans. A client does not poll their record.
pub(super) async fn is_recorded_as_clean(node: &Node, storage: &Store) -> Result<bool, StorageError> {
    let owners = storage.load(&ownership::record()).await?.and_then(|record| Owners::decode(record.data).ok());
    Ok(owners.is_some_and(|owners| owners.has_no_orphans) && !has_old_member(node))
}

/// Version 0.1.1 has durable calls, but no stored topics.
fn has_old_member(node: &Node) -> bool {
    let view = node.view.load();
    let mut members = view.topology().members().iter().chain(view.topology().leaving());
    members.any(|member| !member.kinds.contains(STORED_TOPIC_KIND) && member.kinds.contains(SWEEPER_KIND))
}

/// Returns the start of the next page, unless this was the last.
async fn clean_page(node: &Node, storage: &Store, start: Bytes) -> Result<Option<Bytes>, StorageError> {
    let page = storage.first_rows(start..Table::Due.all().end, PAGE).await?;
    let next = page.get(PAGE - 1).map(|(last, _)| keys::after(last));
    let orphans = PossibleOrphans::among(page);
    let calls = storage.first_rows_of_each(orphans.calls(), 1).await?;
    let removals = orphans.removals(calls);
    if !removals.is_empty() {
        cleanup::commit(node, storage, &Commit::new(None, removals)).await?;
    }
    Ok(next)
}
