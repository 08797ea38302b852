//! Finds the kinds that have stored grains but no host, as after a type was renamed.
//!
//! [`UnhostedKinds`] decides when one is reported. The report ends as soon as the kind has a host, or at the first
//! check after its erasure.

use std::sync::Arc;
use std::time::Duration;

use gristmill_core::unhosted::UnhostedKinds;
use gristmill_messages::logging;
use gristmill_storage::StorageError;
use tokio::time::sleep;

use crate::call::reserved::is_reserved_kind;
use crate::node::Node;
use crate::node::store::Store;
use crate::persistence::index_status;
use crate::runtime::clock::wall_clock;

const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Returns if the storage backend cannot list its kinds.
pub(super) async fn watch_stored_kinds(node: Arc<Node>, storage: Store) {
    let mut unhosted = UnhostedKinds::default();
    loop {
        sleep(CHECK_INTERVAL).await;
        let mut kinds = match storage.stored_kinds().await {
            Ok(kinds) => kinds,
            Err(StorageError::NoList) => {
                logging::info!("kinds without a host are not reported: the storage backend lacks `stored_kinds`");
                return;
            }
            // An outage has its own report.
            Err(error) => {
                logging::debug!(%error, "failed to list the stored kinds");
                continue;
            }
        };

        kinds.retain(|kind| kind != index_status::KIND && !is_reserved_kind(kind) && !node.view.has_running_host(kind));
        for kind in unhosted.observe(wall_clock(), kinds) {
            logging::warn!(
                kind,
                "a kind has stored grains, but no member hosts it. Host it under its stored name, after a rename with \
                 `#[gristmill::grain(kind = …)]`, or delete its data with `gristmill erase-all --whole-kind KIND`"
            );
        }
        node.checks.set_unhosted_kinds(unhosted.reported());
    }
}
