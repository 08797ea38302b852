use super::error::{ErrorCode, GrainError};

/// The outcome of a call, as recorded in metrics, spans and reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[non_exhaustive]
#[repr(i32)]
pub enum Outcome {
    /// The reply was lost.
    UnknownOutcome = 0,
    /// No reply arrived before the deadline.
    DeadlineExceeded = 1,
    /// The call did not reach the grain, or the grain failed to activate.
    NotDelivered = 2,
    /// A mailbox or a queue was full, or the call was shed.
    Overloaded = 3,
    /// The grain returned an error that is not final, it panicked, or its changes were not stored.
    Failed = 4,
    /// The grain refused the call, or returned a final failure: `FailedPrecondition`, `InvalidArgument`, `NotFound` or
    /// an application-defined code.
    #[doc(alias = "rejected")]
    Refused = 5,
    /// The caller stopped waiting before the deadline.
    Cancelled = 6,
    /// A one-way message was sent.
    Sent = 7,
    /// The grain replied successfully.
    Ok = 8,
}

impl Outcome {
    /// All outcomes.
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

    /// Returns the name that is used in metric labels.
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

    /// Returns whether the outcome indicates a fault. `Refused` does not.
    #[must_use]
    pub const fn is_failure(self) -> bool {
        !matches!(self, Self::Refused | Self::Cancelled | Self::Sent | Self::Ok)
    }

    /// Returns whether the grain may have run, like [`RequestError::may_have_run`](crate::RequestError::may_have_run).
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
