//! Maps call errors to gRPC statuses. `docs/guide/grpc.md` has the table.
//!
//! Two statuses differ from those of the standard libraries: a malformed message is `INVALID_ARGUMENT` instead of
//! `INTERNAL`, and a panic is `INTERNAL` instead of `UNKNOWN`. Once a stream has begun, `grain-ran` is always `yes`.
//!
//! Redaction hides only the message and the details. It logs an overload or an interrupted stream at the debug level,
//! and any other hidden error as a warning.

use axum::http::{HeaderMap, HeaderValue};
use gristmill::generated::{FailedCall, Ran, Visibility, classify};
use gristmill::{ErrorCode, GrainError, RequestError};
use gristmill_messages::logging;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// The maximum bytes of the message, and separately of the details. Clients reject trailers over 8 KiB, and encoding
/// adds overhead.
const MAX_TEXT_BYTES: usize = 1_000;

/// The maximum number of details that are sent.
const MAX_DETAILS: usize = 16;

const RAN: &str = "grain-ran";
const SAFE: &str = "safe-to-repeat";

/// Converts the errors of one method.
#[derive(Clone, Copy)]
pub(crate) struct Errors {
    pub(crate) kind: &'static str,
    pub(crate) method: &'static str,
    pub(crate) are_redacted: bool,
}

impl Errors {
    pub(crate) fn failed(self, error: &RequestError, may_run_again: bool) -> Status {
        self.convert(error, FailedCall { is_change: true, may_run_again, is_open_stream: false })
    }

    /// Returns the status of a stream that had begun.
    pub(crate) fn stream_failed(self, error: &RequestError, may_run_again: bool) -> Status {
        self.convert(error, FailedCall { is_change: false, may_run_again, is_open_stream: true })
    }

    fn convert(self, error: &RequestError, call: FailedCall) -> Status {
        let class = classify(error, call);
        let code = Code::from_i32(class.grpc_code as i32);
        let rejection = if let RequestError::Rejected(rejection) = error { Some(rejection) } else { None };

        let visibility = if self.are_redacted { class.visibility } else { Visibility::Public };
        let Self { kind, method, .. } = self;
        let details = rejection.map(|rejection| &rejection.details);
        match visibility {
            Visibility::Public => {}
            Visibility::Private => logging::warn!(kind, method, ?code, %error, ?details, "a gRPC call failed"),
            Visibility::Routine => logging::debug!(kind, method, ?code, %error, "a gRPC call failed"),
        }

        let message = match rejection {
            _ if visibility != Visibility::Public => code.description(),
            Some(rejection) => &rejection.message,
            None => &error.to_string(),
        };
        let mut status = status(code, message, class.ran, class.is_safe_to_repeat);
        if let Some(rejection) = rejection {
            add_code(&mut status, &rejection.code);
            if visibility == Visibility::Public {
                add_details(&mut status, rejection);
            }
        }
        status
    }
}

/// Returns the status of a request that the gateway rejects without calling the grain.
pub(crate) fn not_run(code: Code, why: &str) -> Status {
    status(code, why, Ran::No, true)
}

/// Returns the status of a call that did not complete before the client's deadline.
pub(crate) fn timed_out(may_run_again: bool) -> Status {
    status(Code::DeadlineExceeded, "no reply before the deadline", Ran::Maybe, may_run_again)
}

/// Adds the trailers to a response with which tonic has rejected a request that it could not read.
pub(crate) fn complete(response: &mut HeaderMap) {
    if response.contains_key(RAN) {
        return;
    }
    let Some(code) = response.get("grpc-status") else { return };

    // This is tonic's code for a message over the limit. gRPC reserves it for applications.
    if Code::from_bytes(code.as_bytes()) == Code::OutOfRange {
        response.insert("grpc-status", i32::from(Code::ResourceExhausted).into());
    }
    response.insert(RAN, HeaderValue::from_static("no"));
    response.insert(SAFE, HeaderValue::from_static("yes"));
}

/// Returns the status of a stream that was still open at the client's deadline.
pub(crate) fn stream_timed_out(is_idempotent: bool) -> Status {
    status(Code::DeadlineExceeded, "the stream did not end before the deadline", Ran::Yes, is_idempotent)
}

fn add_code(status: &mut Status, code: &ErrorCode) {
    // Clients may reset a stream whose metadata is not printable ASCII, or has leading or trailing spaces.
    let code = shortened(code.as_str()).trim_ascii();
    if code.bytes().all(|byte| matches!(byte, b' '..=b'~'))
        && let Ok(code) = code.parse()
    {
        status.metadata_mut().insert("grain-code", code);
    }
}

fn add_details(status: &mut Status, error: &GrainError) {
    let mut room = MAX_TEXT_BYTES;
    for detail in error.details.iter().take(MAX_DETAILS).map(|(key, value)| format!("{key}={value}")) {
        if let Some(left) = room.checked_sub(detail.len()) {
            status.metadata_mut().append_bin("grain-detail-bin", MetadataValue::from_bytes(detail.as_bytes()));
            room = left;
        }
    }
}

fn status(code: Code, text: &str, ran: Ran, is_safe: bool) -> Status {
    let ran = match ran {
        Ran::No => "no",
        Ran::Maybe => "maybe",
        Ran::Yes => "yes",
    };
    let mut status = Status::new(code, shortened(text));
    status.metadata_mut().insert(RAN, MetadataValue::from_static(ran));
    status.metadata_mut().insert(SAFE, MetadataValue::from_static(if is_safe { "yes" } else { "no" }));
    status
}

fn shortened(text: &str) -> &str {
    text.split_at(text.floor_char_boundary(MAX_TEXT_BYTES)).0
}
