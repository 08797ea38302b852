//! The errors after which a simulation repeats a call.

#[cfg(feature = "serde")]
use std::error::Error;
use std::fmt::Display;

use crate::call::request_error::RequestError;
use crate::call::{ErrorCode, GrainError};
#[cfg(feature = "serde")]
use crate::call::{call_error::CallError, json::Value};
use crate::persistence::query::FindError;

/// The error of an operation that `World::retry` can repeat.
#[diagnostic::on_unimplemented(
    message = "`retry` cannot tell whether a `{Self}` is worth retrying",
    label = "this must fail with a `CallError`, a `RequestError`, a `GrainError` or a `FindError`",
    note = "return the call itself, as in `world.retry(|| order.place(500).once(\"17\"))`",
    note = "convert another error with `.map_err(GrainError::internal)`, which is always retried"
)]
pub trait Retryable: Display + Sized {
    /// What the method returns.
    type Answer<T>;

    /// Separates what the method has returned, including a refusal, from a failure.
    ///
    /// # Errors
    /// The call has failed.
    fn answer<T>(result: Result<T, Self>) -> Result<Self::Answer<T>, Self>;

    /// Whether no fault can cause this error, so that a retry does not help.
    fn is_final(&self) -> bool;
}

impl Retryable for GrainError {
    type Answer<T> = T;

    fn answer<T>(result: Result<T, Self>) -> Result<T, Self> {
        result
    }

    fn is_final(&self) -> bool {
        Self::is_final(self) || self.code == ErrorCode::ReplyTooLarge
    }
}

impl Retryable for RequestError {
    type Answer<T> = T;

    fn answer<T>(result: Result<T, Self>) -> Result<T, Self> {
        result
    }

    fn is_final(&self) -> bool {
        match self {
            Self::Rejected(error) => Retryable::is_final(error),
            Self::CallCycle { .. }
            | Self::InvalidIdentity(_)
            | Self::TooLarge { .. }
            | Self::BatchTooLong { .. }
            | Self::InvalidArguments { .. }
            | Self::MetadataTooLarge { .. } => true,
            Self::NotDelivered { .. }
            | Self::UnknownKind { .. }
            | Self::UnknownOutcome { .. }
            | Self::Overloaded
            | Self::DeadlineExceeded { .. }
            | Self::UnexpectedReply { .. }
            | Self::NotRunning
            | Self::StreamInterrupted { .. } => false,
        }
    }
}

impl Retryable for FindError {
    type Answer<T> = T;

    fn answer<T>(result: Result<T, Self>) -> Result<T, Self> {
        result
    }

    /// Whether an index is known or queries are supported depends on the members that are up.
    fn is_final(&self) -> bool {
        matches!(self, Self::InvalidCursor)
    }
}

#[cfg(feature = "serde")]
impl Retryable for CallError {
    type Answer<T> = T;

    fn answer<T>(result: Result<T, Self>) -> Result<T, Self> {
        result
    }

    fn is_final(&self) -> bool {
        is_final_call(self)
    }
}

#[cfg(feature = "serde")]
impl<E: Error + Value> Retryable for CallError<E> {
    type Answer<T> = Result<T, E>;

    fn answer<T>(result: Result<T, Self>) -> Result<Result<T, E>, Self> {
        match result {
            Ok(value) => Ok(Ok(value)),
            Err(Self::Refused(refusal)) => Ok(Err(refusal)),
            Err(failure) => Err(failure),
        }
    }

    fn is_final(&self) -> bool {
        is_final_call(self)
    }
}

#[cfg(feature = "serde")]
fn is_final_call<E>(error: &CallError<E>) -> bool {
    match error {
        CallError::Refused(_) => true,
        CallError::Failed(error) => error.is_final(),
    }
}
