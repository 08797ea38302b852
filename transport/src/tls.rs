//! TLS 1.3 on a stream that is open already.
//!
//! TLS itself only checks that each side has the key of what it presents. Whether the peer belongs to the cluster is
//! decided afterwards, by [`Opening`](gristmill_core::session::Opening): a secret may stand in for a certificate, and a
//! peer that is refused is told why.

mod certificates;
mod halves;
mod keys;
mod provider;

use std::io;
use std::sync::{Arc, OnceLock};

use gristmill_core::session::Channel;
use tokio::io::{AsyncReadExt as _, join};
use tokio_rustls::rustls::Connection;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::{LazyConfigAcceptor, TlsConnector};

pub use self::certificates::Certificates;
pub(crate) use self::certificates::Renewed;
use self::keys::Keys;
pub use self::provider::crypto_provider;
use crate::network::Stream;

/// Bytes that a peer may send until the session stands: enough for a long chain of certificates.
const HANDSHAKE: u64 = 32 * 1024;

/// What all encrypted connections of a node have in common.
#[derive(Debug)]
pub(crate) enum Tls {
    /// A key that is made for the first connection.
    Anonymous(OnceLock<Result<Keys, String>>),
    Certified(Renewed),
}

impl Tls {
    pub(crate) async fn encrypt(
        &self,
        stream: Stream,
        is_client: bool,
        advanced: impl FnOnce(),
    ) -> io::Result<(Stream, Channel)> {
        let (keys, trust) = match self {
            Self::Anonymous(keys) => (keys.get_or_init(Keys::anonymous).clone().map_err(io::Error::other)?, None),
            Self::Certified(files) => {
                let trust = files.current();
                (trust.keys.clone(), Some(trust))
            }
        };
        let Stream { reader, writer, remote } = stream;
        let reader = reader.take(HANDSHAKE);
        let (socket, session): (_, Connection) = if is_client {
            // It is neither sent nor checked.
            let name = ServerName::try_from("gristmill").map_err(io::Error::other)?;
            let (socket, session) =
                TlsConnector::from(keys.client).connect(name, join(reader, writer)).await?.into_inner();
            (socket, session.into())
        } else {
            let hello = LazyConfigAcceptor::new(Default::default(), join(reader, writer)).await?;
            advanced();
            let (socket, session) = hello.into_stream(keys.server).await?.into_inner();
            (socket, session.into())
        };
        let binding = session.export_keying_material([0; 32], b"EXPORTER-Channel-Binding", None);
        let certificate = trust.map(|trust| trust.check(session.peer_certificates().unwrap_or_default(), is_client));
        let channel = Channel { binding: binding.map_err(io::Error::other)?, certificate };
        let ((reader, writer), session) = (socket.into_inner(), Arc::new(session.into()));
        let reader = Box::new(halves::Decrypting::new(reader.into_inner(), Arc::clone(&session)));
        Ok((Stream { reader, writer: Box::new(halves::Encrypting::new(writer, session)), remote }, channel))
    }
}
