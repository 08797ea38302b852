use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use gristmill_messages::remote::frame::MessageType;
use gristmill_messages::remote::not_delivered::Reason;
use gristmill_messages::remote::{CancelRequest, Lane, RequestContext, SystemActor};
use gristmill_messages::{ActivationId, ClusterIdentity};
use gristmill_transport::frame::Frame;
use gristmill_transport::*;
use prost::Message as _;
use tokio::sync::OnceCell;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::harness::*;

pub(crate) async fn both_sides_call_over_one_connection(net: Net) {
    let bob = Bob::start(&net, TransportConfig::test()).await;
    let (to_bob, _alice) = bob.dial().await;
    let to_alice = bob.watch.connected().await;
    tokio::join!(assert_echoes(&to_bob), assert_echoes(&to_alice));
    assert_eq!(bob.watch.request().await, ("echo".into(), "ping".into()));
}

pub(crate) async fn requests_of_one_task_arrive_in_order(net: Net) {
    const EACH: u32 = 3000;
    let bob = Bob::start(&net, TransportConfig::test()).await;
    let (to_bob, _alice) = bob.dial().await;
    let senders = [0_u32, 1, 2].map(|sender| {
        let to_bob = to_bob.clone();
        tokio::spawn(async move {
            for n in 0..EACH {
                let data = [sender.to_be_bytes(), n.to_be_bytes()].concat();
                if n % 100 == 0 {
                    to_bob.call(request("echo", data), soon()).await.unwrap();
                } else {
                    to_bob.notify(request("tell", data), soon()).await.unwrap();
                }
            }
        })
    });
    let mut next = [0; 3];
    for _ in 0..3 * EACH {
        let (_, data) = bob.watch.request().await;
        let [sender, n] = [&data[..4], &data[4..]].map(|part| u32::from_be_bytes(part.try_into().unwrap()));
        assert_eq!(n, next[sender as usize], "of sender {sender}");
        next[sender as usize] += 1;
    }
    for sender in senders {
        sender.await.unwrap();
    }
}

pub(crate) async fn concurrent_calls_get_their_own_answers(net: Net) {
    let bob = Bob::start(&net, TransportConfig::test()).await;
    let (to_bob, _alice) = bob.dial().await;
    let callers: Vec<_> = (0..200_u32)
        .map(|caller| {
            let to_bob = to_bob.clone();
            tokio::spawn(async move {
                for n in 0..20_u32 {
                    // Sizes below and above the threshold between copied and shared payloads.
                    let data = [caller.to_be_bytes(), n.to_be_bytes()].concat().repeat(1 + (n as usize % 4) * 300);
                    let outcome = to_bob.call(request("echo", data.clone()), soon()).await.unwrap();
                    assert!(matches!(outcome, Outcome::Response { data: answer, .. } if *answer == *data));
                }
            })
        })
        .collect();
    for caller in callers {
        in_time(caller).await.unwrap();
    }
    assert_eq!(to_bob.pending_calls(), 0);
}

pub(crate) async fn a_request_carries_target_trace_and_deadline(net: Net) {
    let bob = Bob::start(&net, TransportConfig::test()).await;
    let (to_bob, _alice) = bob.dial().await;
    let activation = Target::Activation(ActivationId::try_from(77).unwrap());
    let callers = vec![ClusterIdentity::new("account", "alice")];
    let context = Arc::new(RequestContext { traceparent: "00-ab-cd-01".into(), callers });
    for target in [activation, Target::System(SystemActor::Placement)] {
        let request = Request { target, context: Some(Arc::clone(&context)), ..request("hold", "x") };
        let held = async {
            let held = bob.watch.held().await;
            assert_eq!((held.target, held.context.as_ref()), (target, Some(&context)));
            let left = held.timeout.unwrap();
            assert!(left > Duration::from_secs(30) && left <= Duration::from_secs(60), "{left:?}");
        };
        // The request is dropped there, which answers it.
        tokio::join!(to_bob.call(request, within(60_000)), held).0.unwrap();
    }
}

pub(crate) async fn a_one_way_request_names_its_grain(net: Net) {
    let bob = Bob::start(&net, TransportConfig::test()).await;
    let (to_bob, _alice) = bob.dial().await;
    let context = Some(Arc::new(RequestContext { traceparent: "00-ab-cd-01".into(), callers: vec![] }));
    for context in [None, context] {
        for name in ["alice", "a name that is too long for one byte of length ".repeat(4).as_str()] {
            let grain = ClusterIdentity::new("account", name);
            let request = Request { context: context.clone(), ..request("hold", "x") };
            to_bob.tell(request, &grain.encode_to_vec(), soon()).await.unwrap();
            assert_eq!(bob.watch.grain().await, grain);
            let held = bob.watch.held().await;
            assert_eq!((held.context, held.timeout, &*held.data), (context.clone(), None, &b"x"[..]));
        }
    }
}

pub(crate) async fn every_outcome_reaches_the_caller(net: Net) {
    let bob = Bob::start(&net, TransportConfig::test()).await;
    let (to_bob, _alice) = bob.dial().await;
    let details = [("k".to_owned(), "v".to_owned())];
    for outcome in [
        Outcome::Response { message: "shop.Yes".into(), data: "yes".into() },
        Outcome::Rejected { code: "no".into(), message: "sold out".into(), details: details.into() },
        Outcome::not_delivered(Reason::NoSuchActivation, "gone"),
        Outcome::unknown("it panicked"),
    ] {
        let expected = format!("{outcome:?}");
        let answering = async { bob.watch.held().await.responder.respond(outcome) };
        let (answer, ()) = tokio::join!(to_bob.call(request("hold", ""), soon()), answering);
        assert_eq!(format!("{:?}", answer.unwrap()), expected);
    }
}

// proves VA-3.3, for the connection
pub(crate) async fn dropped_calls_release_their_window_slots(net: Net) {
    let bob = Bob::start(&net, TransportConfig { window: 2, ..TransportConfig::test() }).await;
    let (to_bob, _alice) = bob.dial().await;
    let to_alice = bob.watch.connected().await;
    let mut kept = Vec::new();
    for _ in 0..5 {
        let calls = [(); 2].map(|()| call(&to_bob, request("hold", ""), soon()));
        kept.extend([bob.watch.held().await, bob.watch.held().await]);
        assert_eq!((to_bob.pending_calls(), to_alice.open_requests()), (2, 2));
        calls.iter().for_each(JoinHandle::abort);
        WAIT.until("the peer sees the cancellation", async || kept.iter().all(|held| held.responder.is_cancelled()))
            .await;
        assert_eq!((to_bob.pending_calls(), to_alice.open_requests()), (0, 0));
    }
    assert_echoes(&to_bob).await;
    kept.into_iter().for_each(|held| held.responder.respond(Outcome::unknown("too late")));
    assert_echoes(&to_bob).await;
}

// proves VA-3.3, for the connection
pub(crate) async fn an_expired_call_is_cancelled(net: Net) {
    let bob = Bob::start(&net, TransportConfig::test()).await;
    let (to_bob, _alice) = bob.dial().await;
    let error = in_time(to_bob.call(request("hold", ""), within(30))).await.unwrap_err();
    assert_eq!((error, to_bob.pending_calls()), (CallError::Expired { sent: true }, 0));
    let held = bob.watch.held().await;
    WAIT.until("the peer sees the cancellation", async || held.responder.is_cancelled()).await;
}

pub(crate) async fn a_passed_deadline_sends_nothing(net: Net) {
    let bob = Bob::start(&net, TransportConfig::test()).await;
    let (to_bob, _alice) = bob.dial().await;
    let past = Instant::now();
    assert_eq!(to_bob.call(request("first", ""), past).await.unwrap_err(), CallError::Expired { sent: false });
    assert_eq!(to_bob.notify(request("second", ""), past).await.unwrap_err(), CallError::Expired { sent: false });
    assert_echoes(&to_bob).await;
    assert_eq!(bob.watch.request().await.0, "echo");
}

pub(crate) async fn a_dropped_responder_answers(net: Net) {
    let bob = Bob::start(&net, TransportConfig::test()).await;
    let (to_bob, _alice) = bob.dial().await;
    let outcome = in_time(to_bob.call(request("drop", ""), soon())).await.unwrap();
    assert!(matches!(&outcome, Outcome::UnknownOutcome { detail } if detail.contains("dropped")), "{outcome:?}");
}

pub(crate) async fn close_fails_calls_and_notifies_both_handlers(net: Net) {
    let bob = Bob::start(&net, TransportConfig { linger: TIMEOUT, ..TransportConfig::test() }).await;
    let (to_bob, alice) = bob.dial().await;
    let to_alice = bob.watch.connected().await;
    let call = call(&to_bob, request("hold", ""), soon());
    let held = bob.watch.held().await;
    to_bob.close("going home");
    to_bob.close("twice");
    let reason = CloseReason::Requested("going home".into());
    assert_eq!(in_time(call).await.unwrap().unwrap_err(), CallError::ConnectionLost { reason: reason.clone() });
    assert_eq!((in_time(to_bob.closed()).await, alice.disconnected().await), (reason.clone(), reason));
    let reason = CloseReason::ByPeer("closed here: going home".into());
    assert_eq!((in_time(to_alice.closed()).await, bob.watch.disconnected().await), (reason.clone(), reason));
    assert!(to_bob.is_closed() && held.responder.is_cancelled());
    bob.acceptor.shutdown("done").await;
}

pub(crate) async fn queued_requests_arrive_after_a_close(net: Net) {
    const FRAMES: usize = 300;
    let bob = Bob::start(&net, TransportConfig { linger: TIMEOUT, ..TransportConfig::test() }).await;
    let (mut raw, to_alice) = bob.raw().await;
    for _ in 0..FRAMES {
        to_alice.notify(request("tell", vec![7; 10_000]), soon()).await.unwrap();
    }
    to_alice.close("that was all");
    let mut frames = 0;
    loop {
        // Unread bytes must not reset the connection.
        raw.send(MessageType::CancelRequest(CancelRequest { request_id: 1 })).await;
        match raw.frame().await {
            Some(Frame::Request { .. }) => frames += 1,
            Some(Frame::Other(MessageType::Response(_))) => {}
            Some(Frame::Other(MessageType::DisconnectRequest(_))) => break,
            other => panic!("{other:?} after {frames}"),
        }
    }
    assert_eq!(frames, FRAMES);
    drop(raw);
    in_time(to_alice.closed()).await;
}

pub(crate) async fn calls_on_a_closed_connection_are_not_sent(net: Net) {
    let bob = Bob::start(&net, TransportConfig::test()).await;
    let (to_bob, _alice) = bob.dial().await;
    to_bob.close("over");
    let error = CallError::NotSent { reason: CloseReason::Requested("over".into()) };
    assert_eq!(to_bob.call(request("echo", ""), soon()).await.unwrap_err(), error);
    in_time(to_bob.closed()).await;
    assert_eq!(to_bob.notify(request("tell", ""), soon()).await.unwrap_err(), error);
}

pub(crate) async fn peer_hangup_closes_the_connection(net: Net) {
    let bob = Bob::start(&net, TransportConfig::test()).await;
    let (mut raw, to_alice) = bob.raw().await;
    let call = call(&to_alice, request("hold", ""), soon());
    raw.frame().await.expect("the request");
    drop(raw);
    let error = in_time(call).await.unwrap().unwrap_err();
    assert!(matches!(error, CallError::ConnectionLost { .. }), "{error:?}");
    let reason = in_time(to_alice.closed()).await;
    assert!(matches!(reason, CloseReason::EndOfStream | CloseReason::Network(_)), "{reason:?}");
}

pub(crate) async fn handler_panic_closes_only_its_connection(net: Net) {
    let bob = Bob::start(&net, TransportConfig::test()).await;
    let (to_bob, _alice) = bob.dial().await;
    let error = in_time(to_bob.call(request("panic", ""), soon())).await;
    // The panic drops the responder, whose reply may arrive before the connection closes.
    assert!(matches!(error, Ok(Outcome::UnknownOutcome { .. }) | Err(CallError::ConnectionLost { .. })), "{error:?}");
    assert_eq!(bob.watch.disconnected().await, CloseReason::HandlerPanicked);
    in_time(to_bob.closed()).await;
    bob.assert_serves().await;
}

/// Answers a "branch" after a "leaf" call back to the caller.
#[derive(Default)]
struct Nested {
    back: OnceCell<Connection>,
    served: AtomicUsize,
}

impl Handler for Nested {
    fn request(&self, _: &Peer, incoming: IncomingRequest) {
        let IncomingRequest { message, data, responder, .. } = incoming;
        self.served.fetch_add(1, Ordering::Relaxed);
        if message == "leaf" {
            return responder.respond(Outcome::Response { message, data });
        }
        let back = self.back.get().unwrap().clone();
        tokio::spawn(async move { responder.respond(back.call(request("leaf", &data), soon()).await.unwrap()) });
    }

    fn connected(&self, connection: &Connection) {
        self.back.set(connection.clone()).unwrap();
    }
}

pub(crate) async fn nested_calls_complete_with_a_full_window(net: Net) {
    const CALLS: usize = 300;
    let config = TransportConfig { window: 4, queue_frames: 8, queue_bytes: 64 * 1024, ..TransportConfig::test() };
    let alice = Arc::new(Nested::default());
    let bob = Arc::new(Nested::default());
    let acceptor = Acceptor::start(net.listen("bob").await, local(BOB, &config), bob.clone());
    let address = acceptor.address().to_string();
    let dialed = dial(&*net.host("alice"), &address, Lane::Data, None, &local(ALICE, &config), alice.clone()).await;
    let to_bob = dialed.unwrap();
    WAIT.until("both are connected", async || alice.back.initialized() && bob.back.initialized()).await;
    let calls: Vec<_> = (0..CALLS).map(|n| call(&to_bob, request("branch", vec![n as u8; 2000]), soon())).collect();
    for (n, call) in calls.into_iter().enumerate() {
        let outcome = in_time(call).await.unwrap().unwrap();
        assert!(matches!(&outcome, Outcome::Response { data, .. } if **data == [n as u8; 2000]), "{outcome:?}");
    }
    assert_eq!([&alice, &bob].map(|side| side.served.load(Ordering::Relaxed)), [CALLS; 2]);
}
