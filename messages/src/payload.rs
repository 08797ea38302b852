use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;
use core::ops::Deref;

use bytes::{Buf, Bytes, BytesMut};
use prost::{DecodeError, Message};

/// An encoded message. Short messages, the common case, are stored inline without an allocation.
#[derive(Clone)]
pub struct Payload(Repr);

/// The maximum number of bytes stored inline.
const INLINE_BYTES: usize = 23;

/// Messages up to this size are copied instead of shared, which is cheaper and does not keep a large buffer alive.
const MAX_COPY_BYTES: usize = 1_024;

#[derive(Clone)]
enum Repr {
    Inline { length: u8, bytes: [u8; INLINE_BYTES] },
    Shared(Bytes),
}

impl Payload {
    /// The maximum length that needs no allocation.
    #[doc(hidden)]
    pub const MAX_INLINE: usize = INLINE_BYTES;

    /// Encodes a message.
    #[must_use]
    #[inline]
    pub fn encode(message: &impl Message) -> Self {
        let length = message.encoded_len();
        let mut bytes = [0; INLINE_BYTES];
        match (u8::try_from(length), bytes.get_mut(..length)) {
            (Ok(length), Some(mut buffer)) => {
                message.encode_raw(&mut buffer);
                Self(Repr::Inline { length, bytes })
            }
            _ => {
                let mut bytes = Vec::with_capacity(length);
                message.encode_raw(&mut bytes);
                Self(Repr::Shared(bytes.into_boxed_slice().into()))
            }
        }
    }

    /// Decodes the message. Its [`Bytes`] fields share the memory of a large payload, and are copied from a small one,
    /// which is cheaper.
    ///
    /// # Errors
    /// The bytes are not a valid `M`.
    #[inline]
    pub fn decode<M: Message + Default>(&self) -> Result<M, DecodeError> {
        match &self.0 {
            Repr::Shared(bytes) if bytes.len() > MAX_COPY_BYTES => M::decode(bytes.clone()),
            _ => M::decode(Copying(self)),
        }
    }

    /// Copies `data`: inline if it is short, otherwise to the end of `block`, whose memory it then shares.
    #[must_use]
    #[inline(always)]
    pub fn copy_to(block: &mut BytesMut, data: &[u8]) -> Self {
        let mut bytes = [0; INLINE_BYTES];
        if let (Ok(length), Some(buffer)) = (u8::try_from(data.len()), bytes.get_mut(..data.len())) {
            buffer.copy_from_slice(data);
            return Self(Repr::Inline { length, bytes });
        }
        block.extend_from_slice(data);
        Self(Repr::Shared(block.split().freeze()))
    }
}

/// A slice that copies to [`Bytes`] in one step; a plain slice goes through a [`BytesMut`].
struct Copying<'a>(&'a [u8]);

impl Buf for Copying<'_> {
    #[inline]
    fn remaining(&self) -> usize {
        self.0.len()
    }

    #[inline]
    fn chunk(&self) -> &[u8] {
        self.0
    }

    #[inline]
    fn advance(&mut self, count: usize) {
        self.0.advance(count);
    }

    #[inline]
    fn copy_to_bytes(&mut self, length: usize) -> Bytes {
        // Prost has checked the length.
        let (bytes, rest) = self.0.split_at(length);
        self.0 = rest;
        Box::<[u8]>::from(bytes).into()
    }
}

impl Default for Payload {
    fn default() -> Self {
        Self(Repr::Shared(Bytes::new()))
    }
}

impl Deref for Payload {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Repr::Inline { length, bytes } => bytes.get(..usize::from(*length)).unwrap_or_default(),
            Repr::Shared(bytes) => bytes,
        }
    }
}

impl<B: Into<Bytes>> From<B> for Payload {
    fn from(bytes: B) -> Self {
        Self(Repr::Shared(bytes.into()))
    }
}

/// Only large messages keep sharing their memory.
impl From<&Payload> for Bytes {
    fn from(payload: &Payload) -> Self {
        match &payload.0 {
            Repr::Shared(bytes) if bytes.len() > MAX_COPY_BYTES => bytes.clone(),
            _ => Self::copy_from_slice(payload),
        }
    }
}

impl PartialEq for Payload {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::String;

    #[test]
    fn payloads_of_every_length_round_trip() {
        for length in [0, 1, INLINE_BYTES - 3, INLINE_BYTES - 2, INLINE_BYTES - 1, INLINE_BYTES, 300, 5_000] {
            let message = "x".repeat(length);
            let payload = Payload::encode(&message);
            assert_eq!(payload.decode::<String>(), Ok(message.clone()));
            assert_eq!(*payload, message.encode_to_vec());
            assert_eq!(Payload::copy_to(&mut BytesMut::new(), &payload), payload);
            assert_eq!(Payload::from(Bytes::from(&payload)), payload);
        }
    }
}
