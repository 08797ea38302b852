use std::collections::BTreeMap;

use bytes::BytesMut;
use gristmill_messages::cluster::GrainErrorResponse;
use gristmill_messages::remote::{CancelRequest, RequestContext, Response, SystemActor, response::Outcome};
use gristmill_messages::{ActivationId, ClusterIdentity};
use proptest::prelude::*;

use super::decoder::Decoded;
use super::*;

const LIMIT: usize = 1024 * 1024;

fn cancel(request_id: u64) -> Frame {
    MessageType::CancelRequest(CancelRequest { request_id }).into()
}

fn request(id: u64, activation: u64, data: Vec<u8>, milliseconds: u32) -> Frame {
    let system = |_| Target::System(SystemActor::Gossip);
    let target = ActivationId::try_from(activation).map_or_else(system, Target::Activation);
    let context = RequestContext { traceparent: "00-ab".into(), callers: vec![ClusterIdentity::new("a", "b")] };
    let request = Request { target, message: "shop.Buy".into(), data: data.into(), context: Some(context.into()) };
    Frame::Request { id, milliseconds, request }
}

fn bytes_of(frames: impl IntoIterator<Item = Frame>) -> BytesMut {
    let mut bytes = BytesMut::new();
    for frame in frames {
        encode(&frame, LIMIT, &mut bytes).unwrap();
    }
    bytes
}

fn decoder(bytes: &[u8]) -> Decoder {
    let mut decoder = Decoder::new(LIMIT);
    decoder.buffer().extend_from_slice(bytes);
    decoder
}

#[test]
fn a_length_over_the_limit_reserves_nothing() {
    let mut decoder = decoder(&0x8000_0000_u32.to_be_bytes());
    let capacity = decoder.buffer().capacity();
    assert_eq!(decoder.next_frame(), Err(FrameError::TooLarge { claimed: 0x8000_0000, limit: LIMIT }));
    assert_eq!(decoder.buffer().capacity(), capacity);
}

#[test]
fn a_claimed_length_reserves_nothing() {
    let mut decoder = decoder(&(LIMIT as u32).to_be_bytes());
    assert_eq!(decoder.next_frame(), Ok(None));
    assert!(decoder.buffer().capacity() < 1024);
}

#[test]
fn the_frame_limit_is_exact() {
    let message = cancel(1);
    let length = bytes_of([message.clone()]).len() - PREFIX;
    let mut out = BytesMut::from("before");
    let error = FrameError::TooLarge { claimed: length, limit: length - 1 };
    assert_eq!(encode(&message, length - 1, &mut out), Err(error.clone()));
    assert_eq!(out, "before");
    assert_eq!(encode(&message, length, &mut out), Ok(PREFIX + length));

    let mut decoder = decoder(&out["before".len()..]);
    decoder.set_limit(length - 1);
    assert_eq!(decoder.next_frame(), Err(error));
    decoder.set_limit(length);
    assert_eq!(decoder.next_frame(), Ok(Some(message)));
}

#[test]
fn an_unknown_message_is_an_unknown_frame() {
    // An empty frame, and one with field 15,000.
    for frame in [&[0, 0, 0, 0][..], &[0, 0, 0, 5, 0xc2, 0xa9, 0x07, 1, 0]] {
        assert_eq!(decoder(frame).next_frame(), Ok(Some(Frame::Unknown)));
    }
}

#[test]
fn junk_is_malformed() {
    // The last two are a truncated request, and a reply whose name is longer than the frame.
    let cut: [&[u8]; 2] = [&[0, 0, 0, 3, 1, 0, 0], &[0, 0, 0, 14, 2, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 9, b'a']];
    for frame in [&[0, 0, 0, 1, 0xff][..], &[0, 0, 0, 3, 0xba, 0x06, 9], b"\0\0\0\x04GET ", cut[0], cut[1]] {
        assert!(matches!(decoder(frame).next_frame(), Err(FrameError::Malformed(_))), "{frame:?}");
    }
}

/// Changing these bytes requires a new protocol version.
#[test]
fn golden_bytes_of_requests_and_replies() {
    let reply = Frame::Reply { id: 300, message: "shop.Bought".into(), data: vec![0xca, 0xfe].into() };
    let system = request(0, 0, Vec::new(), 0);
    for (frame, golden) in [
        (
            request(300, 7, vec![0xca, 0xfe], 5_000),
            "00000037 01 00 00001388 000000000000012c 0000000000000007 00000008 0000000f 73686f702e427579 0a0530302d616212060a0162120161 cafe",
        ),
        (
            system,
            "00000035 01 02 00000000 0000000000000000 0000000000000000 00000008 0000000f 73686f702e427579 0a0530302d616212060a0162120161",
        ),
        (reply, "0000001a 02 000000000000012c 0000000b 73686f702e426f75676874 cafe"),
    ] {
        let hex: String = bytes_of([frame.clone()]).iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, golden.replace(' ', ""), "{frame:?}");
    }
}

/// Older members decode the context as a plain `RequestContext`, which must keep working.
#[test]
fn golden_bytes_of_a_named_grain() {
    let Frame::Request { request, .. } = request(0, 7, vec![0xca, 0xfe], 0) else { panic!() };
    let grain = ClusterIdentity::new("k", "alice");
    let mut bytes = Vec::new();
    let name = grain.encode_to_vec();
    let length = request.encoded_len() + name_len(&name);
    encode_request(0, 0, &request, &name, length, &mut bytes);
    let context = "1a0a0a05616c69636512016b 0a0530302d616212060a0162120161".replace(' ', "");
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert!(hex.ends_with(&format!("0000001b73686f702e427579{context}cafe")), "{hex}");

    let mut decoded = Decoded::default();
    assert_eq!(decoder(&bytes).next_into(&mut decoded), Ok(true));
    assert_eq!(decoded.frame, Some(Frame::Request { id: 0, milliseconds: 0, request: request.clone() }));
    assert_eq!(ClusterIdentity::decode(&*decoded.grains), Ok(grain));
    let context = &bytes[bytes.len() - 2 - 0x1b..bytes.len() - 2];
    assert_eq!(RequestContext::decode(context).ok().as_ref(), request.context.as_deref());
}

#[test]
fn tracestate_is_a_field_that_older_peers_ignore() {
    let Frame::Request { request: older, .. } = request(1, 7, vec![], 0) else { panic!() };
    let context = RequestContext { traceparent: "00-ab\nk=v".into(), callers: vec![ClusterIdentity::new("a", "b")] };
    let request = Request { context: Some(context.into()), ..older.clone() };
    let frame = Frame::Request { id: 1, milliseconds: 0, request };
    let bytes = bytes_of([frame.clone()]);
    let context = &bytes[PREFIX + REQUEST_HEADER + older.message.len()..];
    assert_eq!(context, b"\x0a\x0500-ab\x12\x06\x0a\x01b\x12\x01a\x22\x03k=v");
    assert_eq!(RequestContext::decode(context).ok().as_ref(), older.context.as_deref());
    assert_eq!(decoder(&bytes).next_frame(), Ok(Some(frame)));
}

#[test]
fn only_large_payloads_share_the_read_buffer() {
    for (size, shares) in [(10, false), (64, false), (100_000, true)] {
        let mut decoder = decoder(&bytes_of([request(1, 1, vec![7; size], 0)]));
        let range = decoder.buffer().as_ptr_range();
        let Some(Frame::Request { request, .. }) = decoder.next_frame().unwrap() else { panic!() };
        assert_eq!(request.data.len(), size);
        assert_eq!(range.contains(&request.data.as_ptr()), shares);
    }
}

#[test]
fn parts_are_bounded_together() {
    let mut bytes = Vec::new();
    let mut large = large_request(1, 0, &request_of(vec![7; 3 * PART_SIZE]));
    while !put_part(&mut large, &mut bytes) {}
    let whole = 3 * PART_SIZE + 38;
    let decode = |limit| {
        let mut decoder = Decoder::new(limit);
        decoder.buffer().extend_from_slice(&bytes);
        decoder.next_frame()
    };
    assert!(matches!(decode(whole), Ok(Some(Frame::Request { request, .. })) if request.data.len() == 3 * PART_SIZE));
    assert!(matches!(decode(whole - 1), Err(FrameError::TooLarge { claimed, .. }) if claimed == whole));
}

fn request_of(data: Vec<u8>) -> Request {
    let target = Target::System(SystemActor::Gossip);
    Request { target, message: "shop.Buy".into(), data: data.into(), context: None }
}

fn rejection(details: usize) -> Frame {
    let metadata: BTreeMap<_, _> = (0..details).map(|n| (n.to_string(), String::new())).collect();
    let rejected = GrainErrorResponse { metadata, ..GrainErrorResponse::default() };
    MessageType::Response(Response { request_id: 1, outcome: Some(Outcome::Rejected(rejected)) }).into()
}

fn any_frame() -> impl Strategy<Value = Frame> {
    let data = || {
        let [small, large] = [0..64, 4000..9000].map(|size| proptest::collection::vec(any::<u8>(), size));
        prop_oneof![small, large]
    };
    let reply = |(id, data): (u64, Vec<u8>)| Frame::Reply { id, message: "".into(), data: data.into() };
    prop_oneof![
        any::<u64>().prop_map(cancel),
        (any::<u64>(), any::<u64>(), data(), any::<u32>()).prop_map(|(id, activation, data, milliseconds)| request(
            id,
            activation,
            data,
            milliseconds
        )),
        (any::<u64>(), data()).prop_map(reply),
        (0..50_usize).prop_map(rejection),
    ]
}

proptest! {
    #[test]
    fn frames_survive_being_cut_anywhere(
        messages in proptest::collection::vec(any_frame(), 0..6),
        cuts in proptest::collection::vec(1..5000_usize, 1..40),
    ) {
        let bytes = bytes_of(messages.clone());
        let mut decoder = Decoder::new(LIMIT);
        let mut rest = &bytes[..];
        let mut decoded = Vec::new();
        for cut in cuts.into_iter().cycle() {
            let (piece, tail) = rest.split_at(cut.min(rest.len()));
            decoder.buffer().extend_from_slice(piece);
            while let Some(frame) = decoder.next_frame().unwrap() {
                decoded.push(frame);
            }
            rest = tail;
            if rest.is_empty() {
                break;
            }
        }
        prop_assert_eq!(decoded, messages);
    }

    #[test]
    fn junk_neither_panics_nor_hangs(junk in proptest::collection::vec(any::<u8>(), 0..300), limit in 0..200_usize) {
        let mut decoder = Decoder::new(limit);
        decoder.buffer().extend_from_slice(&junk);
        for _ in 0..junk.len() + 1 {
            match decoder.next_frame() {
                Ok(Some(_)) => {}
                Ok(None) | Err(_) => return Ok(()),
            }
        }
        prop_assert!(false, "more frames than bytes");
    }

    #[test]
    fn changed_bytes_neither_panic_nor_grow(
        message in any_frame(),
        changes in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..8),
    ) {
        let mut bytes = bytes_of([message]);
        for (index, value) in changes {
            let index = index.index(bytes.len());
            bytes[index] = value;
        }
        let mut decoder = decoder(&bytes);
        while let Ok(Some(frame)) = decoder.next_frame() {
            prop_assert!(frame.encoded_len() <= bytes.len() + 16);
        }
    }
}
