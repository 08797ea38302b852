//! Adds fields to a released message, whose Rust type cannot grow.

use bytes::{Buf, BufMut};
use prost::encoding::{DecodeContext, WireType};
use prost::{DecodeError, Message, Name};

const FIRST_TAG_OF_EXTENSIONS: u32 = 100;

/// A message with further fields. A node that does not know them reads it as `M`.
#[derive(Debug, Default)]
pub(super) struct Extended<M, E> {
    pub(super) message: M,
    pub(super) extension: E,
}

impl<M: Name, E: Message> Name for Extended<M, E> {
    const NAME: &'static str = M::NAME;
    const PACKAGE: &'static str = M::PACKAGE;
}

impl<M: Message, E: Message> Message for Extended<M, E> {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        self.message.encode_raw(buffer);
        self.extension.encode_raw(buffer);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        if tag < FIRST_TAG_OF_EXTENSIONS {
            self.message.merge_field(tag, wire_type, buffer, context)
        } else {
            self.extension.merge_field(tag, wire_type, buffer, context)
        }
    }

    fn encoded_len(&self) -> usize {
        self.message.encoded_len() + self.extension.encoded_len()
    }

    fn clear(&mut self) {
        self.message.clear();
        self.extension.clear();
    }
}
