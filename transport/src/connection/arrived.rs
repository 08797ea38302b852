use std::ops::Range;

use gristmill_messages::Payload;
use gristmill_messages::remote::frame::MessageType;
use smol_str::SmolStr;

use super::caller::Caller;
use crate::frame::Frame;
use crate::frame::decoder::Sink;
use crate::{Outcome, Request};

/// Frames that were read, and are handled together.
#[derive(Default)]
pub(super) struct Arrived {
    /// By the id of their call. The traffic adds the callers that still wait.
    pub(super) answers: Vec<(u64, Outcome, Option<Caller>)>,
    pub(super) requests: Vec<Incoming>,
    /// The encoded names of the grains that requests are for, one behind the other.
    pub(super) grains: Vec<u8>,
    /// A frame of the connection itself, which came last.
    pub(super) other: Option<Frame>,
}

/// A request of the peer.
pub(super) struct Incoming {
    pub(super) id: u64,
    /// Until the caller's deadline.
    pub(super) milliseconds: u32,
    pub(super) request: Request,
    /// The grain that it is for, in [`Arrived::grains`]; empty if it does not say so.
    pub(super) grain: Range<usize>,
}

impl Sink for Arrived {
    #[inline(always)]
    fn request(&mut self, id: u64, milliseconds: u32, request: Request, grain: &[u8]) {
        let begin = self.grains.len();
        self.grains.extend_from_slice(grain);
        self.requests.push(Incoming { id, milliseconds, request, grain: begin..self.grains.len() });
    }

    #[inline(always)]
    fn reply(&mut self, id: u64, message: SmolStr, data: Payload) {
        self.answers.push((id, Outcome::Response { message, data }, None));
    }

    fn other(&mut self, frame: Frame) {
        match frame {
            Frame::Other(MessageType::Response(response)) => {
                self.answers.push((response.request_id, response.outcome.into(), None));
            }
            other => self.other = Some(other),
        }
    }
}
