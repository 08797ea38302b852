use std::collections::BTreeMap;
use std::fmt;

use gristmill_messages::ClusterIdentity;

use crate::call::DecodeError;

/// How the text ends if the grain that was called lacks the method. The text has to tell, since the error can get
/// neither a field nor another code, and a `const fn` cannot read the details.
const LACKS_METHOD: &str = ": they may be an older version";

/// The detail that names that grain, on the way to its caller.
const LACKED_BY: &str = "gristmill:lacked-by";

/// What kind of "no" a grain says. The names are gRPC's.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorCode {
    /// The grain does not know the message.
    Unimplemented,
    /// The message does not decode, or asks for something that makes no sense.
    InvalidArgument,
    /// The grain's state does not allow it.
    FailedPrecondition,
    /// What was asked for does not exist.
    NotFound,
    /// The grain failed.
    Internal,
    /// The grain has done nothing and asks the caller to try again. The call is retried until its deadline, as far as
    /// the retry budget of its node allows, and then fails as not delivered.
    Unavailable,
    /// A call that the grain made did not run, or its state was not saved. The grain itself may have done something
    /// before.
    Aborted,
    /// A call that the grain made may have run, or its state may have been saved.
    Unknown,
    /// The grain ran, but its reply does not fit into a frame.
    ReplyTooLarge,
    /// The grain panicked while it handled the message; part of it may have been done.
    Panicked,
    /// A code of the user's own.
    Other(String),
}

impl ErrorCode {
    /// The code as it is sent.
    #[must_use]
    pub fn as_str(&self) -> &str {
        match self {
            Self::Unimplemented => "UNIMPLEMENTED",
            Self::InvalidArgument => "INVALID_ARGUMENT",
            Self::FailedPrecondition => "FAILED_PRECONDITION",
            Self::NotFound => "NOT_FOUND",
            Self::Internal => "INTERNAL",
            Self::Unavailable => "UNAVAILABLE",
            Self::Aborted => "ABORTED",
            Self::Unknown => "UNKNOWN",
            Self::ReplyTooLarge => "REPLY_TOO_LARGE",
            Self::Panicked => "PANICKED",
            Self::Other(code) => code,
        }
    }
}

impl From<String> for ErrorCode {
    fn from(code: String) -> Self {
        [
            Self::Unimplemented,
            Self::InvalidArgument,
            Self::FailedPrecondition,
            Self::NotFound,
            Self::Internal,
            Self::Unavailable,
            Self::Aborted,
            Self::Unknown,
            Self::ReplyTooLarge,
            Self::Panicked,
        ]
        .into_iter()
        .find(|known| known.as_str() == code)
        .unwrap_or(Self::Other(code))
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A grain's own error: its answer to the caller, retried only if its code is [`ErrorCode::Unavailable`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub struct GrainError {
    /// What kind of error.
    pub code: ErrorCode,
    /// For people.
    pub message: String,
    /// For programs.
    pub details: BTreeMap<String, String>,
}

impl GrainError {
    /// An error without details.
    #[must_use]
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), details: BTreeMap::new() }
    }

    /// [`ErrorCode::Internal`], with what `cause` says.
    #[must_use]
    pub fn internal(cause: impl fmt::Display) -> Self {
        Self::new(ErrorCode::Internal, cause.to_string())
    }

    pub(crate) fn unknown_call(grain: &ClusterIdentity, member: &str, method: &str) -> Self {
        let text = format!("the grains `{}` on {member} do not know the call `{method}`{LACKS_METHOD}", grain.kind);
        Self::new(ErrorCode::Unimplemented, text).with(LACKED_BY, grain.to_string())
    }

    /// As the caller of this grain gets it: an [unknown call](Self::unknown_call) of another grain is none of this one.
    pub(crate) fn answered_by(mut self, grain: &ClusterIdentity) -> Self {
        if self.is_unknown_call() && self.details.remove(LACKED_BY) != Some(grain.to_string()) {
            self.message += &format!(" (as {grain} says)");
        }
        self
    }

    pub(crate) const fn is_unknown_call(&self) -> bool {
        const END: &[u8] = LACKS_METHOD.as_bytes();
        let text = self.message.as_bytes();
        matches!((&self.code, text.split_at(text.len().saturating_sub(END.len())).1), (ErrorCode::Unimplemented, END))
    }

    /// Whether another activation may succeed where this error has ended one.
    pub(crate) const fn may_pass(&self) -> bool {
        matches!(self.code, ErrorCode::Unavailable | ErrorCode::Aborted)
    }

    /// Whether the grain has refused, and would do so again.
    pub(crate) const fn is_final(&self) -> bool {
        use ErrorCode::{FailedPrecondition, InvalidArgument, NotFound, Other};
        matches!(self.code, FailedPrecondition | InvalidArgument | NotFound | Other(_))
    }

    /// Adds a detail.
    #[must_use]
    pub fn with(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.details.insert(key.into(), value.into());
        self
    }
}

impl From<DecodeError> for GrainError {
    fn from(error: DecodeError) -> Self {
        let code = match error {
            DecodeError::OtherMessage { .. } => ErrorCode::Unimplemented,
            DecodeError::Malformed { .. } => ErrorCode::InvalidArgument,
        };
        Self::new(code, error.to_string())
    }
}
