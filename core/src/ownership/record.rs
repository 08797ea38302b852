//! The stored record that names the owners of a storage backend.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use gristmill_messages::{ClusterIdentity, MemberId};
use prost::Message;

use crate::topology::Topology;

/// The number of members that the record names, and that answer challenges: those with the lowest ids.
pub const MAX_OWNERS: usize = 3;

/// The [generation](Owners::generation) that a cluster gives a record without one. All members choose the same, so that
/// none mistakes it for a takeover.
pub(super) const FIRST_GENERATION: u64 = 1;

/// The grain under which [`Owners`] is stored.
#[must_use]
pub fn record() -> ClusterIdentity {
    ClusterIdentity::new("gristmill", "members")
}

/// The stored record.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Owners {
    /// The name of the cluster.
    #[prost(string, tag = "1")]
    pub cluster: String,
    /// Some of its members, in ascending order of their ids.
    #[prost(message, repeated, tag = "2")]
    pub members: Vec<Owner>,
    /// The member whose challenge is unanswered, or empty.
    #[prost(string, tag = "3")]
    pub challenged_by: String,
    /// The process of the only member. After a crash, it can be restarted on its machine without a challenge.
    #[prost(message, optional, tag = "4")]
    pub process: Option<Process>,
    /// A random number that changes whenever another cluster may have used the backend. Zero means unknown: versions
    /// 0.1.0 and 0.1.1 drop this field and the following ones when they write the record.
    #[prost(fixed64, tag = "5")]
    pub generation: u64,
    /// Whether the cluster uses the backend as its witness.
    #[prost(bool, tag = "6")]
    pub has_witness: bool,
    /// How often, in this generation, a member that runs grains has found itself outside the cluster of the owners.
    #[prost(uint64, tag = "7")]
    pub conflicts: u64,
    /// The longest poll interval among the members that have written the record, which a challenger must allow for.
    #[prost(uint64, tag = "8")]
    pub poll_milliseconds: u64,
    /// How many of the conflicts come from members that cannot have started turns beside the owners.
    #[prost(uint64, tag = "9")]
    pub precautionary_conflicts: u64,
    /// The previous generation, if the owners have ended it without evidence that another cluster was serving.
    /// Otherwise zero.
    #[prost(fixed64, tag = "10")]
    pub spared_generation: u64,
    /// Whether a successor of the owners has counted one of the conflicts for the current challenge. That conflict
    /// matters only if the owners answer.
    #[prost(bool, tag = "11")]
    pub is_challenge_counted: bool,
    /// The schedule has no orphaned rows of version 0.1.1. Versions up to 0.1.4 drop this field.
    #[prost(bool, tag = "12")]
    pub has_no_orphans: bool,
}

/// A member in [`Owners`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Owner {
    /// Its [`MemberId`].
    #[prost(string, tag = "1")]
    pub id: String,
    /// Its advertised address.
    #[prost(string, tag = "2")]
    pub address: String,
}

/// Identifies an operating system process.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Process {
    /// The boot id of the machine and the PID namespace.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// The process id.
    #[prost(uint32, tag = "2")]
    pub pid: u32,
}

impl Owners {
    /// The record that a cluster with this topology writes.
    #[must_use]
    pub fn of(cluster: &str, topology: &Topology) -> Self {
        let members = topology.members().iter().take(MAX_OWNERS);
        let members = members.map(|member| Owner { id: member.id.to_string(), address: member.address.to_string() });
        Self { cluster: cluster.into(), members: members.collect(), ..Self::default() }
    }

    /// Whether the topology contains one of the owners.
    #[must_use]
    pub fn is_joined(&self, topology: &Topology) -> bool {
        self.count_in(topology) > 0
    }

    /// Takes over the generation of the record that this one replaces. `topology` is that of the new owners.
    pub(super) fn continue_generation(&mut self, stored: &Self, topology: &Topology) {
        self.generation = stored.generation.max(FIRST_GENERATION);
        self.conflicts = stored.conflicts;
        self.precautionary_conflicts = stored.precautionary_conflicts;
        // To the new owners, the precaution of another cluster was a takeover.
        self.spared_generation = if stored.is_joined(topology) { stored.spared_generation } else { 0 };
    }

    /// Counts a conflict of a member that is outside the cluster of the owners.
    pub(super) fn count_conflict(&mut self, is_precaution: bool) {
        self.conflicts = self.conflicts.saturating_add(1);
        self.precautionary_conflicts = self.precautionary_conflicts.saturating_add(u64::from(is_precaution));
    }

    /// The conflicts of members that may have served beside the owners. After a write by version 0.1.4, that is all.
    pub(super) const fn serving_conflicts(&self) -> u64 {
        self.conflicts.saturating_sub(self.precautionary_conflicts)
    }

    /// Whether the owners would have named this member, if they still counted it.
    pub(super) fn omits(&self, member: MemberId) -> bool {
        self.members.get(MAX_OWNERS - 1).is_none_or(|last| last.id.parse().is_ok_and(|id: MemberId| id > member))
    }

    pub(super) fn is_challenged_from(&self, topology: &Topology) -> bool {
        contains(topology, &self.challenged_by)
    }

    /// How many of the owners the topology contains.
    pub(super) fn count_in(&self, topology: &Topology) -> usize {
        self.members.iter().filter(|owner| contains(topology, &owner.id)).count()
    }

    /// The poll interval to assume for the owners.
    #[must_use]
    pub fn poll_interval(&self, own: Duration) -> Duration {
        own.max(Duration::from_millis(self.poll_milliseconds))
    }
}

/// Whether the member with this stored id is in the topology. It may be leaving.
fn contains(topology: &Topology, id: &str) -> bool {
    let mut members = topology.members().iter().chain(topology.leaving());
    id.parse().is_ok_and(|id: MemberId| members.any(|member| member.id == id))
}

impl fmt::Display for Owners {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let addresses: Vec<_> = self.members.iter().map(|member| member.address.as_str()).collect();
        write!(f, "the cluster {:?} at {}", self.cluster, addresses.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;

    #[test]
    fn record_encoding_never_changes() {
        let owner = |id: u64| Owner { id: id.to_string(), address: format!("10.0.0.{id}:7711") };
        let released = Owners {
            cluster: "shop".into(),
            members: [3, 4].map(owner).into(),
            challenged_by: "5".into(),
            process: Some(Process { namespace: "boot".into(), pid: 300 }),
            ..Owners::default()
        };
        let current = Owners {
            generation: 9,
            has_witness: true,
            conflicts: 2,
            poll_milliseconds: 500,
            precautionary_conflicts: 1,
            spared_generation: 7,
            is_challenge_counted: true,
            has_no_orphans: true,
            ..released.clone()
        };
        let fields: [&[u8]; 13] = [
            b"\x0a\x04shop",
            b"\x12\x12\x0a\x013\x12\x0d10.0.0.3:7711",
            b"\x12\x12\x0a\x014\x12\x0d10.0.0.4:7711",
            b"\x1a\x015",
            b"\x22\x09\x0a\x04boot\x10\xac\x02",
            b"\x29\x09\0\0\0\0\0\0\0",
            b"\x30\x01",
            b"\x38\x02",
            b"\x40\xf4\x03",
            b"\x48\x01",
            b"\x51\x07\0\0\0\0\0\0\0",
            b"\x58\x01",
            b"\x60\x01",
        ];
        for (owners, bytes) in [(released, fields[..5].concat()), (current, fields.concat())] {
            assert_eq!(owners.encode_to_vec(), bytes);
            assert_eq!(Owners::decode(&*bytes), Ok(owners));
        }
    }
}
