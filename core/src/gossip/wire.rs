use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use gristmill_messages::{InvalidId, MemberId, cluster};
use prost_types::Any;

use super::message::{Delta, DeltaAck, DeltaId, GossipEntry, GossipValue, Sequence, StateDigest};

const TYPE_URL: &str = "type.googleapis.com/";

impl From<Delta> for cluster::GossipRequest {
    fn from(delta: Delta) -> Self {
        let mut members = BTreeMap::<String, cluster::gossip_state::GossipMemberState>::new();
        for GossipEntry { member, key, sequence, value } in delta.entries {
            let value = cluster::GossipKeyValue {
                sequence_number: i64::try_from(sequence.get()).unwrap_or(i64::MAX),
                value: value.map(|GossipValue { type_name, data }| Any {
                    type_url: TYPE_URL.to_owned() + &type_name,
                    value: data.into(),
                }),
                local_timestamp_unix_milliseconds: 0, // the core has no wall clock, and no receiver reads this
            };
            members.entry(member.to_string()).or_default().values.insert(key.to_string(), value);
        }
        Self {
            state: Some(cluster::GossipState { members }),
            member_id: delta.from.to_string(),
            state_digest: delta.digest.get(),
            delta_id: delta.id.get(),
            full_state_wanted: delta.full_state_wanted,
        }
    }
}

impl TryFrom<cluster::GossipRequest> for Delta {
    type Error = InvalidId;

    fn try_from(wire: cluster::GossipRequest) -> Result<Self, InvalidId> {
        let mut entries = Vec::new();
        for (member, state) in wire.state.unwrap_or_default().members {
            let member: MemberId = member.parse()?;
            entries.extend(state.values.into_iter().map(|(key, wire)| {
                let value = wire.value.map(|Any { type_url, value }| GossipValue {
                    type_name: type_url.rsplit('/').next().unwrap_or_default().to_owned(),
                    data: value.into(),
                });
                let sequence = Sequence::new(u64::try_from(wire.sequence_number).unwrap_or_default());
                GossipEntry { member, key: key.as_str().into(), sequence, value }
            }));
        }
        Ok(Self {
            from: wire.member_id.parse()?,
            id: DeltaId::new(wire.delta_id),
            digest: StateDigest::new(wire.state_digest),
            full_state_wanted: wire.full_state_wanted,
            entries,
        })
    }
}

impl From<DeltaAck> for cluster::GossipResponse {
    /// The state stays empty, because the responder sends its values in its own deltas, which are acknowledged.
    fn from(ack: DeltaAck) -> Self {
        Self {
            state: None,
            state_digest: ack.digest.get(),
            delta_id: ack.id.get(),
            full_state_wanted: ack.full_state_wanted,
        }
    }
}

impl From<&cluster::GossipResponse> for DeltaAck {
    fn from(wire: &cluster::GossipResponse) -> Self {
        Self {
            id: DeltaId::new(wire.delta_id),
            digest: StateDigest::new(wire.state_digest),
            full_state_wanted: wire.full_state_wanted,
        }
    }
}
