use std::ops::Range;

use gristmill_messages::Payload;
use gristmill_messages::remote::frame::MessageType;
use smol_str::SmolStr;

use crate::connection::outbound::Caller;
use crate::frame::Frame;
use crate::frame::decoder::Sink;
use crate::outcome::Outcome;
use crate::request::Request;

/// Decoded frames that are handled as one batch.
#[derive(Default)]
pub(crate) struct InboundBatch {
    pub(crate) replies: Vec<InboundReply>,
    pub(crate) requests: Vec<InboundRequest>,
    /// The encoded identities of the target grains, concatenated.
    pub(crate) grains: Vec<u8>,
    /// A control frame, which ends the batch.
    pub(crate) other: Option<Frame>,
}

/// The reply to an outbound call.
pub(crate) struct InboundReply {
    pub(crate) id: u64,
    pub(crate) outcome: Outcome,
    /// Set by `Traffic::receive` if the caller is still waiting.
    pub(crate) caller: Option<Caller>,
}

/// An inbound request.
pub(crate) struct InboundRequest {
    pub(crate) id: u64,
    /// The time left until the caller's deadline.
    pub(crate) milliseconds: u32,
    pub(crate) request: Request,
    /// The range of the target grain's identity in [`InboundBatch::grains`]; empty if the request has none.
    pub(crate) grain: Range<usize>,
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
        self.replies.push(InboundReply { id, outcome: Outcome::Response { message, data }, caller: None });
    }

    fn other(&mut self, frame: Frame) {
        match frame {
            Frame::Other(MessageType::Response(response)) => {
                self.replies.push(InboundReply {
                    id: response.request_id,
                    outcome: response.outcome.into(),
                    caller: None,
                });
            }
            other => self.other = Some(other),
        }
    }
}
