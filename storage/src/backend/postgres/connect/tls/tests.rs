//! Handshakes in memory, with servers that PostgreSQL cannot be made to imitate.

use tokio_rustls::rustls::pki_types::PrivatePkcs8KeyDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{CertificateError, Error, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::x509::Certificate;
use super::*;

/// A version 1 certificate for the Ed25519 key whose seed is 32 bytes of 1.
const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----
MIHNMIGAAgEBMAUGAytlcDASMRAwDgYDVQQDDAdkYi50ZXN0MCAXDTI2MTIyNjA0
NDcwNFoYDzIxMjYxMjAyMDQ0NzA0WjASMRAwDgYDVQQDDAdkYi50ZXN0MCowBQYD
K2VwAyEAiojj3XQJ8ZX9UtstPLpdcspnCb8dlBIb83SIAbQPb1wwBQYDK2VwA0EA
cS7Cgvu6ks09VcONqIOYtG6Ka/oUr4GQvfjywFUVpFrzuzoazijqbK68Evbu8NqF
4aMLD9fQ1djgv2aongW6Bg==
-----END CERTIFICATE-----";

fn certificate() -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(CERTIFICATE.as_bytes()).unwrap()
}

/// Returns the name that the server was asked for.
async fn handshake(address: &str, seed: u8) -> Result<Option<String>, Error> {
    const ED25519_PKCS8: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
    let provider = Arc::new(gristmill_transport::crypto_provider());
    let key = PrivatePkcs8KeyDer::from([&ED25519_PKCS8[..], &[seed; 32]].concat());
    let identity = CertifiedKey::new(vec![certificate()], provider.key_provider.load_private_key(key.into()).unwrap());
    let server = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let server = server.with_no_client_auth().with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
    let tls = super::super::address::Address::read(address, &Environment::empty()).unwrap().tls;
    let client = TlsConnector::from(Arc::new(tls.client_config("db.test").unwrap()));
    let (near, far) = tokio::io::duplex(1 << 16);
    let server = TlsAcceptor::from(Arc::new(server));
    match tokio::join!(client.connect("db.test".try_into().unwrap(), near), server.accept(far)) {
        (Ok(_), server) => Ok(server.unwrap().get_ref().1.server_name().map(str::to_owned)),
        (Err(error), _) => Err(error.downcast().unwrap()),
    }
}

#[tokio::test]
async fn server_must_have_the_key_of_its_certificate() {
    for address in ["ssl_max_protocol_version=TLSv1.2", "ssl_min_protocol_version=TLSv1.3"] {
        assert_eq!(handshake(address, 1).await.map(drop), Ok(()));
        assert_eq!(handshake(address, 2).await, Err(CertificateError::BadSignature.into()));
    }
}

#[tokio::test]
async fn sslsni_decides_whether_the_name_is_sent() {
    assert_eq!(handshake("postgres://", 1).await, Ok(Some("db.test".into())));
    assert_eq!(handshake("sslsni=0", 1).await, Ok(None));
}

#[test]
fn truncated_certificate_is_malformed() {
    let der = certificate();
    assert!(Certificate::parse(&der).unwrap().is_version_1);
    assert!((0..der.len()).all(|length| Certificate::parse(&der[..length]).is_none()));
}
