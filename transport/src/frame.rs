//! The wire format of frames.
//!
//! A frame starts with a 4-byte length prefix. Requests and replies, which make up almost all frames, continue with a
//! fixed-size header, because that is the fastest to process:
//!
//! | request | | reply | |
//! | --- | --- | --- | --- |
//! | 1 byte | `01` | 1 byte | `02` |
//! | 1 | the target [`SystemActor`]; 0: an activation | 8 | id of the request |
//! | 4 | milliseconds until the caller's deadline; 0: none | 4 | length of the name |
//! | 8 | id, unique on this connection; 0: one-way | | full name of the message |
//! | 8 | the target activation | | the message |
//! | 4 + 4 | lengths of the name and of the context | | |
//! | | full name of the message, context | | |
//! | | the message | | |
//!
//! The context is a [`RequestContext`]. In a one-way request to an activation it starts with the identity of the grain,
//! so that the receiver can forward the message if the activation has stopped: byte `1a`, then a length-delimited
//! [`ClusterIdentity`](gristmill_messages::ClusterIdentity). In protobuf terms this is field 3, which older receivers
//! ignore. Likewise, field 4 is the W3C `tracestate`.
//!
//! Numbers are big-endian. A large call or reply is split into parts, to avoid head-of-line blocking. Each part is a
//! frame that starts with `03`, or `04` for the last one. `05` makes the receiver drop the parts that it has buffered.
//! `06` with a 4-byte count acknowledges parts; the sender limits the number of unacknowledged parts. Since protocol 5,
//! `07` with two 8-byte ids precedes the last frame of a connection, and identifies the last small and the last large
//! call that were read. Any other frame is a [`remote::Frame`]; a protobuf message never starts with a byte below 8.
//!
//! A length is checked against the limit before any memory is reserved, and buffers grow with the bytes received, not
//! with the declared length.
//!
//! [`SystemActor`]: gristmill_messages::remote::SystemActor
//! [`RequestContext`]: gristmill_messages::remote::RequestContext
//! [`remote::Frame`]: gristmill_messages::remote::Frame

mod context;
pub(crate) mod decoder;

use bytes::buf::Chain;
use bytes::{Buf, BufMut, Bytes};
use gristmill_messages::Payload;
use gristmill_messages::remote::{Response, frame::MessageType, response::Outcome};
use prost::{Message, encode_length_delimiter, length_delimiter_len};
use smol_str::SmolStr;

pub use self::decoder::Decoder;
use crate::request::{Request, Target};

/// The size of the length prefix of each frame, in bytes.
pub const PREFIX: usize = 4;

const REQUEST: u8 = 1;
const REPLY: u8 = 2;
const PART: u8 = 3;
const LAST_PART: u8 = 4;
const DROP_PARTS: u8 = 5;
const PARTS_READ: u8 = 6;
const LAST_READ: u8 = 7;

/// Calls and replies with a larger message are split into parts of this size.
pub(crate) const PART_SIZE: usize = 64 * 1024;

const REQUEST_HEADER: usize = 30;
const REPLY_HEADER: usize = 13;

/// The tag of the grain identity in a context: field 3, length-delimited.
const GRAIN: u8 = 0x1a;

/// The maximum encoded size of a rejection, checked by the sender. Decoded metadata takes up to 40 times as much
/// memory.
const MAX_REJECTION: usize = 64 * 1024;

/// The unit of data exchanged on a connection.
#[derive(Debug, Clone, PartialEq)]
pub enum Frame {
    /// A message to an actor.
    Request {
        /// Unique on the connection; 0 for a one-way request.
        id: u64,
        /// The time left until the caller's deadline; 0 for no deadline.
        milliseconds: u32,
        /// The message.
        request: Request,
    },
    /// The message that answers a request.
    Reply {
        /// The id of the request.
        id: u64,
        /// The full name of the message.
        message: SmolStr,
        /// The encoded message.
        data: Payload,
    },
    /// Acknowledges this number of parts of large frames.
    PartsRead(u32),
    /// A protobuf frame: a handshake message, a failed call, a cancellation or a disconnect.
    Other(MessageType),
    /// A frame that only a later version knows.
    Unknown,
}

impl From<MessageType> for Frame {
    fn from(message: MessageType) -> Self {
        Self::Other(message)
    }
}

/// An error in encoding or decoding a frame.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FrameError {
    /// The frame, or the rejection in it, exceeds the limit. Nothing was reserved or written for it.
    #[error("{claimed} bytes exceed the limit of {limit}")]
    TooLarge {
        /// The declared or actual size in bytes.
        claimed: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The bytes are not a valid frame.
    #[error("malformed frame: {0}")]
    Malformed(String),
}

impl Frame {
    /// Returns the encoded size, excluding the length prefix.
    fn encoded_len(&self) -> usize {
        match self {
            Self::Request { request, .. } => request.encoded_len(),
            Self::Reply { message, data, .. } => reply_len(message, data),
            Self::Other(message) => message.encoded_len(),
            Self::PartsRead(_) => 5,
            Self::Unknown => 0,
        }
    }
}

impl Request {
    fn context_len(&self) -> usize {
        self.context.as_deref().map_or(0, context::encoded_len)
    }

    /// Returns the size as a frame, excluding the length prefix.
    #[inline]
    pub(crate) fn encoded_len(&self) -> usize {
        REQUEST_HEADER + self.message.len() + self.context_len() + self.data.len()
    }
}

/// Returns the bytes that an encoded grain identity adds to a request; 0 if it is empty.
#[inline]
pub(crate) fn name_len(grain: &[u8]) -> usize {
    if grain.is_empty() { 0 } else { 1 + length_delimiter_len(grain.len()) + grain.len() }
}

/// Appends `frame` with its length prefix to `out`, and returns the number of bytes written.
///
/// # Errors
/// The frame is too large; `out` is unchanged.
pub fn encode(frame: &Frame, limit: usize, out: &mut impl BufMut) -> Result<usize, FrameError> {
    if let Frame::Other(MessageType::Response(Response { outcome: Some(Outcome::Rejected(rejected)), .. })) = frame
        && rejected.encoded_len() > MAX_REJECTION
    {
        return Err(FrameError::TooLarge { claimed: rejected.encoded_len(), limit: MAX_REJECTION });
    }
    let length = frame.encoded_len();
    let prefix = match u32::try_from(length) {
        Ok(prefix) if length <= limit => prefix,
        _ => return Err(FrameError::TooLarge { claimed: length, limit }),
    };

    out.put_u32(prefix);
    match frame {
        Frame::Request { id, milliseconds, request } => {
            put_request_header(*id, *milliseconds, request, &[], out);
            out.put_slice(&request.data);
        }
        Frame::Reply { id, message, data } => {
            put_reply_header(*id, message, out);
            out.put_slice(data);
        }
        Frame::PartsRead(parts) => {
            out.put_u8(PARTS_READ);
            out.put_u32(*parts);
        }
        Frame::Other(message) => message.encode(out),
        Frame::Unknown => {}
    }
    Ok(PREFIX + length)
}

/// Appends a request with its length to `out`. The caller has checked the limit. A one-way request may name its grain.
#[expect(clippy::cast_possible_truncation, reason = "the length is below the limit")]
#[inline]
pub(crate) fn encode_request(
    id: u64,
    milliseconds: u32,
    request: &Request,
    grain: &[u8],
    length: usize,
    out: &mut Vec<u8>,
) {
    out.reserve(PREFIX + length);
    out.put_u32(length as u32);
    put_request_header(id, milliseconds, request, grain, out);
    out.put_slice(&request.data);
}

/// Returns the size of a reply, excluding the length prefix.
pub(crate) const fn reply_len(message: &str, data: &[u8]) -> usize {
    REPLY_HEADER + message.len() + data.len()
}

/// Appends a reply with its length to `out`. The caller has checked the limit.
#[expect(clippy::cast_possible_truncation, reason = "the length is below the limit")]
#[inline]
pub(crate) fn encode_reply(id: u64, message: &str, data: &[u8], out: &mut Vec<u8>) {
    out.put_u32(reply_len(message, data) as u32);
    put_reply_header(id, message, out);
    out.put_slice(data);
}

/// The unsent remainder of a large frame.
pub(crate) type LargeBody = Chain<Bytes, Bytes>;

pub(crate) fn large_request(id: u64, milliseconds: u32, request: &Request) -> LargeBody {
    let mut header = Vec::new();
    put_request_header(id, milliseconds, request, &[], &mut header);
    Bytes::from(header).chain(Bytes::from(&request.data))
}

/// Returns `None` if the frame is not split into parts.
pub(crate) fn large_reply(frame: &Frame, limit: usize) -> Option<LargeBody> {
    let Frame::Reply { id, message, data } = frame else { return None };
    if data.len() <= PART_SIZE || frame.encoded_len() > limit {
        return None;
    }
    let mut header = Vec::new();
    put_reply_header(*id, message, &mut header);
    Some(Bytes::from(header).chain(Bytes::from(data)))
}

/// Appends the next part of a large frame, and returns whether it was the last one.
#[expect(clippy::cast_possible_truncation, reason = "a part is at most `PART_SIZE` bytes")]
pub(crate) fn put_part(large: &mut LargeBody, out: &mut Vec<u8>) -> bool {
    let length = large.remaining().min(PART_SIZE);
    let is_last = large.remaining() <= PART_SIZE;
    out.put_u32(1 + length as u32);
    out.put_u8(if is_last { LAST_PART } else { PART });
    out.put(large.take(length));
    is_last
}

/// The ids of the last small and the last large call that were read. Each class arrives in order.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct LastRead {
    pub(crate) small: u64,
    pub(crate) large: u64,
}

/// Appends the frame that reports the last requests read.
pub(crate) fn put_last_read(last: LastRead, out: &mut Vec<u8>) {
    out.put_u32(17);
    out.put_u8(LAST_READ);
    out.put_u64(last.small);
    out.put_u64(last.large);
}

/// Appends the frame that makes the receiver drop its buffered parts.
pub(crate) fn put_drop_parts(out: &mut Vec<u8>) {
    out.put_u32(1);
    out.put_u8(DROP_PARTS);
}

#[expect(clippy::cast_possible_truncation, reason = "each field is shorter than the frame, whose length fits")]
#[inline]
fn put_reply_header(id: u64, message: &str, out: &mut impl BufMut) {
    out.put_u8(REPLY);
    out.put_u64(id);
    out.put_u32(message.len() as u32);
    out.put_slice(message.as_bytes());
}

#[expect(clippy::cast_possible_truncation, reason = "each field is shorter than the frame, whose length fits")]
#[inline]
fn put_request_header(id: u64, milliseconds: u32, request: &Request, grain: &[u8], out: &mut impl BufMut) {
    let Request { target, message, context, .. } = request;
    let (actor, activation) = match target {
        Target::System(actor) => (*actor as u8, 0),
        Target::Activation(activation) => (0, activation.get()),
    };

    let mut header = [0; REQUEST_HEADER];
    let mut fields = &mut header[..];
    fields.put_u8(REQUEST);
    fields.put_u8(actor);
    fields.put_u32(milliseconds);
    fields.put_u64(id);
    fields.put_u64(activation);
    fields.put_u32(message.len() as u32);
    fields.put_u32((name_len(grain) + request.context_len()) as u32);

    out.put_slice(&header);
    out.put_slice(message.as_bytes());
    if !grain.is_empty() {
        out.put_u8(GRAIN);
        // Fails only in a buffer that cannot grow.
        let _ = encode_length_delimiter(grain.len(), out);
        out.put_slice(grain);
    }
    if let Some(context) = context {
        context::encode(context, out);
    }
}

#[cfg(test)]
mod tests;
