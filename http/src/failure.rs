//! The error responses. `docs/guide/http.md` has the table.

use axum::Json;
use axum::http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_TYPE, RETRY_AFTER, VARY, WWW_AUTHENTICATE};
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use gristmill::generated::contract::refusal;
use gristmill::generated::{FailedCall, Visibility, classify, is_deletion};
use gristmill::{GrainError, RequestError};
use gristmill_messages::logging;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::method::Method;
use crate::problem::{ErrorFormat, PROBLEM_JSON};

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
    /// The header that says what to send instead of unsupported content.
    #[serde(skip)]
    supported: Option<Box<(HeaderName, HeaderValue)>>,
    /// The grain of a stream was deleted.
    #[serde(skip)]
    pub(crate) is_deletion: bool,
}

/// The problem details of RFC 9457. The members of the default format are its extensions, so that a client which lists
/// both media types can read either.
#[derive(Serialize)]
struct Problem<'a> {
    r#type: &'static str,
    title: &'static str,
    status: u16,
    detail: &'a str,
    #[serde(flatten)]
    extensions: &'a Failure,
}

impl Failure {
    pub(crate) fn new(status: StatusCode, code: &str, message: impl Into<String>) -> Self {
        let mut message = message.into();
        message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
        Self {
            status,
            code: code.to_owned(),
            message,
            may_have_committed: false,
            refusal: None,
            supported: None,
            is_deletion: false,
        }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "INVALID_ARGUMENT", message)
    }

    pub(crate) fn too_large(limit: usize) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, "TOO_LARGE", format!("the request exceeds the limit of {limit} bytes"))
    }

    pub(crate) fn unsupported_type() -> Self {
        Self::unsupported("the Content-Type must be application/json", ACCEPT, "application/json")
    }

    pub(crate) fn unsupported_encoding() -> Self {
        Self::unsupported("send the body without a Content-Encoding", ACCEPT_ENCODING, "identity")
    }

    pub(crate) fn unavailable() -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "UNAVAILABLE", "the service is unavailable: try again")
    }

    /// Texts that may name members, tables or code are logged instead of sent.
    pub(crate) fn of_call(error: &RequestError, method: &Method) -> Self {
        if let RequestError::Rejected(rejection) = error
            && let Some(refused) = Self::refused(rejection)
        {
            return refused;
        }
        if method.is_stream() && is_deletion(error) {
            return Self { is_deletion: true, ..Self::unavailable() };
        }
        let is_change = method.is_change();
        let class = classify(error, FailedCall { is_change, may_run_again: !is_change, is_open_stream: false });

        let kind = method.kind;
        let status = class.http_status;
        match class.visibility {
            Visibility::Public => {}
            Visibility::Private => logging::warn!(kind, method = method.name, status, %error, "an HTTP request failed"),
            Visibility::Routine => {
                logging::debug!(kind, method = method.name, status, %error, "an HTTP request failed")
            }
        }

        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let failure = match error {
            RequestError::Overloaded => Self::new(status, "UNAVAILABLE", "the service is overloaded: try again later"),
            _ if class.visibility != Visibility::Public => Self::redacted(status),
            RequestError::Rejected(rejection) => Self::new(status, rejection.code.as_str(), &rejection.message),
            RequestError::InvalidIdentity(problem) => Self::invalid(format!("invalid name: {problem}")),
            RequestError::TooLarge { limit, .. } | RequestError::MetadataTooLarge { limit, .. } => {
                Self::too_large(*limit)
            }
            _ => Self::redacted(status),
        };
        Self { status, may_have_committed: class.may_have_committed, ..failure }
    }

    /// Returns `true` if the same request may succeed later.
    pub(crate) fn is_transient(&self) -> bool {
        self.status.is_server_error() || self.status == StatusCode::TOO_MANY_REQUESTS
    }

    pub(crate) fn is_internal(&self) -> bool {
        self.status == StatusCode::INTERNAL_SERVER_ERROR
    }

    /// Adds the headers that RFC 9110 specifies for the status, except for `Allow`, which axum adds.
    pub(crate) fn into_response(self, format: ErrorFormat, challenge: &HeaderValue) -> Response {
        let mut response = match format {
            ErrorFormat::Default => (self.status, Json(&self)).into_response(),
            ErrorFormat::Problem => (self.status, [(CONTENT_TYPE, PROBLEM_JSON)], Json(self.problem())).into_response(),
        };
        let header = match self.status {
            StatusCode::UNAUTHORIZED => Some((WWW_AUTHENTICATE, challenge.clone())),
            StatusCode::SERVICE_UNAVAILABLE => Some((RETRY_AFTER, HeaderValue::from_static("1"))),
            _ => self.supported.map(|header| *header),
        };
        response.headers_mut().extend(header);
        response.headers_mut().insert(VARY, ACCEPT.into());
        response
    }

    fn problem(&self) -> Problem<'_> {
        Problem {
            r#type: "about:blank",
            title: self.status.canonical_reason().unwrap_or_default(),
            status: self.status.as_u16(),
            detail: &self.message,
            extensions: self,
        }
    }

    fn refused(rejection: &GrainError) -> Option<Self> {
        let refusal = serde_json::from_str(refusal(rejection)?).ok()?;
        Some(Self { refusal: Some(refusal), ..Self::new(StatusCode::CONFLICT, "REFUSED", &rejection.message) })
    }

    fn unsupported(message: &str, header: HeaderName, supported: &'static str) -> Self {
        let failure = Self::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "UNSUPPORTED_MEDIA_TYPE", message);
        Self { supported: Some(Box::new((header, HeaderValue::from_static(supported)))), ..failure }
    }

    fn redacted(status: StatusCode) -> Self {
        match status {
            StatusCode::UNPROCESSABLE_ENTITY => {
                Self::new(status, "FAILED_PRECONDITION", "the request violates a constraint")
            }
            StatusCode::SERVICE_UNAVAILABLE => Self::unavailable(),
            StatusCode::GATEWAY_TIMEOUT => Self::new(
                status,
                "UNKNOWN",
                "the outcome is unknown: repeat the request only if it has an Idempotency-Key",
            ),
            _ => Self::new(status, "INTERNAL", "internal error"),
        }
    }
}
