//! Decides which cluster owns a storage backend. Two clusters on one backend would run the same grains concurrently.
//!
//! The [`Owners`] record names members that use the backend. A starting member that finds only members there that it
//! has not joined writes a challenge into the record. The named members poll the record, and answer by writing it
//! again; the new member then refuses to serve. If no answer comes in time, it takes the ownership.
//!
//! If two clusters come to run on one backend nevertheless, because it was unavailable during a start, the younger one
//! stops.
//!
//! This module is shared by the crates of Gristmill, and is not a stable API. The encoding of the record is stable.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

use gristmill_messages::{ClusterIdentity, MemberId};
use prost::Message;

use crate::time::Timestamp;
use crate::topology::Topology;

/// The number of members that the record names, and that poll it: those with the lowest ids.
pub const MAX_OWNERS: usize = 3;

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
        let known = |id: MemberId| topology.members().iter().chain(topology.leaving()).any(|member| member.id == id);
        self.members.iter().any(|owner| owner.id.parse().is_ok_and(known))
    }
}

impl fmt::Display for Owners {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let addresses: Vec<_> = self.members.iter().map(|member| member.address.as_str()).collect();
        write!(f, "the cluster {:?} at {}", self.cluster, addresses.join(", "))
    }
}

/// The progress of a member in acquiring the ownership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OwnershipPhase {
    /// The member does not know who owns the backend.
    Unknown,
    /// The member has challenged the owners.
    Challenging {
        /// The deadline for their answer.
        until: Timestamp,
    },
    /// The member's cluster owns the backend.
    Owning,
}

/// The next step of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// The record names this cluster and is up to date.
    Keep,
    /// Write this cluster's record. That also answers a challenge.
    Write,
    /// Write a challenge into the record of the other cluster.
    Challenge,
    /// The other cluster may still answer.
    Wait,
    /// The other cluster has answered.
    Stop,
}

/// Decides the next step of a member that has read `stored`, and whose cluster would write `own`.
#[must_use]
pub fn decide(stored: &Owners, own: &Owners, is_joined: bool, phase: OwnershipPhase, now: Timestamp) -> Action {
    if stored.members.is_empty() || is_joined {
        return if stored == own { Action::Keep } else { Action::Write };
    }
    let is_younger = stored.members.first().map(|first| &first.id) > own.members.first().map(|first| &first.id);
    match phase {
        OwnershipPhase::Owning if is_younger => Action::Write,
        OwnershipPhase::Unknown | OwnershipPhase::Owning => Action::Challenge,
        OwnershipPhase::Challenging { .. } if stored.challenged_by.is_empty() => Action::Stop,
        OwnershipPhase::Challenging { until } if now >= until => Action::Write,
        OwnershipPhase::Challenging { .. } => Action::Wait,
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;
    use core::time::Duration;

    use super::*;

    fn owners(ids: &[u64], challenged_by: &str) -> Owners {
        let owner = |id: &u64| Owner { id: id.to_string(), address: format!("10.0.0.{id}:7711") };
        Owners {
            cluster: "shop".into(),
            members: ids.iter().map(owner).collect(),
            challenged_by: challenged_by.into(),
            process: None,
        }
    }

    #[test]
    fn record_encoding_never_changes() {
        let owners = Owners { process: Some(Process { namespace: "boot".into(), pid: 300 }), ..owners(&[3, 4], "5") };
        let fields: [&[u8]; 5] = [
            b"\x0a\x04shop",
            b"\x12\x12\x0a\x013\x12\x0d10.0.0.3:7711",
            b"\x12\x12\x0a\x014\x12\x0d10.0.0.4:7711",
            b"\x1a\x015",
            b"\x22\x09\x0a\x04boot\x10\xac\x02",
        ];
        assert_eq!(owners.encode_to_vec(), fields.concat());
        assert_eq!(Owners::decode(&*fields.concat()), Ok(owners));
    }

    #[test]
    fn live_members_answer_and_dead_ones_are_replaced() {
        let (own, now) = (owners(&[5], ""), Timestamp::new(Duration::ZERO));
        let decide = |stored, phase| decide(&stored, &own, false, phase, now);
        assert_eq!(decide(owners(&[], ""), OwnershipPhase::Unknown), Action::Write);
        assert_eq!(decide(owners(&[3], ""), OwnershipPhase::Unknown), Action::Challenge);
        let asked = OwnershipPhase::Challenging { until: Timestamp::new(Duration::from_secs(1)) };
        assert_eq!(decide(owners(&[3], "5"), asked), Action::Wait);
        assert_eq!(decide(owners(&[3], "6"), asked), Action::Wait, "a second challenger");
        assert_eq!(decide(owners(&[3], ""), asked), Action::Stop);
        assert_eq!(decide(owners(&[3], "5"), OwnershipPhase::Challenging { until: now }), Action::Write);
    }

    #[test]
    fn a_member_answers_for_its_cluster() {
        let (own, now) = (owners(&[3, 4], ""), Timestamp::new(Duration::ZERO));
        let decide = |stored| decide(&stored, &own, true, OwnershipPhase::Owning, now);
        assert_eq!(decide(owners(&[3, 4], "")), Action::Keep);
        assert_eq!(decide(owners(&[3, 4], "5")), Action::Write);
        assert_eq!(decide(owners(&[2, 3, 4], "")), Action::Write, "one has left");
    }

    #[test]
    fn of_two_clusters_the_younger_one_stops() {
        let now = Timestamp::new(Duration::ZERO);
        let decide = |stored, own| decide(&stored, &own, false, OwnershipPhase::Owning, now);
        assert_eq!(decide(owners(&[5], ""), owners(&[3], "")), Action::Write);
        assert_eq!(decide(owners(&[3], ""), owners(&[5], "")), Action::Challenge);
    }
}
