//! Fault injection with the in-memory network.

use std::time::Duration;

use gristmill_messages::MemberId;
use gristmill_messages::remote::Lane;
use gristmill_transport::*;

use crate::harness::*;

async fn start() -> (MemoryNetwork, Bob, Connection, Watch) {
    let network = MemoryNetwork::new();
    let bob = Bob::start(&Net::Memory(network.clone()), TransportConfig::test()).await;
    let (to_bob, alice) = bob.dial().await;
    (network, bob, to_bob, alice)
}

#[tokio::test(start_paused = true)]
async fn calls_over_a_cut_link_expire() {
    for (from, to) in [("alice", "bob"), ("bob", "alice")] {
        let (network, bob, to_bob, _alice) = start().await;
        network.cut(from, to);
        let error = to_bob.call(request("tell", "1"), within(1000)).await.unwrap_err();
        assert_eq!(error, CallError::Expired { sent: true });
        network.heal();
        assert_eq!(bob.watch.request().await.1, "1", "the expired call still arrives");
        assert_echoes(&to_bob).await;
    }
}

#[tokio::test(start_paused = true)]
async fn connecting_across_a_partition_times_out() {
    let (network, bob, _to_bob, _alice) = start().await;
    network.partition("alice", "bob");
    let result = bob.dial_as(&local(ALICE, &bob.config)).await.0;
    assert!(matches!(result, Err(ConnectError::TimedOut { .. })), "{result:?}");
    let (handler, _watch) = script();
    let carol = local(MemberId::new(0xc), &bob.config);
    let dialed = dial(&network.host("carol"), &bob.address, Lane::Data, None, &carol, handler).await;
    assert_echoes(&dialed.unwrap()).await;
    network.heal();
    bob.assert_serves().await;
}

#[tokio::test(start_paused = true)]
async fn calls_queued_at_a_crash_are_not_sent() {
    let (network, _bob, to_bob, _alice) = start().await;
    network.cut("alice", "bob");
    // Paused time advances once no task can run. The second call fills the network buffer and is only partly sent.
    let calls = [vec![], vec![0; 1 << 20], vec![]].map(|data| request("tell", data));
    let mut sent = Vec::new();
    for request in calls {
        sent.push(call(&to_bob, request, soon()));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    network.crash("bob");
    let reason = to_bob.closed().await;
    assert!(matches!(reason, CloseReason::Network(_)), "{reason:?}");
    let not_sent = CallError::NotSent { reason: reason.clone() };
    for (call, error) in sent.into_iter().zip([CallError::ConnectionLost { reason }, not_sent.clone(), not_sent]) {
        assert_eq!(call.await.unwrap().unwrap_err(), error);
    }
}

#[tokio::test(start_paused = true)]
async fn a_crashed_host_may_listen_again() {
    let (network, bob, to_bob, alice) = start().await;
    network.crash("bob");
    assert!(matches!(alice.disconnected().await, CloseReason::Network(_)));
    assert!(to_bob.is_closed());
    let result = bob.dial_as(&local(ALICE, &bob.config)).await.0;
    assert!(matches!(result, Err(ConnectError::Unreachable { .. })), "{result:?}");
    network.host("bob").listen(&bob.address).await.unwrap();
}
