//! Frames as bytes.
//!
//! A frame begins with the length of the rest, 4 bytes. Requests and replies, which are nearly all frames, follow with
//! a header of fixed size, since that takes the least time:
//!
//! | request | | reply | |
//! | --- | --- | --- | --- |
//! | 1 byte | `01` | 1 byte | `02` |
//! | 1 | the [`SystemActor`] that gets it; 0: an activation | 8 | id of the request |
//! | 4 | milliseconds until the caller's deadline; 0: none | 4 | length of the name |
//! | 8 | id, unique on this connection; 0: no reply wanted | | full name of the message |
//! | 8 | the activation that gets it | | the message |
//! | 4 + 4 | lengths of the name and of the context | | |
//! | | full name of the message, context | | |
//! | | the message | | |
//!
//! The context is a [`RequestContext`]. That of a one-way request to an activation begins with the name of the grain,
//! so that the receiver can pass the message on when the activation has ended: byte `1a`, then a length-delimited
//! [`ClusterIdentity`](gristmill_messages::ClusterIdentity). To protobuf it is field 3, which a receiver that does not
//! know it ignores. Likewise, field 4 is the W3C `tracestate`.
//!
//! Numbers are big-endian. A long call or reply is sent in parts, so that other frames need not wait behind it. Each
//! part is a frame that begins with `03`, the last one with `04`. `05` tells the
//! receiver to drop the parts that it has. `06` and a number of 4 bytes tell the sender how many parts were read; it
//! waits for that before it sends many more. Since protocol 5, `07` and two ids of 8 bytes come before the last frame
//! of a connection: those of the last short and the last long call that were read. Any other frame is a
//! [`remote::Frame`]; protobuf never begins with a byte below 8.
//!
//! A length is checked against the limit before anything is reserved for it, and memory grows with the bytes that
//! arrive, not with the length that is claimed.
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

/// Bytes of the length before each frame.
pub const PREFIX: usize = 4;

const REQUEST: u8 = 1;
const REPLY: u8 = 2;
const PART: u8 = 3;
const LAST_PART: u8 = 4;
const DROP_PARTS: u8 = 5;
const PARTS_READ: u8 = 6;
const LAST_READ: u8 = 7;

/// Calls and replies with a longer message are sent in parts of this size.
pub(crate) const PART_SIZE: usize = 64 * 1024;

const REQUEST_HEADER: usize = 30;
const REPLY_HEADER: usize = 13;

/// Begins the name of the grain in a context: field 3, length-delimited.
const GRAIN: u8 = 0x1a;

/// Bytes of a rejection, at most: its metadata takes up to 40 times its encoded size in memory. Checked by the sender.
const MAX_REJECTION: usize = 64 * 1024;

/// What one side of a connection sends the other.
#[derive(Debug, Clone, PartialEq)]
pub enum Frame {
    /// A message to an actor.
    Request {
        /// Unique on the connection; 0: no reply is wanted.
        id: u64,
        /// Until the caller's deadline; 0: none.
        milliseconds: u32,
        /// The message.
        request: Request,
    },
    /// The message that answers a request.
    Reply {
        /// Of the request.
        id: u64,
        /// Its full name.
        message: SmolStr,
        /// The encoded message.
        data: Payload,
    },
    /// The peer has read so many parts of long frames.
    PartsRead(u32),
    /// The handshake, a call that failed, or the end of the connection.
    Other(MessageType),
    /// Of a later version.
    Unknown,
}

impl From<MessageType> for Frame {
    fn from(message: MessageType) -> Self {
        Self::Other(message)
    }
}

/// Why bytes are no frame, or a message does not become one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FrameError {
    /// The frame, or the rejection in it, exceeds the limit. Nothing was reserved or written for it.
    #[error("{claimed} bytes exceed the limit of {limit}")]
    TooLarge {
        /// Bytes, as claimed or as measured.
        claimed: usize,
        /// Bytes allowed.
        limit: usize,
    },
    /// The bytes are no frame.
    #[error("a frame does not decode: {0}")]
    Malformed(String),
}

impl Frame {
    /// Without the length before it.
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

    /// As a frame, without the length before it.
    #[inline]
    pub(crate) fn encoded_len(&self) -> usize {
        REQUEST_HEADER + self.message.len() + self.context_len() + self.data.len()
    }
}

/// Bytes that the encoded name of a grain adds to a request; an empty one adds none.
#[inline]
pub(crate) fn name_len(grain: &[u8]) -> usize {
    if grain.is_empty() { 0 } else { 1 + length_delimiter_len(grain.len()) + grain.len() }
}

/// Appends `frame` with its length to `out`, and returns how many bytes that took.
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
    let prefix = u32::try_from(length).ok().filter(|_| length <= limit);
    let Some(prefix) = prefix else { return Err(FrameError::TooLarge { claimed: length, limit }) };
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
#[expect(clippy::cast_possible_truncation, reason = "it is shorter than the limit")]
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

/// Bytes of a reply, without the length before it.
pub(crate) const fn reply_len(message: &str, data: &[u8]) -> usize {
    REPLY_HEADER + message.len() + data.len()
}

/// Appends a reply with its length to `out`. The caller has checked the limit.
#[expect(clippy::cast_possible_truncation, reason = "it is shorter than the limit")]
#[inline]
pub(crate) fn encode_reply(id: u64, message: &str, data: &[u8], out: &mut Vec<u8>) {
    out.put_u32(reply_len(message, data) as u32);
    put_reply_header(id, message, out);
    out.put_slice(data);
}

/// What is left to send of a long frame.
pub(crate) type Long = Chain<Bytes, Bytes>;

pub(crate) fn long_request(id: u64, milliseconds: u32, request: &Request) -> Long {
    let mut header = Vec::new();
    put_request_header(id, milliseconds, request, &[], &mut header);
    Bytes::from(header).chain(Bytes::from(&request.data))
}

/// None for a frame that is sent whole.
pub(crate) fn long_reply(frame: &Frame, limit: usize) -> Option<Long> {
    let Frame::Reply { id, message, data } = frame else { return None };
    if data.len() <= PART_SIZE || frame.encoded_len() > limit {
        return None;
    }
    let mut header = Vec::new();
    put_reply_header(*id, message, &mut header);
    Some(Bytes::from(header).chain(Bytes::from(data)))
}

/// Appends the next part of a long frame, and returns whether it was the last one.
#[expect(clippy::cast_possible_truncation, reason = "a part is short")]
pub(crate) fn put_part(long: &mut Long, out: &mut Vec<u8>) -> bool {
    let (length, is_last) = (long.remaining().min(PART_SIZE), long.remaining() <= PART_SIZE);
    out.put_u32(1 + length as u32);
    out.put_u8(if is_last { LAST_PART } else { PART });
    out.put(long.take(length));
    is_last
}

/// The ids of the last calls that were read. Short ones keep their order, and so do long ones.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct LastRead {
    pub(crate) short: u64,
    pub(crate) long: u64,
}

/// Tells the receiver that its later requests were not read.
pub(crate) fn put_last_read(last: LastRead, out: &mut Vec<u8>) {
    out.put_u32(17);
    out.put_u8(LAST_READ);
    out.put_u64(last.short);
    out.put_u64(last.long);
}

/// Tells the receiver to drop the parts that it has.
pub(crate) fn put_drop_parts(out: &mut Vec<u8>) {
    out.put_u32(1);
    out.put_u8(DROP_PARTS);
}

#[expect(clippy::cast_possible_truncation, reason = "parts are shorter than the whole, whose length fits")]
#[inline]
fn put_reply_header(id: u64, message: &str, out: &mut impl BufMut) {
    out.put_u8(REPLY);
    out.put_u64(id);
    out.put_u32(message.len() as u32);
    out.put_slice(message.as_bytes());
}

#[expect(clippy::cast_possible_truncation, reason = "parts are shorter than the whole, whose length fits")]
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
