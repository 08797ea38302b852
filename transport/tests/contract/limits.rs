use std::time::Duration;

use gristmill_messages::remote::frame::MessageType;
use gristmill_messages::remote::not_delivered::Reason;
use gristmill_messages::remote::response::Outcome as Wire;
use gristmill_messages::remote::{CancelRequest, ConnectProof};
use gristmill_transport::frame::{Frame, FrameError};
use gristmill_transport::*;

use crate::harness::*;

fn small_frames() -> TransportConfig {
    TransportConfig { frame_limit: 10_000, ..TransportConfig::test() }
}

pub(crate) async fn only_requests_over_the_limit_fail(net: Net) {
    let bob = Bob::start(&net, small_frames()).await;
    let (to_bob, _alice) = bob.dial().await;
    for size in [0, 1, 4000, 4100, 9_900] {
        let outcome = in_time(to_bob.call(request("echo", vec![7; size]), soon())).await.unwrap();
        assert!(matches!(&outcome, Outcome::Response { data, .. } if data.len() == size), "{outcome:?}");
    }
    let error = to_bob.call(request("echo", vec![0; 10_000]), soon()).await.unwrap_err();
    assert!(matches!(error, CallError::TooLarge { bytes, limit: 10_000 } if bytes > 10_000), "{error:?}");
    let error = to_bob.notify(request("tell", vec![0; 10_000]), soon()).await.unwrap_err();
    assert!(matches!(error, CallError::TooLarge { .. }), "{error:?}");
    assert_echoes(&to_bob).await;
}

pub(crate) async fn answers_over_a_limit_are_rejected(net: Net) {
    for (config, message, fits, over) in
        [(small_frames(), "grow", 4_900, 5_100), (TransportConfig::test(), "reject", 60_000, 70_000)]
    {
        let bob = Bob::start(&net, config).await;
        let (to_bob, _alice) = bob.dial().await;
        let answer = async |size| in_time(to_bob.call(request(message, vec![b'x'; size]), soon())).await.unwrap();
        let too_large = |outcome: &Outcome| match outcome {
            Outcome::Rejected { code, message, .. } => code == "REPLY_TOO_LARGE" && message.contains("limit"),
            _ => false,
        };
        let outcomes = [answer(fits).await, answer(over).await];
        assert_eq!(outcomes.each_ref().map(too_large), [false, true], "{outcomes:?}");
    }
}

pub(crate) async fn invalid_frame_closes_the_connection(net: Net) {
    let bob = Bob::start(&net, TransportConfig::test()).await;
    let mut out_of_turn = bytes::BytesMut::new();
    frame::encode(&MessageType::ConnectProof(ConnectProof::default()).into(), 100, &mut out_of_turn).unwrap();
    for bytes in [&[0x80, 0, 0, 0][..], &[0, 0, 0, 2, 0xff, 0xff], &out_of_turn] {
        let (mut raw, _to_alice) = bob.raw().await;
        raw.write(bytes).await;
        let reason = bob.watch.disconnected().await;
        let expected = match &reason {
            CloseReason::BadFrame(FrameError::TooLarge { claimed: 0x8000_0000, .. }) => bytes[0] == 0x80,
            CloseReason::BadFrame(FrameError::Malformed(_)) => bytes[4] == 0xff,
            other => *other == CloseReason::OutOfTurn,
        };
        assert!(expected, "{reason:?} after {bytes:?}");
        assert_eq!(raw.last_frames().await.1, reason.to_string());
        assert_eq!(raw.frame().await, None);
    }
    bob.assert_serves().await;
}

fn ask(id: u64, message: &str) -> Frame {
    Frame::Request { id, milliseconds: 0, request: request(message, "") }
}

/// Returns the id of the next reply, and its outcome unless it succeeded.
async fn answer(raw: &mut Raw) -> (u64, Option<Wire>) {
    match raw.frame().await {
        Some(Frame::Reply { id, .. }) => (id, None),
        Some(Frame::Other(MessageType::Response(response))) => (response.request_id, response.outcome),
        other => panic!("{other:?}"),
    }
}

async fn refusal(raw: &mut Raw) -> (u64, Reason) {
    match answer(raw).await {
        (id, Some(Wire::NotDelivered(refused))) => (id, refused.reason()),
        other => panic!("{other:?}"),
    }
}

pub(crate) async fn unknown_frames_are_ignored(net: Net) {
    let bob = Bob::start(&net, TransportConfig::test()).await;
    let (mut raw, _to_alice) = bob.raw().await;
    raw.write(&[0, 0, 0, 0]).await;
    raw.write(&[0, 0, 0, 5, 0xc2, 0xa9, 0x07, 1, 0]).await;
    raw.send(ask(1, "echo")).await;
    assert_eq!(answer(&mut raw).await, (1, None));
}

pub(crate) async fn a_cancelled_request_is_answered_once(net: Net) {
    let bob = Bob::start(&net, TransportConfig::test()).await;
    let (mut raw, _to_alice) = bob.raw().await;
    let cancel = || MessageType::CancelRequest(CancelRequest { request_id: 1 }).into();
    for message in [ask(1, "hold"), cancel(), cancel()] {
        raw.send(message).await;
    }
    let cancelled = answer(&mut raw).await;
    assert!(matches!(cancelled, (1, Some(Wire::UnknownOutcome(_)))), "{cancelled:?}");
    bob.watch.held().await.responder.respond(Outcome::unknown("too late"));
    raw.send(ask(2, "echo")).await;
    assert_eq!(answer(&mut raw).await.0, 2);
}

pub(crate) async fn a_peer_that_stops_reading_is_disconnected(net: Net) {
    let stall_timeout = Duration::from_millis(700);
    let bob = Bob::start(&net, TransportConfig { stall_timeout, ..TransportConfig::test() }).await;
    let (_raw, to_stalled) = bob.raw().await;
    let (to_bob, _alice) = bob.dial().await;
    // Send more than the socket buffers and the queue hold, so that the last requests wait for capacity.
    let flood = tokio::spawn({
        let to_stalled = to_stalled.clone();
        async move {
            loop {
                if let Err(error) = to_stalled.notify(request("tell", vec![0; 1 << 20]), soon()).await {
                    return error;
                }
            }
        }
    });
    while !to_stalled.is_closed() {
        assert_echoes(&to_bob).await;
    }
    let reason = CloseReason::Stalled(stall_timeout);
    assert_eq!(in_time(flood).await.unwrap(), CallError::NotSent { reason: reason.clone() });
    assert_eq!(in_time(to_stalled.closed()).await, reason);
    assert_echoes(&to_bob).await;
}

pub(crate) async fn calls_beyond_the_window_wait(net: Net) {
    let bob = Bob::start(&net, TransportConfig { window: 2, ..TransportConfig::test() }).await;
    let (to_bob, _alice) = bob.dial().await;
    let hold = |deadline| call(&to_bob, request("hold", ""), deadline);
    let first = [hold(soon()), hold(soon())];
    let held = [bob.watch.held().await, bob.watch.held().await];
    // Not spawned: a task that starts after the deadline would fail with `Expired` instead.
    assert_eq!(in_time(to_bob.call(request("hold", ""), within(30))).await.unwrap_err(), CallError::Overloaded);
    // One-way requests need no slot in the window.
    to_bob.notify(request("tell", ""), soon()).await.unwrap();
    assert_eq!(bob.watch.request().await.0, "tell");
    let third = hold(soon());
    for held in held {
        held.responder.respond(Outcome::unknown("done"));
    }
    bob.watch.held().await.responder.respond(Outcome::unknown("done"));
    for call in first.into_iter().chain([third]) {
        assert!(matches!(in_time(call).await.unwrap(), Ok(Outcome::UnknownOutcome { .. })));
    }
}

pub(crate) async fn requests_beyond_the_window_are_refused(net: Net) {
    let bob = Bob::start(&net, TransportConfig { window: 2, ..TransportConfig::test() }).await;
    let (mut raw, to_alice) = bob.raw().await;
    for id in 1..=3 {
        raw.send(ask(id, "hold")).await;
    }
    assert_eq!(refusal(&mut raw).await, (3, Reason::Overloaded));
    assert_eq!(to_alice.open_requests(), 2);
    bob.watch.held().await.responder.respond(Outcome::unknown("done"));
    assert_eq!(answer(&mut raw).await.0, 1);
    raw.send(ask(4, "echo")).await;
    assert_eq!(answer(&mut raw).await.0, 4);
}

pub(crate) async fn unread_answers_refuse_further_requests(net: Net) {
    const REQUESTS: u64 = 200;
    let config = TransportConfig { queue_frames: 100, queue_bytes: 100_000, ..TransportConfig::test() };
    let bob = Bob::start(&net, TransportConfig { stall_timeout: TIMEOUT, ..config }).await;
    let (mut raw, _to_alice) = bob.raw().await;
    // Send more than the socket buffers hold.
    for request_id in 1..=REQUESTS {
        let request = request("echo", vec![7; 100_000]);
        raw.send(Frame::Request { id: request_id, milliseconds: 0, request }).await;
    }
    let mut refused = 0;
    for _ in 0..REQUESTS {
        match answer(&mut raw).await.1 {
            None => {}
            Some(Wire::NotDelivered(why)) if why.reason() == Reason::Overloaded => refused += 1,
            other => panic!("{other:?}"),
        }
    }
    assert!((1..REQUESTS).contains(&refused), "{refused}");
}

pub(crate) async fn one_way_requests_wait_for_capacity(net: Net) {
    let config = TransportConfig { queue_frames: 4, stall_timeout: TIMEOUT, ..TransportConfig::test() };
    let bob = Bob::start(&net, config).await;
    let (mut raw, to_alice) = bob.raw().await;
    let mut sent = 0;
    let error = loop {
        match to_alice.notify(request("tell", vec![0; 1 << 20]), within(300)).await {
            Ok(()) => sent += 1,
            Err(error) => break error,
        }
    };
    assert_eq!(error, CallError::Overloaded);
    // Once the peer reads, the queued requests arrive and free capacity.
    let more = to_alice.notify(request("more", ""), soon());
    let reading = async {
        for _ in 0..sent {
            assert!(matches!(raw.frame().await, Some(Frame::Request { .. })));
        }
    };
    let (more, ()) = tokio::join!(more, reading);
    more.unwrap();
    assert!(matches!(raw.frame().await, Some(Frame::Request { request, .. }) if request.message == "more"));
}

pub(crate) async fn each_write_frees_capacity_for_one_way_requests(net: Net) {
    let config = TransportConfig { queue_frames: 1, queue_bytes: 64 << 20, ..TransportConfig::test() };
    let bob = Bob::start(&net, TransportConfig { stall_timeout: TIMEOUT, ..config }).await;
    let (mut raw, to_alice) = bob.raw().await;
    to_alice.notify(request("first", vec![0; 15 << 20]), soon()).await.unwrap();
    let second = tokio::spawn(async move { to_alice.notify(request("second", ""), soon()).await });
    raw.part_of_a_frame().await;
    // The writer continues with these replies immediately. The peer does not read them.
    for id in 1..=100 {
        raw.send(Frame::Request { id, milliseconds: 0, request: request("echo", vec![7; 300_000]) }).await;
        bob.watch.request().await;
    }
    assert!(matches!(raw.frame().await, Some(Frame::Request { .. })));
    assert_eq!(in_time(second).await.unwrap(), Ok(()));
}
