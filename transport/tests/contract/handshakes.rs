use std::sync::Arc;
use std::time::Duration;

use gristmill_core::Address;
use gristmill_core::session::VERSION;
use gristmill_messages::MemberId;
use gristmill_messages::remote::connect_response::Refusal as Wire;
use gristmill_messages::remote::frame::MessageType;
use gristmill_messages::remote::{ConnectRequest, Lane};
use gristmill_transport::frame::Frame;
use gristmill_transport::network::BoxFuture;
use gristmill_transport::*;

use crate::harness::*;

pub(crate) async fn handshake_identifies_both_peers(net: Net) {
    let bob = Bob::start(&net, TransportConfig::test()).await;
    let address = Some(Address::new("alice:7"));
    let alice = Local::new(LocalPeer { address: address.clone(), ..peer(ALICE) }, TransportConfig::test()).unwrap();
    let (handler, _watch) = script();
    let dialed = dial(&*net.host("alice"), &bob.address, Lane::Control, Some(BOB), &alice, handler).await;
    let expected = Peer { member: BOB, address: None, lane: Lane::Control, version: VERSION };
    assert_eq!(dialed.unwrap().peer(), &expected);
    let expected = Peer { member: ALICE, address, lane: Lane::Control, version: VERSION };
    assert_eq!(bob.watch.connected().await.peer(), &expected);
}

fn refused_by_peer(result: Result<Connection, ConnectError>) -> RefusalKind {
    match result {
        Err(ConnectError::RefusedByPeer { refusal, .. }) => refusal.kind,
        other => panic!("{other:?}"),
    }
}

pub(crate) async fn another_cluster_or_secret_is_refused(net: Net) {
    let bob = Bob::start(&net, TransportConfig::test()).await;
    let dial_as = async |peer| {
        let local = Local::new(peer, TransportConfig::test()).unwrap();
        bob.dial_as(&local).await.0
    };
    let other = dial_as(LocalPeer { cluster: "bank".into(), ..peer(ALICE) }).await;
    assert!(other.as_ref().unwrap_err().is_permanent());
    assert_eq!(refused_by_peer(other), RefusalKind::ClusterName);
    for secret in [Secret::default(), Secret::new(b"sesame")] {
        let other = dial_as(LocalPeer { secret, ..peer(ALICE) }).await.unwrap_err();
        assert!(other.is_permanent());
        let (ConnectError::Refused { refusal, .. } | ConnectError::RefusedByPeer { refusal, .. }) = other else {
            panic!("{other}")
        };
        assert_eq!(refusal.kind, RefusalKind::Secret);
    }
    bob.assert_serves().await;
}

pub(crate) async fn an_unknown_version_is_refused(net: Net) {
    let bob = Bob::start(&net, TransportConfig::test()).await;
    let mut raw = bob.connect_raw().await;
    let later = ConnectRequest { min_version: VERSION + 1, max_version: 9, ..ConnectRequest::default() };
    raw.send(MessageType::ConnectRequest(later)).await;
    let Some(Frame::Other(MessageType::ConnectResponse(response))) = raw.frame().await else { panic!() };
    assert_eq!(response.refusal(), Wire::Version);
    assert_eq!(raw.frame().await, None);
}

pub(crate) async fn an_unexpected_member_is_refused(net: Net) {
    let bob = Bob::start(&net, TransportConfig::test()).await;
    let (handler, _watch) = script();
    let alice = local(ALICE, &bob.config);
    let expected = Some(MemberId::new(0xc));
    let dialed = dial(&*net.host("alice"), &bob.address, Lane::Data, expected, &alice, handler).await;
    let error = dialed.unwrap_err();
    assert!(error.is_permanent());
    assert!(matches!(&error, ConnectError::MetAnother { met, .. } if met.member == BOB), "{error:?}");
    let itself = bob.dial_as(&local(BOB, &bob.config)).await.0.unwrap_err();
    assert!(matches!(&itself, ConnectError::MetAnother { met, .. } if met.member == BOB), "{itself:?}");
}

struct Quarantine;

impl Handler for Quarantine {
    fn request(&self, _: &Peer, _: IncomingRequest) {}

    fn admit(&self, peer: &Peer) -> Result<(), Refusal> {
        if peer.member == ALICE { Err(Refusal::new(RefusalKind::Blocked, "for 60 s more")) } else { Ok(()) }
    }
}

pub(crate) async fn refused_peer_receives_the_reason(net: Net) {
    let config = TransportConfig::test();
    let acceptor = Acceptor::start(net.listen("bob").await, local(BOB, &config), Arc::new(Quarantine));
    let network = net.host("alice");
    let address = acceptor.address().to_string();
    let dial_as =
        async |member| dial(&*network, &address, Lane::Data, None, &local(member, &config), Arc::new(Quarantine)).await;
    let error = dial_as(ALICE).await.unwrap_err();
    assert!(error.is_permanent() && error.to_string().ends_with("blocked: for 60 s more"), "{error}");
    dial_as(MemberId::new(0xc)).await.unwrap();
}

pub(crate) async fn connections_over_the_limit_are_refused(net: Net) {
    let bob = Bob::start(&net, TransportConfig { max_connections: 1, ..TransportConfig::test() }).await;
    let (first, _alice) = bob.dial().await;
    let second = bob.dial_as(&local(ALICE, &bob.config)).await.0;
    assert!(!second.as_ref().unwrap_err().is_permanent());
    assert_eq!(refused_by_peer(second), RefusalKind::Overloaded);
    first.close("make room");
    // The permit is released shortly after the connection closes.
    in_time(async { while bob.dial_as(&local(ALICE, &bob.config)).await.0.is_err() {} }).await;
}

pub(crate) async fn a_closed_port_is_unreachable(net: Net) {
    let Bob { acceptor, address, config, .. } = Bob::start(&net, TransportConfig::test()).await;
    acceptor.shutdown("gone").await;
    let (handler, _watch) = script();
    let dialed = dial(&*net.host("alice"), &address, Lane::Data, None, &local(ALICE, &config), handler).await;
    let error = dialed.unwrap_err();
    assert!(matches!(error, ConnectError::Unreachable { .. }) && !error.is_permanent(), "{error:?}");
}

pub(crate) async fn junk_instead_of_a_handshake_is_refused(net: Net) {
    let bob = Bob::start(&net, TransportConfig::test()).await;
    let junk: [&[u8]; 4] = [
        b"GET / HTTP/1.1\r\n\r\n",
        &[0x80, 0, 0, 0],
        // One byte more than a handshake frame may have.
        &4097_u32.to_be_bytes(),
        &[0, 0, 0, 2, 0xff, 0xff],
    ];
    for bytes in junk {
        let mut raw = bob.connect_raw().await;
        raw.write(bytes).await;
        // The refusal may be lost to a reset when bytes were left unread.
        if let Some(message) = raw.frame().await {
            let Frame::Other(MessageType::ConnectResponse(response)) = message else { panic!("{message:?}") };
            assert_eq!(response.refusal(), Wire::Malformed);
        }
        assert_eq!(raw.frame().await, None);
    }
    bob.assert_serves().await;
}

pub(crate) async fn a_silent_acceptor_times_out(net: Net) {
    let listener = net.listen("bob").await;
    let config = TransportConfig { handshake_timeout: Duration::from_millis(100), ..TransportConfig::test() };
    let (handler, _watch) = script();
    let address = listener.local_address().to_string();
    let alice = local(ALICE, &config);
    let error = in_time(dial(&*net.host("alice"), &address, Lane::Data, None, &alice, handler)).await.unwrap_err();
    assert!(matches!(error, ConnectError::TimedOut { .. }), "{error:?}");
}

pub(crate) async fn unfinished_handshakes_are_bounded(net: Net) {
    let config = TransportConfig { max_handshakes: 2, handshake_timeout: TIMEOUT * 2, ..TransportConfig::test() };
    let bob = Bob::start(&net, config).await;
    let mut silent = [bob.connect_raw().await, bob.connect_raw().await, bob.connect_raw().await];
    assert_eq!(silent[0].frame().await, None, "the oldest handshake is evicted");
    let (connection, _alice) = bob.dial().await;
    assert_echoes(&connection).await;
    assert_eq!(silent[1].frame().await, None);
}

pub(crate) async fn shutdown_frees_the_address_and_closes_connections(net: Net) {
    let bob = Bob::start(&net, TransportConfig { linger: TIMEOUT, ..TransportConfig::test() }).await;
    let (connection, _alice) = bob.dial().await;
    let mut unfinished = bob.connect_raw().await;
    let Bob { acceptor, address, watch, .. } = bob;
    in_time(acceptor.shutdown("on its way out")).await;
    assert_eq!(watch.disconnected().await, CloseReason::Requested("on its way out".into()));
    assert_eq!(in_time(connection.closed()).await, CloseReason::ByPeer("closed here: on its way out".into()));
    assert_eq!(unfinished.frame().await, None);
    let again = net.host("bob").listen(&address).await.unwrap();
    assert_eq!(again.local_address().as_str(), address);
}

pub(crate) async fn an_address_in_use_is_refused(net: Net) {
    let listener = net.listen("bob").await;
    let error = net.host("bob").listen(listener.local_address().as_str()).await.unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::AddrInUse);
}

/// Fails once before each connection, as if the process were out of file descriptors.
#[derive(Debug)]
struct Failing(Box<dyn Listener>, bool);

impl Listener for Failing {
    fn accept(&mut self) -> BoxFuture<'_, std::io::Result<Stream>> {
        self.1 = !self.1;
        if self.1 { Box::pin(async { Err(std::io::Error::other("too many open files")) }) } else { self.0.accept() }
    }

    fn local_address(&self) -> Address {
        self.0.local_address()
    }
}

pub(crate) async fn accepting_continues_after_a_failure(net: Net) {
    let failing = Box::new(Failing(net.listen("bob").await, false));
    let bob = Bob::listening(&net, TransportConfig::test(), failing);
    bob.assert_serves().await;
    bob.assert_serves().await;
}
