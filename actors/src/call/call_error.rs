//! The typed error of a call to a struct grain, and its form on the wire.

use std::error::Error;
use std::fmt::{self, Display};

use gristmill_storage::StorageError;

use super::error::{ErrorCode, GrainError};
use super::json::{self, AnyValue, Value, round_trip};
use super::request_error::RequestError;

/// The key of the detail that holds the JSON of a refusal. Stored replies contain it, so it must not change.
pub(crate) const REFUSAL: &str = "gristmill:refusal";

/// The error of a call to a grain whose method returns `Result<T, E>`.
///
/// A method that can fail as well as refuse returns `Result<T, CallError<E>>` itself, or `Result<T, CallError>` if it
/// never refuses. Either error undoes its change.
///
/// | | refusal | failure |
/// | --- | --- | --- |
/// | with an idempotency key | stored, and returned to duplicates | not stored: a duplicate runs again |
/// | of a durable call | its fallback is sent, or it becomes a dead letter | the call is retried |
///
/// A commit that violates an SQL constraint is the exception: it has no `E`, but is as final as a refusal.
///
/// `?` converts an `E` to a refusal. It converts a [`RequestError`], a [`GrainError`], a
/// [`FindError`](crate::query::FindError) and a `CallError` without a refusal to a failure. It never converts a refusal
/// of another type: use [`map_refusal`](Self::map_refusal).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CallError<E = Never> {
    /// The method has returned this error, and has changed nothing.
    Refused(E),
    /// Any other error: the call was not delivered, its outcome is unknown, or the method or its commit failed. See
    /// [`may_have_committed`](Self::may_have_committed) and [`is_final`](Self::is_final).
    Failed(RequestError),
}

/// The refusal of a method that never refuses. It has no values.
// Not `Infallible`: the conversions of `CallError` rely on this type never implementing `Serialize`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Never {}

impl CallError {
    /// Creates a failure with the code [`ErrorCode::Internal`], as in `.map_err(CallError::failed)?`.
    ///
    /// To add details that the caller can match, convert a [`GrainError`] instead. A final code such as `NotFound`
    /// becomes `Internal`, because only a refusal is final.
    #[must_use]
    pub fn failed(cause: impl Display) -> Self {
        GrainError::internal(cause).into()
    }
}

impl<E> CallError<E> {
    /// Returns the refusal, if this is one.
    #[must_use]
    pub const fn refusal(&self) -> Option<&E> {
        if let Self::Refused(refusal) = self { Some(refusal) } else { None }
    }

    /// Returns `true` if the change may have been committed although the call has failed, for example after a timeout.
    /// Repeating it is then safe only with an [idempotency key](crate::calls::Request::once).
    ///
    /// Unlike [`RequestError::may_have_run`], this is `false` if the method has run and was undone. After
    /// [`idempotent`](crate::calls::Request::idempotent) retries, that describes only the last attempt.
    #[must_use]
    pub const fn may_have_committed(&self) -> bool {
        match self {
            Self::Refused(_) => false,
            Self::Failed(error) => error.may_have_committed(),
        }
    }

    /// Returns `true` if the call itself is at fault, so that retrying does not help: a refusal, a violated SQL
    /// constraint, a reused idempotency key, an invalid cursor, or a name or argument that the client cannot send. An
    /// HTTP server would answer 4xx.
    #[must_use]
    pub const fn is_final(&self) -> bool {
        use RequestError::{InvalidArguments, InvalidIdentity, MetadataTooLarge, Rejected, TooLarge};
        match self {
            Self::Refused(_)
            | Self::Failed(InvalidIdentity(_) | InvalidArguments { .. } | TooLarge { .. } | MetadataTooLarge { .. }) => {
                true
            }
            Self::Failed(Rejected(error)) => error.is_final(),
            Self::Failed(_) => false,
        }
    }

    /// Converts a refusal to another type. A failure stays a failure.
    pub fn map_refusal<F>(self, convert: impl FnOnce(E) -> F) -> CallError<F> {
        match self {
            Self::Refused(refusal) => CallError::Refused(convert(refusal)),
            Self::Failed(error) => CallError::Failed(error),
        }
    }
}

impl<E: Refusal> CallError<E> {
    /// The error that a caller receives. A refusal that this program cannot decode is a failure.
    pub(crate) fn from_wire(error: RequestError) -> Self {
        match refusal_json(&error).and_then(E::decode) {
            Some(refusal) => Self::Refused(refusal),
            None => Self::Failed(error),
        }
    }

    /// The error that a method replies with.
    pub(crate) fn into_wire(self) -> GrainError {
        match self {
            Self::Refused(refusal) => refusal_to_wire(&refusal, refusal.encode()),
            Self::Failed(error) => failure_to_wire(error),
        }
    }
}

pub(crate) fn refusal_json(error: &RequestError) -> Option<&str> {
    let RequestError::Rejected(rejection) = error else { return None };
    rejection.details.get(REFUSAL).map(String::as_str)
}

fn refusal_to_wire(refusal: &dyn Display, json: Result<String, String>) -> GrainError {
    match json {
        Ok(json) => GrainError::new(ErrorCode::FailedPrecondition, refusal.to_string()).with(REFUSAL, json),
        Err(error) => GrainError::internal(format_args!("cannot encode the refusal `{refusal}`: {error}")),
    }
}

fn failure_to_wire(error: RequestError) -> GrainError {
    let mut failure = GrainError::from(error);
    // Other codes describe another grain. From this one they would be final, or claim that its change has not run
    // or may be committed.
    let code = match failure.code {
        ErrorCode::Internal | ErrorCode::Unavailable | ErrorCode::Aborted => return failure,
        ErrorCode::Unknown => ErrorCode::Aborted,
        _ => ErrorCode::Internal,
    };
    failure.message = failure.to_string();
    failure.code = code;
    failure.details.remove(REFUSAL);
    failure
}

impl<E: Display> Display for CallError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(refusal) => refusal.fmt(f),
            Self::Failed(RequestError::Rejected(error)) => error.fmt(f),
            Self::Failed(error) => error.fmt(f),
        }
    }
}

impl<E: Error> Error for CallError<E> {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Refused(refusal) => refusal.source(),
            Self::Failed(RequestError::Rejected(_)) => None,
            Self::Failed(error) => error.source(),
        }
    }
}

impl<E: Error + Value> From<E> for CallError<E> {
    fn from(refusal: E) -> Self {
        Self::Refused(refusal)
    }
}

impl<E: Error + Value> From<CallError> for CallError<E> {
    fn from(CallError::Failed(error): CallError) -> Self {
        Self::Failed(error)
    }
}

impl<E> From<RequestError> for CallError<E> {
    fn from(error: RequestError) -> Self {
        Self::Failed(error)
    }
}

impl<E> From<GrainError> for CallError<E> {
    fn from(error: GrainError) -> Self {
        Self::Failed(RequestError::Rejected(error))
    }
}

// Not for every `E`: it would overlap with `From<E>`, because another crate defines `StorageError`.
impl From<StorageError> for CallError {
    fn from(error: StorageError) -> Self {
        GrainError::from(error).into()
    }
}

impl<E: Display> From<CallError<E>> for GrainError {
    /// Lets a trait grain use `?` on calls to a struct grain. A refusal becomes [`ErrorCode::FailedPrecondition`].
    fn from(error: CallError<E>) -> Self {
        match error {
            CallError::Refused(refusal) => Self::new(ErrorCode::FailedPrecondition, refusal.to_string()),
            CallError::Failed(error) => error.into(),
        }
    }
}

/// The `E` of a method's `Result<T, E>`: [`Never`], or any type that implements `Error`, `Serialize` and `Deserialize`.
/// Use it as a bound in generic code, but do not implement it.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the refusal of a grain",
    label = "write `CallError`, or your own type with `#[derive(Debug, thiserror::Error, Serialize, Deserialize)]`",
    note = "your own type is a refusal: a final answer, which is sent to the caller",
    note = "`CallError` is a failure that a retry may resolve: convert other errors with `.map_err(CallError::failed)?`",
    note = "for both, return `Result<T, CallError<YourRefusal>>`, without an alias"
)]
pub trait Refusal: Display + Sized + 'static {
    #[doc(hidden)]
    fn encode(&self) -> Result<String, String>;

    /// Why its JSON would not be decoded as this value. `None` also if it has no JSON.
    #[doc(hidden)]
    fn round_trip_error(&self) -> Option<String> {
        None
    }

    /// Returns `None` for a variant that this program does not know.
    #[doc(hidden)]
    fn decode(json: &str) -> Option<Self>;
}

#[diagnostic::do_not_recommend]
impl<E: Error + Value> Refusal for E {
    fn encode(&self) -> Result<String, String> {
        json_text(self)
    }

    fn round_trip_error(&self) -> Option<String> {
        round_trip_error(self)
    }

    fn decode(json: &str) -> Option<Self> {
        json::decode(json.as_bytes()).ok()
    }
}

#[diagnostic::do_not_recommend]
impl Refusal for Never {
    fn encode(&self) -> Result<String, String> {
        match *self {}
    }

    fn decode(_: &str) -> Option<Self> {
        None
    }
}

fn json_text(refusal: &dyn AnyValue) -> Result<String, String> {
    json::encode(refusal).map(|json| String::from_utf8_lossy(&json).into())
}

fn round_trip_error(refusal: &dyn AnyValue) -> Option<String> {
    round_trip::check_json(refusal, &json::encode(refusal).ok()?).err()
}
