use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use gristmill::report::ReportError;
use gristmill::report::internal::InspectError;
use gristmill::{OperatorError, Unhealthy};
use serde_json::json;

/// An error response, with a body of the form `{"error": "…"}`.
#[derive(Debug)]
pub(crate) struct ApiError {
    status: StatusCode,
    text: String,
}

impl ApiError {
    pub(crate) fn new(status: StatusCode, why: impl ToString) -> Self {
        Self { status, text: why.to_string() }
    }

    pub(crate) fn invalid(why: impl ToString) -> Self {
        Self::new(StatusCode::BAD_REQUEST, why)
    }

    /// The error of a command that has partly succeeded. Its status is never 4xx, which tells clients that nothing has
    /// changed.
    pub(crate) fn partial(done: &str, error: &impl std::error::Error) -> Self {
        Self::new(
            StatusCode::GATEWAY_TIMEOUT,
            format!("{done} Other matches may be left, so repeat the command. The error: {error}"),
        )
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (self.status, Json(json!({ "error": self.text }))).into_response()
    }
}

impl From<Unhealthy> for ApiError {
    fn from(reason: Unhealthy) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, reason)
    }
}

impl From<ReportError> for ApiError {
    fn from(error: ReportError) -> Self {
        let status = match error {
            ReportError::NoMember(_) | ReportError::UnknownKind(_) => StatusCode::NOT_FOUND,
            ReportError::InvalidIdentity(_) => StatusCode::BAD_REQUEST,
            ReportError::OlderVersion => StatusCode::CONFLICT,
            _ => StatusCode::GATEWAY_TIMEOUT,
        };
        Self::new(status, error)
    }
}

impl From<InspectError> for ApiError {
    fn from(error: InspectError) -> Self {
        let status = match error {
            InspectError::Invalid(_) => StatusCode::BAD_REQUEST,
            InspectError::Unsupported(_) => StatusCode::CONFLICT,
            InspectError::Failed(_) => StatusCode::GATEWAY_TIMEOUT,
        };
        Self::new(status, error)
    }
}

impl From<OperatorError> for ApiError {
    fn from(error: OperatorError) -> Self {
        match error {
            OperatorError::NotReached(error) => error.into(),
            OperatorError::Leaving | OperatorError::LastHost { .. } => Self::new(StatusCode::CONFLICT, error),
            error => Self::new(StatusCode::GATEWAY_TIMEOUT, error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_success_is_not_reported_as_a_rejection() {
        let error = InspectError::Unsupported("a member is too old".into());
        let ApiError { status, text } = ApiError::partial("Discarded 3 calls.", &error);
        assert!(ApiError::from(error).status.is_client_error() && status.is_server_error(), "{status}");
        assert!(text.starts_with("Discarded 3 calls.") && text.contains("a member is too old"), "{text}");
    }
}
