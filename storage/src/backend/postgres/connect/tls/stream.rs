//! Adapts the TLS handshake and stream to the traits of tokio-postgres.

use std::io;
use std::net::Ipv4Addr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::Socket;
use tokio_postgres::config::SslNegotiation;
use tokio_postgres::tls::{ChannelBinding, MakeTlsConnect, TlsConnect};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{CertificateError, Error};

use super::rejection::Rejection;
use super::x509::Certificate;
use super::{ALPN, Tls};

/// Encrypts a connection to one host. Clones share the outcome.
#[derive(Clone)]
pub(in crate::backend::postgres::connect) struct Handshake {
    pub(super) tls: Tls,
    pub(super) host: String,
    pub(super) negotiation: SslNegotiation,
    pub(super) outcome: Arc<OnceLock<HandshakeOutcome>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::backend::postgres::connect) enum HandshakeOutcome {
    Encrypted,
    Failed,
}

pub(in crate::backend::postgres::connect) struct Encrypted(TlsStream<Socket>);

/// Returns whether TLS itself failed rather than the network, in which case a retry would not help.
pub(in crate::backend::postgres::connect) fn is_rejection(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<Error>() || cause.is::<Rejection>())
}

impl Handshake {
    /// Returns `None` if no handshake has started, for example because the server does not offer TLS.
    pub(in crate::backend::postgres::connect) fn outcome(&self) -> Option<HandshakeOutcome> {
        self.outcome.get().copied()
    }

    async fn run(&self, stream: Socket) -> io::Result<Encrypted> {
        let config = self.tls.client_config(&self.host).map_err(|text| io::Error::other(Rejection(text)))?;
        // The verifier knows the host. This name is only for SNI, which is not sent for an IP address.
        let name = ServerName::try_from(self.host.clone()).unwrap_or_else(|_| Ipv4Addr::UNSPECIFIED.into());
        let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(explain)?;
        if self.negotiation == SslNegotiation::Direct && stream.get_ref().1.alpn_protocol() != Some(ALPN) {
            let text = "the server does not confirm the protocol with ALPN, which sslnegotiation=direct requires";
            return Err(io::Error::other(Rejection(text.into())));
        }
        Ok(Encrypted(stream))
    }
}

/// Unwraps the verifier's reason, or lists the supported algorithms if negotiation failed.
fn explain(error: io::Error) -> io::Error {
    const SUPPORTED: &str = "Gristmill supports TLS 1.2 and 1.3, within ssl_min_protocol_version and \
        ssl_max_protocol_version, with ECDHE, an AEAD cipher, and a key of type RSA (2048 bits or more), ECDSA (P-256, \
        P-384) or Ed25519";
    let rejection = match error.get_ref().and_then(|cause| cause.downcast_ref::<Error>()) {
        Some(Error::InvalidCertificate(CertificateError::Other(other))) => other.0.downcast_ref().cloned(),
        Some(cause) => Some(Rejection(format!("{cause}. {SUPPORTED}"))),
        None => None,
    };
    rejection.map_or(error, io::Error::other::<Rejection>)
}

impl MakeTlsConnect<Socket> for Handshake {
    type Stream = Encrypted;
    type TlsConnect = Self;
    type Error = io::Error;

    fn make_tls_connect(&mut self, _ip: &str) -> io::Result<Self> {
        Ok(self.clone())
    }
}

impl TlsConnect<Socket> for Handshake {
    type Stream = Encrypted;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Encrypted>> + Send>>;

    fn connect(self, stream: Socket) -> Self::Future {
        Box::pin(async move {
            let result = self.run(stream).await;
            let outcome = if result.is_ok() { HandshakeOutcome::Encrypted } else { HandshakeOutcome::Failed };
            self.outcome.get_or_init(|| outcome);
            result
        })
    }
}

impl tokio_postgres::tls::TlsStream for Encrypted {
    fn channel_binding(&self) -> ChannelBinding {
        let certificate = self.0.get_ref().1.peer_certificates().and_then(<[_]>::first);
        certificate
            .and_then(|certificate| Certificate::parse(certificate)?.fingerprint())
            .map_or_else(ChannelBinding::none, ChannelBinding::tls_server_end_point)
    }
}

/// When a program ends, its runtime drops the connections that are still open. Without a `close_notify` alert, the
/// server would log each of them as reset.
impl Drop for Encrypted {
    fn drop(&mut self) {
        let _ = Pin::new(&mut self.0).poll_shutdown(&mut Context::from_waker(Waker::noop()));
    }
}

impl AsyncRead for Encrypted {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Encrypted {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
