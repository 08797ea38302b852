use alloc::vec::Vec;

use gristmill_messages::MemberId;

use super::Gossip;
use super::message::{Delta, DeltaAck, DeltaId, GossipKey, GossipValue, Sequence};
use crate::alarm::{SetTimer, TimerEpoch};
use crate::outbox::RequestId;
use crate::request::NotDeliveredReason;

/// An input to [`Gossip`](super::Gossip).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// Starts with no values and no peers. Send it only once: a restarted process has a new member id.
    Start,
    /// Stops and discards all state.
    Stop,
    /// Writes a local value.
    Set {
        /// The key.
        key: GossipKey,
        /// The new value.
        value: GossipValue,
    },
    /// Removes a local value. Its key still counts toward the member's key limit.
    Remove {
        /// The key.
        key: GossipKey,
    },
    /// Sets the peers to gossip with and to keep state for: all other active members, including suspects.
    MembersChanged {
        /// The members, in any order.
        members: Vec<MemberId>,
    },
    /// A peer sent a delta.
    Requested {
        /// Correlates the answer.
        request: RequestId,
        /// The delta.
        delta: Delta,
    },
    /// A peer acknowledged a delta.
    Answered {
        /// The peer.
        from: MemberId,
        /// Its acknowledgement.
        ack: DeltaAck,
    },
    /// A delta was rejected or could not be sent.
    Failed {
        /// The intended receiver.
        to: MemberId,
        /// The id of the delta.
        delta: DeltaId,
    },
    /// The timer of [`Effect::SetTimer`] has fired.
    Timer(TimerEpoch),
}

/// An action that [`Gossip`](super::Gossip) asks its driver to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send a delta and wait for the answer, for at most [`super::Config::request_timeout`].
    Send {
        /// The receiver.
        to: MemberId,
        /// The message.
        delta: Delta,
    },
    /// Answer a delta.
    Answer {
        /// The id from [`Input::Requested`].
        request: RequestId,
        /// The acknowledgement, or why there is none.
        answer: Result<DeltaAck, DeltaRefusal>,
    },
    /// Set a timer that delivers [`Input::Timer`].
    SetTimer(SetTimer),
}

/// An event emitted by [`Gossip`](super::Gossip).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A member, possibly this one, wrote a value.
    Updated {
        /// The writer.
        member: MemberId,
        /// The key.
        key: GossipKey,
        /// The new value.
        value: GossipValue,
        /// The sequence number of the write.
        sequence: Sequence,
    },
    /// A member removed a value, or is gone.
    Removed {
        /// The writer.
        member: MemberId,
        /// The key.
        key: GossipKey,
        /// The sequence number of the write.
        sequence: Sequence,
    },
    /// A member is gone. An [`Event::Removed`] for each of its values precedes this event.
    Purged {
        /// The former member.
        member: MemberId,
    },
    /// A delta was rejected, or a member list arrived before the start.
    Refused {
        /// The sender; this node for its own input.
        from: MemberId,
        /// The reason.
        reason: DeltaRefusal,
    },
    /// A local write was rejected.
    SetRefused {
        /// The key.
        key: GossipKey,
        /// The reason.
        reason: SetRefusal,
    },
}

/// Why a delta was not merged. Nothing was changed; a later retry may succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DeltaRefusal {
    /// This node has not started, or has stopped.
    #[error("gossip has not started")]
    NotStarted,
    /// The sender is not, or not yet, a member in this node's view.
    #[error("the sender is not a member")]
    UnknownSender,
}

impl From<DeltaRefusal> for NotDeliveredReason {
    fn from(refusal: DeltaRefusal) -> Self {
        match refusal {
            DeltaRefusal::NotStarted => Self::NotStarted,
            DeltaRefusal::UnknownSender => Self::Unauthorized,
        }
    }
}

/// Why a local write was rejected. All variants but `NotStarted` are caller errors. Nothing was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SetRefusal {
    /// Gossip has not started, or has stopped; a later retry helps.
    #[error("gossip has not started")]
    NotStarted,
    /// The key is empty or too long.
    #[error("the key has {bytes} bytes; it must have 1 to {max}", max = GossipKey::MAX_BYTES)]
    KeyLength {
        /// The length of the key.
        bytes: usize,
    },
    /// The value is too large.
    #[error("the value has {bytes} bytes; the limit is {max}", max = GossipValue::MAX_BYTES)]
    ValueTooLarge {
        /// The size of the value.
        bytes: usize,
    },
    /// This member has reached its key limit, which includes removed keys.
    #[error("a member may have at most {max} keys", max = Gossip::MAX_KEYS)]
    TooManyKeys,
}
