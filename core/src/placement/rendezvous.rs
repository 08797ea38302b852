//! Weighted rendezvous hashing: the owner of an identity.
//!
//! Members with the same topology compute the same owner. When a member leaves, only its identities move; when a member
//! joins, only those that it now owns. A member of weight `w` among a total of `W` owns about `w / W` of the
//! identities. Members may have different topologies for a while, so an owner checks each request against its own
//! ([`activations`](super::activations)).
//!
//! ```text
//!   member hash   h = mix(FNV-1a 64 of the member id, 16 bytes big-endian)            once per topology
//!   key           k = ClusterIdentity::stable_hash: FNV-1a 64, length-prefixed fields
//!   score         s = mix(k ^ h)                                                      the highest wins
//!   weighted      -w / ln(u), u = ((s >> 12) + 0.5) / 2^52                            when weights differ
//! ```
//!
//! `mix` is the finalizer of SplitMix64 (Stafford's variant 13 of MurmurHash3's). Without it, eight members on ports
//! 8001 to 8008 of one host get between a quarter and four times their share: FNV-1a carries too little of its last
//! bytes into the high bits. With equal weights the order of `-w / ln(u)` is that of `s`, and no logarithm is computed.
//!
//! Sources: Thaler and Ravishankar, "Using name-based mappings to increase hit rates" (1998); the logarithmic method
//! for weights: Schindelhauer and Schomaker, "Weighted distributed hash tables" (2005), section 3; protoactor-go
//! `cluster/rendezvous.go`, which takes FNV-1a 32 without mixing and hashes the address.
//!
//! ```
//! use std::sync::Arc;
//! use gristmill_core::placement::Rendezvous;
//! use gristmill_core::topology::Topology;
//! use gristmill_core::{KindName, Member};
//! use gristmill_messages::{ClusterIdentity, MemberId, TopologyVersion};
//!
//! let member = |id| Member::new(MemberId::new(id), "127.0.0.1:7701", [KindName::from("greeter")]);
//! let topology = Topology::new(TopologyVersion::new(1), vec![member(1), member(2)], vec![]);
//! let rendezvous = Rendezvous::new(Arc::new(topology));
//! assert!(rendezvous.owner(&ClusterIdentity::new("greeter", "alice")).is_some());
//! assert!(rendezvous.owner(&ClusterIdentity::new("printer", "alice")).is_none());
//! ```

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::num::NonZeroU32;

use gristmill_messages::{ClusterIdentity, MemberId, StableHasher};

use crate::member::{KindName, Member};
use crate::topology::Topology;

/// Computes the owners of identities in one topology. Built once per topology and shared.
#[derive(Debug, Clone, Default)]
pub struct Rendezvous {
    topology: Arc<Topology>,
    kinds: BTreeMap<KindName, Candidates>,
}

impl Rendezvous {
    /// Prepares the candidates of every kind.
    #[must_use]
    pub fn new(topology: Arc<Topology>) -> Self {
        let mut kinds: BTreeMap<KindName, Candidates> = BTreeMap::new();
        for (index, member) in topology.members().iter().enumerate() {
            let candidate = Candidate { index, hash: member_hash(member.id), weight: member.weight };
            for kind in member.kinds.iter() {
                kinds.entry(kind.clone()).or_default().add(candidate);
            }
        }
        Self { topology, kinds }
    }

    /// The topology that it was built for.
    #[must_use]
    pub const fn topology(&self) -> &Arc<Topology> {
        &self.topology
    }

    /// The owner of the identity; none when no member hosts its kind.
    #[must_use]
    pub fn owner(&self, identity: &ClusterIdentity) -> Option<&Member> {
        self.owner_of_key(&identity.kind, identity.stable_hash())
    }

    /// The owner of the identity of that kind and [stable hash](ClusterIdentity::stable_hash).
    #[must_use]
    pub(super) fn owner_of_key(&self, kind: &str, key: u64) -> Option<&Member> {
        self.topology.members().get(self.kinds.get(kind)?.winner(key)?)
    }

    /// Determines which identities of `kind` that `member` owned in `before` now belong to others.
    ///
    /// An unchanged member loses identities only to members that are new or have changed. Only these are compared, so
    /// that a join costs two scores for each activation instead of one for each member.
    pub(super) fn losses(&self, before: &Self, kind: &str, member: MemberId) -> Losses {
        let members = self.topology.members();
        let is_unchanged = |member: &Member| {
            let earlier = before.topology.member(member.id).filter(|earlier| earlier.kinds.contains(kind));
            earlier.is_some_and(|earlier| earlier.weight == member.weight)
        };
        let me = members.iter().position(|other| other.id == member);
        let all = !me.and_then(|me| members.get(me)).is_some_and(is_unchanged);
        let mut rivals = Candidates::default();
        for candidate in self.kinds.get(kind).into_iter().flat_map(|candidates| &candidates.members) {
            if all || Some(candidate.index) == me || !members.get(candidate.index).is_some_and(is_unchanged) {
                rivals.add(*candidate);
            }
        }
        Losses { rivals, me }
    }
}

/// Equal topologies have equal owners.
impl PartialEq for Rendezvous {
    fn eq(&self, other: &Self) -> bool {
        self.topology == other.topology
    }
}

impl Eq for Rendezvous {}

/// See [`Rendezvous::losses`].
#[derive(Debug)]
pub(super) struct Losses {
    /// The candidates that can now be the owner, including the member itself if it still hosts the kind.
    rivals: Candidates,
    me: Option<usize>,
}

impl Losses {
    /// Whether the member cannot have lost any key.
    pub(super) fn is_none(&self) -> bool {
        matches!(*self.rivals.members, [only] if Some(only.index) == self.me)
    }

    /// Whether the member has lost this key of the kind, which it owned before.
    pub(super) fn contains(&self, key: u64) -> bool {
        self.me.is_none() || self.rivals.winner(key) != self.me
    }
}

#[derive(Debug, Clone, Copy)]
struct Candidate {
    index: usize,
    hash: u64,
    weight: NonZeroU32,
}

/// The members that host one kind, by id.
#[derive(Debug, Clone, Default)]
struct Candidates {
    members: Vec<Candidate>,
    /// Whether weights differ.
    weighted: bool,
}

impl Candidates {
    fn add(&mut self, candidate: Candidate) {
        self.weighted |= self.members.first().is_some_and(|first| first.weight != candidate.weight);
        self.members.push(candidate);
    }

    /// The index of the member with the greatest score. The lowest id wins a tie.
    fn winner(&self, key: u64) -> Option<usize> {
        let score = |candidate: &Candidate| StableHasher::mix(key ^ candidate.hash);
        if self.weighted {
            greatest(
                self.members.iter().map(|candidate| (candidate.index, weighted(score(candidate), candidate.weight))),
            )
        } else {
            greatest(self.members.iter().map(|candidate| (candidate.index, score(candidate))))
        }
    }
}

fn greatest<S: PartialOrd>(mut scores: impl Iterator<Item = (usize, S)>) -> Option<usize> {
    let mut best = scores.next()?;
    for other in scores {
        if other.1 > best.1 {
            best = other;
        }
    }
    Some(best.0)
}

fn member_hash(id: MemberId) -> u64 {
    StableHasher::mix(StableHasher::new().u128(id.bits()).finish())
}

/// `-w / ln(u)` with the score as `u` in (0, 1), never 0 or 1. `libm` gives the same result on every platform.
fn weighted(score: u64, weight: NonZeroU32) -> f64 {
    const TWO_TO_52: f64 = 4_503_599_627_370_496.0;
    // 52 bits plus the half fit the 53-bit mantissa; with one more bit, the highest score would round to 1.
    #[expect(clippy::cast_precision_loss, reason = "52 bits fit an f64")]
    let u = ((score >> 12) as f64 + 0.5) / TWO_TO_52;
    -f64::from(weight.get()) / libm::log(u)
}

#[cfg(test)]
mod tests;
