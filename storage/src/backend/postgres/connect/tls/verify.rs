//! Verifies a server: its chain, its name, and that it has the key of its certificate.

use std::sync::Arc;

use jiff::Timestamp;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use tokio_rustls::rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme,
};

use super::chain::Search;
use super::rejection::{Rejection, unsupported, untrusted};
use super::x509::{Certificate, Crl, Time};

#[derive(Debug)]
pub(super) struct Trust {
    pub(super) roots: Arc<[CertificateDer<'static>]>,
    pub(super) crls: Option<Vec<CertificateRevocationListDer<'static>>>,
}

#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) algorithms: WebPkiSupportedAlgorithms,
    /// If `None`, any certificate is accepted.
    pub(super) trust: Option<Trust>,
    /// The name that the certificate must have, if any.
    pub(super) host: Option<String>,
}

impl Verifier {
    fn verify(&self, server: &CertificateDer<'_>, sent: &[CertificateDer<'_>], now: UnixTime) -> Result<(), Rejection> {
        let Some(Trust { roots, crls }) = &self.trust else { return Ok(()) };
        let server = parse(server)?;
        let trusted = parse_all(roots);
        let sent = parse_all(sent);
        let crls = crls.as_deref().map(parse_crls).transpose()?;

        let algorithms = self.algorithms.all;
        let search = Search { trusted: &trusted, sent: &sent, crls: crls.as_deref(), algorithms, now: time(now) };
        let chain = search.run(&server)?;

        let is_constrained = chain.iter().skip(1).any(|issuer| issuer.has_name_constraints);
        // webpki does not apply name constraints to a common name, which OpenSSL does.
        if is_constrained && !server.has_dns_name() {
            return Err(unsupported(&server, "a name constraint on a certificate without a DNS name"));
        }
        // webpki must also accept every chain that it can handle. Only webpki evaluates name constraints.
        if let [_, intermediates @ .., root] = chain.as_slice()
            && (is_constrained || !server.is_version_1 && server.is_ca != Some(true))
        {
            let mut anchors = RootCertStore::empty();
            let der = CertificateDer::from(server.der);
            let intermediates: Vec<_> = intermediates.iter().map(|link| CertificateDer::from(link.der)).collect();
            let verified = anchors.add(root.der.into()).and_then(|()| {
                let parsed = ParsedCertificate::try_from(&der)?;
                verify_server_cert_signed_by_trust_anchor(&parsed, &anchors, &intermediates, now, algorithms)
            });
            verified.map_err(|error| unsupported(&server, &format!("its chain ({error})")))?;
        }
        match &self.host {
            Some(host) if !server.is_for(host, !is_constrained) => {
                Err(untrusted(&server, &format!("is not valid for name {host:?}")))
            }
            _ => Ok(()),
        }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(certificate, intermediates, now)?;
        Ok(ServerCertVerified::assertion())
    }

    // The rustls functions that take a certificate reject version 1.
    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        let key = parse(certificate)?.key;
        match algorithms.and_then(|(_, algorithms)| key.verifies(message, signed.signature(), algorithms)) {
            Some(true) => Ok(HandshakeSignatureValid::assertion()),
            _ => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = parse(certificate)?.key;
        verify_tls13_signature_with_raw_key(message, &key.der.as_ref().into(), signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl From<Rejection> for Error {
    fn from(rejection: Rejection) -> Self {
        CertificateError::Other(OtherError(Arc::new(rejection))).into()
    }
}

fn parse(der: &[u8]) -> Result<Certificate<'_>, Rejection> {
    Certificate::parse(der).ok_or_else(|| Rejection("the server's certificate is malformed".into()))
}

/// Parses certificates. Malformed ones are skipped, so they cannot be part of a chain.
fn parse_all<'a>(certificates: &'a [CertificateDer<'a>]) -> Vec<Certificate<'a>> {
    certificates.iter().filter_map(|der| Certificate::parse(der)).collect()
}

fn parse_crls(crls: &[CertificateRevocationListDer<'_>]) -> Result<Vec<Crl>, Rejection> {
    let parsed: Option<Vec<_>> = crls.iter().map(|crl| Crl::parse(crl)).collect();
    parsed.ok_or_else(|| Rejection("a CRL in sslcrl is malformed".into()))
}

fn time(now: UnixTime) -> Time {
    let now = Timestamp::from_second(now.as_secs().cast_signed()).unwrap_or(Timestamp::MAX);
    now.strftime("%Y%m%d%H%M%S").to_string().parse().unwrap_or(Time::MAX)
}
