//! What the gateways report to a client whose call has failed. The guides for HTTP and gRPC have the tables.

use super::error::{ErrorCode, GrainError};
use super::other_codes;
use super::request_error::{RequestError, Undelivered};
use super::storage_error::CONSTRAINT;

/// What a gateway knows about the call.
#[derive(Debug, Clone, Copy)]
pub struct FailedCall {
    /// The method may change the grain.
    pub is_change: bool,
    /// The method is idempotent, or the call has an idempotency key.
    pub may_run_again: bool,
    /// The error has ended a stream that had begun.
    pub is_open_stream: bool,
}

/// The result of [`classify`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Classification {
    /// The status in HTTP, unless the error is a refusal.
    pub http_status: u16,
    /// The status in gRPC.
    pub grpc_code: GrpcCode,
    /// Who may read the error's text and details.
    pub visibility: Visibility,
    /// Whether the grain has handled the call.
    pub ran: Ran,
    /// The change may have taken effect.
    pub may_have_committed: bool,
    /// Repeating the call cannot apply it twice.
    pub is_safe_to_repeat: bool,
}

/// Who may read the text and the details of an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Visibility {
    /// They are meant for the caller.
    Public,
    /// They may name members, tables or code, and are logged as a warning instead.
    Private,
    /// Like `Private`, but the error occurs in large numbers, so its log level is debug.
    Routine,
}

/// Whether a grain has handled a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are the answers")]
pub enum Ran {
    No,
    Maybe,
    Yes,
}

/// The status codes of gRPC, with their numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "gRPC specifies them")]
pub enum GrpcCode {
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    AlreadyExists = 6,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    Aborted = 10,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    DataLoss = 15,
    Unauthenticated = 16,
}

/// The HTTP status, the gRPC code and the readers of an error.
struct Row(u16, GrpcCode, Visibility);

/// Classifies the error of a call.
#[must_use]
pub fn classify(error: &RequestError, call: FailedCall) -> Classification {
    let ran = match error {
        _ if call.is_open_stream => Ran::Yes,
        _ if !error.may_have_run() => Ran::No,
        RequestError::Rejected(_) => Ran::Yes,
        _ => Ran::Maybe,
    };
    let is_safe_to_repeat = call.may_run_again || ran == Ran::No;
    let may_have_committed = call.is_change && error.may_have_committed();

    let unanswered_status = if may_have_committed { 504 } else { 503 };
    // Clients and proxies automatically retry calls that fail with `Unavailable`.
    let unanswered_code = if is_safe_to_repeat { GrpcCode::Unavailable } else { GrpcCode::Unknown };
    let Row(http_status, grpc_code, visibility) = match error {
        RequestError::Rejected(rejection) => rejected(rejection, unanswered_status),
        RequestError::InvalidIdentity(_) => Row(400, GrpcCode::InvalidArgument, Visibility::Public),
        RequestError::TooLarge { .. } | RequestError::MetadataTooLarge { .. } => {
            Row(413, GrpcCode::ResourceExhausted, Visibility::Public)
        }
        RequestError::Overloaded => Row(503, GrpcCode::ResourceExhausted, Visibility::Routine),
        RequestError::StreamInterrupted { .. } => Row(unanswered_status, unanswered_code, Visibility::Routine),
        RequestError::InvalidArguments { .. } | RequestError::UnexpectedReply { .. } => {
            Row(500, unanswered_code, Visibility::Private)
        }
        RequestError::DeadlineExceeded { .. }
        | RequestError::NotDelivered { reason: Undelivered::DeadlinePassed { .. }, .. } => {
            Row(unanswered_status, GrpcCode::DeadlineExceeded, Visibility::Private)
        }
        RequestError::NotDelivered { .. }
        | RequestError::UnknownKind { .. }
        | RequestError::CallCycle { .. }
        | RequestError::UnknownOutcome { .. }
        | RequestError::BatchTooLong { .. }
        | RequestError::NotRunning => Row(unanswered_status, unanswered_code, Visibility::Private),
    };
    let grpc_code = match error {
        RequestError::Rejected(_) => grpc_code,
        RequestError::UnexpectedReply { .. } if call.is_open_stream => GrpcCode::Internal,
        // gRPC never retries such a call automatically, so the method need not be idempotent.
        _ if call.is_open_stream => GrpcCode::Unavailable,
        _ => grpc_code,
    };
    Classification { http_status, grpc_code, visibility, ran, may_have_committed, is_safe_to_repeat }
}

fn rejected(error: &GrainError, unanswered_status: u16) -> Row {
    match &error.code {
        // Usually a reused idempotency key, for which the IETF's draft of the header has this status.
        ErrorCode::InvalidArgument => Row(422, GrpcCode::InvalidArgument, Visibility::Public),
        ErrorCode::NotFound => Row(404, GrpcCode::NotFound, Visibility::Public),
        // The text of a violated SQL constraint names tables and may quote rows.
        ErrorCode::FailedPrecondition if error.details.contains_key(CONSTRAINT) => {
            Row(422, GrpcCode::FailedPrecondition, Visibility::Private)
        }
        ErrorCode::FailedPrecondition => Row(422, GrpcCode::FailedPrecondition, Visibility::Public),
        // The HTTP gateway has checked the arguments, so this comes from a member with another version.
        ErrorCode::Unimplemented => Row(503, GrpcCode::Unimplemented, Visibility::Private),
        ErrorCode::Unavailable => Row(503, GrpcCode::Unavailable, Visibility::Private),
        ErrorCode::Aborted => Row(503, GrpcCode::Aborted, Visibility::Private),
        ErrorCode::Unknown => Row(unanswered_status, GrpcCode::Unknown, Visibility::Private),
        ErrorCode::ReplyTooLarge => Row(500, GrpcCode::ResourceExhausted, Visibility::Private),
        ErrorCode::Internal | ErrorCode::Panicked => Row(500, GrpcCode::Internal, Visibility::Private),
        ErrorCode::Other(code) => match code.as_str() {
            other_codes::UNAUTHENTICATED => Row(401, GrpcCode::Unauthenticated, Visibility::Public),
            other_codes::PERMISSION_DENIED => Row(403, GrpcCode::PermissionDenied, Visibility::Public),
            other_codes::RESOURCE_EXHAUSTED => Row(429, GrpcCode::ResourceExhausted, Visibility::Public),
            other_codes::ALREADY_EXISTS => Row(422, GrpcCode::AlreadyExists, Visibility::Public),
            other_codes::OUT_OF_RANGE => Row(422, GrpcCode::OutOfRange, Visibility::Public),
            other_codes::DATA_LOSS => Row(422, GrpcCode::DataLoss, Visibility::Public),
            _ => Row(422, GrpcCode::FailedPrecondition, Visibility::Public),
        },
    }
}
