//! TLS for database connections, implemented with rustls and following "SSL Support" in the libpq manual.
//!
//! As in libpq, certificates, keys and revocation lists are read for each connection, so they can be rotated while a
//! member is running.

mod chain;
mod pem;
mod rejection;
mod stream;
#[cfg(test)]
mod tests;
mod verify;
mod x509;

use std::path::PathBuf;
use std::sync::Arc;

use gristmill_messages::logging;
use tokio_postgres::config::SslNegotiation;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{ClientConfig, SupportedProtocolVersion};

pub(super) use self::stream::{Handshake, HandshakeOutcome, is_rejection};
use self::verify::{Trust, Verifier};
use super::environment::Environment;
use super::parameters::Parameters;
use crate::backend::postgres::failure::error_chain;

const ALPN: &[u8] = b"postgresql";

/// `sslmode`, from the weakest to the strictest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TlsMode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

/// The TLS parameters of an address. A path is `None` if it has no default because there is no home directory.
#[derive(Clone)]
pub(super) struct Tls {
    pub(super) mode: TlsMode,
    roots: Roots,
    crl: Option<PathBuf>,
    crl_directory: Option<PathBuf>,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
    versions: Vec<&'static SupportedProtocolVersion>,
    sends_name: bool,
}

#[derive(Clone)]
enum Roots {
    /// Read once, because there are hundreds.
    System(Arc<[CertificateDer<'static>]>),
    Required(Option<PathBuf>),
    /// Without this file the server is not verified.
    Optional(Option<PathBuf>),
}

impl Tls {
    pub(super) fn new(parameters: &Parameters, environment: &Environment) -> Result<Self, String> {
        let mode = mode(parameters)?;
        let file = |keyword, default| {
            let named = parameters.text(keyword).map(PathBuf::from);
            if let Some(file) = named.as_ref().filter(|file| mode != TlsMode::Disable && !file.exists()) {
                logging::warn!(file = %file.display(), "the file in {} does not exist", parameters.name(keyword));
            }
            named.or_else(|| environment.tls_file(default))
        };

        let named_roots = parameters.text("sslrootcert");
        // libpq rejects `verify-full` without a root file, but released versions document using the system's roots.
        let has_no_file = named_roots.is_none() && environment.tls_file("root.crt").is_none_or(|file| !file.exists());
        let roots = if named_roots == Some("system") || mode == TlsMode::VerifyFull && has_no_file {
            Roots::System(rustls_native_certs::load_native_certs().certs.into())
        } else if mode > TlsMode::Require || mode == TlsMode::Require && named_roots.is_some() {
            Roots::Required(file("sslrootcert", "root.crt"))
        } else {
            Roots::Optional(file("sslrootcert", "root.crt"))
        };

        let crl_directory = parameters.text("sslcrldir").map(PathBuf::from);
        let has_crl =
            parameters.text("sslcrl").is_some() || crl_directory.is_none() && !matches!(roots, Roots::System(_));
        let sends_certificate = parameters.choice("sslcertmode", &[("disable", false), ("allow", true)])?;
        Ok(Self {
            mode,
            roots,
            crl: file("sslcrl", "root.crl").filter(|_| has_crl),
            crl_directory,
            certificate: file("sslcert", "postgresql.crt").filter(|_| sends_certificate != Some(false)),
            key: file("sslkey", "postgresql.key"),
            versions: versions(parameters)?,
            sends_name: parameters.get("sslsni").is_none_or(|value| value.starts_with('1')),
        })
    }

    pub(super) fn handshake(&self, host: &str, negotiation: SslNegotiation) -> Handshake {
        Handshake { tls: self.clone(), host: host.into(), negotiation, outcome: Arc::default() }
    }

    fn client_config(&self, host: &str) -> Result<ClientConfig, String> {
        let provider = Arc::new(gristmill_transport::crypto_provider());
        let host = (self.mode == TlsMode::VerifyFull).then(|| host.to_owned());
        if host.as_deref() == Some("") {
            return Err("sslmode=verify-full needs a host name to check: add host to hostaddr".into());
        }
        let verifier = Verifier { algorithms: provider.signature_verification_algorithms, trust: self.trust()?, host };
        let identity = match self.certificate.as_deref() {
            Some(certificate) => pem::identity(certificate, self.key.as_deref(), &provider)?,
            None => None,
        };

        let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(&self.versions);
        let builder = builder.map_err(|error| error_chain(&error))?.dangerous();
        let builder = builder.with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match identity {
            Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![ALPN.to_vec()];
        config.enable_sni = self.sends_name;
        Ok(config)
    }

    fn trust(&self) -> Result<Option<Trust>, String> {
        let roots = match &self.roots {
            Roots::System(roots) => Arc::clone(roots),
            Roots::Required(Some(file)) | Roots::Optional(Some(file)) if file.exists() => {
                pem::read("sslrootcert", file)?.into()
            }
            Roots::Optional(_) => return Ok(None),
            Roots::Required(file) => {
                let file = file.as_deref().unwrap_or("~/.postgresql/root.crt".as_ref()).display();
                return Err(format!("{file} does not exist: name the file of root certificates with sslrootcert"));
            }
        };
        Ok(Some(Trust { roots, crls: pem::crls(self.crl.as_deref(), self.crl_directory.as_deref())? }))
    }
}

fn mode(parameters: &Parameters) -> Result<TlsMode, String> {
    const MODES: [(&str, TlsMode); 6] = [
        ("disable", TlsMode::Disable),
        ("allow", TlsMode::Allow),
        ("prefer", TlsMode::Prefer),
        ("require", TlsMode::Require),
        ("verify-ca", TlsMode::VerifyCa),
        ("verify-full", TlsMode::VerifyFull),
    ];
    let is_system = parameters.text("sslrootcert") == Some("system");
    let mode = parameters.choice("sslmode", &MODES)?;
    let mode = mode.unwrap_or(if is_system { TlsMode::VerifyFull } else { TlsMode::Prefer });
    if is_system && mode != TlsMode::VerifyFull {
        return Err(format!("{} is too weak for sslrootcert=system: use verify-full", parameters.name("sslmode")));
    }
    Ok(mode)
}

fn versions(parameters: &Parameters) -> Result<Vec<&'static SupportedProtocolVersion>, String> {
    let minor = |keyword, default| {
        let Some(given) = parameters.text(keyword) else { return Ok(default) };
        let minor = ["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"].iter().position(|name| name.eq_ignore_ascii_case(given));
        minor.ok_or_else(|| format!("{} must be TLSv1.2 or TLSv1.3", parameters.name(keyword)))
    };
    let range = minor("ssl_min_protocol_version", 2)?..=minor("ssl_max_protocol_version", 3)?;
    let versions = [(3, &TLS13), (2, &TLS12)].into_iter().filter(|(minor, _)| range.contains(minor));
    let versions: Vec<_> = versions.map(|(_, version)| version).collect();
    if versions.is_empty() {
        return Err("ssl_min_protocol_version and ssl_max_protocol_version must include TLSv1.2 or TLSv1.3".into());
    }
    Ok(versions)
}
