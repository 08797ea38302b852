use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use gristmill_messages::remote::{self, SystemActor};
use gristmill_messages::{ActivationId, Payload};
use prost::{Message, decode_length_delimiter};
use smol_str::SmolStr;

use super::{
    DROP_PARTS, Frame, FrameError, GRAIN, LAST_PART, LAST_READ, LastRead, PART, PARTS_READ, PREFIX, REPLY, REQUEST,
};
use crate::request::{Request, Target};

/// Frames up to this size are copied out of the read buffer, into blocks of this size, so that a small payload does not
/// keep the entire buffer alive.
const MAX_COPIED_BYTES: usize = 4 * 1024;

/// An incremental frame decoder.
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
    /// The parts of a large frame received so far.
    parts: BytesMut,
    /// The number of parts received since the last call of `parts_read`.
    parts_read: u32,
    last_message: SmolStr,
    /// The last requests that the peer read before it closed the connection.
    last_read: Option<LastRead>,
    limit: usize,
}

impl Decoder {
    /// Creates a decoder that rejects frames of more than `limit` bytes, excluding the prefix.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self {
            buffer: BytesMut::new(),
            copies: BytesMut::new(),
            parts: BytesMut::new(),
            parts_read: 0,
            last_message: SmolStr::default(),
            last_read: None,
            limit,
        }
    }

    /// Changes the limit for subsequent frames.
    pub fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
    }

    /// Returns the buffer to append received bytes to.
    pub fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    /// Returns the number of parts of large frames read since the last call. The sender waits for their
    /// acknowledgement; see [`Frame::PartsRead`].
    pub fn parts_read(&mut self) -> u32 {
        std::mem::take(&mut self.parts_read)
    }

    pub(crate) const fn last_read(&self) -> Option<LastRead> {
        self.last_read
    }

    /// Resets the decoder. Returns whether no bytes were left.
    pub(crate) fn restart(&mut self) -> bool {
        let was_empty = self.buffer.is_empty();
        *self = Self::new(self.limit);
        was_empty
    }

    /// Returns the next complete frame, or `None` if more bytes are needed.
    ///
    /// # Errors
    /// The frame is malformed or too large. Frame boundaries are lost after an error, so close the connection.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, FrameError> {
        let mut decoded = Decoded::default();
        self.next_into(&mut decoded)?;
        Ok(decoded.frame)
    }

    /// Like [`next_frame`](Self::next_frame), but passes the frame to `sink`. Returns `false` if more bytes are needed.
    #[inline]
    pub(crate) fn next_into(&mut self, sink: &mut impl Sink) -> Result<bool, FrameError> {
        loop {
            let Some(prefix) = self.buffer.first_chunk::<PREFIX>() else { return Ok(false) };
            let length = usize::try_from(u32::from_be_bytes(*prefix)).unwrap_or(usize::MAX);
            if length > self.limit {
                return Err(FrameError::TooLarge { claimed: length, limit: self.limit });
            }
            let Some(body) = self.buffer.get(PREFIX..PREFIX + length) else { return Ok(false) };

            let body = match body.first() {
                Some(&(PART | LAST_PART | DROP_PARTS)) => match self.take_part(length)? {
                    Some(whole) => whole,
                    None => continue,
                },
                Some(&LAST_READ) => {
                    self.last_read = Some(decode_last_read(body.get(1..).unwrap_or_default())?);
                    self.buffer.advance(PREFIX + length);
                    continue;
                }
                _ if length <= MAX_COPIED_BYTES => {
                    if self.copies.capacity() < length {
                        self.copies = BytesMut::with_capacity(MAX_COPIED_BYTES);
                    }
                    let decoded =
                        decode(body, &mut self.last_message, |data| Payload::copy_to(&mut self.copies, data), sink);
                    self.buffer.advance(PREFIX + length);
                    return decoded.map(|()| true);
                }
                _ => {
                    self.buffer.advance(PREFIX);
                    self.buffer.split_to(length).freeze()
                }
            };
            return decode(&body, &mut self.last_message, |data| body.slice_ref(data).into(), sink).map(|()| true);
        }
    }

    /// Buffers the next part of a large frame. Returns the reassembled frame after its last part.
    fn take_part(&mut self, length: usize) -> Result<Option<Bytes>, FrameError> {
        self.buffer.advance(PREFIX);
        let part = self.buffer.split_to(length);
        let claimed = self.parts.len() + length - 1;
        if claimed > self.limit {
            return Err(FrameError::TooLarge { claimed, limit: self.limit });
        }

        let kind = part.first().copied();
        if kind == Some(DROP_PARTS) {
            self.parts.clear();
            return Ok(None);
        }
        self.parts.extend_from_slice(part.get(1..).unwrap_or_default());
        self.parts_read += 1;
        if kind == Some(PART) {
            return Ok(None);
        }
        Ok(Some(std::mem::take(&mut self.parts).freeze()))
    }
}

/// Receives decoded frames. This lets the reader store requests and replies directly; returned as a [`Frame`], each
/// would be copied several times.
pub(crate) trait Sink {
    /// `grain` is the encoded grain identity of a one-way request, or empty.
    fn request(&mut self, id: u64, milliseconds: u32, request: Request, grain: &[u8]);
    fn reply(&mut self, id: u64, message: SmolStr, data: Payload);
    fn other(&mut self, frame: Frame);
}

/// The last frame, and the names of all grains.
#[derive(Default)]
pub(crate) struct Decoded {
    pub(crate) frame: Option<Frame>,
    pub(crate) grains: Vec<u8>,
}

impl Sink for Decoded {
    fn request(&mut self, id: u64, milliseconds: u32, request: Request, grain: &[u8]) {
        self.frame = Some(Frame::Request { id, milliseconds, request });
        self.grains.extend_from_slice(grain);
    }

    fn reply(&mut self, id: u64, message: SmolStr, data: Payload) {
        self.frame = Some(Frame::Reply { id, message, data });
    }

    fn other(&mut self, frame: Frame) {
        self.frame = Some(frame);
    }
}

/// `payload` converts the rest of the body into the message.
#[inline(always)]
fn decode(
    body: &[u8],
    name: &mut SmolStr,
    payload: impl FnOnce(&[u8]) -> Payload,
    sink: &mut impl Sink,
) -> Result<(), FrameError> {
    match body.split_first() {
        Some((&REQUEST, rest)) => decode_request(rest, name, payload, sink),
        Some((&REPLY, rest)) => decode_reply(rest, name, payload, sink),
        Some((&PARTS_READ, mut rest)) => {
            let parts = rest.try_get_u32().map_err(malformed)?;
            sink.other(Frame::PartsRead(parts));
            Ok(())
        }
        _ => {
            let frame = remote::Frame::decode(body).map_err(malformed)?;
            sink.other(frame.message_type.map_or(Frame::Unknown, Frame::Other));
            Ok(())
        }
    }
}

#[inline(always)]
fn decode_request(
    mut body: &[u8],
    name: &mut SmolStr,
    payload: impl FnOnce(&[u8]) -> Payload,
    sink: &mut impl Sink,
) -> Result<(), FrameError> {
    let actor = body.try_get_u8().map_err(malformed)?;
    let milliseconds = body.try_get_u32().map_err(malformed)?;
    let id = body.try_get_u64().map_err(malformed)?;
    let activation = body.try_get_u64().map_err(malformed)?;
    let target = match ActivationId::try_from(activation) {
        Ok(activation) => Target::Activation(activation),
        Err(_) => Target::System(SystemActor::try_from(i32::from(actor)).unwrap_or_default()),
    };
    let name_len = body.try_get_u32().map_err(malformed)?;
    let context_len = body.try_get_u32().map_err(malformed)?;

    let name_bytes = field(&mut body, name_len)?;
    let mut context = field(&mut body, context_len)?;
    let grain = grain(&mut context)?;
    let context =
        if context.is_empty() { None } else { Some(Arc::new(super::context::decode(context).map_err(malformed)?)) };
    let data = payload(body);
    read_name(name_bytes, name)?;

    sink.request(id, milliseconds, Request { target, message: name.clone(), context, data }, grain);
    Ok(())
}

#[inline(always)]
fn decode_reply(
    mut body: &[u8],
    name: &mut SmolStr,
    payload: impl FnOnce(&[u8]) -> Payload,
    sink: &mut impl Sink,
) -> Result<(), FrameError> {
    let id = body.try_get_u64().map_err(malformed)?;
    let name_len = body.try_get_u32().map_err(malformed)?;

    let name_bytes = field(&mut body, name_len)?;
    let data = payload(body);
    read_name(name_bytes, name)?;

    sink.reply(id, name.clone(), data);
    Ok(())
}

fn decode_last_read(mut body: &[u8]) -> Result<LastRead, FrameError> {
    let small = body.try_get_u64().map_err(malformed)?;
    let large = body.try_get_u64().map_err(malformed)?;
    Ok(LastRead { small, large })
}

#[cold]
fn malformed(error: impl ToString) -> FrameError {
    FrameError::Malformed(error.to_string())
}

#[inline]
fn field<'a>(body: &mut &'a [u8], length: u32) -> Result<&'a [u8], FrameError> {
    let field = usize::try_from(length).ok().and_then(|length| body.split_off(..length));
    field.ok_or_else(|| malformed("a field is longer than the frame"))
}

/// Most messages have the same name as the `last` one, which saves validation and allocation.
#[inline]
fn read_name(bytes: &[u8], last: &mut SmolStr) -> Result<(), FrameError> {
    if bytes != last.as_bytes() {
        *last = SmolStr::new(str::from_utf8(bytes).map_err(malformed)?);
    }
    Ok(())
}

/// Splits the grain identity off the start of a context, if it is present.
#[inline]
fn grain<'a>(context: &mut &'a [u8]) -> Result<&'a [u8], FrameError> {
    if context.first() != Some(&GRAIN) {
        return Ok(&[]);
    }
    context.advance(1);
    let length = decode_length_delimiter(&mut *context).map_err(malformed)?;
    context.split_off(..length).ok_or_else(|| malformed("a name is longer than its context"))
}
