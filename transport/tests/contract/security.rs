//! Encryption, certificates and hostile peers. Each refusal is logged with its reason, and harms no other connection.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill_core::Outbox;
use gristmill_core::session::{Channel, Effect, Input, Nonce, Opening, Policy};
use gristmill_support::folder::Folder;
use gristmill_support::log::{capture_log, count_logged, take_log};
use gristmill_transport::frame::{Frame, encode};
use gristmill_transport::*;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::harness::*;

const CONFIG: TransportConfig = TransportConfig { handshake_timeout: TIMEOUT, ..TransportConfig::test() };

async fn is_logged(words: &str) {
    WAIT.until(words, async || count_logged(words) > 0).await;
    take_log();
}

fn file(name: &str) -> String {
    format!("{}/tests/certificates/{name}", env!("CARGO_MANIFEST_DIR"))
}

fn shop() -> Certificates {
    Certificates::new(file(""), "shop.internal")
}

/// Returns a node with certificates and no secret.
fn certified(member: gristmill_messages::MemberId, certificates: Certificates) -> Result<Local, InvalidConfig> {
    let mut security = Security::default();
    security.certificates = Some(certificates);
    Local::with_security(LocalPeer { secret: Secret::default(), ..peer(member) }, CONFIG, security)
}

async fn start(local: Local) -> Bob {
    capture_log();
    let net = Net::Memory(MemoryNetwork::new());
    Bob::with(&net, local, net.listen("bob").await)
}

/// Dials Bob through a relay that passes each chunk from Alice to `alter`. If that returns `false`, the relay closes
/// after the chunk.
async fn relayed(
    bob: &Bob,
    pause: Duration,
    mut alter: impl FnMut(&mut Vec<u8>) -> bool + Send + 'static,
) -> Result<Connection, ConnectError> {
    let mut listener = bob.net.listen("eve").await;
    let mut far = bob.connect_raw().await.0;
    let address = listener.local_address();
    tokio::spawn(async move {
        let mut near = listener.accept().await.unwrap();
        let forth = async {
            let mut piece = Vec::with_capacity(1 << 16);
            let mut continues = true;
            while continues && near.reader.read_buf(&mut piece).await? > 0 {
                continues = alter(&mut piece);
                far.writer.write_all(&piece).await?;
                piece.clear();
                sleep(pause).await;
            }
            io::Result::Ok(())
        };
        tokio::select! {
            _ = forth => {}
            _ = tokio::io::copy(&mut far.reader, &mut near.writer) => {}
        }
    });
    dial(&*bob.net.host("alice"), address.as_str(), Lane::Data, None, &local(ALICE, &CONFIG), script().0).await
}

/// Records the chunks that Alice sends for a handshake and a call.
async fn recorded(bob: &Bob) -> Vec<Vec<u8>> {
    let pieces = Arc::new(Mutex::new(Vec::new()));
    let recorder = Arc::clone(&pieces);
    let record = move |piece: &mut Vec<u8>| {
        recorder.lock().unwrap().push(piece.clone());
        true
    };
    assert_echoes(&relayed(bob, Duration::ZERO, record).await.unwrap()).await;
    pieces.lock().unwrap().clone()
}

fn find(bytes: &[u8], part: &[u8]) -> Option<usize> {
    bytes.windows(part.len()).position(|window| window == part)
}

#[tokio::test]
async fn a_recording_is_neither_readable_nor_replayable() {
    let bob = start(local(BOB, &CONFIG)).await;
    let pieces = recorded(&bob).await;
    assert!(find(&pieces.concat(), b"shop").is_some() && find(&pieces.concat(), b"ping").is_none());
    let mut eve = bob.connect_raw().await;
    eve.write(&pieces[0]).await;
    eve.frame().await.unwrap();
    eve.write(&pieces[1]).await;
    eve.part_of_a_frame().await;
    eve.write(&pieces[2..].concat()).await;
    is_logged("cannot decrypt").await;
    let mut eve = bob.connect_raw().await;
    eve.write(&pieces.concat()).await;
    is_logged("bytes in plain text before TLS").await;
    bob.assert_serves().await;
}

#[tokio::test]
async fn protocol_downgrade_is_refused() {
    let mut strict = Security::default();
    strict.requires_encryption = true;
    for (security, why) in [(Security::default(), "a frame was altered"), (strict, "which does not encrypt")] {
        let bob = start(Local::with_security(peer(BOB), CONFIG, security).unwrap()).await;
        let lower = |piece: &mut Vec<u8>| {
            // Field 104, `max_version`.
            find(piece, b"\xc0\x06\x05").into_iter().for_each(|at| piece[at + 2] = 4);
            true
        };
        assert!(relayed(&bob, Duration::ZERO, lower).await.unwrap_err().is_permanent());
        is_logged(why).await;
        bob.assert_serves().await;
    }
}

#[tokio::test]
async fn truncated_or_altered_session_delivers_nothing() {
    for (cuts, why) in [(true, "the peer hung up"), (false, "its data was altered")] {
        let bob = start(local(BOB, &CONFIG)).await;
        let harm = move |piece: &mut Vec<u8>| {
            let is_call = piece.len() > 2_000;
            if is_call {
                if cuts { piece.truncate(1_000) } else { piece[1_000] ^= 1 }
            }
            !(is_call && cuts)
        };
        let connection = relayed(&bob, Duration::ZERO, harm).await.unwrap();
        let outcome = connection.call(request("echo", vec![7; 2_000]), soon()).await;
        assert!(matches!(outcome, Err(CallError::ConnectionLost { .. })), "{outcome:?}");
        is_logged(why).await;
        bob.assert_serves().await;
        assert_eq!(bob.watch.request().await.1, "ping");
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_stops_halfway_is_dropped() {
    let bob = start(local(BOB, &TransportConfig::test())).await;
    let pieces = recorded(&bob).await;
    let mut eve = bob.connect_raw().await;
    eve.write(&pieces[0]).await;
    eve.frame().await.unwrap();
    eve.write(&pieces[1][..20]).await;
    bob.assert_serves().await;
    assert_eq!(eve.frame().await, None);
    is_logged("the handshake timed out").await;
}

#[tokio::test]
async fn skipped_handshake_frames_are_bounded() {
    let bob = start(local(BOB, &TransportConfig { handshake_timeout: 2 * TIMEOUT, ..CONFIG })).await;
    let mut eve = bob.connect_raw().await;
    eve.write(&[0, 0, 0, 1, 5].repeat(2_000)).await;
    assert_eq!(eve.frame().await, None);
}

#[tokio::test(start_paused = true)]
async fn connection_burst_evicts_no_progressing_handshake() {
    let bob = Arc::new(start(local(BOB, &TransportConfig { max_handshakes: 4, ..CONFIG })).await);
    let slow = |bob: Arc<Bob>| async move { relayed(&bob, Duration::from_millis(600), |_| true).await.unwrap() };
    (0..30).map(|_| slow(Arc::clone(&bob))).collect::<JoinSet<_>>().join_all().await;
}

#[tokio::test]
async fn only_certificates_of_the_cluster_are_accepted() {
    let bob = start(certified(BOB, shop()).unwrap()).await;
    let spiffe = certified(ALICE, Certificates::new(file(""), "spiffe://example.org/shop")).unwrap();
    let connection = bob.dial_as(&spiffe).await.0.unwrap();
    let other =
        |name| certified(ALICE, shop().authority(file("both.crt")).also_name("mail.internal").certificate(file(name)));
    for (eve, why) in [
        (other("foreign.crt").unwrap(), "certificate is signed by an untrusted CA"),
        (other("mail.crt").unwrap(), "not for shop.internal"),
        (local(ALICE, &CONFIG), "certificate is missing"),
    ] {
        let error = bob.dial_as(&eve).await.0.unwrap_err();
        assert!(error.to_string().contains("no valid certificate") && error.to_string().contains(why), "{error}");
        is_logged(why).await;
        assert!(start(eve).await.dial_as(&certified(BOB, shop()).unwrap()).await.0.unwrap_err().is_permanent());
    }
    assert_echoes(&connection).await;
}

/// Performs the handshake manually, because a node does not start with an expired certificate.
#[tokio::test]
async fn an_expired_certificate_is_refused() {
    let bob = start(certified(BOB, shop()).unwrap()).await;
    let mut opening = Opening::initiator(peer(ALICE), &Policy::default(), Lane::Data, None, Nonce::new([1; 16]));
    let mut out = Outbox::new();
    let mut eve = bob.connect_raw().await;
    let sent = |out: &mut Outbox<_, _>| {
        let Some(Effect::Send(frame)) = out.drain_effects().next() else { panic!() };
        let mut bytes = Vec::new();
        encode(&frame.into(), 4_096, &mut bytes).unwrap();
        bytes
    };
    opening.handle(Input::Start, &mut out);
    eve.write(&sent(&mut out)).await;
    let Some(Frame::Other(challenge)) = eve.frame().await else { panic!() };
    opening.handle(Input::Received(Some(challenge)), &mut out);

    let mut roots = RootCertStore::empty();
    let key = PrivateKeyDer::from_pem_file(file("tls.key")).unwrap();
    let [authority, own] = ["ca.crt", "expired.crt"].map(|name| CertificateDer::from_pem_file(file(name)).unwrap());
    roots.add(authority).unwrap();
    #[allow(deprecated)] // as ring is
    let config = ClientConfig::builder().with_root_certificates(roots).with_client_auth_cert(vec![own], key).unwrap();
    let name = "shop.internal".try_into().unwrap();
    let socket = tokio::io::join(eve.0.reader, eve.0.writer);
    let mut tls = TlsConnector::from(Arc::new(config)).connect(name, socket).await.unwrap();
    let binding = tls.get_ref().1.export_keying_material([0; 32], b"EXPORTER-Channel-Binding", None).unwrap();
    opening.encrypted(Channel { binding, certificate: None }, &mut out);
    tls.write_all(&sent(&mut out)).await.unwrap();
    tls.flush().await.unwrap();
    is_logged("the connecting node's certificate has expired").await;
    assert_echoes(&bob.dial_as(&certified(ALICE, shop()).unwrap()).await.0.unwrap()).await;
}

#[test]
fn files_that_peers_would_refuse_are_named() {
    for (certificates, why) in [
        (shop().certificate(file("expired.crt")), "expired.crt: the certificate has expired"),
        (shop().certificate(file("ca.crt")), "tls.key: the key cannot be used with the certificate"),
        (shop().key(file("ca.crt")), "ca.crt: the file contains no unencrypted PEM private key"),
        (shop().authority(file("none.crt")), "none.crt: "),
    ] {
        let error = certified(BOB, certificates).unwrap_err();
        assert!(error.to_string().contains(why), "{error}");
    }
}

#[tokio::test]
async fn certificates_reload_without_closing_connections() {
    let folder = Folder::new("renewed");
    let own = folder.0.join("own.crt");
    std::fs::copy(file("foreign.crt"), &own).unwrap();
    let both = shop().authority(file("both.crt"));
    let renewed = certified(BOB, both.clone().certificate(&own)).unwrap();
    let bob = start(renewed.clone()).await;
    let [lenient, strict] = [both, shop()].map(|certificates| certified(ALICE, certificates).unwrap());
    let connection = bob.dial_as(&lenient).await.0.unwrap();
    assert!(bob.dial_as(&strict).await.0.is_err());

    std::fs::write(&own, "-----BEGIN").unwrap();
    let continues = async {
        while bob.dial_as(&lenient).await.0.is_ok() {
            sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        () = continues => panic!("a partially written file was used"),
        () = is_logged("cannot reload the certificates") => {}
    }
    assert!(renewed.certificate_problem().unwrap().ends_with("no PEM certificate; the previous files remain in use"));
    std::fs::copy(file("tls.crt"), &own).unwrap();
    in_time(async {
        while bob.dial_as(&strict).await.0.is_err() {
            sleep(Duration::from_millis(50)).await;
        }
    })
    .await;
    assert_eq!(renewed.certificate_problem(), None);
    assert_echoes(&connection).await;
}

#[tokio::test(start_paused = true)]
async fn calls_unread_at_a_close_are_unsent() {
    let bob = start(local(BOB, &CONFIG)).await;
    let (connection, _alice) = bob.dial().await;
    let accepted = bob.watch.connected().await;
    let read = call(&connection, request("hold", ""), soon());
    let _held = bob.watch.held().await;
    let Net::Memory(network) = &bob.net else { panic!() };
    network.cut("alice", "bob");
    let unread = call(&connection, request("hold", ""), soon());
    // Time is paused, so this returns once the call is written.
    sleep(Duration::from_millis(1)).await;
    accepted.close("it leaves");
    assert!(matches!(read.await.unwrap(), Err(CallError::ConnectionLost { .. })));
    assert!(matches!(unread.await.unwrap(), Err(CallError::NotSent { .. })));
}

#[tokio::test]
async fn unread_calls_of_protocol_4_are_refused() {
    let bob = start(local(BOB, &CONFIG)).await;
    // A small call may overtake a large one.
    for read in [[(1, 1), (2, 100_000)], [(2, 1), (1, 100_000)]] {
        let (mut raw, accepted) = bob.raw().await;
        let mut held = Vec::new();
        for (id, bytes) in read {
            raw.send(Frame::Request { id, milliseconds: 60_000, request: request("hold", vec![0; bytes]) }).await;
            held.push(bob.watch.held().await);
        }
        accepted.close("it leaves");
        raw.send(Frame::Request { id: 3, milliseconds: 60_000, request: request("echo", "") }).await;
        assert!(raw.last_frames().await.0.into_iter().eq((3..1_027).rev()), "only unread calls are refused");
    }
}
