//! The certificates and revocation lists of a PostgreSQL server. If webpki reads a certificate too, both find the same
//! subject and key.

#[path = "../../../storage/src/backend/postgres/connect/tls"]
#[allow(dead_code, reason = "chains are not built")]
mod tls {
    #[rustfmt::skip]
    mod x509;

    // The parser is private to this module.
    pub fn run(input: &[u8]) {
        let _ = x509::Crl::parse(input);
        let Some(certificate) = x509::Certificate::parse(input) else { return };
        certificate.fingerprint();
        for host in ["localhost", "db.example.test", "127.0.0.1", "::1"] {
            certificate.is_for(host, true);
        }

        if let Ok(expected) = webpki::anchor_from_trusted_cert(&input.into()) {
            assert_eq!(*certificate.subject, *expected.subject);
            assert!(certificate.key.der.ends_with(&expected.subject_public_key_info));
        }
    }
}

use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;

pub use self::tls::run;

/// A list of version 1 that revokes the serial number 7. Its algorithm, issuer and signature are empty.
const REVOCATION_LIST: &[u8] =
    b"\x30\x21\x30\x1a\x30\0\x30\0\x17\x0d300101000000Z\x30\x05\x30\x03\x02\x01\x07\x30\0\x03\x01\0";

pub fn seeds() -> Vec<Vec<u8>> {
    let files = [
        include_str!("../../../transport/tests/certificates/ca.crt"),
        include_str!("../../../transport/tests/certificates/mail.crt"),
        include_str!("../../../transport/tests/certificates/tls.crt"),
    ];
    let mut seeds = vec![REVOCATION_LIST.to_vec()];
    for file in files {
        seeds.push(CertificateDer::from_pem_slice(file.as_bytes()).expect("the file has a certificate").to_vec());
    }
    seeds
}
