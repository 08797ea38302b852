//! Loads, reloads and verifies user-provided certificates.
#![expect(clippy::disallowed_methods, reason = "the files change in real time")]

use std::fmt::{self, Display};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use gristmill_messages::{logging, text_file};
use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use webpki::{EndEntityCert, Error, KeyUsage};

use super::keys::{Authentication, CRYPTO, Keys};
use crate::sync::lock;

/// A handshake reloads the files if they were last read at least this long ago.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// After this time the files are reloaded even if an earlier read is still blocked.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The PEM files for mutual TLS (mTLS), with which a node authenticates itself and its peers.
///
/// Replaced files take effect for new connections within a second. Established connections stay open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificates {
    names: Vec<String>,
    authority: PathBuf,
    certificate: PathBuf,
    key: PathBuf,
}

impl Certificates {
    /// Uses the files `ca.crt`, `tls.crt` and `tls.key` in `folder`, as cert-manager names them.
    ///
    /// A peer is accepted if that certificate authority (CA) has signed its certificate, and `name` is one of its DNS
    /// names or URIs, such as `shop.internal` or `spiffe://example.org/shop`. Wildcard names do not match.
    #[must_use]
    pub fn new(folder: impl AsRef<Path>, name: impl Into<String>) -> Self {
        let folder = folder.as_ref();
        Self {
            names: vec![name.into()],
            authority: folder.join("ca.crt"),
            certificate: folder.join("tls.crt"),
            key: folder.join("tls.key"),
        }
    }

    /// Also accepts certificates with this name, such as those of a gateway.
    #[must_use]
    pub fn also_name(mut self, name: impl Into<String>) -> Self {
        self.names.push(name.into());
        self
    }

    /// Sets the path of the trusted CA certificates, instead of `ca.crt`.
    #[must_use]
    pub fn authority(self, path: impl Into<PathBuf>) -> Self {
        Self { authority: path.into(), ..self }
    }

    /// Sets the path of this node's certificate, followed by its intermediates, instead of `tls.crt`.
    #[must_use]
    pub fn certificate(self, path: impl Into<PathBuf>) -> Self {
        Self { certificate: path.into(), ..self }
    }

    /// Sets the path of this node's private key, instead of `tls.key`.
    #[must_use]
    pub fn key(self, path: impl Into<PathBuf>) -> Self {
        Self { key: path.into(), ..self }
    }

    fn read(&self) -> Result<Texts, String> {
        Ok(Texts {
            authority: read_text(&self.authority)?,
            certificate: read_text(&self.certificate)?,
            key: read_text(&self.key)?,
        })
    }

    /// Fails if peers would refuse a node that uses these files.
    fn parse(&self, texts: &Texts, listens: bool) -> Result<Trust, String> {
        let chain = parse_certificates(&self.certificate, &texts.certificate)?;
        let mut authorities = RootCertStore::empty();
        authorities.add_parsable_certificates(parse_certificates(&self.authority, &texts.authority)?);

        let key = PrivateKeyDer::from_pem_slice(&texts.key)
            .map_err(|_| about(&self.key, "the file contains no unencrypted PEM private key"))?;
        let keys = Keys::new(chain.clone(), key, Authentication::Mutual)
            .map_err(|error| about(&self.key, format!("the key cannot be used with the certificate: {error}")))?;

        let trust = Trust { keys, authorities, chain, listens, files: self.clone(), texts: texts.clone() };
        trust.check_own()?;
        Ok(trust)
    }
}

fn read_text(path: &Path) -> Result<Vec<u8>, String> {
    let bytes = std::fs::read(path).map_err(|error| about(path, error))?;
    Ok(text_file::decode(&bytes))
}

fn parse_certificates(path: &Path, text: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    match CertificateDer::pem_slice_iter(text).collect::<Result<Vec<_>, _>>() {
        Ok(all) if !all.is_empty() => Ok(all),
        _ => Err(about(path, "the file contains no PEM certificate")),
    }
}

fn about(path: &Path, problem: impl Display) -> String {
    format!("{}: {problem}", path.display())
}

/// The contents of the CA, certificate and key files.
#[derive(Clone, PartialEq)]
struct Texts {
    authority: Vec<u8>,
    certificate: Vec<u8>,
    key: Vec<u8>,
}

/// The side of a connection that presents a certificate.
#[derive(Clone, Copy)]
pub(super) enum Side {
    Client,
    Server,
}

/// The most recent valid certificates, reloaded on demand.
pub(crate) struct CertificateReloader(Mutex<LastReload>);

/// The result of the last reload.
struct LastReload {
    at: Instant,
    trust: Arc<Trust>,
    /// The reason why the files were invalid, if they were.
    problem: Option<String>,
}

pub(crate) struct Trust {
    pub(super) keys: Keys,
    authorities: RootCertStore,
    chain: Vec<CertificateDer<'static>>,
    listens: bool,
    files: Certificates,
    texts: Texts,
}

impl CertificateReloader {
    pub(crate) fn new(files: &Certificates, listens: bool) -> Result<Self, String> {
        let trust = Arc::new(files.parse(&files.read()?, listens)?);
        Ok(Self(Mutex::new(LastReload { at: Instant::now(), trust, problem: None })))
    }

    pub(crate) fn current(&self) -> Arc<Trust> {
        let mut last = lock(&self.0);
        let old = Arc::clone(&last.trust);
        if Instant::now() < last.at + RELOAD_INTERVAL {
            return old;
        }

        // Other handshakes neither read the files nor wait for them, even if a mount hangs.
        last.at = Instant::now() + RELOAD_TIMEOUT;
        drop(last);

        let (trust, problem) = match old.renewed() {
            Ok(new) => (new, None),
            // The files may be partially written.
            Err(problem) => {
                logging::warn!(problem, "cannot reload the certificates");
                (old, Some(problem))
            }
        };
        *lock(&self.0) = LastReload { at: Instant::now(), trust: Arc::clone(&trust), problem };
        trust
    }

    /// Returns the most urgent problem that an operator has to fix.
    pub(crate) fn problem(&self) -> Option<String> {
        let trust = self.current();
        let reload_problem = lock(&self.0).problem.clone();

        if let Err(problem) = trust.check_own() {
            Some(problem)
        } else if let Some(problem) = reload_problem {
            Some(format!("{problem}; the previous files remain in use"))
        } else if trust.expires_soon(UnixTime::now()) {
            Some(about(&trust.files.certificate, "the certificate expires soon: renew it"))
        } else {
            None
        }
    }
}

impl fmt::Debug for CertificateReloader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        lock(&self.0).trust.files.fmt(f)
    }
}

impl Trust {
    fn renewed(self: &Arc<Self>) -> Result<Arc<Self>, String> {
        let texts = self.files.read()?;
        if texts == self.texts {
            self.check_own()?;
            return Ok(Arc::clone(self));
        }
        let new = self.files.parse(&texts, self.listens)?;
        logging::info!(file = %self.files.certificate.display(), "reloaded the certificates");
        Ok(Arc::new(new))
    }

    fn check_own(&self) -> Result<(), String> {
        let describe = |problem| about(&self.files.certificate, format!("the certificate {problem}"));
        self.check(&self.chain, Side::Client).map_err(describe)?;
        if self.listens {
            self.check(&self.chain, Side::Server).map_err(describe)?;
        }
        Ok(())
    }

    /// Returns whether this node's certificate is in the last tenth of its validity period. Tools renew it well before
    /// that.
    fn expires_soon(&self, now: UnixTime) -> bool {
        let Some(Ok(own)) = self.chain.first().map(EndEntityCert::try_from) else { return false };
        // webpki exposes the validity dates only in its errors.
        let error_at = |seconds| {
            let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            own.verify_for_usage(&[], &[], &[], time, KeyUsage::client_auth(), None, None).err()
        };
        let begin =
            if let Some(Error::CertNotValidYet { not_before, .. }) = error_at(0) { not_before.as_secs() } else { 0 };
        let Some(Error::CertExpired { not_after, .. }) = error_at(u64::MAX) else { return false };

        let remaining = not_after.as_secs().saturating_sub(now.as_secs());
        let validity = not_after.as_secs().saturating_sub(begin);
        remaining < validity / 10
    }

    /// Verifies a certificate chain. The error text completes a sentence that starts with "the certificate".
    pub(super) fn check(&self, chain: &[CertificateDer<'_>], side: Side) -> Result<(), String> {
        let (first, intermediates) = chain.split_first().ok_or("is missing")?;
        let first = EndEntityCert::try_from(first).map_err(|error| format!("cannot be read: {error}"))?;
        // See `Keys::anonymous`.
        if first.issuer().is_empty() {
            return Err("is missing".into());
        }

        let usage = match side {
            Side::Client => KeyUsage::client_auth(),
            Side::Server => KeyUsage::server_auth(),
        };
        let algorithms = CRYPTO.signature_verification_algorithms.all;
        let roots = &self.authorities.roots;
        let verified = first.verify_for_usage(algorithms, roots, intermediates, UnixTime::now(), usage, None, None);
        verified.map_err(|error| match error {
            Error::CertExpired { .. } => "has expired".into(),
            Error::CertNotValidYet { .. } => "is not valid yet: check the clocks".into(),
            Error::UnknownIssuer | Error::InvalidSignatureForPublicKey => "is signed by an untrusted CA".into(),
            Error::RequiredEkuNotFoundContext(_) => "needs the extended key usages serverAuth and clientAuth".into(),
            Error::CaUsedAsEndEntity => "is a CA certificate: a node needs one with CA:FALSE".into(),
            other => format!("is not valid: {other}"),
        })?;

        let has = |name: &String| {
            first.valid_dns_names().any(|own| own.eq_ignore_ascii_case(name))
                || first.valid_uri_names().any(|own| own == name)
        };
        if self.files.names.iter().any(has) {
            return Ok(());
        }
        let own: Vec<_> = first.valid_dns_names().chain(first.valid_uri_names()).collect();
        Err(format!("is for {own:?}, not for {}", self.files.names.join(" or ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_work_however_they_were_saved() {
        let source = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/certificates"));
        let folder = std::env::temp_dir().join(format!("gristmill-saved-certificates-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let forms: [fn(String) -> Vec<u8>; 3] = [
            |text| text.replace('\n', "\r").into(),
            |text| format!("A bundle.\n\u{feff}{}", text.replace('\n', "\r\n")).into(),
            |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        ];
        for save in forms {
            for name in ["ca.crt", "tls.crt", "tls.key"] {
                std::fs::write(folder.join(name), save(std::fs::read_to_string(source.join(name)).unwrap())).unwrap();
            }
            CertificateReloader::new(&Certificates::new(&folder, "shop.internal"), true).unwrap();
        }
        std::fs::remove_dir_all(folder).unwrap();
    }

    #[test]
    fn certificate_expires_soon_in_its_last_tenth() {
        // The certificate is valid from 2020 to 2119.
        let files = Certificates::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/certificates"), "shop.internal");
        let trust = CertificateReloader::new(&files, true).unwrap().current();
        let expires_soon =
            |year: u64| trust.expires_soon(UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 31_556_952)));
        assert_eq!([2021, 2109, 2111, 2119].map(expires_soon), [false, false, true, true]);
    }
}
