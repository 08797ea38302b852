//! The error of a single attempt, and its classification as retryable or final.

use gristmill_core::request::{Failure, NotDeliveredReason};
use gristmill_transport::CallError;

use crate::call::request_error::RequestError;
use crate::call::{ErrorCode, GrainError, Unanswered};

/// The reason why an attempt produced no reply.
pub(super) enum AttemptError {
    /// Another attempt may follow.
    Retryable(Failure),
    Final(RequestError),
}

impl From<Failure> for AttemptError {
    fn from(failure: Failure) -> Self {
        Self::Retryable(failure)
    }
}

impl From<Unanswered> for AttemptError {
    fn from(unanswered: Unanswered) -> Self {
        match unanswered {
            Unanswered::Rejected(GrainError { code: ErrorCode::Unavailable, message, .. }) => {
                Self::Retryable(Failure::NotDelivered(NotDeliveredReason::TryAgain, message))
            }
            Unanswered::Rejected(error) => Self::Final(RequestError::Rejected(error)),
            Unanswered::Failed(failure) => Self::Retryable(failure),
        }
    }
}

impl From<CallError> for AttemptError {
    fn from(error: CallError) -> Self {
        Self::Retryable(match error {
            CallError::TooLarge { bytes, limit } => return Self::Final(RequestError::TooLarge { bytes, limit }),
            CallError::NotSent { .. } => unreachable_failure(error),
            CallError::Expired { sent } => Failure::DeadlinePassed { sent },
            CallError::Overloaded => Failure::NotDelivered(NotDeliveredReason::Overloaded, String::new()),
            other => Failure::UnknownOutcome(other.to_string()),
        })
    }
}

/// Whether a message was not sent because the mailbox of a local grain is full. A full connection reports the same
/// reason, but only at the deadline.
pub(super) const fn is_full_mailbox(failure: &Failure) -> bool {
    matches!(failure, Failure::NotDelivered(NotDeliveredReason::Overloaded, _))
}

pub(super) fn unreachable_failure(why: impl ToString) -> Failure {
    Failure::NotDelivered(NotDeliveredReason::Unreachable, why.to_string())
}
