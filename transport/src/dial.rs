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
use crate::frame::{Decoder, Frame, encode};
use crate::network::{Network, Stream};
use crate::{Connection, Handler};

/// Room for one read of a handshake.
const READ: usize = 1024;

/// Why there is no connection. Nothing is left of the attempt.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// No process listens there, or the network fails. Retry with backoff.
    #[error("{address} cannot be reached")]
    Unreachable {
        /// The address.
        address: String,
        /// The error of the network.
        source: io::Error,
    },
    /// Connecting and the handshake took too long. Retry with backoff.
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
        /// The error of the network.
        source: io::Error,
    },
    /// Another member than the expected one has proven that it listens there. Permanent for this expectation.
    #[error("{address} is where {} listens", met.member)]
    MetAnother {
        /// The address.
        address: String,
        /// The other member, and where it says that it listens: elsewhere, if the address was mistaken.
        met: Peer,
    },
    /// This side refuses the peer; the [`Refusal`] says whether a retry can help.
    #[error("{address} was refused: {refusal}")]
    Refused {
        /// The address.
        address: String,
        /// The reason.
        refusal: Refusal,
    },
    /// The peer refuses this side; the [`Refusal`] says whether a retry can help.
    #[error("{address} refused: {refusal}")]
    RefusedByPeer {
        /// The address.
        address: String,
        /// The reason.
        refusal: Refusal,
    },
}

impl ConnectError {
    /// Whether a retry with the same configuration and the same `MemberId` is pointless.
    #[must_use]
    pub const fn is_permanent(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::TimedOut { .. } | Self::Lost { .. } => false,
            Self::MetAnother { .. } => true,
            Self::Refused { refusal, .. } | Self::RefusedByPeer { refusal, .. } => refusal.kind.is_permanent(),
        }
    }
}

/// Connects to `address` and performs the handshake, within the handshake timeout. Any other member than `expected` is
/// refused. Dropping the future gives the attempt up.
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
        let (peer, stream, decoder) = shake_hands(stream, address, local, handshake, |_| Ok(()), || {}).await?;
        Ok(Connection::start(peer, local, stream, decoder, handler))
    };
    let timed_out = |_| ConnectError::TimedOut { address: address.into(), after };
    timeout(after, attempt).await.map_err(timed_out)?
}

/// Random bytes for one handshake.
pub(crate) fn nonce() -> Nonce {
    Nonce::new(rand::random())
}

/// Performs a handshake of either side. `advanced` is called after each step of the peer. Returns the stream, which
/// may be encrypted now, and a decoder with the bytes that came behind the handshake.
pub(crate) async fn shake_hands(
    mut stream: Stream,
    address: &str,
    local: &Local,
    mut handshake: Opening,
    mut admit: impl FnMut(&Peer) -> Result<(), Refusal>,
    mut advanced: impl FnMut(),
) -> Result<(Peer, Stream, Decoder), ConnectError> {
    let address = || address.to_owned();
    let lost = |source| ConnectError::Lost { address: address(), source };
    let mut decoder = Decoder::new(MAX_FRAME);
    let mut out = Outbox::new();
    handshake.handle(Input::Start, &mut out);
    loop {
        let mut answer = None;
        let mut bytes = BytesMut::new();
        for effect in out.drain_effects() {
            match effect {
                Effect::Send(message) => {
                    encode(&message.into(), MAX_FRAME, &mut bytes).map_err(|error| lost(io::Error::other(error)))?;
                }
                Effect::Admit(peer) => answer = Some(Input::Admission(admit(&peer))),
            }
        }
        let written = stream.writer.write_all(&bytes).await.and(stream.writer.flush().await);
        if let Some(event) = out.drain_events().next() {
            decoder.set_limit(local.config().frame_limit);
            return match event {
                Event::Established(peer) => written.map(|()| (peer, stream, decoder)).map_err(lost),
                Event::Refused(refusal) => Err(ConnectError::Refused { address: address(), refusal }),
                Event::RefusedByPeer(refusal) => Err(ConnectError::RefusedByPeer { address: address(), refusal }),
                Event::MetAnother(met) => Err(ConnectError::MetAnother { address: address(), met }),
            };
        }
        written.map_err(lost)?;
        if let Some(answer) = answer {
            handshake.handle(answer, &mut out);
        } else if !handshake.wants_tls() {
            handshake.handle(receive(&mut stream, &mut decoder).await.map_err(lost)?, &mut out);
        } else if decoder.restart() {
            // Boxed, since it is large, and would stay in the task of the connection.
            let encrypted = Box::pin(local.tls().encrypt(stream, handshake.is_initiator(), &mut advanced)).await;
            let channel;
            (stream, channel) = encrypted.map_err(|error| lost(no_tls(&error)))?;
            handshake.encrypted(channel, &mut out);
        } else {
            // They would pass for bytes of the TLS session.
            let refusal = Refusal::new(RefusalKind::Malformed, "bytes in plain text before TLS");
            handshake.handle(Input::Refuse(refusal), &mut out);
        }
        advanced();
    }
}

fn no_tls(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("no TLS session, as with a node that lacks the secret: {error}"))
}

async fn receive(stream: &mut Stream, decoder: &mut Decoder) -> io::Result<Input> {
    // The decoder skips some frames, of which a stranger could send any number.
    let mut reader = (&mut stream.reader).take(2 * MAX_FRAME as u64);
    loop {
        match decoder.next_frame() {
            Ok(Some(Frame::Other(message))) => return Ok(Input::Received(Some(message))),
            Ok(Some(_)) => return Ok(Input::Received(None)),
            Ok(None) => {}
            Err(error) => return Ok(Input::Refuse(Refusal::new(RefusalKind::Malformed, error))),
        }
        decoder.buffer().reserve(READ);
        if reader.read_buf(decoder.buffer()).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}
