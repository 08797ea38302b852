//! The encrypted handshake of protocol 5, and the negotiation between it and the plaintext [`Handshake`].

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::iter::once;
use core::mem::replace;

use gristmill_messages::MemberId;
use gristmill_messages::remote::frame::MessageType;
use gristmill_messages::remote::{ConnectChallenge, ConnectProof, ConnectRequest, Lane};

use super::handshake::{Effect, Event, Greeting, Handshake, HandshakeState, Input, Transition, malformed, refused};
use super::refusal::RefusalKind;
use super::transcript::{ACCEPTOR, INITIATOR, PROOF_BYTES, Transcript};
use super::{LocalPeer, Nonce, OLDEST_VERSION, Secret, VERSION};
use crate::outbox::Outbox;

/// The first version that encrypts.
const ENCRYPTS: u32 = 5;

/// A node's security policy, in addition to the secret of its [`LocalPeer`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Policy {
    /// A second accepted secret, for secret rotation. Peers of protocol 4 must use the primary one.
    #[doc(alias = "secret rotation")]
    pub former_secret: Secret,
    /// The driver presents a certificate and verifies those of peers (mTLS).
    pub has_certificate: bool,
    /// Rejects peers of protocol 4.
    pub requires_encryption: bool,
}

/// The properties of a TLS session that the driver has established.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Channel {
    /// The `tls-exporter` channel binding of RFC 9266, which only the two ends of this session know.
    pub binding: [u8; 32],
    /// The result of verifying the peer's certificate; `None` if this node does not verify certificates.
    pub certificate: Option<Result<(), String>>,
}

/// One side of a handshake in the newest protocol that both sides support. It is driven like a [`Handshake`], except
/// that when it [wants TLS](Self::wants_tls), the driver sets up TLS instead of reading a frame.
#[derive(Debug)]
#[doc(alias = "handshake")]
pub struct Opening {
    /// Handles the steps before the TLS session and after the proofs.
    handshake: Handshake,
    /// The non-empty secrets.
    secrets: Vec<Secret>,
    encrypts: bool,
    is_initiator: bool,
    phase: TlsPhase,
}

/// | phase | legal next phases |
/// | --- | --- |
/// | `Outside` | `AwaitingTls` |
/// | `AwaitingTls` | `AwaitingProof`, `Outside` at the end |
/// | `AwaitingProof` | `Outside` |
#[derive(Debug)]
enum TlsPhase {
    /// The [`Handshake`] holds the state. In the other phases it is inactive.
    Outside,
    AwaitingTls(Box<Greeting>),
    AwaitingProof(Box<Greeting>, Channel),
}

type HandshakeOut = Outbox<Effect, Event>;

impl Opening {
    /// Creates the connecting side. If `expected` is set, any other member is rejected.
    #[must_use]
    pub fn initiator(local: LocalPeer, policy: &Policy, lane: Lane, expected: Option<MemberId>, nonce: Nonce) -> Self {
        Self::new(Handshake::initiator(local, lane, expected, nonce), policy)
    }

    /// Creates the accepting side.
    #[must_use]
    pub fn acceptor(local: LocalPeer, policy: &Policy, nonce: Nonce) -> Self {
        Self::new(Handshake::acceptor(local, nonce), policy)
    }

    fn new(mut handshake: Handshake, policy: &Policy) -> Self {
        let is_initiator = matches!(handshake.state, HandshakeState::Initiating(_));
        let own = &handshake.local.secret;
        let secrets: Vec<_> = [own, &policy.former_secret].into_iter().filter(|it| !it.is_empty()).cloned().collect();
        let encrypts = !secrets.is_empty() || policy.has_certificate || policy.requires_encryption;

        // Anyone can compute the proof of protocol 4 for an empty secret.
        let is_strict = policy.requires_encryption || encrypts && own.is_empty();
        handshake.set_versions(if is_strict { ENCRYPTS } else { OLDEST_VERSION }..=VERSION);
        Self { handshake, secrets, encrypts, is_initiator, phase: TlsPhase::Outside }
    }

    /// Whether this side is the client of the TLS session.
    #[must_use]
    pub const fn is_initiator(&self) -> bool {
        self.is_initiator
    }

    /// Whether the driver must now set up TLS and then call [`encrypted`](Self::encrypted).
    #[must_use]
    pub const fn wants_tls(&self) -> bool {
        matches!(self.phase, TlsPhase::AwaitingTls(_))
    }

    /// Processes one input. After the [`Event`], all inputs are ignored.
    pub fn handle(&mut self, input: Input, out: &mut HandshakeOut) {
        let next = match (replace(&mut self.phase, TlsPhase::Outside), input) {
            (TlsPhase::Outside, input) => match self.greet(&input, out) {
                Some(next) => next,
                None => return self.handshake.handle(input, out),
            },
            (TlsPhase::AwaitingProof(greeting, channel), Input::Received(Some(MessageType::ConnectProof(proof)))) => {
                self.proven(*greeting, &channel, &proof.proof, out)
            }
            (phase, Input::Start | Input::Admission(_)) => {
                self.phase = phase;
                return;
            }
            (_, Input::Refuse(refusal)) => Err(Event::Refused(refusal)),
            // A refusal, or an unexpected frame.
            (_, Input::Received(Some(frame))) => self.handshake.received(HandshakeState::Ended, frame, out),
            (_, Input::Received(None)) => Err(malformed("an unknown frame")),
        };
        self.handshake.transition(next, out);
    }

    /// Reports that the TLS session is established. It carries all further frames.
    pub fn encrypted(&mut self, channel: Channel, out: &mut HandshakeOut) {
        let mut greeting = match replace(&mut self.phase, TlsPhase::Outside) {
            TlsPhase::AwaitingTls(greeting) => greeting,
            phase => {
                self.phase = phase;
                return;
            }
        };
        greeting.transcript.field(&channel.binding);
        if self.is_initiator {
            out.effect(proof(&greeting.transcript, INITIATOR, &self.secrets));
        }
        self.phase = TlsPhase::AwaitingProof(greeting, channel);
    }

    /// Handles the first frame of a peer with which this side will encrypt. Returns `None` for any other input.
    fn greet(&mut self, input: &Input, out: &mut HandshakeOut) -> Option<Transition> {
        if !self.encrypts {
            return None;
        }
        let Input::Received(Some(frame)) = input else { return None };

        let greeting = match (&self.handshake.state, frame) {
            (HandshakeState::AwaitingRequest(nonce), MessageType::ConnectRequest(request))
                if request.max_version >= ENCRYPTS =>
            {
                self.requested(request, *nonce, out)
            }
            (HandshakeState::AwaitingChallenge(request), MessageType::ConnectChallenge(answer))
                if answer.version >= ENCRYPTS =>
            {
                self.challenged(request, answer)
            }
            _ => return None,
        };
        match greeting {
            Ok(greeting) => {
                self.phase = TlsPhase::AwaitingTls(Box::new(greeting));
                Some(Ok(HandshakeState::Ended))
            }
            Err(event) => Some(Err(event)),
        }
    }

    fn requested(&self, request: &ConnectRequest, nonce: Nonce, out: &mut HandshakeOut) -> Result<Greeting, Event> {
        let (challenge, greeting) = self.handshake.read_request(request, nonce)?;
        out.effect(Effect::Send(MessageType::ConnectChallenge(challenge)));
        Ok(greeting)
    }

    fn challenged(&self, request: &ConnectRequest, challenge: &ConnectChallenge) -> Result<Greeting, Event> {
        if !challenge.proof.is_empty() {
            return Err(refused(RefusalKind::Secret, "the listening node has neither a secret nor a certificate"));
        }
        self.handshake.read_challenge(request, challenge)
    }

    fn proven(&self, greeting: Greeting, channel: &Channel, proofs: &[u8], out: &mut HandshakeOut) -> Transition {
        let Greeting { transcript, peer, is_expected } = greeting;
        let shared = self.check(&transcript, channel, proofs)?;
        let is_expected = is_expected && peer.member != self.handshake.local.member;
        if self.is_initiator {
            return if is_expected { Ok(HandshakeState::AwaitingResponse(peer)) } else { Err(Event::MetAnother(peer)) };
        }
        // Also sent to an initiator that expects another member, so that it learns which one is here.
        out.effect(proof(&transcript, ACCEPTOR, shared));
        self.handshake.ask_admission(peer, is_expected, out)
    }

    /// Authenticates the peer by its certificate or by a shared secret, which is returned.
    fn check(&self, transcript: &Transcript, channel: &Channel, proofs: &[u8]) -> Result<Option<&Secret>, Event> {
        let (label, side) =
            if self.is_initiator { (ACCEPTOR, "listening node") } else { (INITIATOR, "connecting node") };
        // Allow no more guesses than a member has secrets.
        let mut proofs = proofs.chunks(PROOF_BYTES).take(3);
        if !proofs.next().is_some_and(|first| transcript.verify(label, &Secret::default(), first)) {
            return Err(malformed("it was altered or replayed, or a proxy terminated its TLS"));
        }

        let shared = self.secrets.iter().find(|own| proofs.clone().any(|proof| transcript.verify(label, own, proof)));
        let problem = match (shared, &channel.certificate) {
            (Some(_), _) | (_, Some(Ok(()))) => return Ok(shared),
            (None, Some(Err(problem))) => format!("certificate {problem}, and no secret is shared"),
            (None, None) => {
                "secret is missing or differs (check for a trailing newline or a byte order mark)".to_string()
            }
        };
        let kind = if channel.certificate.is_some() { RefusalKind::Certificate } else { RefusalKind::Secret };
        Err(refused(kind, format!("the {side}'s {problem}")))
    }
}

/// One proof without a secret, which verifies that both sides saw the same transcript, plus one per secret.
fn proof<'a>(transcript: &Transcript, label: &[u8], secrets: impl IntoIterator<Item = &'a Secret>) -> Effect {
    let secrets = once(Secret::default()).chain(secrets.into_iter().cloned());
    let proof = secrets.flat_map(|secret| transcript.proof(label, &secret)).collect();
    Effect::Send(MessageType::ConnectProof(ConnectProof { proof }))
}

#[cfg(test)]
mod tests;
