//! The connection handshake, for both the initiator and the acceptor.
//!
//! With a secret or a certificate, in protocol 5 ([`Opening`]):
//!
//! ```text
//! initiator                                          acceptor
//!   ConnectRequest   cluster, member, versions, lane,
//!                    nonce, expected member  ------>   version and cluster match?
//!                    <------  ConnectChallenge  nonce, member, address, version
//!   ================ TLS 1.3, with certificates where a side has one ================
//!   ConnectProof                             ------>   valid secret or certificate?
//!   valid? the expected member?   <------  ConnectProof
//!                    <------  ConnectResponse   admitted by the driver
//! ```
//!
//! In protocol 4, and between nodes that have neither, there is no TLS, and the acceptor's proof is in its challenge
//! ([`Handshake`]).
//!
//! Either side may send a `ConnectResponse` with a [`Refusal`] instead of its next frame; that ends the handshake.
//!
//! When both sides emit [`Event::Established`], both belong to the cluster, agree on its name, and saw the same frames.
//! Each side proves this with an HMAC-SHA256 over the transcript. A separate label per side prevents reflection, and
//! both sides' nonces prevent replay. Only a peer that proved the secret learns whether it is admitted. An initiator
//! that reaches an unexpected member learns its authenticated id ([`Event::MetAnother`]); an unauthenticated peer can
//! cause no more than a [`Refusal`].
//!
//! With TLS, the transcript ends with a channel binding that only the two ends of the session know, so a proof cannot
//! be relayed to another session. `docs/operations/security.md` describes what an attacker can still do.
//!
//! The driver generates the nonce, performs each [`Effect::Send`], decodes at most 4 KiB per frame, answers
//! [`Effect::Admit`], and enforces a timeout of its choice.
//!
//! Source: the mutual challenge-response authentication of RFC 5802, without its password storage.
//!
//! ```
//! use gristmill_core::Outbox;
//! use gristmill_core::session::{Effect, Event, Handshake, Input, LocalPeer, Nonce, Secret};
//! use gristmill_messages::{MemberId, remote::Lane};
//!
//! let local = |id| LocalPeer {
//!     cluster: "shop".into(),
//!     member: MemberId::new(id),
//!     address: None,
//!     secret: Secret::new(b"xyzzy"),
//! };
//! let mut sides = [
//!     Handshake::initiator(local(1), Lane::Data, None, Nonce::new([1; 16])),
//!     Handshake::acceptor(local(2), Nonce::new([2; 16])),
//! ];
//! let mut turn = 0;
//! let mut input = Input::Start;
//! let mut out = Outbox::new();
//! let established = loop {
//!     sides[turn].handle(input, &mut out);
//!     if let Some(event) = out.drain_events().next() {
//!         break event;
//!     }
//!     let effect = out.drain_effects().next();
//!     input = match effect {
//!         Some(Effect::Send(frame)) => {
//!             turn = 1 - turn;
//!             Input::Received(Some(frame))
//!         }
//!         _ => Input::Admission(Ok(())),
//!     };
//! };
//! assert!(matches!(established, Event::Established(peer) if peer.member == MemberId::new(1)));
//! ```

mod handshake;
mod opening;
mod refusal;
mod transcript;

pub use handshake::{Effect, Event, Handshake, Input};
pub use opening::{Channel, Opening, Policy};
pub use refusal::{Refusal, RefusalKind};

use alloc::string::String;
use alloc::sync::Arc;
use core::fmt;

use gristmill_messages::{MemberId, remote::Lane};

use crate::member::Address;

/// The protocol version of this build.
pub const VERSION: u32 = 5;

/// The previous protocol version, which this build also supports.
pub const OLDEST_VERSION: u32 = 4;

/// The maximum size of an encoded handshake frame, in bytes.
pub const MAX_FRAME: usize = 4 * 1024;

/// The local side of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalPeer {
    /// The name of the cluster; both sides of a connection must agree.
    pub cluster: String,
    /// The id of this process.
    pub member: MemberId,
    /// The listen address; `None` for a client.
    pub address: Option<Address>,
    /// The shared secret, which both sides must know.
    pub secret: Secret,
}

/// The other side of an established connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The id that the peer claims. The secret proves that it belongs to the cluster, not which member it is.
    pub member: MemberId,
    /// The listen address; `None` for a client.
    pub address: Option<Address>,
    /// The kind of traffic that the connection carries.
    pub lane: Lane,
    /// The negotiated protocol version.
    pub version: u32,
}

/// The secret that the members of a cluster share. The default is empty and provides no authentication.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(Option<Arc<[u8]>>);

impl Secret {
    /// Wraps the bytes. Use at least 16 random bytes.
    #[must_use]
    pub fn new(bytes: &[u8]) -> Self {
        Self((!bytes.is_empty()).then(|| bytes.into()))
    }

    /// Whether no secret is set.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        self.0.as_deref().unwrap_or_default()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// Random bytes that one side generates for one handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Nonce([u8; 16]);

impl Nonce {
    /// Wraps bytes from a cryptographically secure generator.
    #[must_use]
    pub const fn new(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    pub(crate) const fn bytes(&self) -> &[u8; 16] {
        &self.0
    }
}

#[cfg(test)]
mod tests;
