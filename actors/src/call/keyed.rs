//! The envelope of a call with an idempotency key, which runs once however often it is sent.
//!
//! Each such call is wrapped and unwrapped, also within a node. The envelope therefore borrows its fields, and is
//! encoded by hand. Its bytes are those of `KeyedCall` in `proto/internal/call.proto`.

use bytes::{Bytes, BytesMut};
use gristmill_core::transaction::OriginalHashes;
use gristmill_messages::Payload;
use prost::Message as _;
use prost::encoding::{
    DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, encoded_len_varint, skip_field,
};

#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;

const KEY: u32 = 1;
const METHOD: u32 = 2;
const MESSAGE: u32 = 3;
const ORIGINAL: u32 = 4;
const ORIGINAL_HASHES: u32 = 5;
const JOB_DEPTH: u32 = 6;

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct KeyedCall<'a> {
    pub(crate) key: &'a str,
    pub(crate) method: &'a str,
    /// The message by which calls are compared.
    pub(crate) message: &'a [u8],
    /// The JSON from which `message` was re-encoded, and which the method receives instead. Version 0.1.2 ignores it.
    pub(crate) original: Option<&'a [u8]>,
    pub(crate) original_hashes: Option<OriginalHashes>,
    /// The number of jobs that have led to this call.
    pub(crate) job_depth: u32,
}

impl<'a> KeyedCall<'a> {
    pub(crate) fn encode(&self) -> Payload {
        let hashes = self.original_hashes.map(|hashes| hashes.encode_to_vec());
        let unless_empty = |bytes: &'a [u8]| Some(bytes).filter(|bytes| !bytes.is_empty());
        let fields = [
            (KEY, unless_empty(self.key.as_bytes())),
            (METHOD, unless_empty(self.method.as_bytes())),
            (MESSAGE, unless_empty(self.message)),
            (ORIGINAL, self.original),
            (ORIGINAL_HASHES, hashes.as_deref()),
        ];
        let fields = fields.iter().filter_map(|(tag, bytes)| Some((*tag, (*bytes)?)));
        let job_depth = (self.job_depth > 0).then_some(u64::from(self.job_depth));

        // Spare capacity would cost the payload another allocation.
        let length_of = |bytes: &[u8]| 1 + encoded_len_varint(bytes.len() as u64) + bytes.len();
        let length: usize = fields.clone().map(|(_, bytes)| length_of(bytes)).sum();
        let mut encoded = Vec::with_capacity(length + job_depth.map_or(0, |depth| 1 + encoded_len_varint(depth)));
        for (tag, bytes) in fields {
            encode_key(tag, WireType::LengthDelimited, &mut encoded);
            encode_varint(bytes.len() as u64, &mut encoded);
            encoded.extend_from_slice(bytes);
        }
        if let Some(depth) = job_depth {
            encode_key(JOB_DEPTH, WireType::Varint, &mut encoded);
            encode_varint(depth, &mut encoded);
        }
        encoded.into()
    }

    /// Skips unknown fields. Returns `None` if the bytes are malformed.
    pub(crate) fn decode(mut rest: &'a [u8]) -> Option<Self> {
        let mut call = Self::default();
        while !rest.is_empty() {
            let (tag, wire_type) = decode_key(&mut rest).ok()?;
            match (tag, wire_type) {
                (KEY..=ORIGINAL_HASHES, WireType::LengthDelimited) => {
                    let length = decode_varint(&mut rest).ok()?.try_into().ok()?;
                    call.set(tag, rest.split_off(..length)?)?;
                }
                // Protobuf truncates a wider number.
                (JOB_DEPTH, WireType::Varint) => call.job_depth = decode_varint(&mut rest).ok()? as u32,
                (KEY..=JOB_DEPTH, _) => return None,
                _ => skip_field(wire_type, tag, &mut rest, DecodeContext::default()).ok()?,
            }
        }
        Some(call)
    }

    /// Returns the message that the method receives. `envelope` has the bytes from which this call was decoded.
    pub(crate) fn received(&self, envelope: &Payload) -> Payload {
        let message = self.original.unwrap_or(self.message);
        if message.len() <= Payload::MAX_INLINE {
            return Payload::copy_to(&mut BytesMut::new(), message);
        }
        let start = message.as_ptr().addr() - envelope.as_ptr().addr();
        Bytes::from(envelope).slice(start..start + message.len()).into()
    }

    fn set(&mut self, tag: u32, bytes: &'a [u8]) -> Option<()> {
        match tag {
            KEY => self.key = str::from_utf8(bytes).ok()?,
            METHOD => self.method = str::from_utf8(bytes).ok()?,
            MESSAGE => self.message = bytes,
            ORIGINAL => self.original = Some(bytes),
            _ => self.original_hashes.get_or_insert_default().merge(bytes).ok()?,
        }
        Some(())
    }
}
