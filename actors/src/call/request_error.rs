use std::time::Duration;

use gristmill_core::KindName;
use gristmill_core::request::{NotDeliveredReason, Unresolved};
use gristmill_messages::{ClusterIdentity, InvalidIdentity};

use crate::call::GrainError;

/// The error of a call to a grain. Each variant states whether the grain may have run.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The grain ran and returned an error, or it does not have the method. [`may_have_run`](Self::may_have_run)
    /// distinguishes the two cases. The denial of an [interceptor](crate::Kind::intercept) counts as the first.
    #[error("error from the grain: {0}")]
    Rejected(#[source] GrainError),
    /// The grain did not run. The call was retried until its deadline, or the failure is permanent. Retrying is safe.
    #[error("not delivered after {attempts} attempt{}: {reason}", if *.attempts == 1 { "" } else { "s" })]
    NotDelivered {
        /// The error of the last attempt.
        reason: Undelivered,
        /// The number of attempts.
        attempts: u32,
    },
    /// The grain did not run because no member hosts its kind. Retry once such a member has joined.
    ///
    /// If the kind has had a host in the last minute, the call first waits for the next one within its deadline.
    #[error("no member hosts the kind \"{kind}\"")]
    UnknownKind {
        /// The kind.
        kind: KindName,
    },
    /// The grain did not run because the call would deadlock: the grain is itself waiting for the caller, directly or
    /// through other grains. Send a one-way message instead, or call from a spawned task that no grain awaits.
    #[error("call cycle would deadlock; make the last call one-way: {}", cycle(path))]
    CallCycle {
        /// The call chain: the called grain first, then the grains that it is waiting for. The last one made the call.
        path: Vec<ClusterIdentity>,
    },
    /// The grain may have run: the message was sent, but no reply arrived. Retrying may run it twice.
    #[error("the outcome is unknown: {detail}")]
    UnknownOutcome {
        /// A description of the cause.
        detail: String,
    },
    /// The grain did not run: a mailbox or queue was full, or the call would have waited too long, there, for the
    /// storage backend or for the CPU. Retry later, with a backoff.
    #[error("overloaded")]
    Overloaded,
    /// The grain may have run: no reply arrived before the deadline. Retrying may run it twice. The log of the calling
    /// node says what the grain was doing.
    #[error("no answer within {after:?}")]
    DeadlineExceeded {
        /// The timeout of the call.
        after: Duration,
    },
    /// The identity is invalid. Nothing was sent.
    #[error("invalid identity: {0}")]
    InvalidIdentity(#[from] InvalidIdentity),
    /// The message exceeds the frame size limit. Nothing was sent.
    #[error("the message has {bytes} bytes, but the limit is {limit}{BLOB_ADVICE}")]
    TooLarge {
        /// The size of the encoded message.
        bytes: usize,
        /// The maximum size in bytes.
        limit: usize,
    },
    /// The batch has more messages than a subscription can buffer. Nothing was published.
    #[error("the batch has {messages} messages, but the limit is {limit}")]
    BatchTooLong {
        /// The number of messages in the batch.
        messages: usize,
        /// The maximum number of messages.
        limit: usize,
    },
    /// The grain ran, but its reply is not the expected message.
    #[error("expected {expected} as the reply: {problem}")]
    UnexpectedReply {
        /// The full name of the expected message.
        expected: String,
        /// A description of the mismatch.
        problem: String,
    },
    /// This node is not running. Nothing was sent.
    #[error("this node is not running")]
    NotRunning,
    /// An argument, a typed name, a metadata value or a message for a topic would not arrive unchanged, for example a
    /// map with tuple keys. Nothing was sent.
    #[error("invalid arguments for `{method}`: {problem}")]
    #[non_exhaustive]
    InvalidArguments {
        /// The name of the method.
        method: String,
        /// A description, which names the argument.
        problem: String,
    },
    /// The [metadata](crate::calls::MetadataKey) of the call, with what it inherits, is too large. Nothing was sent.
    #[error("the metadata has {bytes} bytes, but the limit is {limit}")]
    #[non_exhaustive]
    MetadataTooLarge {
        /// The size of its names and values.
        bytes: usize,
        /// The maximum size in bytes.
        limit: usize,
    },
    /// A stream has ended before it was complete, because its grain has moved or cannot be reached, or this node is
    /// shutting down. Call its method again.
    #[error("the stream was interrupted, open it again: {detail}")]
    #[non_exhaustive]
    StreamInterrupted {
        /// A description of the cause.
        detail: String,
    },
}

/// Ends the text of an error about a size limit.
pub(crate) const BLOB_ADVICE: &str =
    if cfg!(feature = "serde") { "; in JSON, a `gristmill::calls::Blob` is much smaller than a `Vec<u8>`" } else { "" };

/// The error returned when this node has not started or has shut down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this node is not running")]
pub struct NotRunning;

fn cycle(path: &[ClusterIdentity]) -> String {
    let grains = path.iter().chain(path.first()).map(|grain| format!("{}/{}", grain.kind, grain.identity));
    grains.collect::<Vec<_>>().join(" calls ")
}

impl From<NotRunning> for RequestError {
    fn from(_: NotRunning) -> Self {
        Self::NotRunning
    }
}

impl RequestError {
    /// Why a deletion interrupts a stream. Other nodes recognise this text, so it must not change.
    pub(crate) const DELETED: &str = "the grain of this stream was deleted";

    /// Whether a stream was interrupted because its grain was deleted.
    pub(crate) fn is_deletion(&self) -> bool {
        matches!(self, Self::StreamInterrupted { detail } if detail == Self::DELETED)
    }

    /// Returns whether the grain may have handled the message. If not, retrying is safe.
    #[must_use]
    pub const fn may_have_run(&self) -> bool {
        match self {
            Self::Rejected(error) => !error.is_unknown_call(),
            _ => matches!(
                self,
                Self::UnknownOutcome { .. }
                    | Self::DeadlineExceeded { .. }
                    | Self::UnexpectedReply { .. }
                    | Self::StreamInterrupted { .. }
            ),
        }
    }

    pub(crate) const fn may_have_committed(&self) -> bool {
        match self {
            Self::Rejected(error) => error.may_have_committed(),
            _ => self.may_have_run(),
        }
    }
}

/// The reason for a [`RequestError::NotDelivered`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Undelivered {
    /// The grain could not be located or activated.
    #[error(transparent)]
    Unresolved(Unresolved),
    /// The activation or its member refused the message, or was unreachable.
    #[error("{reason}{}{detail}", if .detail.is_empty() { "" } else { ": " })]
    Refused {
        /// The cause.
        reason: NotDeliveredReason,
        /// Further details. May be empty.
        detail: String,
    },
    /// The deadline passed before the message was sent.
    #[error("no answer within {after:?}")]
    DeadlinePassed {
        /// The timeout of the call.
        after: Duration,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_a_deletion_never_changes() {
        let interrupted = |detail: &str| RequestError::StreamInterrupted { detail: detail.into() };
        assert!(interrupted("the grain of this stream was deleted").is_deletion());
        assert!(!interrupted("the activation of its grain has ended").is_deletion());
    }
}
