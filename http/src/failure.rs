//! The error responses. `docs/guide/http.md` has the table.

use axum::Json;
use axum::http::header::RETRY_AFTER;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use gristmill::generated::contract::refusal;
use gristmill::{CallError, ErrorCode, GrainError, RequestError};
use gristmill_messages::logging;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::method::Method;

/// An error may quote the request, so its length is limited.
const MAX_MESSAGE_BYTES: usize = 1_000;

#[derive(Serialize)]
pub(crate) struct Failure {
    #[serde(skip)]
    status: StatusCode,
    code: String,
    message: String,
    may_have_committed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    refusal: Option<Box<RawValue>>,
}

impl Failure {
    pub(crate) fn new(status: StatusCode, code: &str, message: impl Into<String>) -> Self {
        let mut message = message.into();
        message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
        Self { status, code: code.to_owned(), message, may_have_committed: false, refusal: None }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "INVALID_ARGUMENT", message)
    }

    pub(crate) fn too_large(limit: usize) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, "TOO_LARGE", format!("the request exceeds the limit of {limit} bytes"))
    }

    pub(crate) fn unavailable() -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "UNAVAILABLE", "the service is unavailable: try again")
    }

    /// Texts that may name members, tables or code are logged instead of sent.
    pub(crate) fn of_call(error: &RequestError, method: &Method) -> Self {
        let may_have_committed = method.is_change() && <CallError>::Failed(error.clone()).may_have_committed();
        let failure = match error {
            RequestError::InvalidIdentity(problem) => return Self::invalid(format!("invalid name: {problem}")),
            RequestError::TooLarge { limit, .. } => return Self::too_large(*limit),
            RequestError::MetadataTooLarge { limit, .. } => return Self::too_large(*limit),
            // Both are routine, and come in large numbers.
            RequestError::Overloaded | RequestError::StreamInterrupted { .. } => return Self::unavailable(),
            RequestError::Rejected(rejection) => match Self::for_caller(rejection) {
                Some(failure) => return failure,
                None => Self::redacted(&rejection.code, may_have_committed),
            },
            RequestError::InvalidArguments { .. } | RequestError::UnexpectedReply { .. } => Self::internal(),
            _ if may_have_committed => Self::unknown_outcome(),
            _ => Self::unavailable(),
        };
        let (kind, status) = (method.kind, failure.status.as_u16());
        logging::warn!(kind, method = method.name, status, %error, "an HTTP request failed");
        Self { may_have_committed, ..failure }
    }

    /// Returns `true` if the same request may succeed later.
    pub(crate) fn is_transient(&self) -> bool {
        self.status.is_server_error() || self.status == StatusCode::TOO_MANY_REQUESTS
    }

    pub(crate) fn is_internal(&self) -> bool {
        self.status == StatusCode::INTERNAL_SERVER_ERROR
    }

    /// Returns a refusal, or another rejection whose text is meant for the caller.
    fn for_caller(rejection: &GrainError) -> Option<Self> {
        if let Some(refusal) = refusal(rejection).and_then(|json| serde_json::from_str(json).ok()) {
            let failure = Self::new(StatusCode::CONFLICT, "REFUSED", &rejection.message);
            return Some(Self { refusal: Some(refusal), ..failure });
        }
        let status = match &rejection.code {
            // Usually a reused idempotency key, for which the IETF's draft of the header has this status.
            ErrorCode::InvalidArgument => StatusCode::UNPROCESSABLE_ENTITY,
            ErrorCode::NotFound => StatusCode::NOT_FOUND,
            ErrorCode::Other(code) => match code.as_str() {
                "UNAUTHENTICATED" => StatusCode::UNAUTHORIZED,
                "PERMISSION_DENIED" => StatusCode::FORBIDDEN,
                "RESOURCE_EXHAUSTED" => StatusCode::TOO_MANY_REQUESTS,
                _ => StatusCode::UNPROCESSABLE_ENTITY,
            },
            _ => return None,
        };
        Some(Self::new(status, rejection.code.as_str(), &rejection.message))
    }

    fn redacted(code: &ErrorCode, may_have_committed: bool) -> Self {
        match code {
            // The text of a violated SQL constraint names tables and may quote rows.
            ErrorCode::FailedPrecondition => {
                Self::new(StatusCode::UNPROCESSABLE_ENTITY, code.as_str(), "the request violates a constraint")
            }
            ErrorCode::Unknown if may_have_committed => Self::unknown_outcome(),
            // The arguments were checked here, so `Unimplemented` comes from a member with another version.
            ErrorCode::Unknown | ErrorCode::Unavailable | ErrorCode::Aborted | ErrorCode::Unimplemented => {
                Self::unavailable()
            }
            _ => Self::internal(),
        }
    }

    fn internal() -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "INTERNAL", "internal error")
    }

    fn unknown_outcome() -> Self {
        let message = "the outcome is unknown: repeat the request only if it has an Idempotency-Key";
        Self::new(StatusCode::GATEWAY_TIMEOUT, "UNKNOWN", message)
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let mut response = (self.status, Json(&self)).into_response();
        if self.status == StatusCode::SERVICE_UNAVAILABLE {
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}
