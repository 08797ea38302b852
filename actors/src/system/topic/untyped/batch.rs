//! Encodes and decodes a publication, which is a [`PubSubBatchTransport`]. Most contain one short message, for which
//! the allocations of the generated type would dominate the cost.

use std::sync::Arc;

use bytes::Bytes;
use gristmill_messages::cluster::PubSubBatchTransport;
use gristmill_messages::full_name;
use prost::{DecodeError, Message, Name, encode_length_delimiter, length_delimiter_len};

use crate::node::Published;

/// Returns the bytes and the number of messages.
pub(super) fn encode<M: Message + Name>(messages: impl IntoIterator<Item = M>) -> (Vec<u8>, usize) {
    let mut messages = messages.into_iter().peekable();
    let name = full_name::<M>();
    let mut count = 0;
    let mut out = Vec::with_capacity(name.len() + messages.peek().map_or(0, M::encoded_len) + 16);
    begin_field(1, name.len(), &mut out);
    out.extend_from_slice(name.as_bytes());
    for message in messages {
        let length = message.encoded_len();
        // An envelope, and its `message_data`.
        begin_field(2, 1 + length_delimiter_len(length) + length, &mut out);
        begin_field(2, length, &mut out);
        message.encode_raw(&mut out);
        count += 1;
    }
    (out, count)
}

/// Encodes [`Publications`](gristmill_messages::cluster::Publications).
pub(super) fn join<'a>(publications: impl Iterator<Item = &'a [u8]> + Clone) -> Bytes {
    let mut out = Vec::with_capacity(publications.clone().map(|one| one.len() + 4).sum());
    for publication in publications {
        begin_field(1, publication.len(), &mut out);
        out.extend_from_slice(publication);
    }
    out.into()
}

fn begin_field(number: u8, length: usize, out: &mut Vec<u8>) {
    const LENGTH_DELIMITED: u8 = 2;
    out.push(number << 3 | LENGTH_DELIMITED);
    // Fails only in a buffer that cannot grow.
    let _ = encode_length_delimiter(length, out);
}

/// The messages of several publications.
pub(super) struct DecodedPublications {
    messages: Vec<Published>,
    /// The number of messages in each publication.
    lengths: Vec<usize>,
}

impl DecodedPublications {
    /// An index out of range gives an empty name, which matches no type.
    pub(super) fn new(publications: Vec<Bytes>) -> Result<Self, DecodeError> {
        let mut messages = Vec::with_capacity(publications.len());
        let mut lengths = Vec::new();
        let mut batch = PubSubBatchTransport::default();
        let mut name = Arc::<str>::default();
        for publication in publications {
            batch.clear();
            batch.merge(publication)?;
            lengths.push(batch.envelopes.len());
            for envelope in batch.envelopes.drain(..) {
                let own = usize::try_from(envelope.type_id).ok().and_then(|at| batch.type_names.get(at));
                let own = own.map_or("", String::as_str);
                if *name != *own {
                    name = own.into();
                }
                messages.push(Published { name: Arc::clone(&name), data: envelope.message_data });
            }
        }
        Ok(Self { messages, lengths })
    }

    pub(super) fn publications(&self) -> Vec<&[Published]> {
        let mut rest = &*self.messages;
        self.lengths.iter().filter_map(|length| rest.split_off(..*length)).collect()
    }
}

#[cfg(test)]
mod tests {
    use gristmill_messages::cluster::{PubSubEnvelope, Publications};

    use super::*;

    #[test]
    fn bytes_are_those_of_the_generated_types() {
        let texts = [1, 125, 20_000].map(|length| "x".repeat(length));
        let envelope =
            |text: &String| PubSubEnvelope { message_data: text.encode_to_vec().into(), ..Default::default() };
        let type_names = vec![String::full_name()];
        let envelopes = texts.iter().map(envelope).collect();
        let one = PubSubBatchTransport { type_names, envelopes }.encode_to_vec();
        assert_eq!(encode(texts), (one.clone(), 3));
        assert_eq!(join([&*one; 2].into_iter()), Publications { batch: vec![one.into(); 2] }.encode_to_vec());
    }
}
