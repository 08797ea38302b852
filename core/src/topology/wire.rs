use alloc::string::ToString;
use alloc::vec::Vec;

use gristmill_messages::{InvalidId, MemberId, TopologyHash, TopologyVersion, cluster};

use super::Topology;
use crate::member::Member;

/// A peer sent an invalid topology. Nothing was changed; a retry helps only after that peer's topology has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidTopology {
    /// The number of members exceeds the limit.
    #[error("the topology has {count} members; the limit is {max}", max = Topology::MAX_MEMBERS)]
    TooManyMembers {
        /// The received number.
        count: usize,
    },
    /// The number of blocked members exceeds the limit.
    #[error("the topology has {count} blocked members; the limit is {max}", max = Topology::MAX_BLOCKED)]
    TooManyBlocked {
        /// The received number.
        count: usize,
    },
    /// A member's number of kinds exceeds the limit.
    #[error("member {member} hosts {count} kinds; the limit is {max}", max = Topology::MAX_KINDS)]
    TooManyKinds {
        /// The id of the member.
        member: MemberId,
        /// The received number.
        count: usize,
    },
    /// The id of a member or a blocked member is invalid.
    #[error(transparent)]
    Id(#[from] InvalidId),
    /// The stated hash does not match the members. The sender computes the hash differently, so its topology would
    /// never be recognised as current here.
    #[error("the topology's stated hash is {stated}, but its members hash to {computed}")]
    HashMismatch {
        /// The hash that the peer sent.
        stated: TopologyHash,
        /// The hash of the received members.
        computed: TopologyHash,
    },
}

impl Topology {
    /// The maximum number of members accepted from a peer, which is also the upper limit for `max_members`.
    pub const MAX_MEMBERS: usize = 65_536;
    /// The maximum number of blocked members accepted from a peer, which is also the upper limit for `max_quarantined`.
    pub const MAX_BLOCKED: usize = 65_536;
    /// The maximum number of kinds per member accepted from a peer.
    pub const MAX_KINDS: usize = 1_024;
}

impl From<&Topology> for cluster::ClusterTopology {
    fn from(topology: &Topology) -> Self {
        Self {
            topology_hash: topology.hash.get(),
            members: topology.members.iter().map(cluster::Member::from).collect(),
            joined: Vec::new(),
            left: Vec::new(),
            blocked: topology.blocked.iter().map(ToString::to_string).collect(),
            version: topology.version.get(),
        }
    }
}

impl TryFrom<cluster::ClusterTopology> for Topology {
    type Error = InvalidTopology;

    /// Keeps the sender's version. Ignores `joined` and `left`, which are relative to the sender's previous topology.
    fn try_from(wire: cluster::ClusterTopology) -> Result<Self, InvalidTopology> {
        if wire.members.len() > Self::MAX_MEMBERS {
            return Err(InvalidTopology::TooManyMembers { count: wire.members.len() });
        }
        if wire.blocked.len() > Self::MAX_BLOCKED {
            return Err(InvalidTopology::TooManyBlocked { count: wire.blocked.len() });
        }
        let members = wire.members.into_iter().map(member).collect::<Result<Vec<_>, _>>()?;
        let blocked = wire.blocked.iter().map(|id| id.parse()).collect::<Result<Vec<_>, _>>()?;
        let topology = Self::new(TopologyVersion::new(wire.version), members, blocked);
        let stated = TopologyHash::new(wire.topology_hash);
        if topology.hash != stated {
            return Err(InvalidTopology::HashMismatch { stated, computed: topology.hash });
        }
        Ok(topology)
    }
}

fn member(wire: cluster::Member) -> Result<Member, InvalidTopology> {
    let count = wire.kinds.len();
    if count > Topology::MAX_KINDS {
        return Err(InvalidTopology::TooManyKinds { member: wire.id.parse()?, count });
    }
    Ok(Member::try_from(wire)?)
}
