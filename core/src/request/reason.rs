use gristmill_messages::remote::not_delivered::Reason;

use crate::placement::Unresolved;

/// Why a message did not run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum NotDeliveredReason {
    /// The peer sent a reason unknown to this version. Retried.
    #[error("for an unknown reason")]
    Unspecified,
    /// The activation has stopped. Retried with a fresh reference.
    #[error("no such activation")]
    NoSuchActivation,
    /// The activation is stopping. Retried with a fresh reference.
    #[error("the activation is stopping")]
    Stopping,
    /// A mailbox, queue or window was full. Retried.
    #[error("overloaded")]
    Overloaded,
    /// The message expired in a queue. Never retried.
    #[error("expired in a queue")]
    Expired,
    /// The receiver's version has no such system actor. Never retried.
    #[error("unknown system actor")]
    UnknownActor,
    /// The member is shutting down. Retried with a fresh reference.
    #[error("the member is shutting down")]
    ShuttingDown,
    /// The member has not started yet. Retried.
    #[error("the member has not started")]
    NotStarted,
    /// The receiver could not decode it. Never retried.
    #[error("malformed")]
    Malformed,
    /// The receiver does not accept this message from this node. Never retried.
    #[error("unauthorized")]
    Unauthorized,
    /// The receiver has declared this node dead. Retried, because this node may rejoin with another id.
    #[error("the member has blocked this node")]
    Blocked,
    /// There is no connection to the member. Retried.
    #[error("the member cannot be reached")]
    Unreachable,
    /// The grain did nothing and asked for a retry. Retried.
    #[error("the grain requested a retry")]
    TryAgain,
}

/// The retry strategy for a failure.
#[derive(Clone, Copy)]
pub(super) enum RetryStrategy {
    /// Another attempt would fail in the same way.
    GiveUp,
    /// Retry after a backoff.
    BackOff,
    /// Invalidate the cached location, and retry after a backoff.
    Refresh,
    /// Like `Refresh`, but without a backoff the first time.
    RefreshNow,
}

impl NotDeliveredReason {
    pub(super) const fn next(self) -> RetryStrategy {
        match self {
            Self::NoSuchActivation | Self::Stopping => RetryStrategy::RefreshNow,
            Self::ShuttingDown => RetryStrategy::Refresh,
            Self::Unspecified
            | Self::Overloaded
            | Self::NotStarted
            | Self::Blocked
            | Self::Unreachable
            | Self::TryAgain => RetryStrategy::BackOff,
            Self::Expired | Self::UnknownActor | Self::Malformed | Self::Unauthorized => RetryStrategy::GiveUp,
        }
    }
}

impl Unresolved {
    pub(super) const fn next(&self) -> RetryStrategy {
        match self {
            Self::NotOwner => RetryStrategy::Refresh,
            Self::Unavailable(_) | Self::ShuttingDown | Self::NotStarted | Self::Overloaded | Self::Unreachable(_) => {
                RetryStrategy::BackOff
            }
            Self::UnknownKind | Self::ActivationFailed(_) => RetryStrategy::GiveUp,
        }
    }
}

impl From<Reason> for NotDeliveredReason {
    fn from(reason: Reason) -> Self {
        match reason {
            Reason::Unspecified => Self::Unspecified,
            Reason::NoSuchActivation => Self::NoSuchActivation,
            Reason::Stopping => Self::Stopping,
            Reason::Overloaded => Self::Overloaded,
            Reason::Expired => Self::Expired,
            Reason::UnknownActor => Self::UnknownActor,
            Reason::ShuttingDown => Self::ShuttingDown,
            Reason::NotStarted => Self::NotStarted,
            Reason::Malformed => Self::Malformed,
            Reason::Unauthorized => Self::Unauthorized,
            Reason::Blocked => Self::Blocked,
        }
    }
}

impl From<NotDeliveredReason> for Reason {
    /// `Unreachable` and `TryAgain` have no counterpart on the wire and become `Unspecified`.
    fn from(reason: NotDeliveredReason) -> Self {
        match reason {
            NotDeliveredReason::Unspecified | NotDeliveredReason::Unreachable | NotDeliveredReason::TryAgain => {
                Self::Unspecified
            }
            NotDeliveredReason::NoSuchActivation => Self::NoSuchActivation,
            NotDeliveredReason::Stopping => Self::Stopping,
            NotDeliveredReason::Overloaded => Self::Overloaded,
            NotDeliveredReason::Expired => Self::Expired,
            NotDeliveredReason::UnknownActor => Self::UnknownActor,
            NotDeliveredReason::ShuttingDown => Self::ShuttingDown,
            NotDeliveredReason::NotStarted => Self::NotStarted,
            NotDeliveredReason::Malformed => Self::Malformed,
            NotDeliveredReason::Unauthorized => Self::Unauthorized,
            NotDeliveredReason::Blocked => Self::Blocked,
        }
    }
}
