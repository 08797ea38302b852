//! The values of the reserved keys.

use std::collections::BTreeMap;

use gristmill_core::KindName;
use gristmill_core::gossip::GossipValue;
use gristmill_messages::TopologyHash;
use gristmill_messages::cluster::{ActorStatistics, ClusterTopology, MemberHeartbeat};
use prost::Message as _;

use crate::call::schema::statistics::MemberLosses;

/// Encodes a member's grain counts by kind, and its losses as further fields of the same message.
pub(super) fn heartbeat(counts: BTreeMap<KindName, usize>, losses: &MemberLosses) -> GossipValue {
    let counted = |(kind, count): (KindName, usize)| (kind.to_string(), i64::try_from(count).unwrap_or(i64::MAX));
    let actor_count = counts.into_iter().map(counted).collect();
    let value = GossipValue::of(&MemberHeartbeat { actor_statistics: Some(ActorStatistics { actor_count }) });
    GossipValue { data: [&*value.data, &*losses.encode_to_vec()].concat().into(), ..value }
}

pub(super) fn grain_counts(heartbeat: &GossipValue) -> Option<BTreeMap<KindName, u64>> {
    let counts = heartbeat.decode::<MemberHeartbeat>()?.ok()?.actor_statistics?.actor_count;
    Some(counts.into_iter().map(|(kind, count)| (kind.into(), u64::try_from(count).unwrap_or(0))).collect())
}

pub(super) fn topology_value(hash: TopologyHash) -> GossipValue {
    GossipValue::of(&ClusterTopology { topology_hash: hash.get(), ..Default::default() })
}

pub(super) fn topology_hash(value: &GossipValue) -> Option<TopologyHash> {
    Some(TopologyHash::new(value.decode::<ClusterTopology>()?.ok()?.topology_hash))
}
