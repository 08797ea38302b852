//! Membership events and errors.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use gristmill_messages::MemberId;

use crate::member::{Address, Member, MemberStatus};
use crate::membership::table::RefusedBecause;
use crate::time::Timestamp;

/// An event emitted by the membership machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// This node is up: it has joined or formed a cluster.
    Joined,
    /// Startup failed; the machine has stopped.
    JoinFailed(JoinError),
    /// The status of a member, possibly this one, changed in this node's view.
    StatusChanged {
        /// The member.
        member: Member,
        /// The previous status; `None` for a new member.
        from: Option<MemberStatus>,
        /// The new status.
        to: MemberStatus,
        /// When this node learned of it, on its own clock.
        observed_at: Timestamp,
    },
    /// [`Membership::active`](crate::membership::Membership::active) or
    /// [`Membership::quarantined`](crate::membership::Membership::quarantined) may have changed. Emitted at most once
    /// per `topology_window`.
    TopologyChanged,
    /// A dead member's id is now blocked.
    Quarantined(Quarantine),
    /// A member became suspect. [`Membership::explain`](crate::membership::Membership::explain) has the details.
    Suspected {
        /// The suspect.
        member: MemberId,
        /// The accuser.
        by: MemberId,
        /// The evidence for the accusation.
        evidence: Evidence,
    },
    /// A suspect, possibly this node, proved that it is alive.
    SuspicionRefuted {
        /// The former suspect.
        member: MemberId,
    },
    /// Too many members became suspect at once. Evictions are suspended until the rate drops.
    EvictionsHalted {
        /// The current number of suspects.
        suspects: usize,
    },
    /// Suspects that do not refute are evicted again.
    EvictionsResumed {
        /// The current number of suspects.
        suspects: usize,
    },
    /// This node hears from no member. It considers itself cut off and declares no member dead. With the witness: it
    /// has paused, because it cannot renew its lease.
    Isolated,
    /// This node hears from a member again.
    IsolationEnded,
    /// An invalid status transition was rejected.
    TransitionRefused {
        /// The member.
        member: MemberId,
        /// Its unchanged status; `None` for an unknown member.
        from: Option<MemberStatus>,
        /// The rejected status.
        to: MemberStatus,
        /// The reason.
        reason: RefusedBecause,
    },
    /// A message from an unknown node that did not introduce itself was ignored.
    SenderUnknown {
        /// The sender.
        member: MemberId,
    },
    /// This node cannot reach a majority, or may have been replaced. It must stop serving; the machine has stopped.
    Fenced(Fence),
    /// This node was declared dead and must stop serving; the machine has stopped.
    Evicted {
        /// A member that considers it dead.
        by: MemberId,
    },
    /// This node has left and has gossiped its departure; the machine has stopped.
    Left,
    /// An input arrived before the start or after the stop, and was ignored.
    NotStarted,
}

/// The evidence for an accusation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Evidence {
    /// The member answered neither the accuser's direct nor its indirect pings.
    ProbeUnanswered,
    /// The member's host refused the accuser's connection.
    ConnectionRefused,
    /// Another node reported the accusation; only that node knows the evidence.
    Reported,
}

/// The details of a self-fencing: the node stopped because it could not reach a majority. Both lists are empty if it
/// could not renew its lease with the witness.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fence {
    /// The members that counted toward the majority, ascending. Includes this node only if it had settled and was not
    /// leaving.
    pub members: Vec<MemberId>,
    /// The members that it could not reach, ascending.
    pub unreachable: Vec<MemberId>,
    /// When it lost the majority, on its own clock.
    pub since: Timestamp,
}

impl Fence {
    pub(crate) const fn of_witness(since: Timestamp) -> Self {
        Self { members: Vec::new(), unreachable: Vec::new(), since }
    }

    /// Whether the node stopped because it could not renew its lease with the witness.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_of_witness(&self) -> bool {
        self.members.is_empty() && self.unreachable.is_empty()
    }
}

/// Why a member was declared dead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum QuarantineReason {
    /// It did not refute a suspicion in time.
    SuspicionExpired,
    /// Its host refused connections from two members, or from the only other one, so its process is gone.
    ConnectionRefused,
    /// Another process runs at its address.
    Superseded {
        /// The other process.
        by: MemberId,
    },
    /// Another member declared it dead.
    Declared {
        /// The other member.
        by: MemberId,
    },
}

impl fmt::Display for QuarantineReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SuspicionExpired => f.write_str("it did not answer probes"),
            Self::ConnectionRefused => f.write_str("its host refuses connections"),
            Self::Superseded { by } => write!(f, "{by} runs at its address"),
            Self::Declared { by } => write!(f, "{by} declared it dead"),
        }
    }
}

impl fmt::Display for Quarantine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; it advertises {}", self.reason, self.member.address)
    }
}

/// A blocklist entry: a dead member whose id is rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(alias = "blocklist")]
pub struct Quarantine {
    /// The dead member.
    pub member: Member,
    /// Why it was declared dead.
    pub reason: QuarantineReason,
    /// The end of the quarantine, on this node's clock.
    pub until: Timestamp,
}

/// Why a node failed to join. A new attempt needs a new machine and a new id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JoinError {
    /// No seed accepted the node within the join timeout. The cause is external; a retry may help.
    #[error("no seed accepted the join: {}", Failures(.failures))]
    NoSeedAnswered {
        /// The last answer of each seed, in the order of the seeds.
        failures: Vec<(Address, SeedFailure)>,
    },
    /// A seed accepted the node, but some members did not answer it in time. Either the advertised address is wrong or
    /// the network between them is broken. A retry alone rarely helps.
    #[error("the join was accepted, but {} at {address}, the address that it advertises", Unanswered(.by))]
    NotReached {
        /// The advertised address.
        address: Address,
        /// The members that have not answered.
        by: Vec<Address>,
    },
    /// A seed rejected the handshake permanently: wrong cluster, secret or version. A retry does not help.
    #[error("{address} refused: {reason}")]
    Refused {
        /// The seed.
        address: Address,
        /// The reason that the seed gave.
        reason: String,
    },
    /// The cluster blocks this id or address. Retry with a new id, or after `retry_after`.
    #[error("{address} blocks this node: {reason}; retry after {retry_after:?}")]
    Blocked {
        /// The seed.
        address: Address,
        /// The reason that the seed gave.
        reason: String,
        /// How long the block lasts.
        retry_after: Duration,
    },
    /// The storage backend that serves as the witness was unavailable for the whole join timeout. A retry helps once it
    /// is back.
    #[error("the witness is unavailable: {reason}")]
    WitnessUnavailable {
        /// The last storage error, as text.
        reason: String,
    },
    /// Members that use the same witness are running, but none accepted the node. Either the network between them is
    /// broken, or the node has another cluster name or secret. A retry alone rarely helps.
    #[error(
        "members are running on this database, but none accepted the join; check the network, their advertised \
         addresses, the cluster name and the secret, or use another database: {}",
        Failures(.failures)
    )]
    MembersUnreachable {
        /// The last answer from each address that the witness lists.
        failures: Vec<(Address, SeedFailure)>,
    },
    /// Another node that started at the same time has replaced a failed cluster, and removed this node from the witness
    /// with it. A retry helps; a node does that by itself a few times.
    #[error("another node formed a new cluster while this one was joining")]
    Displaced,
    /// The running members cannot reach the witness, and have movable state or unsaved changes to lose. This node may
    /// use a copy of their database, so they do not admit it. A retry helps once they reach the database again.
    #[error(
        "the member {member} at {address} cannot reach its database, and this node may use a copy of it; restore that \
         member's access, pass its id to same_database_as(), or stop all members, which loses their memory"
    )]
    DatabaseUnconfirmed {
        /// One of those members.
        member: MemberId,
        /// Its address.
        address: Address,
    },
}

/// Why a seed did not admit this node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SeedFailure {
    /// The seed has not answered yet.
    #[error("no answer")]
    Silent,
    /// No process listens at the address.
    #[error("nothing listens there: {0}")]
    Absent(String),
    /// The seed is unreachable, but may be running.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// The seed has not joined a cluster itself.
    #[error("not ready")]
    NotReady,
    /// A partition cut the seed off from its cluster, and it is waiting for the other members.
    #[error("cut off from its cluster")]
    CutOff,
    /// The seed cannot reach a majority of its cluster, or does not find this node in the roster of its witness. One
    /// that has stalled also answers this until it has resumed.
    #[error("cannot reach a majority of its cluster, or does not find this node in its witness")]
    Undecided,
    /// The seed rejects this node.
    #[error("refuses: {0}")]
    Refused(String),
    /// The seed is leaving.
    #[error("shutting down")]
    ShuttingDown,
}

struct Unanswered<'a>(&'a [Address]);

impl fmt::Display for Unanswered<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            [] => f.write_str("no member answers this node"),
            [one] => write!(f, "{one} does not answer this node"),
            [one, other] => write!(f, "{one} and {other} do not answer this node"),
            [one, others @ ..] => write!(f, "{one} and {} others do not answer this node", others.len()),
        }
    }
}

struct Failures<'a>(&'a [(Address, SeedFailure)]);

impl fmt::Display for Failures<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("the seed list is empty");
        }
        for (index, (address, failure)) in self.0.iter().enumerate() {
            let comma = if index == 0 { "" } else { ", " };
            write!(f, "{comma}{address} ({failure})")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn two_unanswering_members_are_both_named() {
        let addresses = ["a:1", "b:1", "c:1"].map(Address::from);
        assert_eq!(Unanswered(&addresses[..2]).to_string(), "a:1 and b:1 do not answer this node");
        assert_eq!(Unanswered(&addresses).to_string(), "a:1 and 2 others do not answer this node");
    }
}
