use alloc::format;
use alloc::string::{String, ToString};
use core::fmt::Display;
use core::ops::RangeInclusive;

use gristmill_messages::MemberId;
use gristmill_messages::remote::frame::MessageType;
use gristmill_messages::remote::{ConnectChallenge, ConnectProof, ConnectRequest, ConnectResponse, Lane};

use super::refusal::{Refusal, RefusalKind};
use super::transcript::{ACCEPTOR, INITIATOR, Transcript};
use super::{LocalPeer, Nonce, OLDEST_VERSION, Peer};
use crate::member::Address;
use crate::outbox::Outbox;

/// An input to a handshake.
#[derive(Debug, Clone, PartialEq)]
pub enum Input {
    /// Starts the handshake. The initiator sends its request; the acceptor ignores this input.
    Start,
    /// A frame arrived; `None` if its type is unknown to this version.
    Received(Option<MessageType>),
    /// The answer to [`Effect::Admit`].
    Admission(Result<(), Refusal>),
    /// The driver aborts and notifies the peer, because a frame was invalid or a limit was reached.
    Refuse(Refusal),
}

/// An action for the driver to perform.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    /// Send this frame.
    Send(MessageType),
    /// Decide whether to admit this authenticated peer.
    Admit(Peer),
}

/// The final result of a handshake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The connection is established.
    Established(Peer),
    /// This side rejected the peer and notified it.
    Refused(Refusal),
    /// The peer rejected this side.
    RefusedByPeer(Refusal),
    /// An authenticated member other than the expected one listens at the address, and this side rejected it. Only
    /// initiators emit this.
    MetAnother(Peer),
}

/// One side of a plaintext handshake. On its own it uses protocol 4; see [`Opening`](super::Opening).
#[derive(Debug)]
pub struct Handshake {
    pub(super) local: LocalPeer,
    pub(super) state: HandshakeState,
    versions: RangeInclusive<u32>,
}

/// The unauthenticated content of both sides' first frames.
#[derive(Debug)]
pub(super) struct Greeting {
    pub(super) transcript: Transcript,
    pub(super) peer: Peer,
    /// The acceptor is the member that the initiator expects.
    pub(super) is_expected: bool,
}

/// The next state, or the event that ends the handshake.
pub(super) type Transition = Result<HandshakeState, Event>;

/// | state | legal next states |
/// | --- | --- |
/// | `Initiating` | `AwaitingChallenge`, `Ended` |
/// | `AwaitingChallenge` | `AwaitingResponse`, `Ended` |
/// | `AwaitingResponse` | `Ended` |
/// | `AwaitingRequest` | `AwaitingProof`, `Ended` |
/// | `AwaitingProof` | `AwaitingAdmission`, `Ended` |
/// | `AwaitingAdmission` | `Ended` |
/// | `Ended` | none |
#[derive(Debug)]
pub(super) enum HandshakeState {
    Initiating(ConnectRequest),
    AwaitingChallenge(ConnectRequest),
    AwaitingResponse(Peer),
    AwaitingRequest(Nonce),
    AwaitingProof(Greeting),
    AwaitingAdmission(Peer),
    Ended,
}

impl Handshake {
    /// Creates the connecting side. If `expected` is set, any other member is rejected.
    #[must_use]
    pub fn initiator(local: LocalPeer, lane: Lane, expected: Option<MemberId>, nonce: Nonce) -> Self {
        let request = ConnectRequest {
            cluster_name: local.cluster.clone(),
            member_id: local.member.to_string(),
            address: text(local.address.as_ref()),
            min_version: OLDEST_VERSION,
            max_version: OLDEST_VERSION,
            lane: lane.into(),
            nonce: nonce.bytes().to_vec().into(),
            expected_member_id: text(expected.as_ref()),
        };
        Self { local, state: HandshakeState::Initiating(request), versions: OLDEST_VERSION..=OLDEST_VERSION }
    }

    /// Creates the accepting side.
    #[must_use]
    pub const fn acceptor(local: LocalPeer, nonce: Nonce) -> Self {
        Self { local, state: HandshakeState::AwaitingRequest(nonce), versions: OLDEST_VERSION..=OLDEST_VERSION }
    }

    /// Processes one input. After the [`Event`], all inputs are ignored.
    pub fn handle(&mut self, input: Input, out: &mut Outbox<Effect, Event>) {
        let next = self.step(input, out);
        self.transition(next, out);
    }

    /// Sets the supported versions. Must be called before the first input.
    pub(super) fn set_versions(&mut self, versions: RangeInclusive<u32>) {
        if let HandshakeState::Initiating(request) = &mut self.state {
            request.min_version = *versions.start();
            request.max_version = *versions.end();
        }
        self.versions = versions;
    }

    pub(super) fn transition(&mut self, next: Transition, out: &mut Outbox<Effect, Event>) {
        match next {
            Ok(next) => self.state = next,
            Err(event) => {
                self.state = HandshakeState::Ended;
                let refusal = match &event {
                    Event::Refused(refusal) => Some(refusal.clone()),
                    Event::MetAnother(peer) => {
                        let detail = format!("{} is not the expected member", peer.member);
                        Some(Refusal::new(RefusalKind::WrongMember, detail))
                    }
                    Event::Established(_) | Event::RefusedByPeer(_) => None,
                };
                if let Some(refusal) = refusal {
                    out.effect(Effect::Send(MessageType::ConnectResponse(refusal.into())));
                }
                out.event(event);
            }
        }
    }

    fn step(&mut self, input: Input, out: &mut Outbox<Effect, Event>) -> Transition {
        let state = core::mem::replace(&mut self.state, HandshakeState::Ended);
        match (state, input) {
            (HandshakeState::Ended, _) => Ok(HandshakeState::Ended),
            (_, Input::Refuse(refusal)) => Err(Event::Refused(refusal)),
            (HandshakeState::Initiating(request), Input::Start) => {
                out.effect(Effect::Send(MessageType::ConnectRequest(request.clone())));
                Ok(HandshakeState::AwaitingChallenge(request))
            }
            (HandshakeState::AwaitingAdmission(peer), Input::Admission(admission)) => {
                admission.map_err(Event::Refused)?;
                out.effect(Effect::Send(MessageType::ConnectResponse(ConnectResponse {
                    member_id: self.local.member.to_string(),
                    version: peer.version,
                    ..ConnectResponse::default()
                })));
                Err(Event::Established(peer))
            }
            // Ignore the start of an acceptor, and an unsolicited admission.
            (state, Input::Start | Input::Admission(_)) => Ok(state),
            (state, Input::Received(Some(frame))) => self.received(state, frame, out),
            (_, Input::Received(None)) => Err(malformed("an unknown frame")),
        }
    }

    pub(super) fn received(
        &self,
        state: HandshakeState,
        frame: MessageType,
        out: &mut Outbox<Effect, Event>,
    ) -> Transition {
        match (state, frame) {
            (HandshakeState::AwaitingRequest(nonce), MessageType::ConnectRequest(request)) => {
                let (mut challenge, greeting) = self.read_request(&request, nonce)?;
                // Also sent to an initiator that expects another member, so that it learns which one is here.
                challenge.proof = greeting.transcript.proof(ACCEPTOR, &self.local.secret).into();
                out.effect(Effect::Send(MessageType::ConnectChallenge(challenge)));
                Ok(HandshakeState::AwaitingProof(greeting))
            }
            (HandshakeState::AwaitingChallenge(request), MessageType::ConnectChallenge(challenge)) => {
                self.challenged(&request, &challenge, out)
            }
            (
                HandshakeState::AwaitingProof(Greeting { transcript, peer, is_expected }),
                MessageType::ConnectProof(proof),
            ) => {
                if !transcript.verify(INITIATOR, &self.local.secret, &proof.proof) {
                    return Err(refused(RefusalKind::Secret, "the initiator's proof is invalid"));
                }
                self.ask_admission(peer, is_expected, out)
            }
            (state, MessageType::ConnectResponse(response)) => match (state, Refusal::read(&response)) {
                (HandshakeState::AwaitingResponse(peer), None) => Err(Event::Established(peer)),
                (HandshakeState::AwaitingResponse(_), Some(refusal)) => Err(Event::RefusedByPeer(refusal)),
                // A blocked member shuts down, so an unauthenticated peer must not be able to send `Blocked`.
                (_, Some(refusal)) if refusal.kind != RefusalKind::Blocked => Err(Event::RefusedByPeer(refusal)),
                _ => Err(malformed("accepted or blocked before authentication")),
            },
            _ => Err(malformed("an unexpected frame")),
        }
    }

    pub(super) fn ask_admission(&self, peer: Peer, is_expected: bool, out: &mut Outbox<Effect, Event>) -> Transition {
        if !is_expected {
            return Err(refused(RefusalKind::WrongMember, format!("this is {}", self.local.member)));
        }
        out.effect(Effect::Admit(peer.clone()));
        Ok(HandshakeState::AwaitingAdmission(peer))
    }

    /// Returns the challenge without a proof.
    pub(super) fn read_request(
        &self,
        request: &ConnectRequest,
        nonce: Nonce,
    ) -> Result<(ConnectChallenge, Greeting), Event> {
        // Check the version first, because other fields may change their meaning in later versions.
        let version = self.negotiate_version(request)?;
        let member: MemberId = request.member_id.parse().map_err(malformed)?;
        check_nonce(&request.nonce)?;
        let lane = Lane::try_from(request.lane).map_err(|_| malformed("no such lane"))?;
        if request.cluster_name != self.local.cluster {
            return Err(refused(RefusalKind::ClusterName, format!("this is {:?}", self.local.cluster)));
        }

        let challenge = ConnectChallenge {
            nonce: nonce.bytes().to_vec().into(),
            member_id: self.local.member.to_string(),
            address: text(self.local.address.as_ref()),
            version,
            ..ConnectChallenge::default()
        };
        let transcript = Transcript::new(request, &challenge);
        let is_expected = [String::new(), challenge.member_id.clone()].contains(&request.expected_member_id);
        let peer = Peer { member, address: address(&request.address), lane, version };
        Ok((challenge, Greeting { transcript, peer, is_expected }))
    }

    /// The newest version that both sides support.
    fn negotiate_version(&self, request: &ConnectRequest) -> Result<u32, Event> {
        let min = request.min_version;
        let max = request.max_version;
        let (oldest, newest) = self.versions.clone().into_inner();
        let version = max.min(newest);
        if version < min.max(oldest) {
            let why = if version == OLDEST_VERSION && oldest > version { ", which does not encrypt" } else { "" };
            let detail =
                format!("the listening node supports {oldest} to {newest}, the connecting node {min} to {max}{why}");
            return Err(refused(RefusalKind::Version, detail));
        }
        Ok(version)
    }

    pub(super) fn read_challenge(
        &self,
        request: &ConnectRequest,
        challenge: &ConnectChallenge,
    ) -> Result<Greeting, Event> {
        check_nonce(&challenge.nonce)?;
        let member = challenge.member_id.parse::<MemberId>().map_err(malformed)?;
        let version = challenge.version;
        if !self.versions.contains(&version) {
            return Err(refused(RefusalKind::Version, format!("{version} was not offered")));
        }
        let peer = Peer { member, address: address(&challenge.address), lane: request.lane(), version };
        let is_expected = [String::new(), member.to_string()].contains(&request.expected_member_id);
        Ok(Greeting { transcript: Transcript::new(request, challenge), peer, is_expected })
    }

    fn challenged(
        &self,
        request: &ConnectRequest,
        challenge: &ConnectChallenge,
        out: &mut Outbox<Effect, Event>,
    ) -> Transition {
        let Greeting { transcript, peer, is_expected } = self.read_challenge(request, challenge)?;
        if challenge.proof.is_empty() {
            return Err(refused(RefusalKind::Secret, "the listening node asks for a secret or a certificate"));
        }
        if !transcript.verify(ACCEPTOR, &self.local.secret, &challenge.proof) {
            return Err(refused(RefusalKind::Secret, "the acceptor's proof is invalid, or a frame was altered"));
        }
        if !is_expected || peer.member == self.local.member {
            return Err(Event::MetAnother(peer));
        }
        let proof = transcript.proof(INITIATOR, &self.local.secret).into();
        out.effect(Effect::Send(MessageType::ConnectProof(ConnectProof { proof })));
        Ok(HandshakeState::AwaitingResponse(peer))
    }
}

pub(super) fn refused(kind: RefusalKind, detail: impl Display) -> Event {
    Event::Refused(Refusal::new(kind, detail))
}

pub(super) fn malformed(detail: impl Display) -> Event {
    refused(RefusalKind::Malformed, detail)
}

/// An absent value is an empty string on the wire.
fn text(value: Option<&impl Display>) -> String {
    value.map(ToString::to_string).unwrap_or_default()
}

fn address(text: &str) -> Option<Address> {
    (!text.is_empty()).then(|| text.into())
}

fn check_nonce(nonce: &[u8]) -> Result<(), Event> {
    if nonce.len() == 16 { Ok(()) } else { Err(malformed(format!("a nonce of {} bytes", nonce.len()))) }
}
