use super::error::{ErrorCode, GrainError};

/// How a call has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[non_exhaustive]
#[repr(i32)]
pub enum Outcome {
    /// The answer was lost.
    UnknownOutcome = 0,
    /// There was no answer in time.
    DeadlineExceeded = 1,
    /// It did not reach the grain, or the grain did not activate.
    NotDelivered = 2,
    /// A mailbox or a queue was full.
    Overloaded = 3,
    /// The grain returned an error that is no refusal, or panicked, or its changes were not stored.
    Failed = 4,
    /// The grain said no: with `FailedPrecondition`, `InvalidArgument`, `NotFound` or a code of your own.
    Refused = 5,
    /// The caller stopped waiting before the deadline.
    Cancelled = 6,
    /// A one-way message was sent.
    Sent = 7,
    /// The grain has answered.
    Ok = 8,
}

impl Outcome {
    /// Each outcome.
    pub const ALL: &[Self] = &[
        Self::UnknownOutcome,
        Self::DeadlineExceeded,
        Self::NotDelivered,
        Self::Overloaded,
        Self::Failed,
        Self::Refused,
        Self::Cancelled,
        Self::Sent,
        Self::Ok,
    ];

    /// As in the labels of metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::UnknownOutcome => "unknown_outcome",
            Self::DeadlineExceeded => "deadline_exceeded",
            Self::NotDelivered => "not_delivered",
            Self::Overloaded => "overloaded",
            Self::Failed => "failed",
            Self::Refused => "refused",
            Self::Cancelled => "cancelled",
            Self::Sent => "sent",
            Self::Ok => "ok",
        }
    }

    /// Whether it shows that something is wrong. A refusal does not.
    #[must_use]
    pub const fn is_failure(self) -> bool {
        !matches!(self, Self::Refused | Self::Cancelled | Self::Sent | Self::Ok)
    }

    /// As [`RequestError::may_have_run`](crate::RequestError::may_have_run).
    #[must_use]
    pub const fn may_have_run(self) -> bool {
        !matches!(self, Self::NotDelivered | Self::Overloaded)
    }

    pub(crate) const fn of(error: &GrainError) -> Self {
        match error.code {
            ErrorCode::Unavailable => Self::NotDelivered,
            _ if error.is_final() => Self::Refused,
            _ => Self::Failed,
        }
    }
}
