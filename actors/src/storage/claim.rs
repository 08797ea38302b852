//! The record that names the members that use a storage. `cluster/claim.rs` has the protocol.

use std::fmt;

use gristmill_messages::ClusterIdentity;
use prost::Message;

/// The grain whose record is the [`Claim`].
pub(crate) fn place() -> ClusterIdentity {
    ClusterIdentity::new("gristmill", "members")
}

/// What is stored.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Claim {
    /// The name of the cluster.
    #[prost(string, tag = "1")]
    pub(crate) cluster: String,
    /// Some of its members, the one with the lowest id first.
    #[prost(message, repeated, tag = "2")]
    pub(crate) members: Vec<Holder>,
    /// The member that asks whether these live; empty: none.
    #[prost(string, tag = "3")]
    pub(crate) asked_by: String,
    /// The process of the only member. After a crash it can be started again on its machine without asking.
    #[prost(message, optional, tag = "4")]
    pub(crate) process: Option<Process>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Process {
    /// The machine since its last start, and the part of it in which the number holds.
    #[prost(string, tag = "1")]
    pub(crate) space: String,
    #[prost(uint32, tag = "2")]
    pub(crate) number: u32,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Holder {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    #[prost(string, tag = "2")]
    pub(crate) address: String,
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let addresses: Vec<_> = self.members.iter().map(|member| member.address.as_str()).collect();
        write!(f, "the cluster {:?} at {}", self.cluster, addresses.join(", "))
    }
}
