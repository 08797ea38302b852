//! The inputs and effects of the machine, and the messages between members.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use gristmill_messages::{MemberId, number};

use crate::alarm::{SetTimer, TimerEpoch};
use crate::member::Address;
use crate::membership::table::TableDigest;
use crate::membership::table::record::Record;
use crate::outbox::RequestId;

/// An input to the membership machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// Starts the machine. Must be the first input, and is accepted once.
    Start {
        /// The seeds, in the same order on every node. May be empty, and may contain this node.
        seeds: Vec<Address>,
    },
    /// Replaces `Start` after this node was fenced or declared dead. The node rejoins, and forms a cluster only if no
    /// side of the partition kept serving.
    Return {
        /// Addresses at which members may be found.
        through: Vec<Address>,
        /// The id under which this node was cut off.
        was: MemberId,
        /// [`Fence::members`](crate::membership::Fence::members); empty if other members declared the node dead and
        /// kept serving.
        members: Vec<MemberId>,
    },
    /// Discovery produced a new or repeated address list. Addresses without a known member are contacted, so that
    /// separate clusters merge.
    Discovered {
        /// The full list, in the same order on every node. Addresses that are no longer listed are forgotten.
        addresses: Vec<Address>,
    },
    /// The answer to [`Effect::Join`].
    JoinAnswered {
        /// The address that was contacted.
        address: Address,
        /// Its answer, or why there is none.
        answer: Result<JoinAnswer, ContactFailure>,
    },
    /// Another node sent [`Effect::Join`] here.
    JoinRequested {
        /// Correlates the answer.
        request: RequestId,
        /// The joiner's own record.
        joiner: Record,
    },
    /// A message arrived from a peer whose handshake proved that it is `from`.
    Received {
        /// The sender.
        from: MemberId,
        /// The message.
        message: Message,
    },
    /// A send or a connection to a member failed. Report `Refused` immediately, and again after each further attempt.
    SendFailed {
        /// The intended receiver.
        member: MemberId,
        /// The cause.
        failure: SendFailure,
    },
    /// The timer of [`Effect::SetTimer`] has fired.
    Timer(TimerEpoch),
    /// Starts leaving. This is announced immediately, so that this node stops owning keys.
    Leave,
    /// All grains have moved off this node, which now announces that it has left.
    Drained,
}

/// Why a member could not be reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SendFailure {
    /// The connection failed or timed out. This only triggers a probe.
    Unreachable,
    /// The host refused the connection, so it is up and the process is not.
    Refused,
    /// Another process of this cluster has proven that it listens at the member's address.
    Superseded {
        /// The other process.
        by: MemberId,
    },
    /// The member rejects this node because it considers it dead.
    Blocked,
}

/// An action for the driver to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send a join request to this address. Answered by [`Input::JoinAnswered`].
    Join {
        /// The address to contact.
        address: Address,
        /// This node's own record.
        joiner: Record,
    },
    /// Answer [`Input::JoinRequested`].
    AnswerJoin {
        /// The request.
        request: RequestId,
        /// The answer.
        answer: JoinAnswer,
    },
    /// Send a message without waiting. Report a failure with [`Input::SendFailed`].
    Send {
        /// The receiver. The connection's handshake must prove this id.
        to: MemberId,
        /// The receiver's address.
        address: Address,
        /// The message.
        message: Message,
    },
    /// Deliver [`Input::Timer`] after this time. Replaces the previous timer.
    SetTimer(SetTimer),
}

/// The answer to a join request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinAnswer {
    /// The joiner was added to the table as joining.
    Accepted {
        /// The full table, starting with the responder's own record.
        records: Vec<Arc<Record>>,
    },
    /// The responder is not up itself.
    NotReady,
    /// The responder is up, but admits no members: it cannot reach a majority, or its lease has expired.
    Undecided,
    /// The responder was cut off and is searching for a cluster itself.
    CutOff {
        /// The id under which it was cut off.
        was: MemberId,
        /// A hash of the members that it counted at that time or, if those have no majority, of all that were cut off.
        view: u64,
    },
    /// The joiner is rejected.
    Blocked {
        /// A human-readable reason.
        reason: String,
        /// How long the block lasts; zero means as long as its cause.
        retry_after: Duration,
    },
    /// The responder is leaving or has left.
    ShuttingDown,
}

/// Why a join request got no answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ContactFailure {
    /// The host reports that no process listens at the address.
    Absent(String),
    /// The request timed out or the network failed; the node may be running.
    Unreachable(String),
    /// The handshake was rejected permanently: wrong cluster, secret or version.
    Refused(String),
    /// The address is an alias of this node's own.
    Itself,
}

number! {
    /// The sequence number of a ping sent by this node.
    ProbeSequence
}

impl ProbeSequence {
    /// Marks a ping that is not a probe and has no timeout.
    pub(crate) const POLL: Self = Self(0);
}

/// The outcome of an indirect ping.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PingOutcome {
    /// The target answered.
    Reached,
    /// The target did not answer in time.
    Silent,
    /// The target's host refused the connection.
    Refused,
}

/// A message between members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// Piggybacked updates, and the records that the body refers to.
    pub updates: Vec<Arc<Record>>,
    /// The digest of the sender's table.
    pub digest: TableDigest,
    /// The type of the message and its fields.
    pub body: Body,
}

/// The type of a message and its fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Body {
    /// Asks for a `PingAck`. The sender introduces itself in the updates.
    Ping {
        /// Echoed in the ack.
        sequence: ProbeSequence,
    },
    /// The answer to a `Ping`.
    PingAck {
        /// The sequence number of the ping.
        sequence: ProbeSequence,
    },
    /// Asks the receiver to ping a third member and to reply with a `PingReport` (SWIM's ping-req).
    PingRequest {
        /// Echoed in the report.
        sequence: ProbeSequence,
        /// The member to ping.
        target: MemberId,
        /// The target's host has refused the sender's own connection.
        refused: bool,
    },
    /// The answer to a `PingRequest`.
    PingReport {
        /// The sequence number of the request.
        sequence: ProbeSequence,
        /// The member that was pinged.
        target: MemberId,
        /// The outcome of the ping.
        outcome: PingOutcome,
    },
    /// Carries only updates.
    Gossip,
    /// Requests the records of the table buckets that differ. Without buckets, it asks whether the receiver's table has
    /// the digest of this message; if so, the answer is an empty `Sync`.
    Compare {
        /// The digest of each bucket of the sender's table, or nothing.
        buckets: Vec<TableDigest>,
    },
    /// Answers a `Compare` or another `Sync` with records that the receiver may lack. A `Sync` with neither updates nor
    /// buckets means that the tables are equal.
    Sync {
        /// A bit for each bucket that the updates contain in full. The receiver replies with the records that the
        /// sender lacks in those buckets.
        complete: u64,
    },
}
