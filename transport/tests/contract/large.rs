use std::time::Duration;

use gristmill_messages::remote::CancelRequest;
use gristmill_messages::remote::frame::MessageType;
use gristmill_transport::frame::Frame;
use gristmill_transport::*;

use crate::harness::*;

/// Many parts, more than any socket buffer holds.
const LARGE: usize = 15 << 20;

/// Copies whole blocks, because a loop over the bytes is slow in an unoptimized build.
fn large() -> Vec<u8> {
    let mut data = Vec::with_capacity(LARGE);
    for (number, start) in (0..LARGE).step_by(1_000).enumerate() {
        let length = (LARGE - start).min(1_000);
        data.extend_from_slice(&vec![number as u8; length]);
    }
    data
}

fn answer(data: Vec<u8>) -> Outcome {
    Outcome::Response { message: "".into(), data: data.into() }
}

pub(crate) async fn small_messages_overtake_large_ones(net: Net) {
    let bob = Bob::start(&net, TransportConfig { stall_timeout: TIMEOUT, ..TransportConfig::test() }).await;
    // The raw peer reads only when the test says so.
    let (mut raw, to_alice) = bob.raw().await;
    let _waiting = call(&to_alice, request("hold", large()), soon());
    raw.part_of_a_frame().await;
    let _short = call(&to_alice, request("hold", "short"), soon());
    WAIT.until("both are sent", async || to_alice.pending_calls() == 2).await;
    for expected in [b"short".to_vec(), large()] {
        let Some(Frame::Request { request, .. }) = raw.frame().await else { panic!("no request") };
        assert!(*request.data == *expected);
    }

    // The same for replies.
    let mut held = Vec::new();
    for id in [1, 2] {
        raw.send(Frame::Request { id, milliseconds: 0, request: request("hold", "") }).await;
        held.push(bob.watch.held().await.responder);
    }
    held.remove(0).respond(answer(large()));
    raw.part_of_a_frame().await;
    held.remove(0).respond(answer(b"short".to_vec()));
    for expected in [2, 1] {
        let Some(Frame::Reply { id, .. }) = raw.frame().await else { panic!("no reply") };
        assert_eq!(id, expected);
    }
}

pub(crate) async fn unacknowledged_parts_are_limited(net: Net) {
    let bob = Bob::start(&net, TransportConfig::test()).await;
    let (mut raw, to_alice) = bob.raw().await;
    let _long = call(&to_alice, request("hold", large()), soon());
    // The first two parts are not acknowledged, so no further part follows.
    for _ in 0..2 {
        assert_eq!(raw.bytes_of_a_frame().await.unwrap()[0], 3, "a part");
    }
    let _short = call(&to_alice, request("hold", "short"), soon());
    assert_eq!(raw.bytes_of_a_frame().await.unwrap()[0], 1, "an unsplit request");
    raw.send(Frame::PartsRead(1)).await;
    assert_eq!(raw.bytes_of_a_frame().await.unwrap()[0], 3, "a part");
}

pub(crate) async fn large_calls_can_be_dropped_while_being_sent(net: Net) {
    let bob = Bob::start(&net, TransportConfig { stall_timeout: TIMEOUT, ..TransportConfig::test() }).await;
    let (mut raw, to_alice) = bob.raw().await;
    for _ in 0..3 {
        // One call is partly sent, and the other has not started.
        let dropped =
            [call(&to_alice, request("hold", large()), soon()), call(&to_alice, request("hold", large()), soon())];
        raw.part_of_a_frame().await;
        WAIT.until("both are sent", async || to_alice.pending_calls() > 0).await;
        dropped.iter().for_each(tokio::task::JoinHandle::abort);
        WAIT.until("both are dropped", async || to_alice.pending_calls() == 0).await;
        let next = call(&to_alice, request("hold", "next"), soon());
        let Some(Frame::Request { id, request, .. }) = raw.frame().await else { panic!("no request") };
        assert_eq!(*request.data, *b"next");
        raw.send(Frame::Reply { id, message: "".into(), data: Default::default() }).await;
        next.await.unwrap().unwrap();
    }
}

pub(crate) async fn cancellation_withdraws_a_large_reply(net: Net) {
    let bob = Bob::start(&net, TransportConfig::test()).await;
    let (mut raw, _to_alice) = bob.raw().await;
    raw.send(Frame::Request { id: 1, milliseconds: 0, request: request("hold", "") }).await;
    bob.watch.held().await.responder.respond(answer(large()));
    raw.part_of_a_frame().await;
    raw.send(MessageType::CancelRequest(CancelRequest { request_id: 1 })).await;
    let Some(Frame::Other(MessageType::Response(response))) = raw.frame().await else {
        panic!("the reply was not withdrawn")
    };
    assert_eq!(response.request_id, 1);
}

pub(crate) async fn expired_large_call_is_reported_as_not_sent(net: Net) {
    let bob = Bob::start(&net, TransportConfig::test()).await;
    // The raw peer acknowledges nothing, so the last part is never sent.
    let (_raw, to_alice) = bob.raw().await;
    let late = in_time(call(&to_alice, request("hold", large()), within(50))).await.unwrap();
    assert_eq!(late.unwrap_err(), CallError::Expired { sent: false });
}

pub(crate) async fn peer_that_acknowledges_no_part_is_disconnected(net: Net) {
    let config = TransportConfig { stall_timeout: Duration::from_millis(100), ..TransportConfig::test() };
    let bob = Bob::start(&net, config).await;
    let (mut raw, to_alice) = bob.raw().await;
    let waiting = call(&to_alice, request("hold", large()), soon());
    while raw.bytes_of_a_frame().await.is_some() {}
    let reason = CloseReason::Stalled(Duration::from_millis(100));
    assert_eq!(to_alice.closed().await, reason);
    assert_eq!(waiting.await.unwrap().unwrap_err(), CallError::NotSent { reason });
}

pub(crate) async fn large_replies_are_flushed_on_close(net: Net) {
    let config = TransportConfig { stall_timeout: TIMEOUT, linger: TIMEOUT, ..TransportConfig::test() };
    let bob = Bob::start(&net, config).await;
    let (mut raw, to_alice) = bob.raw().await;
    raw.send(Frame::Request { id: 1, milliseconds: 0, request: request("hold", "") }).await;
    bob.watch.held().await.responder.respond(answer(large()));
    let called = call(&to_alice, request("hold", large()), soon());
    WAIT.until("the call is pending", async || to_alice.pending_calls() == 1).await;
    to_alice.close("done");
    assert!(matches!(called.await.unwrap(), Err(CallError::NotSent { .. })), "a retry is safe");
    let Some(Frame::Reply { data, .. }) = raw.frame().await else { panic!("no answer") };
    assert_eq!(*data, *large());
    assert!(raw.last_frames().await.1.ends_with("done"));
}
