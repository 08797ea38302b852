//! The receiving side of a connection: decoded frames, and the peer's open calls.

mod batch;
mod requests;

pub(super) use batch::{InboundBatch, InboundReply, InboundRequest};
pub(super) use requests::Requests;
