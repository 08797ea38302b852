use alloc::collections::VecDeque;

use super::*;
use crate::session::Refusal;

/// A side with these secrets. `+` gives it a certificate, `!` makes it require encryption, and `4` makes it old.
fn side(is_initiator: bool, has: &str) -> Opening {
    let mut secrets = has.bytes().filter(u8::is_ascii_alphabetic).map(|secret| Secret::new(&[secret]));
    let secret = secrets.next().unwrap_or_default();
    let former_secret = secrets.next().unwrap_or_default();
    let local = LocalPeer { cluster: "shop".into(), member: MemberId::new(is_initiator.into()), address: None, secret };
    let policy = Policy { former_secret, has_certificate: has.contains('+'), requires_encryption: has.contains('!') };
    let mut side = if is_initiator {
        Opening::initiator(local, &policy, Lane::Data, None, Nonce::new([1; 16]))
    } else {
        Opening::acceptor(local, &policy, Nonce::new([2; 16]))
    };
    if has.contains('4') {
        side.encrypts = false;
        side.handshake.set_versions(4..=4);
    }
    side
}

/// The version of the connection, or the first refusal. `seen` gets each frame with the number of its sender.
fn run(has: [&str; 2], bindings: [u8; 2], mut seen: impl FnMut(usize, &mut MessageType)) -> Result<u32, RefusalKind> {
    let mut sides = [side(true, has[0]), side(false, has[1])];
    let mut inputs = VecDeque::from([(0, Input::Start)]);
    while let Some((at, input)) = inputs.pop_front() {
        let mut out = Outbox::new();
        sides[at].handle(input, &mut out);
        if sides[at].wants_tls() {
            let certificate = if has[1 - at].contains('+') { Ok(()) } else { Err("is missing".into()) };
            let certificate = has[at].contains('+').then_some(certificate);
            sides[at].encrypted(Channel { binding: [bindings[at]; 32], certificate }, &mut out);
        }
        for effect in out.drain_effects() {
            inputs.push_back(match effect {
                Effect::Send(mut frame) => {
                    seen(at, &mut frame);
                    (1 - at, Input::Received(Some(frame)))
                }
                Effect::Admit(_) => (at, Input::Admission(Ok(()))),
            });
        }
        match out.drain_events().next() {
            Some(Event::Established(peer)) if at == 0 => return Ok(peer.version),
            Some(Event::Refused(refusal)) => return Err(refusal.kind),
            _ => {}
        }
    }
    panic!("it has not ended");
}

#[test]
fn one_shared_secret_or_certificate_is_enough() {
    let fit = [["", ""], ["a", "a!"], ["a", "ba"], ["ba", "b"], ["a", "a+"], ["a+", "+"], ["+", "+"]];
    let fit = fit.map(|has| (has, Some(5))).into_iter().chain([(["a4", "ab+"], Some(4)), (["4", ""], Some(4))]);
    let others = [["a", "b"], ["a", ""], ["a", "+"], ["", "+"], ["4", "+"], ["4", "a"], ["a4", "a!"], ["!", "!"]];
    for ([one, other], version) in fit.chain(others.map(|has| (has, None))) {
        for has in [[one, other], [other, one]] {
            assert_eq!(run(has, [0, 0], |_, _| {}).ok(), version, "{has:?}");
        }
    }
}

#[test]
fn unauthenticated_peer_gets_no_proof() {
    for stranger in ["b", "", "b4"] {
        let refusal = run([stranger, "a!"], [0, 0], |sender, frame| match frame {
            MessageType::ConnectChallenge(challenge) => assert!(challenge.proof.is_empty()),
            MessageType::ConnectProof(_) => assert_eq!(sender, 0),
            _ => {}
        });
        assert!(refusal.is_err());
    }
}

#[test]
fn relayed_or_altered_frames_fail_verification() {
    let changes: [fn(&mut ConnectRequest); 3] =
        [|request| request.max_version = 4, |request| request.lane = 1, |request| request.address = "eve:1".into()];
    for has in ["a", "+"] {
        assert_eq!(run([has; 2], [0, 1], |_, _| {}), Err(RefusalKind::Malformed));
        for change in changes {
            let altered = run([has; 2], [0, 0], |_, frame| {
                if let MessageType::ConnectRequest(request) = frame {
                    change(request);
                }
            });
            assert!(altered.is_err());
        }
    }
}

#[test]
fn acceptor_without_a_proof_is_rejected() {
    let blocked = Refusal::new(RefusalKind::Blocked, "").into();
    for answer in [blocked, Default::default()].map(MessageType::ConnectResponse) {
        let ended = run(["a"; 2], [0, 0], |sender, frame| {
            if let (1, MessageType::ConnectProof(_)) = (sender, &frame) {
                *frame = answer.clone();
            }
        });
        assert_eq!(ended, Err(RefusalKind::Malformed));
    }
}

/// The first bytes of each, as Python's `hmac` computes them.
#[test]
fn proofs_of_protocol_5_never_change() {
    let mut proofs = Vec::new();
    let version = run(["ab", "b"], [7, 7], |_, frame| {
        if let MessageType::ConnectProof(frame) = frame {
            proofs
                .extend(frame.proof.chunks(PROOF_BYTES).map(|proof| u32::from_be_bytes(*proof.first_chunk().unwrap())));
        }
    });
    assert_eq!((version, &proofs[..]), (Ok(5), &[0x4417fc29, 0x71ab769f, 0x359002aa, 0x7af63d91, 0x090fc0ef][..]));
}
