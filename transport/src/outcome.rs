use std::collections::BTreeMap;

use gristmill_messages::Payload;
use gristmill_messages::cluster::GrainErrorResponse;
use gristmill_messages::remote::{self, Response, frame::MessageType, not_delivered::Reason, response};
use smol_str::SmolStr;

use crate::frame::{Frame, FrameError};

/// The outcome of a request, as reported by its receiver.
#[derive(Debug, Clone)]
pub enum Outcome {
    /// The request ran and was answered.
    Response {
        /// The full name of the reply message.
        message: SmolStr,
        /// The encoded reply.
        data: Payload,
    },
    /// The grain rejected the request. A retry does not help.
    Rejected {
        /// The error code that the grain chose.
        code: String,
        /// A human-readable description.
        message: String,
        /// Details from the grain. At most 64 KiB, including the code and the message.
        details: BTreeMap<String, String>,
    },
    /// The request did not run. A retry is safe; whether it helps depends on the reason.
    NotDelivered {
        /// The reason.
        reason: Reason,
        /// A human-readable description.
        detail: String,
    },
    /// The request may have run. A retry is safe only if the request is idempotent.
    UnknownOutcome {
        /// A human-readable description.
        detail: String,
    },
}

impl Outcome {
    /// Creates the outcome of a request that did not run.
    pub fn not_delivered(reason: Reason, detail: impl Into<String>) -> Self {
        Self::NotDelivered { reason, detail: detail.into() }
    }

    /// Creates the outcome of a request that may have run.
    pub fn unknown(detail: impl Into<String>) -> Self {
        Self::UnknownOutcome { detail: detail.into() }
    }

    /// Converts the outcome into the reply frame for request `id`.
    pub(crate) fn into_frame(self, id: u64) -> Frame {
        let outcome = match self {
            Self::Response { message, data } => return Frame::Reply { id, message, data },
            Self::Rejected { code, message, details } => {
                response::Outcome::Rejected(GrainErrorResponse { reason: code, message, metadata: details })
            }
            Self::NotDelivered { reason, detail } => {
                response::Outcome::NotDelivered(remote::NotDelivered { reason: reason.into(), detail })
            }
            Self::UnknownOutcome { detail } => response::Outcome::UnknownOutcome(remote::UnknownOutcome { detail }),
        };
        Frame::Other(MessageType::Response(Response { request_id: id, outcome: Some(outcome) }))
    }

    /// Creates the outcome of a request that ran but whose reply is too large. A retry would fail in the same way.
    pub(crate) fn reply_too_large(error: FrameError) -> Self {
        let code = "REPLY_TOO_LARGE".into();
        let message = format!("the request ran, but its reply does not fit into a frame: {error}");
        Self::Rejected { code, message, details: BTreeMap::new() }
    }
}

impl From<response::Outcome> for Outcome {
    fn from(outcome: response::Outcome) -> Self {
        match outcome {
            response::Outcome::Rejected(GrainErrorResponse { reason, message, metadata }) => {
                Self::Rejected { code: reason, message, details: metadata }
            }
            response::Outcome::NotDelivered(remote::NotDelivered { reason, detail }) => {
                Self::NotDelivered { reason: Reason::try_from(reason).unwrap_or_default(), detail }
            }
            response::Outcome::UnknownOutcome(remote::UnknownOutcome { detail }) => Self::UnknownOutcome { detail },
        }
    }
}

impl From<Option<response::Outcome>> for Outcome {
    /// A response of an unknown kind only proves that the request arrived.
    fn from(outcome: Option<response::Outcome>) -> Self {
        outcome.map_or_else(|| Self::unknown("the peer's reply is of an unknown kind"), Self::from)
    }
}
