//! The handshake that opens each connection, for both of its sides.
//!
//! With a secret or a certificate, in protocol 5 ([`Opening`]):
//!
//! ```text
//! initiator                                          acceptor
//!   ConnectRequest   cluster, member, versions, lane,
//!                    nonce, expected member  ------>   version and cluster fit?
//!                    <------  ConnectChallenge  nonce, member, address, version
//!   ================ TLS 1.3, with certificates where a side has one ================
//!   ConnectProof                             ------>   a secret fits, or the certificate?
//!   the same? the expected one?   <------  ConnectProof
//!                    <------  ConnectResponse   admitted by the shell
//! ```
//!
//! In protocol 4, and between nodes that have neither, there is no TLS, and the acceptor's proof is in its challenge
//! ([`Handshake`]).
//!
//! Either side may send a `ConnectResponse` with a [`Refusal`] instead of its next frame; that ends the handshake.
//!
//! When [`Event::Established`] comes on both sides, both belong to the cluster, give it one name, and saw the same
//! frames: each proves it by an HMAC-SHA256 over the transcript, with a label of its own, so that no proof can be sent
//! back, and with the nonces of both, so that none can be used twice. Only a peer that proved the secret learns whether
//! it is admitted. An initiator that meets another member than the expected one learns from a proof which one it is
//! ([`Event::MetAnother`]); the word of a stranger is never more than a [`Refusal`].
//!
//! With TLS the transcript ends with a value that only the two ends of the session have, so no proof can be passed on
//! to another session. `docs/operations/security.md` says what an attacker can still do.
//!
//! The shell draws the nonce, sends each [`Effect::Send`], decodes at most 4 KiB for each frame, answers
//! [`Effect::Admit`], and gives up after a deadline of its choice.
//!
//! Source: the challenge-response of RFC 5802 (nonces of both sides, both prove) without its password storage.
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
//! let (mut turn, mut input, mut out) = (0, Input::Start, Outbox::new());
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

use crate::Address;

/// The protocol version of this build.
pub const VERSION: u32 = 5;

/// The version before, which it speaks, too.
pub const OLDEST_VERSION: u32 = 4;

/// Bytes of an encoded handshake frame, at most.
pub const MAX_FRAME: usize = 4 * 1024;

/// This side of each connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalPeer {
    /// The name of the cluster; both sides of a connection must agree.
    pub cluster: String,
    /// The id of this process.
    pub member: MemberId,
    /// Where it listens; `None` for a client.
    pub address: Option<Address>,
    /// Both sides must know it.
    pub secret: Secret,
}

/// The other side of an established connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// As it says itself: the secret proves that it belongs to the cluster, not which member it is.
    pub member: MemberId,
    /// Where it listens; `None` for a client.
    pub address: Option<Address>,
    /// What the connection is for.
    pub lane: Lane,
    /// The protocol version that both sides speak.
    pub version: u32,
}

/// Shared by the members of a cluster. Empty by default, which proves nothing.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(Option<Arc<[u8]>>);

impl Secret {
    /// Wraps the bytes; draw at least 16 of them at random.
    #[must_use]
    pub fn new(bytes: &[u8]) -> Self {
        Self((!bytes.is_empty()).then(|| bytes.into()))
    }

    /// Whether there is none.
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

/// Random bytes that one side draws for one handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Nonce([u8; 16]);

impl Nonce {
    /// Wraps bytes that a cryptographic generator drew.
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
