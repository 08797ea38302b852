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
//! know it ignores.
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

use std::sync::Arc;

use bytes::buf::Chain;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use gristmill_messages::remote::{self, RequestContext, Response, SystemActor, frame::MessageType, response::Outcome};
use gristmill_messages::{ActivationId, Payload};
use prost::{Message, decode_length_delimiter, encode_length_delimiter, length_delimiter_len};
use smol_str::SmolStr;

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

/// Begins the name of the grain in a context: field 3, length-delimited.
const GRAIN: u8 = 0x1a;

/// Bytes of a rejection, at most: its metadata takes up to 40 times its encoded size in memory. Checked by the sender.
const MAX_REJECTION: usize = 64 * 1024;

/// Frames up to this size are copied out of the read buffer, into blocks of this size, so that a small payload does not
/// keep all of the buffer.
const COPY_UP_TO: usize = 4 * 1024;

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
            Self::Reply { message, data, .. } => 13 + message.len() + data.len(),
            Self::Other(message) => message.encoded_len(),
            Self::PartsRead(_) => 5,
            Self::Unknown => 0,
        }
    }
}

impl Request {
    fn context_len(&self) -> usize {
        self.context.as_ref().map_or(0, |context| context.encoded_len())
    }

    /// As a frame, without the length before it.
    pub(crate) fn encoded_len(&self) -> usize {
        REQUEST_HEADER + self.message.len() + self.context_len() + self.data.len()
    }
}

/// Bytes that the encoded name of a grain adds to a request; an empty one adds none.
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
fn put_reply_header(id: u64, message: &str, out: &mut impl BufMut) {
    out.put_u8(REPLY);
    out.put_u64(id);
    out.put_u32(message.len() as u32);
    out.put_slice(message.as_bytes());
}

#[expect(clippy::cast_possible_truncation, reason = "parts are shorter than the whole, whose length fits")]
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
        context.encode_raw(out);
    }
}

fn malformed(error: impl ToString) -> FrameError {
    FrameError::Malformed(error.to_string())
}

fn part<'a>(body: &mut &'a [u8], length: u32) -> Result<&'a [u8], FrameError> {
    let part = usize::try_from(length).ok().and_then(|length| body.split_off(..length));
    part.ok_or_else(|| malformed("a part is longer than the frame"))
}

fn name(body: &mut &[u8], length: u32) -> Result<SmolStr, FrameError> {
    str::from_utf8(part(body, length)?).map(SmolStr::new).map_err(malformed)
}

/// Takes the name of the grain out of a context that begins with it.
fn grain<'a>(context: &mut &'a [u8]) -> Result<&'a [u8], FrameError> {
    if context.first() != Some(&GRAIN) {
        return Ok(&[]);
    }
    context.advance(1);
    let length = decode_length_delimiter(&mut *context).map_err(malformed)?;
    context.split_off(..length).ok_or_else(|| malformed("a name is longer than its context"))
}

/// `payload` makes the rest of the body into the message. The grain that a request names is added to `names`.
fn decode(mut body: &[u8], names: &mut Vec<u8>, payload: impl FnOnce(&[u8]) -> Payload) -> Result<Frame, FrameError> {
    Ok(match body.first() {
        Some(&REQUEST) => {
            body.advance(1);
            let actor = body.try_get_u8().map_err(malformed)?;
            let milliseconds = body.try_get_u32().map_err(malformed)?;
            let id = body.try_get_u64().map_err(malformed)?;
            let target = match ActivationId::try_from(body.try_get_u64().map_err(malformed)?) {
                Ok(activation) => Target::Activation(activation),
                Err(_) => Target::System(SystemActor::try_from(i32::from(actor)).unwrap_or_default()),
            };
            let (message, context) = (body.try_get_u32().map_err(malformed)?, body.try_get_u32().map_err(malformed)?);
            let (message, mut context) = (name(&mut body, message)?, part(&mut body, context)?);
            names.extend_from_slice(grain(&mut context)?);
            let context = match context.is_empty() {
                true => None,
                false => Some(Arc::new(RequestContext::decode(context).map_err(malformed)?)),
            };
            let request = Request { target, message, context, data: payload(body) };
            Frame::Request { id, milliseconds, request }
        }
        Some(&REPLY) => {
            body.advance(1);
            let (id, message) = (body.try_get_u64().map_err(malformed)?, body.try_get_u32().map_err(malformed)?);
            Frame::Reply { id, message: name(&mut body, message)?, data: payload(body) }
        }
        Some(&PARTS_READ) => {
            body.advance(1);
            Frame::PartsRead(body.try_get_u32().map_err(malformed)?)
        }
        _ => remote::Frame::decode(body).map_err(malformed)?.message_type.map_or(Frame::Unknown, Frame::Other),
    })
}

/// Takes frames out of the bytes that were read.
///
/// ```
/// use gristmill_messages::remote::{CancelRequest, frame::MessageType};
/// use gristmill_transport::frame::{self, Decoder, Frame};
///
/// let cancel = Frame::Other(MessageType::CancelRequest(CancelRequest { request_id: 7 }));
/// let mut decoder = Decoder::new(1024);
/// frame::encode(&cancel, 1024, decoder.buffer())?;
/// assert_eq!(decoder.next_frame()?, Some(cancel));
/// assert_eq!(decoder.next_frame()?, None);
/// # Ok::<_, frame::FrameError>(())
/// ```
#[derive(Debug)]
pub struct Decoder {
    buffer: BytesMut,
    copies: BytesMut,
    /// Of a long frame.
    parts: BytesMut,
    /// Parts since they were last asked for.
    parts_read: u32,
    /// The encoded names of grains that requests were for, one behind the other.
    names: Vec<u8>,
    /// The last request that a peer has read which closes the connection.
    last_read: Option<LastRead>,
    limit: usize,
}

impl Decoder {
    /// Refuses frames of more than `limit` bytes, the prefix not counted.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        let (buffer, copies, parts) = (BytesMut::new(), BytesMut::new(), BytesMut::new());
        Self { buffer, copies, parts, parts_read: 0, names: Vec::new(), last_read: None, limit }
    }

    /// Changes the limit for the frames to come.
    pub fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
    }

    /// The buffer to append to.
    pub fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    /// How many parts of long frames were read since this was last called. The sender waits for that number, see
    /// [`Frame::PartsRead`].
    pub fn parts_read(&mut self) -> u32 {
        std::mem::take(&mut self.parts_read)
    }

    /// The grains that requests were for, each encoded, one behind the other. To be cleared when they are not needed
    /// any more.
    pub(crate) const fn names(&mut self) -> &mut Vec<u8> {
        &mut self.names
    }

    pub(crate) const fn last_read(&self) -> Option<LastRead> {
        self.last_read
    }

    /// Forgets all that it has read. Returns whether no bytes were left.
    pub(crate) fn restart(&mut self) -> bool {
        std::mem::replace(self, Self::new(self.limit)).buffer.is_empty()
    }

    /// The next complete frame, or `None` when more bytes are needed.
    ///
    /// # Errors
    /// Frames after an error cannot be told apart: close the connection.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, FrameError> {
        loop {
            let Some(prefix) = self.buffer.first_chunk::<PREFIX>() else { return Ok(None) };
            let length = usize::try_from(u32::from_be_bytes(*prefix)).unwrap_or(usize::MAX);
            if length > self.limit {
                return Err(FrameError::TooLarge { claimed: length, limit: self.limit });
            }
            let Some(body) = self.buffer.get(PREFIX..PREFIX + length) else { return Ok(None) };
            let body = match body.first() {
                Some(&(PART | LAST_PART | DROP_PARTS)) => match self.take_part(length)? {
                    Some(whole) => whole,
                    None => continue,
                },
                Some(&LAST_READ) => {
                    let mut ids = body.get(1..).unwrap_or_default();
                    let mut id = || ids.try_get_u64().map_err(malformed);
                    self.last_read = Some(LastRead { short: id()?, long: id()? });
                    self.buffer.advance(PREFIX + length);
                    continue;
                }
                _ if length <= COPY_UP_TO => {
                    if self.copies.capacity() < length {
                        self.copies = BytesMut::with_capacity(COPY_UP_TO);
                    }
                    let frame = decode(body, &mut self.names, |data| Payload::copy_to(&mut self.copies, data));
                    self.buffer.advance(PREFIX + length);
                    return frame.map(Some);
                }
                _ => {
                    self.buffer.advance(PREFIX);
                    self.buffer.split_to(length).freeze()
                }
            };
            return decode(&body, &mut self.names, |data| body.slice_ref(data).into()).map(Some);
        }
    }

    /// Takes the part of a long frame that comes next, and returns the whole with the last one.
    fn take_part(&mut self, length: usize) -> Result<Option<Bytes>, FrameError> {
        self.buffer.advance(PREFIX);
        let part = self.buffer.split_to(length);
        let claimed = self.parts.len() + length - 1;
        if claimed > self.limit {
            return Err(FrameError::TooLarge { claimed, limit: self.limit });
        }
        self.parts.extend_from_slice(part.get(1..).unwrap_or_default());
        self.parts_read += u32::from(part.first() != Some(&DROP_PARTS));
        Ok(match part.first() {
            Some(&PART) => None,
            Some(&LAST_PART) => Some(std::mem::take(&mut self.parts).freeze()),
            _ => {
                self.parts.clear();
                None
            }
        })
    }
}

#[cfg(test)]
mod tests;
