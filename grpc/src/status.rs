//! From the error of a call to a gRPC status. `docs/guide/grpc.md` has the table.

use gristmill::{ErrorCode, GrainError, RequestError, Undelivered};
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// Bytes of the text, and as many of the details. Clients refuse trailers of more than 8 KiB, and encoding adds some.
const BYTES: usize = 1_000;

/// Details that are sent, at most.
const DETAILS: usize = 16;

pub(crate) fn invalid(why: &str) -> Status {
    status(Code::InvalidArgument, why, "no", true)
}

pub(crate) fn failed(error: &RequestError, may_run_again: bool) -> Status {
    let is_safe = may_run_again || !error.may_have_run();
    let code = match error {
        RequestError::Rejected(refusal) => {
            return rejected(refusal, if error.may_have_run() { "yes" } else { "no" }, is_safe);
        }
        RequestError::InvalidIdentity(_) | RequestError::TooLarge { .. } => Code::InvalidArgument,
        RequestError::Overloaded => Code::ResourceExhausted,
        RequestError::DeadlineExceeded { .. }
        | RequestError::NotDelivered { reason: Undelivered::DeadlinePassed { .. }, .. } => Code::DeadlineExceeded,
        // Clients and proxies repeat calls with this code by themselves.
        _ if is_safe => Code::Unavailable,
        _ => Code::Unknown,
    };
    status(code, &error.to_string(), if error.may_have_run() { "maybe" } else { "no" }, is_safe)
}

fn rejected(error: &GrainError, ran: &'static str, is_safe: bool) -> Status {
    let code = match &error.code {
        ErrorCode::Unimplemented => Code::Unimplemented,
        ErrorCode::InvalidArgument => Code::InvalidArgument,
        ErrorCode::FailedPrecondition => Code::FailedPrecondition,
        ErrorCode::NotFound => Code::NotFound,
        ErrorCode::Aborted => Code::Aborted,
        ErrorCode::Unknown => Code::Unknown,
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
    let (mut status, mut room) = (status(code, &error.message, ran, is_safe), BYTES);
    if let Some(code) = Some(shortened(error.code.as_str())).filter(|it| it.is_ascii()).and_then(|it| it.parse().ok()) {
        status.metadata_mut().insert("grain-code", code);
    }
    for detail in error.details.iter().take(DETAILS).map(|(key, value)| format!("{key}={value}")) {
        if let Some(left) = room.checked_sub(detail.len()) {
            status.metadata_mut().append_bin("grain-detail-bin", MetadataValue::from_bytes(detail.as_bytes()));
            room = left;
        }
    }
    status
}

fn status(code: Code, text: &str, ran: &'static str, is_safe: bool) -> Status {
    let mut status = Status::new(code, shortened(text));
    status.metadata_mut().insert("grain-ran", MetadataValue::from_static(ran));
    status.metadata_mut().insert("safe-to-repeat", MetadataValue::from_static(if is_safe { "yes" } else { "no" }));
    status
}

fn shortened(text: &str) -> &str {
    text.split_at(text.floor_char_boundary(BYTES)).0
}
