//! An immutable snapshot of the active members as one node sees them, with a hash.
//!
//! Two nodes that see the same members compute the same hash, regardless of history. Versions are local to one node;
//! use hashes to compare topologies across nodes.
//!
//! # Source
//! protoactor-go at c318a5a0, `cluster/member_list.go` (`getTopologyChanges`) and `cluster/member.go` (`TopologyHash`).
//! Its hash covers only member ids, so it misses a change of kinds.

#[cfg(test)]
mod tests;
mod wire;

use alloc::sync::Arc;
use alloc::vec::Vec;

use gristmill_messages::{MemberId, StableHasher, TopologyHash, TopologyVersion};

pub use wire::InvalidTopology;

use crate::member::Member;
use crate::time::Timestamp;

/// An immutable snapshot of the active and blocked members as one node sees them.
///
/// The default is the empty topology with version 0, used before anything is known.
///
/// Invariant: members and blocked are each strictly ascending by id, and have no id in common.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topology {
    version: TopologyVersion,
    hash: TopologyHash,
    members: Vec<Member>,
    leaving: Vec<Member>,
    blocked: Vec<MemberId>,
}

impl Topology {
    /// Creates a topology from members and blocked ids in any order.
    ///
    /// Blocked members are removed from `members`. Of two members with the same id, the one with the lower address
    /// (then kinds, then weight) is kept, so the result does not depend on the input order.
    #[must_use]
    pub fn new(version: TopologyVersion, mut members: Vec<Member>, mut blocked: Vec<MemberId>) -> Self {
        blocked.sort_unstable();
        blocked.dedup();
        members.retain(|member| blocked.binary_search(&member.id).is_err());
        members.sort_unstable_by(|a, b| {
            (a.id, &a.address, &a.kinds, a.weight).cmp(&(b.id, &b.address, &b.kinds, b.weight))
        });
        members.dedup_by_key(|member| member.id);
        Self { version, hash: hash(&members), members, leaving: Vec::new(), blocked }
    }

    /// Sets the members that are leaving and may still run grains.
    #[must_use]
    pub fn with_leaving(mut self, mut leaving: Vec<Member>) -> Self {
        leaving.sort_unstable_by_key(|member| member.id);
        self.leaving = leaving;
        self
    }

    /// The version, which counts this node's topologies.
    #[must_use]
    pub const fn version(&self) -> TopologyVersion {
        self.version
    }

    /// FNV-1a 64 over id, address, kinds and weight of the sorted members. It excludes the blocked ids.
    #[must_use]
    pub const fn hash(&self) -> TopologyHash {
        self.hash
    }

    /// FNV-1a 64 over [`hash`](Self::hash) and the sorted blocked ids, so it changes when either does.
    #[must_use]
    pub fn content_hash(&self) -> TopologyHash {
        let hasher = StableHasher::new().u64(self.hash.get());
        TopologyHash::new(self.blocked.iter().fold(hasher, |hasher, id| hasher.u128(id.bits())).finish())
    }

    /// The active members, ascending by id.
    #[must_use]
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// The active member with this id.
    #[must_use]
    pub fn member(&self, id: MemberId) -> Option<&Member> {
        let index = self.members.binary_search_by_key(&id, |member| member.id).ok()?;
        self.members.get(index)
    }

    /// The leaving members, ascending by id. They own no identities but may still run grains. Empty on a client.
    #[must_use]
    pub fn leaving(&self) -> &[Member] {
        &self.leaving
    }

    /// FNV-1a 64 over [`hash`](Self::hash) and the ids of the [leaving](Self::leaving) members.
    #[must_use]
    pub fn handover_hash(&self) -> TopologyHash {
        let hasher = StableHasher::new().u64(self.hash.get());
        TopologyHash::new(self.leaving.iter().fold(hasher, |hasher, member| hasher.u128(member.id.bits())).finish())
    }

    /// The blocked members, ascending by id.
    #[must_use]
    pub fn blocked(&self) -> &[MemberId] {
        &self.blocked
    }

    /// Whether a member is blocked.
    #[must_use]
    pub fn is_blocked(&self, id: MemberId) -> bool {
        self.blocked.binary_search(&id).is_ok()
    }

    /// Whether no member is active.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The next topology with this content; `None` if nothing has changed.
    #[must_use]
    pub fn updated(
        &self,
        members: Vec<Member>,
        leaving: Vec<Member>,
        blocked: Vec<MemberId>,
        now: Timestamp,
    ) -> Option<TopologyUpdated> {
        let new = Self::new(self.version.next(), members, blocked).with_leaving(leaving);
        if (&new.members, &new.leaving, &new.blocked) == (&self.members, &self.leaving, &self.blocked) {
            return None;
        }
        let missing_in = |other: &Self, member: &&Member| other.member(member.id).is_none();
        let joined = new.members.iter().filter(|member| missing_in(self, member)).cloned().collect();
        let gone = self.members.iter().filter(|member| missing_in(&new, member)).cloned();
        let (dead, left) = gone.partition(|member| new.is_blocked(member.id));
        let blocked = new.blocked.clone();
        Some(TopologyUpdated { topology: Arc::new(new), joined, left, dead, blocked, observed_at: now })
    }
}

/// A new topology and its differences from the previous one.
///
/// A member that changed its kinds, address or weight has neither joined nor left; the hash shows the change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopologyUpdated {
    /// The new topology.
    pub topology: Arc<Topology>,
    /// New members, ascending by id.
    pub joined: Vec<Member>,
    /// Members that have left, with their last attributes, ascending by id.
    pub left: Vec<Member>,
    /// Members that were declared dead, with their last attributes, ascending by id.
    pub dead: Vec<Member>,
    /// All blocked members, not only the new ones, ascending by id.
    pub blocked: Vec<MemberId>,
    /// When this node saw the change.
    pub observed_at: Timestamp,
}

impl Default for Topology {
    fn default() -> Self {
        Self::new(TopologyVersion::default(), Vec::new(), Vec::new())
    }
}

/// Hashes each member as: id (16 bytes), address (length, bytes), number of kinds, each kind (length, bytes), weight.
/// Numbers are 8 bytes, big-endian. Different member lists produce different input.
fn hash(members: &[Member]) -> TopologyHash {
    let hasher = members.iter().fold(StableHasher::new(), |hasher, member| {
        let hasher = hasher.u128(member.id.bits()).field(member.address.as_str().as_bytes());
        let hasher = hasher.u64(member.kinds.len() as u64);
        let hasher = member.kinds.iter().fold(hasher, |hasher, kind| hasher.field(kind.as_str().as_bytes()));
        hasher.u64(u64::from(member.weight.get()))
    });
    TopologyHash::new(hasher.finish())
}
