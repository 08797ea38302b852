//! Upgrades an open stream to TLS 1.3.
//!
//! TLS itself only verifies that each side owns the key of the certificate that it presents.
//! [`Opening`](gristmill_core::session::Opening) then decides whether the peer belongs to the cluster. This lets a
//! secret replace a certificate, and lets a refused peer learn the reason.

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

pub(crate) use self::certificates::CertificateReloader;
pub use self::certificates::Certificates;
use self::certificates::Side;
use self::keys::Keys;
pub use self::provider::crypto_provider;
use crate::network::Stream;

/// The maximum bytes that a peer may send during the TLS handshake: enough for a long certificate chain.
const MAX_HANDSHAKE_BYTES: u64 = 32 * 1024;

/// The TLS configuration shared by all encrypted connections of a node.
#[derive(Debug)]
pub(crate) enum Tls {
    /// An ephemeral key, generated for the first connection.
    Anonymous(OnceLock<Result<Keys, String>>),
    Certified(CertificateReloader),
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
        let reader = reader.take(MAX_HANDSHAKE_BYTES);
        let (socket, session): (_, Connection) = if is_client {
            // The server name is neither sent nor checked.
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
        let peer_side = if is_client { Side::Server } else { Side::Client };
        let certificate = trust.map(|trust| trust.check(session.peer_certificates().unwrap_or_default(), peer_side));
        let channel = Channel { binding: binding.map_err(io::Error::other)?, certificate };

        let (reader, writer) = socket.into_inner();
        let session = Arc::new(session.into());
        let reader = Box::new(halves::Decrypting::new(reader.into_inner(), Arc::clone(&session)));
        let writer = Box::new(halves::Encrypting::new(writer, session));
        Ok((Stream { reader, writer, remote }, channel))
    }
}
