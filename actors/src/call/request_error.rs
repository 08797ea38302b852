use std::time::Duration;

use gristmill_core::KindName;
use gristmill_core::request::{NotDeliveredReason, Unresolved};
use gristmill_messages::{ClusterIdentity, InvalidIdentity};

use crate::call::{ErrorCode, GrainError};

/// Why a request failed, and whether the grain may have run.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The grain ran and returned an error, or it lacks the method: [`may_have_run`](Self::may_have_run) tells.
    #[error("rejected by the grain: {0}")]
    Rejected(#[source] GrainError),
    /// The grain did not run. It was retried until the deadline, or a retry is useless. Calling again is safe.
    #[error("not delivered after {attempts} attempts: {reason}")]
    NotDelivered {
        /// The error of the last attempt.
        reason: Undelivered,
        /// The number of attempts.
        attempts: u32,
    },
    /// The grain did not run: no member hosts its kind. It helps to wait for such a member.
    #[error("no member hosts the kind \"{kind}\"")]
    UnknownKind {
        /// The kind.
        kind: KindName,
    },
    /// The grain did not run, since it waits for this call itself: it has called the grains of the path, each of which
    /// waits for the next. Send a one-way message instead, or call from a spawned task for which no grain waits.
    #[error("a cycle of calls, whose last one should be one-way: {}", cycle(path))]
    CallCycle {
        /// The grain that was called, then those that it waits for. The last one has made the call.
        path: Vec<ClusterIdentity>,
    },
    /// The grain may have run: the message was sent, and there is no answer. Calling again may run it twice.
    #[error("the outcome is unknown: {detail}")]
    UnknownOutcome {
        /// The cause, as text.
        detail: String,
    },
    /// The grain did not run: a mailbox or queue was full, or the call would have waited there for too long. It was
    /// retried as far as retries do not add to the overload. Calling again later helps.
    #[error("overloaded")]
    Overloaded,
    /// The grain may have run: there was no answer before the deadline. Calling again may run it twice.
    #[error("no answer within {after:?}")]
    DeadlineExceeded {
        /// The timeout of the call.
        after: Duration,
    },
    /// The caller's fault: the identity is invalid; nothing was sent.
    #[error("invalid identity: {0}")]
    InvalidIdentity(#[from] InvalidIdentity),
    /// The caller's fault: the message exceeds the frame limit; nothing was sent.
    #[error("the message has {bytes} bytes, {limit} at most")]
    TooLarge {
        /// The size of the encoded message.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// The caller's fault: the batch has more messages than fit into an empty stream; nothing was published.
    #[error("the batch has {messages} messages, {limit} at most")]
    BatchTooLong {
        /// The number of messages in the batch.
        messages: usize,
        /// The limit.
        limit: usize,
    },
    /// The grain ran, and its reply is not the expected message.
    #[error("expected {expected} as the reply: {problem}")]
    UnexpectedReply {
        /// The full name of the expected message.
        expected: String,
        /// What is wrong with it.
        problem: String,
    },
    /// This node is not running; nothing was sent.
    #[error("this node is not running")]
    NotRunning,
}

/// This node is not running (any more).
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
    /// Whether the grain may have handled the message. If not, it is safe to call again.
    #[must_use]
    pub const fn may_have_run(&self) -> bool {
        match self {
            Self::Rejected(error) => !error.is_unknown_call(),
            _ => matches!(
                self,
                Self::UnknownOutcome { .. } | Self::DeadlineExceeded { .. } | Self::UnexpectedReply { .. }
            ),
        }
    }
}

impl From<RequestError> for GrainError {
    /// For `?` in a grain. What another grain has rejected is passed on; else the code is [`ErrorCode::Aborted`] if the
    /// call did not run, and [`ErrorCode::Unknown`] if it may have run.
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Rejected(error) => error,
            error if error.may_have_run() => Self::new(ErrorCode::Unknown, error.to_string()),
            error => Self::new(ErrorCode::Aborted, error.to_string()),
        }
    }
}

/// Why a message was not delivered, in [`RequestError::NotDelivered`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Undelivered {
    /// The grain could not be located or activated.
    #[error(transparent)]
    Unresolved(Unresolved),
    /// The activation or its member refused the message, or was not reached.
    #[error("{reason}{}{detail}", if .detail.is_empty() { "" } else { ": " })]
    Refused {
        /// The cause.
        reason: NotDeliveredReason,
        /// More about it, as text; may be empty.
        detail: String,
    },
    /// The deadline passed before it was sent.
    #[error("no answer within {after:?}")]
    DeadlinePassed {
        /// The timeout of the call.
        after: Duration,
    },
}
