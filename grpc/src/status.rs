//! Maps call errors to gRPC statuses. `docs/guide/grpc.md` has the table.

use axum::http::{HeaderMap, HeaderValue};
use gristmill::{ErrorCode, GrainError, RequestError, Undelivered};
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// The maximum bytes of the message, and separately of the details. Clients reject trailers over 8 KiB, and encoding
/// adds overhead.
const MAX_TEXT_BYTES: usize = 1_000;

/// The maximum number of details that are sent.
const MAX_DETAILS: usize = 16;

const RAN: &str = "grain-ran";
const SAFE: &str = "safe-to-repeat";

/// Returns the status of a request that the gateway rejects without calling the grain.
pub(crate) fn not_run(code: Code, why: &str) -> Status {
    status(code, why, "no", true)
}

/// Returns the status of a call that did not complete before the client's deadline.
pub(crate) fn timed_out(may_run_again: bool) -> Status {
    status(Code::DeadlineExceeded, "no reply before the deadline", "maybe", may_run_again)
}

/// Adds the trailers to a response with which tonic has rejected a request that it could not read.
pub(crate) fn complete(response: &mut HeaderMap) {
    let Some(code) = response.get("grpc-status").filter(|_| !response.contains_key(RAN)) else { return };
    // This is tonic's code for a message over the limit. gRPC reserves it for applications.
    if Code::from_bytes(code.as_bytes()) == Code::OutOfRange {
        response.insert("grpc-status", i32::from(Code::ResourceExhausted).into());
    }
    response.insert(RAN, HeaderValue::from_static("no"));
    response.insert(SAFE, HeaderValue::from_static("yes"));
}

pub(crate) fn failed(error: &RequestError, may_run_again: bool) -> Status {
    let is_safe = may_run_again || !error.may_have_run();
    let code = match error {
        RequestError::Rejected(refusal) => {
            return rejected(refusal, if error.may_have_run() { "yes" } else { "no" }, is_safe);
        }
        RequestError::InvalidIdentity(_) => Code::InvalidArgument,
        RequestError::Overloaded | RequestError::TooLarge { .. } | RequestError::MetadataTooLarge { .. } => {
            Code::ResourceExhausted
        }
        RequestError::DeadlineExceeded { .. }
        | RequestError::NotDelivered { reason: Undelivered::DeadlinePassed { .. }, .. } => Code::DeadlineExceeded,
        // Clients and proxies automatically retry calls that fail with this code.
        _ if is_safe => Code::Unavailable,
        _ => Code::Unknown,
    };
    status(code, &error.to_string(), if error.may_have_run() { "maybe" } else { "no" }, is_safe)
}

/// Returns the status of a stream that was still open at the client's deadline.
pub(crate) fn stream_timed_out(is_idempotent: bool) -> Status {
    status(Code::DeadlineExceeded, "the stream did not end before the deadline", "yes", is_idempotent)
}

/// Returns the status of a stream that had begun. gRPC never retries such a call automatically, so it can be
/// `UNAVAILABLE` even if the method is not idempotent.
pub(crate) fn stream_failed(error: &RequestError, is_idempotent: bool) -> Status {
    match error {
        RequestError::Rejected(error) => rejected(error, "yes", is_idempotent),
        RequestError::UnexpectedReply { .. } => status(Code::Internal, &error.to_string(), "yes", is_idempotent),
        _ => status(Code::Unavailable, &error.to_string(), "yes", is_idempotent),
    }
}

fn rejected(error: &GrainError, ran: &'static str, is_safe: bool) -> Status {
    let code = match &error.code {
        ErrorCode::Unimplemented => Code::Unimplemented,
        ErrorCode::InvalidArgument => Code::InvalidArgument,
        ErrorCode::FailedPrecondition => Code::FailedPrecondition,
        ErrorCode::NotFound => Code::NotFound,
        ErrorCode::Aborted => Code::Aborted,
        ErrorCode::Unknown => Code::Unknown,
        ErrorCode::Unavailable => Code::Unavailable,
        ErrorCode::ReplyTooLarge => Code::ResourceExhausted,
        ErrorCode::Other(own) => match &**own {
            "ALREADY_EXISTS" => Code::AlreadyExists,
            "PERMISSION_DENIED" => Code::PermissionDenied,
            "UNAUTHENTICATED" => Code::Unauthenticated,
            "OUT_OF_RANGE" => Code::OutOfRange,
            "RESOURCE_EXHAUSTED" => Code::ResourceExhausted,
            "DATA_LOSS" => Code::DataLoss,
            _ => Code::FailedPrecondition,
        },
        _ => Code::Internal,
    };
    let (mut status, mut room) = (status(code, &error.message, ran, is_safe), MAX_TEXT_BYTES);
    // Clients may reset a stream whose metadata is not printable ASCII, or has leading or trailing spaces.
    let code = shortened(error.code.as_str()).trim_ascii();
    if code.bytes().all(|byte| matches!(byte, b' '..=b'~'))
        && let Ok(code) = code.parse()
    {
        status.metadata_mut().insert("grain-code", code);
    }
    for detail in error.details.iter().take(MAX_DETAILS).map(|(key, value)| format!("{key}={value}")) {
        if let Some(left) = room.checked_sub(detail.len()) {
            status.metadata_mut().append_bin("grain-detail-bin", MetadataValue::from_bytes(detail.as_bytes()));
            room = left;
        }
    }
    status
}

fn status(code: Code, text: &str, ran: &'static str, is_safe: bool) -> Status {
    let mut status = Status::new(code, shortened(text));
    status.metadata_mut().insert(RAN, MetadataValue::from_static(ran));
    status.metadata_mut().insert(SAFE, MetadataValue::from_static(if is_safe { "yes" } else { "no" }));
    status
}

fn shortened(text: &str) -> &str {
    text.split_at(text.floor_char_boundary(MAX_TEXT_BYTES)).0
}
