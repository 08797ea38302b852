//! The stored record of the witness, and its encoding.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use gristmill_messages::{ClusterIdentity, InvalidId, MemberId};
use prost::Message;

use crate::member::{Address, Member};

/// The kind by which a member advertises that it uses the witness. It has no grains.
pub const KIND: &str = "gristmill/witness";

/// Whether a member uses the witness.
#[must_use]
pub fn uses_witness(member: &Member) -> bool {
    member.kinds.contains(KIND)
}

/// The grain under which the [`Roster`] is stored.
#[must_use]
pub fn record() -> ClusterIdentity {
    ClusterIdentity::new("gristmill", "witness")
}

/// The nodes that may be members, and the eviction in progress.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Roster {
    /// In the order of their registration.
    pub members: Vec<Entry>,
    /// The pending motion.
    pub motion: Option<Motion>,
    /// Set by a client and cleared by any member, which proves that the members use this database and not the original
    /// of a copy.
    pub is_queried: bool,
}

/// A registered node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Its id.
    pub id: MemberId,
    /// Its advertised address.
    pub address: Address,
    /// The length of its lease, which a motion against it must outlast.
    pub lease: Duration,
}

/// A proposal to remove entries. The nodes that it names cannot renew their leases.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Motion {
    /// The mover, which alone may write the verdict.
    pub by: MemberId,
    /// Distinguishes the motions of one mover.
    pub number: u64,
    /// The nodes to remove.
    pub against: Vec<MemberId>,
    /// The number of members that the mover reaches, including itself; 0 if it has not joined.
    pub keeps: u32,
}

impl Motion {
    pub(super) const fn challenge(by: MemberId, number: u64, against: Vec<MemberId>) -> Self {
        Self { by, number, against, keeps: 0 }
    }

    /// Whether a joining node is asking if any member is alive.
    #[must_use]
    pub const fn is_challenge(&self) -> bool {
        self.keeps == 0
    }
}

impl Roster {
    /// Whether the node is registered.
    #[must_use]
    pub fn lists(&self, node: MemberId) -> bool {
        self.members.iter().any(|entry| entry.id == node)
    }

    /// Whether the motion names the node.
    #[must_use]
    pub fn accuses(&self, node: MemberId) -> bool {
        self.motion.as_ref().is_some_and(|motion| motion.against.contains(&node))
    }

    pub(super) fn with(&self, entry: Entry) -> Self {
        Self { members: self.members.iter().cloned().chain([entry]).collect(), ..self.clone() }
    }

    pub(super) fn with_motion(&self, motion: Option<Motion>) -> Self {
        Self { motion, ..self.clone() }
    }

    /// The roster without these nodes, and without the motion of `writer`.
    pub(super) fn without(&self, nodes: &[MemberId], writer: MemberId) -> Self {
        let mut next = self.with_motion(self.motion.clone().filter(|motion| motion.by != writer));
        next.members.retain(|entry| !nodes.contains(&entry.id));
        next
    }

    /// The stored bytes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let entry = |entry: &Entry| StoredEntry {
            id: entry.id.to_bytes().into(),
            address: entry.address.as_str().into(),
            lease_microseconds: u64::try_from(entry.lease.as_nanos().div_ceil(1000)).unwrap_or(u64::MAX),
        };
        let motion = |motion: &Motion| StoredMotion {
            by: motion.by.to_bytes().into(),
            number: motion.number,
            against: motion.against.iter().map(|node| node.to_bytes().into()).collect(),
            keeps: motion.keeps,
        };
        let stored = StoredRoster {
            members: self.members.iter().map(entry).collect(),
            motion: self.motion.as_ref().map(motion),
            is_queried: self.is_queried,
        };
        stored.encode_to_vec()
    }

    /// Decodes stored bytes; `None` if they are not a roster.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let id = |bytes: &Vec<u8>| MemberId::try_from(bytes.as_slice());
        let entry = |entry: StoredEntry| -> Result<_, InvalidId> {
            let lease = Duration::from_micros(entry.lease_microseconds);
            Ok(Entry { id: id(&entry.id)?, address: entry.address.into(), lease })
        };
        let motion = |motion: StoredMotion| -> Result<_, InvalidId> {
            let against = motion.against.iter().map(id).collect::<Result<_, _>>()?;
            Ok(Motion { by: id(&motion.by)?, number: motion.number, against, keeps: motion.keeps })
        };
        let StoredRoster { members, motion: stored_motion, is_queried } = StoredRoster::decode(bytes).ok()?;
        let members = members.into_iter().map(entry).collect::<Result<_, _>>().ok()?;
        Some(Self { members, motion: stored_motion.map(motion).transpose().ok()?, is_queried })
    }
}

#[derive(Message)]
struct StoredRoster {
    #[prost(message, repeated, tag = "1")]
    members: Vec<StoredEntry>,
    #[prost(message, optional, tag = "2")]
    motion: Option<StoredMotion>,
    #[prost(bool, tag = "3")]
    is_queried: bool,
}

#[derive(Message)]
struct StoredEntry {
    #[prost(bytes = "vec", tag = "1")]
    id: Vec<u8>,
    #[prost(string, tag = "2")]
    address: String,
    #[prost(uint64, tag = "3")]
    lease_microseconds: u64,
}

#[derive(Message)]
struct StoredMotion {
    #[prost(bytes = "vec", tag = "1")]
    by: Vec<u8>,
    #[prost(uint64, tag = "2")]
    number: u64,
    #[prost(bytes = "vec", repeated, tag = "3")]
    against: Vec<Vec<u8>>,
    #[prost(uint32, tag = "4")]
    keeps: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roster_encoding_never_changes() {
        let one = MemberId::new(1);
        let two = MemberId::new(2);
        let roster = Roster {
            members: [Entry { id: one, address: "a:7".into(), lease: Duration::from_millis(600) }].into(),
            motion: Some(Motion { by: one, number: 5, against: [two].into(), keeps: 3 }),
            is_queried: true,
        };
        let id = |last: u8| [&[0; 15][..], &[last]].concat();
        let fields: [&[u8]; 7] = [
            b"\x0a\x1b\x0a\x10",
            &id(1),
            b"\x12\x03a:7\x18\xc0\xcf\x24\x12\x28\x0a\x10",
            &id(1),
            b"\x10\x05\x1a\x10",
            &id(2),
            b"\x20\x03\x18\x01",
        ];
        assert_eq!(roster.encode(), fields.concat());
        assert_eq!(Roster::decode(&fields.concat()), Some(roster));
        assert_eq!((KIND, record()), ("gristmill/witness", ClusterIdentity::new("gristmill", "witness")));
    }

    #[test]
    fn a_malformed_id_is_rejected() {
        assert_eq!(Roster::decode(b"\x0a\x03\x0a\x01\x07"), None);
    }
}
