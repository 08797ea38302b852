//! The handshake of protocol 5, which encrypts, and the choice between it and the plain [`Handshake`].

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::iter::once;
use core::mem::replace;

use gristmill_messages::MemberId;
use gristmill_messages::remote::frame::MessageType;
use gristmill_messages::remote::{ConnectChallenge, ConnectProof, ConnectRequest, Lane};

use super::handshake::{Greeted, Next, State, malformed, refused};
use super::transcript::{ACCEPTOR, INITIATOR, PROOF, Transcript};
use super::{Effect, Event, Handshake, Input, LocalPeer, Nonce, OLDEST_VERSION, RefusalKind, Secret, VERSION};
use crate::Outbox;

/// The first version that encrypts.
const ENCRYPTS: u32 = 5;

/// What a node accepts and demands, beside the secret of its [`LocalPeer`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Policy {
    /// A second secret, while the cluster changes from one to another. Peers of protocol 4 need the first.
    pub former_secret: Secret,
    /// The shell presents a certificate, and checks those of peers.
    pub has_certificate: bool,
    /// Peers of protocol 4 are refused.
    pub requires_encryption: bool,
}

/// What the shell knows of a TLS session that it has set up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Channel {
    /// The `tls-exporter` of RFC 9266, which only the two ends of this session have.
    pub binding: [u8; 32],
    /// Whether the peer's certificate is one of the cluster, or why not. None if this node checks none.
    pub certificate: Option<Result<(), String>>,
}

/// Opens one connection, of either side, in the newest protocol that both speak. It is driven as a [`Handshake`] is,
/// but when it [wants TLS](Self::wants_tls), the shell sets that up instead of reading a frame.
#[derive(Debug)]
pub struct Opening {
    /// Does all before the TLS session, and all after the proofs.
    handshake: Handshake,
    /// None of them is empty.
    secrets: Vec<Secret>,
    encrypts: bool,
    is_initiator: bool,
    phase: Phase,
}

/// | phase | legal next phases |
/// | --- | --- |
/// | `Outside` | `AwaitingTls` |
/// | `AwaitingTls` | `AwaitingProof`, `Outside` at the end |
/// | `AwaitingProof` | `Outside` |
#[derive(Debug)]
enum Phase {
    /// The [`Handshake`] has the state. In the other phases it has none.
    Outside,
    AwaitingTls(Box<Greeted>),
    AwaitingProof(Box<Greeted>, Channel),
}

type Out = Outbox<Effect, Event>;

impl Opening {
    /// The side that connects. `expected`: refuse any other member.
    #[must_use]
    pub fn initiator(local: LocalPeer, policy: &Policy, lane: Lane, expected: Option<MemberId>, nonce: Nonce) -> Self {
        Self::new(Handshake::initiator(local, lane, expected, nonce), policy, true)
    }

    /// The side that was connected to.
    #[must_use]
    pub fn acceptor(local: LocalPeer, policy: &Policy, nonce: Nonce) -> Self {
        Self::new(Handshake::acceptor(local, nonce), policy, false)
    }

    fn new(mut handshake: Handshake, policy: &Policy, is_initiator: bool) -> Self {
        let own = &handshake.local.secret;
        let secrets: Vec<_> = [own, &policy.former_secret].into_iter().filter(|it| !it.is_empty()).cloned().collect();
        let encrypts = !secrets.is_empty() || policy.has_certificate || policy.requires_encryption;
        // Any stranger can compute the proof of protocol 4 for an empty secret.
        let is_strict = policy.requires_encryption || encrypts && own.is_empty();
        handshake.speak(if is_strict { ENCRYPTS } else { OLDEST_VERSION }..=VERSION);
        Self { handshake, secrets, encrypts, is_initiator, phase: Phase::Outside }
    }

    /// Whether this side is the client of the TLS session.
    #[must_use]
    pub const fn is_initiator(&self) -> bool {
        self.is_initiator
    }

    /// Whether the shell has to set up TLS now, and to call [`encrypted`](Self::encrypted) then.
    #[must_use]
    pub const fn wants_tls(&self) -> bool {
        matches!(self.phase, Phase::AwaitingTls(_))
    }

    /// Takes one step. After the [`Event`], every input is ignored.
    pub fn handle(&mut self, input: Input, out: &mut Out) {
        let next = match (replace(&mut self.phase, Phase::Outside), input) {
            (Phase::Outside, input) => match self.greet(&input, out) {
                Some(next) => next,
                None => return self.handshake.handle(input, out),
            },
            (Phase::AwaitingProof(greeted, channel), Input::Received(Some(MessageType::ConnectProof(proof)))) => {
                self.proven(*greeted, &channel, &proof.proof, out)
            }
            (phase, Input::Start | Input::Admission(_)) => return self.phase = phase,
            (_, Input::Refuse(refusal)) => Err(Event::Refused(refusal)),
            // A refusal, or a frame out of turn.
            (_, Input::Received(Some(frame))) => self.handshake.received(State::Ended, frame, out),
            (_, Input::Received(None)) => Err(malformed("an unknown frame")),
        };
        self.handshake.go_on(next, out);
    }

    /// The TLS session stands, and carries all further frames.
    pub fn encrypted(&mut self, channel: Channel, out: &mut Out) {
        let mut greeted = match replace(&mut self.phase, Phase::Outside) {
            Phase::AwaitingTls(greeted) => greeted,
            phase => return self.phase = phase,
        };
        greeted.transcript.field(&channel.binding);
        if self.is_initiator {
            out.effect(proof(&greeted.transcript, INITIATOR, &self.secrets));
        }
        self.phase = Phase::AwaitingProof(greeted, channel);
    }

    /// Takes the first frame of a peer with which this side encrypts. None for any other input.
    fn greet(&mut self, input: &Input, out: &mut Out) -> Option<Next> {
        let (Input::Received(Some(frame)), true) = (input, self.encrypts) else { return None };
        let greeted = match (&self.handshake.state, frame) {
            (State::AwaitingRequest(nonce), MessageType::ConnectRequest(request))
                if request.max_version >= ENCRYPTS =>
            {
                self.requested(request, *nonce, out)
            }
            (State::AwaitingChallenge(request), MessageType::ConnectChallenge(answer))
                if answer.version >= ENCRYPTS =>
            {
                self.challenged(request, answer)
            }
            _ => return None,
        };
        Some(greeted.map(|greeted| {
            self.phase = Phase::AwaitingTls(Box::new(greeted));
            State::Ended
        }))
    }

    fn requested(&self, request: &ConnectRequest, nonce: Nonce, out: &mut Out) -> Result<Greeted, Event> {
        let (challenge, greeted) = self.handshake.read_request(request, nonce)?;
        out.effect(Effect::Send(MessageType::ConnectChallenge(challenge)));
        Ok(greeted)
    }

    fn challenged(&self, request: &ConnectRequest, challenge: &ConnectChallenge) -> Result<Greeted, Event> {
        if !challenge.proof.is_empty() {
            return Err(refused(RefusalKind::Secret, "the listening node has neither a secret nor a certificate"));
        }
        self.handshake.read_challenge(request, challenge)
    }

    fn proven(&self, greeted: Greeted, channel: &Channel, proofs: &[u8], out: &mut Out) -> Next {
        let Greeted { transcript, peer, is_expected } = greeted;
        let shared = self.check(&transcript, channel, proofs)?;
        let is_expected = is_expected && peer.member != self.handshake.local.member;
        if self.is_initiator {
            return if is_expected { Ok(State::AwaitingResponse(peer)) } else { Err(Event::MetAnother(peer)) };
        }
        // Also for an initiator that expects another member, and so learns which one is here.
        out.effect(proof(&transcript, ACCEPTOR, shared));
        self.handshake.ask_admission(peer, is_expected, out)
    }

    /// Whether the peer belongs to the cluster, by its certificate or by the secret that is returned.
    fn check(&self, transcript: &Transcript, channel: &Channel, proofs: &[u8]) -> Result<Option<&Secret>, Event> {
        let (label, side) =
            if self.is_initiator { (ACCEPTOR, "listening node") } else { (INITIATOR, "connecting node") };
        // No more guesses than a member has secrets.
        let mut proofs = proofs.chunks(PROOF).take(3);
        if !proofs.next().is_some_and(|first| transcript.verify(label, &Secret::default(), first)) {
            return Err(malformed("it was altered or replayed, or a proxy has opened its TLS"));
        }
        let shared = self.secrets.iter().find(|own| proofs.clone().any(|proof| transcript.verify(label, own, proof)));
        let problem = match (shared, &channel.certificate) {
            (Some(_), _) | (_, Some(Ok(()))) => return Ok(shared),
            (None, Some(Err(problem))) => format!("certificate {problem}, and no secret is shared"),
            (None, None) => "secret is missing or differs, if only by a newline".to_string(),
        };
        let kind = if channel.certificate.is_some() { RefusalKind::Certificate } else { RefusalKind::Secret };
        Err(refused(kind, format!("the {side}'s {problem}")))
    }
}

/// One proof without a secret, by which both sides compare what they have seen, and one for each secret.
fn proof<'a>(transcript: &Transcript, label: &[u8], secrets: impl IntoIterator<Item = &'a Secret>) -> Effect {
    let secrets = once(Secret::default()).chain(secrets.into_iter().cloned());
    let proof = secrets.flat_map(|secret| transcript.proof(label, &secret)).collect();
    Effect::Send(MessageType::ConnectProof(ConnectProof { proof }))
}

#[cfg(test)]
mod tests;
