//! Checks that a stream decodes to the same frames however it is split, and that each frame can be re-encoded.
//!
//! Input: the frame limit in 2 bytes, 4 chunk lengths that are used round-robin, and the stream.

use std::sync::Arc;

use gristmill_messages::cluster::GrainErrorResponse;
use gristmill_messages::remote::{RequestContext, Response, SystemActor, frame::MessageType, response::Outcome};
use gristmill_messages::{ActivationId, ClusterIdentity, Payload};
use prost::Message;

use crate::request::{Request, Target};
use crate::transport::frame::decoder::Decoded;
use crate::transport::frame::{self, Decoder, Frame, FrameError, PREFIX};

pub fn run(input: &[u8]) {
    let Some(([high, low, lengths @ ..], stream)) = input.split_first_chunk::<6>() else { return };
    let limit = usize::from(u16::from_be_bytes([*high, *low]));
    let whole = read(stream, limit, &[usize::MAX]);
    assert_eq!(whole, read(stream, limit, &lengths.map(|length| usize::from(length) + 1)));
    for mut frame in whole.frames {
        // A context that has only unknown fields is re-encoded as no context.
        if let Frame::Request { request, .. } = &mut frame {
            request.context.take_if(|context| context.encoded_len() == 0);
        }
        assert_eq!(read(&encode(&frame), usize::MAX, &[usize::MAX]).frames, [frame]);
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let grain = ClusterIdentity::new("greeter", "alice");
    let context = Some(Arc::new(RequestContext { traceparent: "00-1-2-01".into(), callers: vec![grain.clone()] }));
    let target = Target::Activation(ActivationId::try_from(7).expect("not zero"));
    let request = Request { target, message: "a.Greet".into(), data: Payload::encode(&grain), context };
    let system = Request { target: Target::System(SystemActor::Gossip), context: None, ..request.clone() };
    let reply = |length| Frame::Reply { id: 1, message: "a.Text".into(), data: Payload::encode(&"x".repeat(length)) };

    let mut frames = vec![Frame::Request { id: 1, milliseconds: 5, request: system }, Frame::PartsRead(2)];
    frames.extend([3, 100, 4_200].map(reply));
    let error = GrainErrorResponse { metadata: [("a".into(), "b".into())].into(), ..Default::default() };
    for outcome in [Outcome::Rejected(error), Outcome::NotDelivered(Default::default())] {
        frames.push(MessageType::Response(Response { request_id: 1, outcome: Some(outcome) }).into());
    }
    frames.extend(crate::handshake::frames().into_iter().map(Frame::Other));
    let mut streams: Vec<_> = frames.iter().map(encode).collect();

    let name = grain.encode_to_vec();
    let mut named = Vec::new();
    frame::encode_request(0, 0, &request, &name, request.encoded_len() + frame::name_len(&name), &mut named);
    let part = |kind, bytes: &[u8]| [&(bytes.len() as u32 + 1).to_be_bytes()[..], &[kind], bytes].concat();
    let (head, tail) = named[PREFIX..].split_at(20);
    let mut parts = [part(3, head), part(5, &[]), part(3, head), encode(&reply(1)), part(4, tail)].concat();
    parts.extend(part(7, &[9; 16]));
    streams.extend([named, parts]);
    streams.iter().map(|stream| [&[0x20, 0, 0, 2, 30, 255], &stream[..]].concat()).collect()
}

/// Everything that a connection gets from its decoder.
#[derive(Debug, PartialEq)]
struct Read {
    frames: Vec<Frame>,
    end: Result<(), FrameError>,
    parts: u32,
    names: Vec<u8>,
    last: Option<(u64, u64)>,
}

fn read(mut stream: &[u8], limit: usize, lengths: &[usize]) -> Read {
    let mut decoder = Decoder::new(limit);
    let mut frames = Vec::new();
    let mut decoded = Decoded::default();
    let mut receive = || {
        for length in lengths.iter().cycle() {
            let Some(chunk) = stream.split_off(..stream.len().clamp(1, *length)) else { break };
            decoder.buffer().extend_from_slice(chunk);
            while decoder.next_into(&mut decoded)? {
                frames.extend(decoded.frame.take());
            }
            assert!(decoder.buffer().len() < limit.saturating_add(PREFIX), "less than one frame is buffered");
        }
        Ok(())
    };
    let end = receive();

    let last = decoder.last_read().map(|last| (last.small, last.large));
    Read { frames, end, parts: decoder.parts_read(), names: decoded.grains, last }
}

fn encode(frame: &Frame) -> Vec<u8> {
    let mut bytes = Vec::new();
    let length = frame::encode(frame, usize::MAX, &mut bytes);
    assert_eq!(length, Ok(bytes.len()));
    bytes
}
