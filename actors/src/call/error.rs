use std::collections::BTreeMap;
use std::fmt;

use gristmill_messages::ClusterIdentity;

use crate::call::{DecodeError, other_codes};

/// The suffix of the error message when the called grain lacks the method. Peers compare it, so it must not change. The
/// message has to carry this fact: neither a field nor a code can be added compatibly, and a `const fn` cannot read the
/// details.
const LACKS_METHOD: &str = ": they may be an older version";

/// The end of the error for a message that several methods take.
const AMBIGUOUS: &str = ": call one of them through the grain's client";

/// The key of the detail that names the grain lacking the method. It is removed before the caller sees the error.
const LACKED_BY: &str = "gristmill:lacked-by";

/// The key of the detail that marks the error of an interceptor, or the denial of a `self_only` method.
const DENIED: &str = "gristmill:denied";

/// The category of a [`GrainError`]. The names follow gRPC status codes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorCode {
    /// The grain does not handle this method or message.
    Unimplemented,
    /// The message cannot be decoded, or its content is invalid.
    InvalidArgument,
    /// The grain's current state does not allow the operation.
    FailedPrecondition,
    /// The requested entity does not exist.
    NotFound,
    /// The grain failed.
    Internal,
    /// The grain has done nothing and asks the caller to retry. The call is retried until its deadline, within the
    /// retry budget of the calling node, and then fails as not delivered.
    Unavailable,
    /// The grain's state was not saved, or a call that it made did not run. In a struct grain, that call may also have
    /// run without a reply. The grain may have had other effects before that.
    Aborted,
    /// A call made by the grain may have run, or the grain's state may have been saved.
    Unknown,
    /// The grain ran, but its reply exceeds the frame size limit.
    ReplyTooLarge,
    /// The grain panicked while handling the message, which may have been partly processed.
    Panicked,
    /// An application-defined code.
    Other(String),
}

impl ErrorCode {
    /// Returns the wire representation of the code, such as `NOT_FOUND`.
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

/// An error that a grain returns to its caller. The call is retried only if the code is [`ErrorCode::Unavailable`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub struct GrainError {
    /// The category of the error.
    pub code: ErrorCode,
    /// A human-readable description.
    pub message: String,
    /// Machine-readable details.
    pub details: BTreeMap<String, String>,
}

impl GrainError {
    /// Creates an error without details.
    #[must_use]
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), details: BTreeMap::new() }
    }

    /// Creates an [`ErrorCode::Internal`] error whose message is `cause`.
    #[must_use]
    pub fn internal(cause: impl fmt::Display) -> Self {
        Self::new(ErrorCode::Internal, cause.to_string())
    }

    /// Creates the error with which an [interceptor](crate::Kind::intercept) denies a call. Its code is
    /// [`ErrorCode::Other`] with `PERMISSION_DENIED`, which the gateways map to their own status.
    #[must_use]
    pub fn permission_denied(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::Other(other_codes::PERMISSION_DENIED.into()), message)
    }

    /// The error of a method that an atomic call cannot include. `problem` names the remedy.
    pub(crate) fn not_atomic(method: &dyn fmt::Display, problem: &dyn fmt::Display) -> Self {
        Self::new(
            ErrorCode::FailedPrecondition,
            format!("{method} cannot be a part of an atomic call, because {problem}"),
        )
    }

    /// Like [`not_atomic`](Self::not_atomic), for a method that has tried to call another one.
    pub(crate) fn part_calls(method: &dyn fmt::Display, called: &dyn fmt::Display) -> Self {
        let problem = format_args!("it calls {called}: make that a part, or use `turn.send` or `turn.publish`");
        Self::not_atomic(method, &problem)
    }

    pub(crate) const fn may_have_committed(&self) -> bool {
        matches!(self.code, ErrorCode::Unknown | ErrorCode::ReplyTooLarge)
    }

    /// Marks the error of a call that was stopped before its method.
    pub(crate) fn into_denial(self) -> Self {
        self.with(DENIED, "")
    }

    pub(crate) fn is_denial(&self) -> bool {
        self.details.contains_key(DENIED)
    }

    pub(crate) fn unknown_call(grain: &ClusterIdentity, member: &str, method: &str) -> Self {
        let kind = &grain.kind;
        let is_type_name = method.contains('.') || method.starts_with(char::is_uppercase);
        let advice = if is_type_name {
            ". Use the grain's client, or send a trait grain the message of a method that returns no stream. If you did"
        } else {
            ""
        };
        let text = format!("the grains `{kind}` on {member} do not know the call `{method}`{advice}{LACKS_METHOD}");
        Self::new(ErrorCode::Unimplemented, text).with(LACKED_BY, grain.to_string())
    }

    /// Like [`unknown_call`](Self::unknown_call), for a message that each of these methods takes.
    pub(crate) fn ambiguous_message(grain: &ClusterIdentity, message: &str, methods: &[&str]) -> Self {
        let methods = methods.join("`, `");
        let text = format!("several methods of the grains `{}` take `{message}` (`{methods}`){AMBIGUOUS}", grain.kind);
        Self::new(ErrorCode::Unimplemented, text).with(LACKED_BY, grain.to_string())
    }

    /// Like [`unknown_call`](Self::unknown_call), for a method whose arguments cannot be decoded. The code is not
    /// `InvalidArgument`, which is final, because the next version of the member may understand them.
    #[cfg(feature = "serde")]
    pub(crate) fn unknown_arguments(grain: &ClusterIdentity, member: &str, method: &str, problem: &str) -> Self {
        let kind = &grain.kind;
        let text =
            format!("the grains `{kind}` on {member} cannot decode the call `{method}` ({problem}){LACKS_METHOD}");
        Self::new(ErrorCode::Unimplemented, text).with(LACKED_BY, grain.to_string())
    }

    /// Prepares the error for the caller of `grain`. An [unknown call](Self::unknown_call) error that `grain` only
    /// propagated loses that meaning, because `grain` did run.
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
            || self.is_ambiguous_message()
    }

    pub(crate) const fn is_ambiguous_message(&self) -> bool {
        const END: &[u8] = AMBIGUOUS.as_bytes();
        let text = self.message.as_bytes();
        matches!((&self.code, text.split_at(text.len().saturating_sub(END.len())).1), (ErrorCode::Unimplemented, END))
    }

    /// Whether a new activation may succeed after this error made one fail.
    pub(crate) const fn is_transient(&self) -> bool {
        matches!(self.code, ErrorCode::Unavailable | ErrorCode::Aborted)
    }

    /// Whether this is a refusal or a final failure, which a retry would not change.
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
            DecodeError::Malformed { .. } | DecodeError::InvalidJson { .. } => ErrorCode::InvalidArgument,
        };
        Self::new(code, error.to_string())
    }
}
