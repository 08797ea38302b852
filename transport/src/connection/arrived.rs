use std::ops::Range;

use gristmill_messages::Payload;
use gristmill_messages::remote::frame::MessageType;
use smol_str::SmolStr;

use super::caller::Caller;
use crate::frame::Frame;
use crate::frame::decoder::Sink;
use crate::{Outcome, Request};

/// Decoded frames that are handled as one batch.
#[derive(Default)]
pub(super) struct InboundBatch {
    /// Replies with their call ids. `Traffic::receive` fills in the callers that are still waiting.
    pub(super) replies: Vec<(u64, Outcome, Option<Caller>)>,
    pub(super) requests: Vec<InboundRequest>,
    /// The encoded identities of the target grains, concatenated.
    pub(super) grains: Vec<u8>,
    /// A control frame, which ends the batch.
    pub(super) other: Option<Frame>,
}

/// An inbound request.
pub(super) struct InboundRequest {
    pub(super) id: u64,
    /// The time left until the caller's deadline.
    pub(super) milliseconds: u32,
    pub(super) request: Request,
    /// The range of the target grain's identity in [`InboundBatch::grains`]; empty if the request has none.
    pub(super) grain: Range<usize>,
}

impl Sink for InboundBatch {
    #[inline(always)]
    fn request(&mut self, id: u64, milliseconds: u32, request: Request, grain: &[u8]) {
        let begin = self.grains.len();
        self.grains.extend_from_slice(grain);
        self.requests.push(InboundRequest { id, milliseconds, request, grain: begin..self.grains.len() });
    }

    #[inline(always)]
    fn reply(&mut self, id: u64, message: SmolStr, data: Payload) {
        self.replies.push((id, Outcome::Response { message, data }, None));
    }

    fn other(&mut self, frame: Frame) {
        match frame {
            Frame::Other(MessageType::Response(response)) => {
                self.replies.push((response.request_id, response.outcome.into(), None));
            }
            other => self.other = Some(other),
        }
    }
}
