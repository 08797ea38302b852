use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use gristmill_core::Outbox;
use gristmill_core::session::{Effect, Event, Input, MAX_FRAME, Nonce, Opening, Peer, Refusal, RefusalKind};
use gristmill_messages::MemberId;
use gristmill_messages::remote::Lane;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::config::Local;
use crate::connection::Connection;
use crate::connection::handler::Handler;
use crate::frame::{Decoder, Frame, encode};
use crate::network::{Network, Stream};

/// The buffer space reserved for each read during a handshake.
const READ_SIZE: usize = 1024;

/// The reason why a connection attempt failed. The attempt leaves no resources behind.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// No process listens at the address, or the network failed. Retry with backoff.
    #[error("{address} cannot be reached")]
    Unreachable {
        /// The address.
        address: String,
        /// The network error.
        source: io::Error,
    },
    /// The connection was not established within the handshake timeout. Retry with backoff.
    #[error("{address} did not answer within {after:?}")]
    TimedOut {
        /// The address.
        address: String,
        /// The handshake timeout.
        after: Duration,
    },
    /// The connection failed during the handshake. Retry with backoff.
    #[error("the connection to {address} failed during the handshake")]
    Lost {
        /// The address.
        address: String,
        /// The network error.
        source: io::Error,
    },
    /// An authenticated member other than the expected one listens at the address. Retrying for the same member does
    /// not help.
    #[error("another member, {}, listens at {address}", met.member)]
    MetAnother {
        /// The address.
        address: String,
        /// The other member and its advertised address, which differs if the dialed address was wrong.
        met: Peer,
    },
    /// This node refused the peer. The [`Refusal`] says whether a retry can help.
    #[error("{address} was refused: {refusal}")]
    Refused {
        /// The address.
        address: String,
        /// The reason.
        refusal: Refusal,
    },
    /// The peer refused this node. The [`Refusal`] says whether a retry can help.
    #[error("{address} refused: {refusal}")]
    RefusedByPeer {
        /// The address.
        address: String,
        /// The reason.
        refusal: Refusal,
    },
}

impl ConnectError {
    /// Returns whether a retry with the same configuration and the same `MemberId` would fail again.
    #[must_use]
    pub const fn is_permanent(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::TimedOut { .. } | Self::Lost { .. } => false,
            Self::MetAnother { .. } => true,
            Self::Refused { refusal, .. } | Self::RefusedByPeer { refusal, .. } => refusal.kind.is_permanent(),
        }
    }
}

/// Connects to `address` and performs the handshake, within the handshake timeout. Any member other than `expected` is
/// refused. Dropping the future cancels the attempt.
///
/// # Errors
/// See [`ConnectError`].
pub async fn dial(
    network: &dyn Network,
    address: &str,
    lane: Lane,
    expected: Option<MemberId>,
    local: &Local,
    handler: Arc<dyn Handler>,
) -> Result<Connection, ConnectError> {
    let after = local.config().handshake_timeout;
    let attempt = async {
        let unreachable = |source| ConnectError::Unreachable { address: address.into(), source };
        let stream = network.connect(address).await.map_err(unreachable)?;
        let handshake = Opening::initiator(local.peer().clone(), local.policy(), lane, expected, nonce());
        let Established { peer, stream, decoder } =
            run_handshake(stream, address, local, handshake, |_| Ok(()), || {}).await?;
        Ok(Connection::start(peer, local, stream, decoder, handler))
    };
    let timed_out = |_| ConnectError::TimedOut { address: address.into(), after };
    timeout(after, attempt).await.map_err(timed_out)?
}

/// Random bytes for one handshake.
#[expect(clippy::disallowed_methods, reason = "a nonce must be unpredictable, also in a simulation")]
pub(crate) fn nonce() -> Nonce {
    Nonce::new(rand::random())
}

/// The result of a successful handshake.
pub(crate) struct Established {
    pub(crate) peer: Peer,
    /// Encrypted, if the handshake has negotiated TLS.
    pub(crate) stream: Stream,
    /// Holds any bytes received after the handshake.
    pub(crate) decoder: Decoder,
}

/// Performs either side of a handshake, and calls `advanced` after each step of the peer.
pub(crate) async fn run_handshake(
    mut stream: Stream,
    address: &str,
    local: &Local,
    mut handshake: Opening,
    mut admit: impl FnMut(&Peer) -> Result<(), Refusal>,
    mut advanced: impl FnMut(),
) -> Result<Established, ConnectError> {
    let lost = |source| ConnectError::Lost { address: address.into(), source };
    let mut decoder = Decoder::new(MAX_FRAME);
    let mut out = Outbox::new();
    handshake.handle(Input::Start, &mut out);
    loop {
        let mut bytes = BytesMut::new();
        let answer = perform_effects(out.drain_effects(), &mut bytes, &mut admit).map_err(lost)?;
        let written = stream.writer.write_all(&bytes).await;
        let flushed = stream.writer.flush().await;

        // A refusal takes precedence over a failed write.
        let peer = out.drain_events().next().map(|event| established_peer(event, address)).transpose()?;
        written.and(flushed).map_err(lost)?;
        if let Some(peer) = peer {
            decoder.set_limit(local.config().frame_limit);
            return Ok(Established { peer, stream, decoder });
        }

        if let Some(answer) = answer {
            handshake.handle(answer, &mut out);
        } else if !handshake.wants_tls() {
            let input = receive(&mut stream, &mut decoder).await.map_err(lost)?;
            handshake.handle(input, &mut out);
        } else if decoder.restart() {
            // Boxed, because this future is large and would occupy the connection's task for its lifetime.
            let encrypted = Box::pin(local.tls().encrypt(stream, handshake.is_initiator(), &mut advanced)).await;
            let (encrypted, channel) = encrypted.map_err(|error| lost(tls_error(&error)))?;
            stream = encrypted;
            handshake.encrypted(channel, &mut out);
        } else {
            // These bytes could be mistaken for data of the TLS session.
            let refusal = Refusal::new(RefusalKind::Malformed, "bytes in plain text before TLS");
            handshake.handle(Input::Refuse(refusal), &mut out);
        }
        advanced();
    }
}

/// Appends the messages for the peer to `bytes`. Returns the answer if the handshake has asked to admit the peer.
fn perform_effects(
    effects: impl Iterator<Item = Effect>,
    bytes: &mut BytesMut,
    mut admit: impl FnMut(&Peer) -> Result<(), Refusal>,
) -> io::Result<Option<Input>> {
    let mut answer = None;
    for effect in effects {
        match effect {
            Effect::Send(message) => {
                encode(&message.into(), MAX_FRAME, bytes).map_err(io::Error::other)?;
            }
            Effect::Admit(peer) => answer = Some(Input::Admission(admit(&peer))),
        }
    }
    Ok(answer)
}

/// Converts the event that ends a handshake into its result.
fn established_peer(event: Event, address: &str) -> Result<Peer, ConnectError> {
    match event {
        Event::Established(peer) => Ok(peer),
        Event::Refused(refusal) => Err(ConnectError::Refused { address: address.into(), refusal }),
        Event::RefusedByPeer(refusal) => Err(ConnectError::RefusedByPeer { address: address.into(), refusal }),
        Event::MetAnother(met) => Err(ConnectError::MetAnother { address: address.into(), met }),
    }
}

fn tls_error(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("the TLS handshake failed (the peer may lack the cluster secret): {error}"))
}

async fn receive(stream: &mut Stream, decoder: &mut Decoder) -> io::Result<Input> {
    // The decoder skips some frames, and an unauthenticated peer could send any number of them.
    let mut reader = (&mut stream.reader).take(2 * MAX_FRAME as u64);
    loop {
        match decoder.next_frame() {
            Ok(Some(Frame::Other(message))) => return Ok(Input::Received(Some(message))),
            Ok(Some(_)) => return Ok(Input::Received(None)),
            Ok(None) => {}
            Err(error) => return Ok(Input::Refuse(Refusal::new(RefusalKind::Malformed, error))),
        }
        decoder.buffer().reserve(READ_SIZE);
        if reader.read_buf(decoder.buffer()).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}
