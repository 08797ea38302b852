//! Checks that all members use the same storage backend.
//!
//! Members gossip the id of their backend. A starting member refuses to serve if it has joined members that host the
//! same kinds on another backend. A difference that appears later is published as an event.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::gossip::{GossipValue, STORAGE};
use gristmill_core::membership::Downing;
use gristmill_core::topology::Topology;
use gristmill_core::{KindName, Member};
use gristmill_messages::ClusterIdentity;
use gristmill_storage::Record;
use gristmill_storage::internal::version;

use crate::call::reserved::{SWEEPER_KIND, is_reserved_kind};
use crate::node::Node;
use crate::node::context::ClusterContext;
use crate::node::store::ControlStore;
use crate::system::gossip::GossipUpdate;
use crate::telemetry::event::ClusterEvent;

/// The result of comparing this member's backend with those that other members gossip.
pub(super) enum BackendComparison {
    Same,
    /// The member at this address uses a different backend.
    Different(String),
    Unknown,
}

/// Compares the backend with that of older members that host the same kinds, if there are any.
pub(super) async fn compare(
    node: &Arc<Node>,
    storage: &ControlStore,
    topology: &Topology,
) -> Option<BackendComparison> {
    let me = node.me.id;
    let members = topology.members();
    // During a warm-up, the topology lacks some of them.
    let own = topology.member(me).map(|_| &node.me.kinds)?;
    let shares_kinds = |other: &&Member| {
        let mut shared = own.intersection(&other.kinds).map(KindName::as_str);
        other.id < me && other.kinds.contains(SWEEPER_KIND) && shared.any(|kind| !is_reserved_kind(kind))
    };
    let peers: Vec<_> = members.iter().filter(shares_kinds).collect();
    if peers.is_empty() || node.config.downing == Downing::Off {
        return None;
    }

    let backend_ids = ClusterContext::new(Arc::clone(node)).gossip().get::<u64>(STORAGE).await.unwrap_or_default();
    let Some(id) = storage_id(storage).await else { return Some(BackendComparison::Unknown) };
    let first_known = peers.into_iter().find_map(|member| Some((member, *backend_ids.get(&member.id)?)));
    Some(match first_known {
        Some((_, other)) if other == id => BackendComparison::Same,
        Some((member, _)) => BackendComparison::Different(member.address.to_string()),
        None => BackendComparison::Unknown,
    })
}

/// Reports members that use a different backend, for as long as the node runs.
pub(super) async fn compare_storages(cluster: ClusterContext, storage: ControlStore) {
    let own = loop {
        match storage_id(&storage).await {
            Some(own) => break own,
            // The backend may not be up yet.
            None => tokio::time::sleep(Duration::from_secs(10)).await,
        }
    };
    let gossip = cluster.gossip();
    let Ok(mut storages) = gossip.subscribe::<u64>(STORAGE).await else { return };
    // Fails if the node has stopped.
    drop(gossip.write(STORAGE, Some(GossipValue::of(&own))).await);
    while let Some(update) = storages.next().await {
        if let GossipUpdate::Set { member, value } = update
            && value != own
        {
            cluster.current_node().telemetry.event(ClusterEvent::OtherStorage { member });
        }
    }
}

/// The id of a backend: the version of a record that is created once and never changed.
async fn storage_id(storage: &ControlStore) -> Option<u64> {
    let key = ClusterIdentity::new("gristmill", "storage");
    if storage.load(key.clone()).await.ok()?.is_none() {
        // Fails if another member creates it first.
        drop(storage.replace(key.clone(), None, Record { version: version(), schema: 0, data: Bytes::new() }).await);
    }
    Some(storage.load(key).await.ok()??.version)
}
