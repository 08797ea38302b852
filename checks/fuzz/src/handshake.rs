//! Runs both sides of a handshake with the fuzzer in the middle, which forwards, alters, replays, reflects and forges
//! frames. Checks that a side with a credential accepts no peer that lacks it, and is not downgraded to protocol 4.
//!
//! Input: a flag byte for the initiator, one for the acceptor, and steps whose number selects the receiving side.

use std::collections::VecDeque;

use gristmill_core::Outbox;
use gristmill_core::session::{
    Channel, Effect, Event, Handshake, Input, LocalPeer, Nonce, Opening, Peer, Policy, Refusal, RefusalKind, Secret,
};
use gristmill_messages::remote::{ConnectRequest, Frame, Lane, frame::MessageType};
use gristmill_messages::{MemberId, StableHasher};
use prost::Message;

use crate::script::{Step, step, steps};

// The four lower bits are the numbers of two secrets; 0 is none.
const CERTIFICATE: u8 = 0x10;
const STRICT: u8 = 0x20;
const OLD: u8 = 0x40;
/// The TLS session of this side terminates at an attacker.
const INTERCEPTED: u8 = 0x80;

/// Forwards the next frame of the other side, overriding its fields with those of the step's message.
const FORWARD: u8 = 0;
const REPLAY: u8 = 1;
const REFLECT: u8 = 2;
const FORGE: u8 = 3;
const ADMIT: u8 = 4;
const BLOCK: u8 = 5;

pub fn run(input: &[u8]) {
    play(input);
}

pub fn seeds() -> Vec<Vec<u8>> {
    let fitting = [[0, 0], [1, 1 | STRICT], [0b0110, 1], [CERTIFICATE; 2], [1 | OLD, 1], [1, 1 | OLD]];
    let others = [[1, 2], [0, 1], [1, 0], [1, CERTIFICATE], [OLD, CERTIFICATE], [1 | INTERCEPTED, 1]];
    let mut seeds = Vec::new();
    for flags in fitting.into_iter().chain(others) {
        let seed = undisturbed(flags);
        let is_established = play(&seed).iter().all(|side| matches!(side.end, Some(Event::Established(_))));
        assert_eq!(is_established, fitting.contains(&flags), "{flags:?}");
        seeds.push(seed);
    }

    let frame = |message| Frame { message_type: Some(message) };
    let mut forged = vec![1, 1];
    for (to, message) in [1, 1, 0, 0, 0].into_iter().zip(frames()) {
        forged.extend(step(FORGE, to, &frame(message)));
    }
    seeds.push(forged);

    let lowered = frame(MessageType::ConnectRequest(ConnectRequest { max_version: 4, ..Default::default() }));
    seeds.push([vec![1, 1], step(FORWARD, 1, &lowered), step(FORWARD, 0, &()), step(FORWARD, 1, &())].concat());
    seeds
}

/// The two frames of an initiator and the three of its acceptor.
pub fn frames() -> Vec<MessageType> {
    play(&undisturbed([1, 1])).into_iter().flat_map(|side| side.sent).collect()
}

fn undisturbed(flags: [u8; 2]) -> Vec<u8> {
    let steps = [(FORWARD, 1), (FORWARD, 0), (FORWARD, 1), (ADMIT, 1), (FORWARD, 0), (FORWARD, 0)];
    flags.into_iter().chain(steps.into_iter().flat_map(|(action, to)| step(action, to, &()))).collect()
}

fn play(input: &[u8]) -> Vec<Side> {
    let Some((flags, script)) = input.split_first_chunk::<2>() else { return Vec::new() };
    // Nonces repeat here, so secrets must not. Otherwise a proof copied into an input would stay valid.
    let salt = StableHasher::new().field(input).finish();
    let flags = flags.map(|flags| if flags & OLD == 0 { flags } else { flags & (OLD | 3) });
    let mut sides = vec![Side::new(0, flags, salt), Side::new(1, flags, salt)];
    for Step { action, number, bytes } in steps(script) {
        let to = usize::from(number % 2);
        let received = |message_type| {
            let mut frame = Frame { message_type };
            match frame.merge(bytes) {
                Ok(()) => Input::Received(frame.message_type),
                Err(error) => Input::Refuse(Refusal::new(RefusalKind::Malformed, error)),
            }
        };
        let input = match action % 7 {
            FORWARD => received(sides[1 - to].in_flight.pop_front()),
            REPLAY => received(sides[1 - to].sent.get(usize::from(number / 2 % 4)).cloned()),
            REFLECT => received(sides[to].sent.last().cloned()),
            FORGE => received(None),
            ADMIT => Input::Admission(Ok(())),
            BLOCK => Input::Admission(Err(Refusal::new(RefusalKind::Blocked, "dead"))),
            _ => Input::Start,
        };
        sides[to].handle(input);
    }
    sides
}

enum Machine {
    Old(Handshake),
    New(Opening),
}

struct Side {
    machine: Machine,
    index: u8,
    own: u8,
    other: u8,
    sent: Vec<MessageType>,
    in_flight: VecDeque<MessageType>,
    end: Option<Event>,
}

impl Side {
    fn new(index: u8, flags: [u8; 2], salt: u64) -> Self {
        let own = flags[usize::from(index)];
        let other = flags[usize::from(1 - index)];
        let [secret, former_secret] = secrets(own).map(|number| Secret::new(&salt.to_be_bytes().repeat(number.into())));
        let mut policy = Policy::default();
        policy.former_secret = former_secret;
        policy.has_certificate = own & CERTIFICATE != 0;
        policy.requires_encryption = own & STRICT != 0;

        let member = MemberId::new(index.into());
        let nonce = Nonce::new([index; 16]);
        let expected = Some(MemberId::new(1));
        let local = LocalPeer { cluster: "shop".into(), member, address: Some("host:1".into()), secret };
        let machine = match (index, own & OLD) {
            (0, 0) => Machine::New(Opening::initiator(local, &policy, Lane::Data, expected, nonce)),
            (_, 0) => Machine::New(Opening::acceptor(local, &policy, nonce)),
            (0, _) => Machine::Old(Handshake::initiator(local, Lane::Data, expected, nonce)),
            _ => Machine::Old(Handshake::acceptor(local, nonce)),
        };

        let mut side = Self { machine, index, own, other, sent: Vec::new(), in_flight: VecDeque::new(), end: None };
        side.handle(Input::Start);
        side
    }

    fn handle(&mut self, input: Input) {
        let mut out = Outbox::new();
        let channel = self.channel();
        match &mut self.machine {
            Machine::Old(handshake) => handshake.handle(input, &mut out),
            Machine::New(opening) => {
                opening.handle(input, &mut out);
                if opening.wants_tls() {
                    opening.encrypted(channel, &mut out);
                }
            }
        }

        assert!(self.end.is_none() || out.is_empty(), "nothing follows the end");
        for effect in out.drain_effects() {
            match effect {
                Effect::Admit(peer) => self.check_authenticated(Some(&peer)),
                Effect::Send(frame) => {
                    if self.index == 1 && matches!(frame, MessageType::ConnectProof(_)) {
                        self.check_authenticated(None);
                    }
                    self.sent.push(frame.clone());
                    self.in_flight.push_back(frame);
                }
            }
        }
        for event in out.drain_events() {
            match &event {
                Event::Established(peer) | Event::MetAnother(peer) => self.check_authenticated(Some(peer)),
                Event::RefusedByPeer(refusal) if refusal.kind == RefusalKind::Blocked => self.check_authenticated(None),
                _ => {}
            }
            assert_eq!(self.end.replace(event), None);
        }
    }

    fn is_direct(&self) -> bool {
        (self.own | self.other) & INTERCEPTED == 0
    }

    fn channel(&self) -> Channel {
        let checked = if self.is_direct() && self.other & CERTIFICATE != 0 { Ok(()) } else { Err("is missing".into()) };
        let binding = [if self.is_direct() { 7 } else { self.index }; 32];
        Channel { binding, certificate: (self.own & CERTIFICATE != 0).then_some(checked) }
    }

    /// Checks that the side was right to authenticate its peer. With a certificate, the peer's claimed identity
    /// suffices.
    fn check_authenticated(&self, peer: Option<&Peer>) {
        if self.own & !(OLD | INTERCEPTED) == 0 || self.channel().certificate == Some(Ok(())) {
            return;
        }
        let own = secrets(self.own);
        let other = secrets(self.other);
        let either = self.own | self.other;
        let version = if either & OLD == 0 { 5 } else { 4 };
        let is_proven = if version == 5 {
            self.is_direct() && own.iter().any(|secret| *secret != 0 && other.contains(secret))
        } else {
            either & STRICT == 0 && own[0] != 0 && own[0] == other[0]
        };
        assert!(is_proven, "{:#x} wrongly authenticated {:#x}", self.own, self.other);

        let member = MemberId::new((1 - self.index).into());
        let address = Some("host:1".into());
        assert!(peer.is_none_or(|peer| *peer == Peer { member, address, lane: Lane::Data, version }), "{peer:?}");
    }
}

fn secrets(flags: u8) -> [u8; 2] {
    [flags & 3, (flags >> 2) & 3]
}
