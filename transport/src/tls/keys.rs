//! The rustls configuration for one key.

use std::sync::{Arc, LazyLock};

use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::crypto::{CryptoProvider, verify_tls13_signature};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{
    CipherSuite, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, NamedGroup, ServerConfig,
    SignatureScheme,
};

use super::crypto_provider;

pub(super) static CRYPTO: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    // Use only the suite that every TLS 1.3 implementation supports and that CPUs compute fastest.
    let mut provider = crypto_provider();
    provider.cipher_suites.retain(|suite| suite.suite() == CipherSuite::TLS13_AES_128_GCM_SHA256);
    provider.kx_groups.retain(|group| group.name() == NamedGroup::X25519);
    Arc::new(provider)
});

#[derive(Debug, Clone)]
pub(crate) struct Keys {
    pub(super) client: Arc<ClientConfig>,
    pub(super) server: Arc<ServerConfig>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Authentication {
    /// Only the server presents a certificate.
    ServerOnly,
    /// The certificate is also presented as a client certificate, and clients are asked for theirs.
    Mutual,
}

impl Keys {
    pub(super) fn new(
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
        authentication: Authentication,
    ) -> Result<Self, Error> {
        let verifier = Arc::new(KeyPossessionVerifier { asks_clients: authentication == Authentication::Mutual });

        let client = ClientConfig::builder_with_provider(Arc::clone(&CRYPTO)).with_protocol_versions(&[&TLS13])?;
        let client = client.dangerous().with_custom_certificate_verifier(Arc::clone(&verifier) as _);
        let mut client = match authentication {
            Authentication::Mutual => client.with_client_auth_cert(chain.clone(), key.clone_key())?,
            Authentication::ServerOnly => client.with_no_client_auth(),
        };
        client.enable_sni = false;

        let server = ServerConfig::builder_with_provider(Arc::clone(&CRYPTO)).with_protocol_versions(&[&TLS13])?;
        let mut server = server.with_client_cert_verifier(verifier).with_single_cert(chain, key)?;

        // No session resumption: connections last for days, and each one is verified in full.
        client.resumption = Resumption::disabled();
        server.send_tls13_tickets = 0;
        Ok(Self { client: Arc::new(client), server: Arc::new(server) })
    }

    /// A random Ed25519 key (RFC 8410), in a certificate without names or a signature: a server has to present one.
    pub(super) fn anonymous() -> Result<Self, String> {
        const ED25519: &[u8] = b"\x30\x05\x06\x03\x2b\x65\x70";
        const VERSION_AND_SERIAL: &[u8] = b"\xa0\x03\x02\x01\x02\x02\x01\x01";
        const TIME: &[u8] = b"\x17\x0d700101000000Z";
        // Each sequence is shorter than 128 bytes, so its length fits in one byte.
        let sequence = |parts: &[&[u8]]| [vec![0x30, parts.concat().len() as u8], parts.concat()].concat();

        let mut seed = [0; 32];
        CRYPTO.secure_random.fill(&mut seed).map_err(|_| "the system random number generator failed")?;
        let key = PrivateKeyDer::Pkcs8(sequence(&[b"\x02\x01\x00", ED25519, b"\x04\x22\x04\x20", &seed]).into());
        let signer = CRYPTO.key_provider.load_private_key(key.clone_key()).map_err(|error| error.to_string())?;
        let public = signer.public_key().ok_or("the key has no public part")?;

        let no_name = sequence(&[]);
        let content = sequence(&[VERSION_AND_SERIAL, ED25519, &no_name, &sequence(&[TIME, TIME]), &no_name, &public]);
        let certificate = sequence(&[&content, ED25519, b"\x03\x01\x00"]);
        Self::new(vec![certificate.into()], key, Authentication::ServerOnly).map_err(|error| error.to_string())
    }
}

/// Only verifies that the peer owns the key of its certificate; see the [parent module](super).
#[derive(Debug)]
struct KeyPossessionVerifier {
    asks_clients: bool,
}

/// The methods shared by the client and server verifiers.
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(Error::General("TLS 1.2 was not offered".into()))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signature, &CRYPTO.signature_verification_algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            CRYPTO.signature_verification_algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for KeyPossessionVerifier {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    signatures!();
}

impl ClientCertVerifier for KeyPossessionVerifier {
    fn offer_client_auth(&self) -> bool {
        self.asks_clients
    }

    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    signatures!();
}
