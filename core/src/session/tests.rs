use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::ToString;
use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;
use gristmill_messages::MemberId;
use gristmill_messages::remote::frame::MessageType;
use gristmill_messages::remote::{
    CancelRequest, ConnectChallenge, ConnectProof, ConnectRequest, ConnectResponse, Lane,
};
use proptest::prelude::*;

use super::*;
use crate::Outbox;

const ALICE: MemberId = MemberId::new(0xa);
const BOB: MemberId = MemberId::new(0xb);
const CAROL: MemberId = MemberId::new(0xc);

fn local(member: MemberId) -> LocalPeer {
    let address = (member == BOB).then(|| "bob:1".into());
    LocalPeer { cluster: "shop".into(), member, address, secret: Secret::new(b"mellon") }
}

fn alice(expected: Option<MemberId>) -> Handshake {
    Handshake::initiator(local(ALICE), Lane::Control, expected, Nonce::new([1; 16]))
}

fn acceptor(local: LocalPeer) -> Handshake {
    Handshake::acceptor(local, Nonce::new([2; 16]))
}

fn step(side: &mut Handshake, input: Input) -> (Vec<Effect>, Vec<Event>) {
    let mut out = Outbox::new();
    side.handle(input, &mut out);
    let effects = out.drain_effects().collect();
    (effects, out.drain_events().collect())
}

/// The one frame that the step sends.
fn sent(side: &mut Handshake, input: Input) -> MessageType {
    match step(side, input) {
        (mut effects, events) if events.is_empty() && effects.len() == 1 => match effects.remove(0) {
            Effect::Send(frame) => frame,
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

fn received(frame: MessageType) -> Input {
    Input::Received(Some(frame))
}

/// The refusal that a side sends in response to this frame.
fn refuses(side: &mut Handshake, frame: Option<MessageType>) -> RefusalKind {
    let (effects, events) = step(side, Input::Received(frame));
    let [Event::Refused(refusal)] = events.as_slice() else { panic!("{events:?}") };
    assert_eq!(effects, [Effect::Send(MessageType::ConnectResponse(refusal.clone().into()))]);
    refusal.kind
}

/// The results of both sides when every frame passes through `tamper`.
fn run(
    mut one: Handshake,
    mut other: Handshake,
    admission: &Result<(), Refusal>,
    mut tamper: impl FnMut(MessageType) -> MessageType,
) -> [Event; 2] {
    let mut events = [None, None];
    let mut inputs = VecDeque::from([(0, Input::Start)]);
    while let Some((side, input)) = inputs.pop_front() {
        let (effects, ended) = step(if side == 0 { &mut one } else { &mut other }, input);
        for event in ended {
            assert_eq!(events[side].replace(event), None, "a handshake ends once");
        }
        for effect in effects {
            inputs.push_back(match effect {
                Effect::Send(frame) => (1 - side, received(tamper(frame))),
                Effect::Admit(_) => (side, Input::Admission(admission.clone())),
            });
        }
    }
    events.map(Option::unwrap)
}

fn run_untampered(other: LocalPeer) -> [Event; 2] {
    run(alice(None), acceptor(other), &Ok(()), |frame| frame)
}

fn kind(event: &Event) -> Option<RefusalKind> {
    match event {
        Event::Refused(refusal) | Event::RefusedByPeer(refusal) => Some(refusal.kind),
        Event::Established(_) | Event::MetAnother(_) => None,
    }
}

#[test]
fn both_sides_learn_about_each_other() {
    let peer = |member, address| Peer { member, address, lane: Lane::Control, version: OLDEST_VERSION };
    let expected = [Event::Established(peer(BOB, Some("bob:1".into()))), Event::Established(peer(ALICE, None))];
    assert_eq!(run_untampered(local(BOB)), expected);
    assert_eq!(run(alice(Some(BOB)), acceptor(local(BOB)), &Ok(()), |frame| frame), expected);
    let open = |member| LocalPeer { secret: Secret::default(), ..local(member) };
    let initiator = Handshake::initiator(open(ALICE), Lane::Control, None, Nonce::new([1; 16]));
    assert_eq!(run(initiator, acceptor(open(BOB)), &Ok(()), |frame| frame), expected);
}

#[test]
fn golden_frames_and_proofs_never_change() {
    let mut alice = alice(None);
    let mut bob = acceptor(local(BOB));
    let request = sent(&mut alice, Input::Start);
    let expected = ConnectRequest {
        cluster_name: "shop".into(),
        member_id: "0000000000000000000000000000000a".into(),
        address: "".into(),
        min_version: OLDEST_VERSION,
        max_version: OLDEST_VERSION,
        lane: Lane::Control.into(),
        nonce: vec![1; 16].into(),
        expected_member_id: "".into(),
    };
    assert_eq!(request, MessageType::ConnectRequest(expected));
    let hex = |bytes: &Bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let challenge = sent(&mut bob, received(request));
    let MessageType::ConnectChallenge(ConnectChallenge { proof, .. }) = &challenge else { panic!() };
    assert_eq!(hex(proof), "f006052cb075ed43724e3c7c3683036922b60b32d2bdf005c646acab04f038bf");
    let MessageType::ConnectProof(ConnectProof { proof }) = sent(&mut alice, received(challenge)) else { panic!() };
    assert_eq!(hex(&proof), "1ee15e8fb3196fa83a155884749dede32c60412050c6192b968170ccbfb87599");
}

#[test]
fn initiator_sends_no_proof_if_secrets_differ() {
    let other = LocalPeer { secret: Secret::new(b"sesame"), ..local(BOB) };
    let events = run(alice(None), acceptor(other), &Ok(()), |frame| {
        assert!(!matches!(frame, MessageType::ConnectProof(_)));
        frame
    });
    assert!(matches!(&events, [Event::Refused(_), Event::RefusedByPeer(_)]));
    assert_eq!(events.each_ref().map(kind), [Some(RefusalKind::Secret); 2]);
}

#[test]
fn wrong_proofs_are_refused() {
    let request = sent(&mut alice(None), Input::Start);
    let mut first = acceptor(local(BOB));
    let challenge = sent(&mut first, received(request.clone()));
    let MessageType::ConnectChallenge(ConnectChallenge { proof: reflected, .. }) = &challenge else { panic!() };
    let mut initiator = alice(None);
    let _ = sent(&mut initiator, Input::Start);
    let replayed = sent(&mut initiator, received(challenge.clone()));
    let wrong = |proof: Bytes| MessageType::ConnectProof(ConnectProof { proof });
    for proof in [wrong(Bytes::new()), wrong(vec![0; 32].into()), wrong(reflected.clone()), replayed] {
        let mut bob = Handshake::acceptor(local(BOB), Nonce::new([3; 16]));
        let _ = sent(&mut bob, received(request.clone()));
        assert_eq!(refuses(&mut bob, Some(proof.clone())), RefusalKind::Secret);
        assert_eq!(step(&mut bob, received(proof)), (vec![], vec![]), "the handshake has ended");
    }
    assert_eq!(refuses(&mut first, Some(wrong(reflected.clone()))), RefusalKind::Secret);
}

#[test]
fn wrong_cluster_or_self_connection_is_rejected() {
    let refusal = Refusal::new(RefusalKind::ClusterName, "this is \"bank\"");
    let events = run_untampered(LocalPeer { cluster: "bank".into(), ..local(BOB) });
    assert_eq!(events, [Event::RefusedByPeer(refusal.clone()), Event::Refused(refusal)]);
    assert_eq!(kind(&run_untampered(local(ALICE))[1]), Some(RefusalKind::WrongMember));
}

#[test]
fn no_common_version_is_refused() {
    let later = ConnectRequest {
        min_version: OLDEST_VERSION + 1,
        max_version: 9,
        member_id: "?".into(),
        ..ConnectRequest::default()
    };
    let (_, events) = step(&mut acceptor(local(BOB)), received(MessageType::ConnectRequest(later)));
    let refusal = Refusal::new(
        RefusalKind::Version,
        format!(
            "the listening node supports {OLDEST_VERSION} to {OLDEST_VERSION}, the connecting node {} to 9",
            OLDEST_VERSION + 1
        ),
    );
    assert_eq!(events, [Event::Refused(refusal)]);

    let MessageType::ConnectRequest(request) = sent(&mut alice(None), Input::Start) else { panic!() };
    let wide = ConnectRequest { min_version: 0, max_version: 9, ..request };
    let _ = sent(&mut acceptor(local(BOB)), received(MessageType::ConnectRequest(wide)));
}

#[test]
fn initiator_learns_which_other_member_it_met() {
    let events = run(alice(Some(CAROL)), acceptor(local(BOB)), &Ok(()), |frame| {
        assert!(!matches!(frame, MessageType::ConnectProof(_)));
        frame
    });
    let bob = Peer { member: BOB, address: Some("bob:1".into()), lane: Lane::Control, version: OLDEST_VERSION };
    assert_eq!(events[0], Event::MetAnother(bob));
    assert_eq!(kind(&events[1]), Some(RefusalKind::WrongMember));
}

#[test]
fn unauthenticated_peer_is_not_reported_as_a_member() {
    // With a wrong secret, with an altered frame, or by a refusal before any proof.
    let stranger = LocalPeer { secret: Secret::new(b"sesame"), ..local(BOB) };
    let events = run(alice(Some(CAROL)), acceptor(stranger), &Ok(()), |frame| frame);
    assert_eq!(kind(&events[0]), Some(RefusalKind::Secret));
    for which in 0..10 {
        let events = run(alice(Some(CAROL)), acceptor(local(BOB)), &Ok(()), |frame| tampered(frame, which));
        assert!(!matches!(events[0], Event::MetAnother(_)), "change {which}: {events:?}");
    }
    let mut alice = alice(Some(CAROL));
    let _ = step(&mut alice, Input::Start);
    let refusal = Refusal::new(RefusalKind::WrongMember, format!("this is {BOB}"));
    let (_, events) = step(&mut alice, received(MessageType::ConnectResponse(refusal.clone().into())));
    assert_eq!(events, [Event::RefusedByPeer(refusal)]);
}

#[test]
fn acceptor_rejects_a_request_for_another_member() {
    let mut bob = acceptor(local(BOB));
    let request = sent(&mut alice(Some(CAROL)), Input::Start);
    let MessageType::ConnectRequest(asked) = request.clone() else { panic!() };
    let MessageType::ConnectChallenge(challenge) = sent(&mut bob, received(request)) else { panic!() };
    let transcript = transcript::Transcript::new(&asked, &challenge);
    let proof = transcript.proof(transcript::INITIATOR, &local(ALICE).secret).into();
    let proof = MessageType::ConnectProof(ConnectProof { proof });
    assert_eq!(refuses(&mut bob, Some(proof)), RefusalKind::WrongMember);
}

#[test]
fn peer_learns_why_it_is_not_admitted() {
    for kind in [RefusalKind::Blocked, RefusalKind::ShuttingDown, RefusalKind::Overloaded] {
        let refusal = Refusal::new(kind, "not now");
        let events = run(alice(None), acceptor(local(BOB)), &Err(refusal.clone()), |frame| frame);
        assert_eq!(events, [Event::RefusedByPeer(refusal.clone()), Event::Refused(refusal)]);
    }
    let refusal = Refusal::new(RefusalKind::Malformed, "no frame");
    let (effects, events) = step(&mut acceptor(local(BOB)), Input::Refuse(refusal.clone()));
    assert_eq!(effects, [Effect::Send(MessageType::ConnectResponse(refusal.clone().into()))]);
    assert_eq!(events, [Event::Refused(refusal)]);
}

#[test]
fn unexpected_frames_are_malformed() {
    let blocked = Refusal::new(RefusalKind::Blocked, "by a stranger");
    let frames = [
        None,
        Some(MessageType::CancelRequest(CancelRequest { request_id: 1 })),
        Some(MessageType::ConnectProof(ConnectProof::default())),
        Some(MessageType::ConnectResponse(ConnectResponse::default())),
        Some(MessageType::ConnectResponse(blocked.into())),
    ];
    for frame in frames {
        for mut side in [alice(None), acceptor(local(BOB))] {
            let _ = step(&mut side, Input::Start);
            assert_eq!(refuses(&mut side, frame.clone()), RefusalKind::Malformed);
        }
    }
    let mut alice = alice(None);
    let mut bob = acceptor(local(BOB));
    let request = sent(&mut alice, Input::Start);
    let challenge = sent(&mut bob, received(request));
    let proof = sent(&mut alice, received(challenge));
    assert!(matches!(step(&mut bob, received(proof.clone())).0.as_slice(), [Effect::Admit(_)]));
    assert_eq!(refuses(&mut bob, Some(proof)), RefusalKind::Malformed, "before the admission");
}

#[test]
fn unknown_refusal_is_decoded_and_truncated() {
    let mut alice = alice(None);
    let _ = step(&mut alice, Input::Start);
    let detail = core::iter::repeat_n('é', 1000).collect();
    let response = ConnectResponse { refusal: 77, detail, ..ConnectResponse::default() };
    let (_, events) = step(&mut alice, received(MessageType::ConnectResponse(response)));
    let [Event::RefusedByPeer(refusal)] = events.as_slice() else { panic!() };
    assert_eq!((refusal.kind, refusal.detail.chars().count()), (RefusalKind::Other, 256));
    assert!(!refusal.kind.is_permanent());
}

#[test]
fn secret_is_not_printed() {
    assert!(!format!("{:?}", local(BOB)).contains("mellon"));
}

/// Alters one field, as a man-in-the-middle attacker could.
fn tampered(frame: MessageType, which: u8) -> MessageType {
    let flip = |bytes: &Bytes| {
        let mut bytes = bytes.to_vec();
        bytes[0] ^= 1;
        Bytes::from(bytes)
    };
    match frame {
        MessageType::ConnectRequest(mut request) => {
            match which {
                0 => request.member_id = MemberId::new(0xbad).to_string(),
                1 => request.address = "evil:1".into(),
                2 => request.max_version = OLDEST_VERSION + 1,
                3 => request.lane = Lane::Data.into(),
                4 => request.nonce = flip(&request.nonce),
                5 => request.expected_member_id = BOB.to_string(),
                _ => {}
            }
            MessageType::ConnectRequest(request)
        }
        MessageType::ConnectChallenge(mut challenge) => {
            match which {
                6 => challenge.nonce = flip(&challenge.nonce),
                7 => challenge.proof = flip(&challenge.proof),
                8 => challenge.member_id = MemberId::new(0xbad).to_string(),
                9 => challenge.address = "evil:1".into(),
                _ => {}
            }
            MessageType::ConnectChallenge(challenge)
        }
        MessageType::ConnectProof(ConnectProof { proof }) if which == 10 => {
            MessageType::ConnectProof(ConnectProof { proof: flip(&proof) })
        }
        frame => frame,
    }
}

#[test]
fn tampered_frames_never_connect() {
    for which in 0..=10 {
        let events = run(alice(None), acceptor(local(BOB)), &Ok(()), |frame| tampered(frame, which));
        assert!(events.iter().all(|event| kind(event).is_some()), "change {which}: {events:?}");
    }
}

fn any_frame() -> impl Strategy<Value = Option<MessageType>> {
    let bytes = || proptest::collection::vec(any::<u8>(), 0..40).prop_map(Bytes::from);
    let id = || prop_oneof![Just(ALICE.to_string()), Just(BOB.to_string()), ".{0,40}".prop_map(String::from)];
    let request = (id(), id(), bytes(), 0..3_u32, 0..3_i32).prop_map(|(member, expected, nonce, version, lane)| {
        MessageType::ConnectRequest(ConnectRequest {
            cluster_name: "shop".into(),
            member_id: member,
            expected_member_id: expected,
            nonce,
            min_version: version,
            max_version: OLDEST_VERSION,
            lane,
            ..ConnectRequest::default()
        })
    });
    let challenge = (id(), bytes(), bytes(), 0..3_u32).prop_map(|(member_id, nonce, proof, version)| {
        let address = String::new();
        MessageType::ConnectChallenge(ConnectChallenge { nonce, proof, member_id, address, version })
    });
    let response = (-1..12_i32)
        .prop_map(|refusal| MessageType::ConnectResponse(ConnectResponse { refusal, ..ConnectResponse::default() }));
    let proof = bytes().prop_map(|proof| MessageType::ConnectProof(ConnectProof { proof }));
    proptest::option::of(prop_oneof![request, challenge, response, proof])
}

proptest! {
    #[test]
    fn random_frames_never_connect(
        frames in proptest::collection::vec(any_frame(), 0..6),
        accepting in any::<bool>(),
    ) {
        let mut side = if accepting { acceptor(local(BOB)) } else { alice(None) };
        let mut events = step(&mut side, Input::Start).1;
        for frame in frames {
            events.extend(step(&mut side, Input::Received(frame)).1);
        }
        prop_assert!(events.len() <= 1);
        prop_assert!(!matches!(events.as_slice(), [Event::Established(_)]));
    }
}
