//! Certificates of the user: read from files, read again when they change, and checked.

use std::fmt::{self, Display};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use webpki::{EndEntityCert, Error, KeyUsage};

use super::keys::{CRYPTO, Keys};
use crate::sync::lock;

/// A handshake reads the files again if they were not read for this long.
const FRESH: Duration = Duration::from_secs(1);

/// After this time the files are read again although an earlier read has not returned.
const HANGING: Duration = Duration::from_secs(3_600);

/// The PEM files by which a node shows that it belongs to the cluster, and checks that its peers do.
///
/// Files that are replaced hold for new connections within a second. Open connections stay open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificates {
    names: Vec<String>,
    authority: PathBuf,
    certificate: PathBuf,
    key: PathBuf,
}

impl Certificates {
    /// The files `ca.crt`, `tls.crt` and `tls.key` of a folder, as cert-manager names them.
    ///
    /// A peer is accepted if that authority has signed its certificate, and `name` is one of the DNS names or URIs in
    /// it, such as `shop.internal` or `spiffe://example.org/shop`. A wildcard does not stand for it.
    #[must_use]
    pub fn new(folder: impl AsRef<Path>, name: impl Into<String>) -> Self {
        let [authority, certificate, key] = ["ca.crt", "tls.crt", "tls.key"].map(|file| folder.as_ref().join(file));
        Self { names: vec![name.into()], authority, certificate, key }
    }

    /// Accepts certificates with this name, too, such as those of a gateway.
    #[must_use]
    pub fn also_name(mut self, name: impl Into<String>) -> Self {
        self.names.push(name.into());
        self
    }

    /// The path of the authorities that are trusted, instead of `ca.crt`.
    #[must_use]
    pub fn authority(self, path: impl Into<PathBuf>) -> Self {
        Self { authority: path.into(), ..self }
    }

    /// The path of this node's certificate, followed by its intermediates, instead of `tls.crt`.
    #[must_use]
    pub fn certificate(self, path: impl Into<PathBuf>) -> Self {
        Self { certificate: path.into(), ..self }
    }

    /// The path of this node's private key, instead of `tls.key`.
    #[must_use]
    pub fn key(self, path: impl Into<PathBuf>) -> Self {
        Self { key: path.into(), ..self }
    }

    fn read(&self) -> Result<Texts, String> {
        let read = |path| std::fs::read(path).map_err(|error| about(path, error));
        Ok([read(&*self.authority)?, read(&self.certificate)?, read(&self.key)?])
    }

    /// Refuses files with which peers would refuse this node.
    fn parse(&self, texts: &Texts, listens: bool) -> Result<Trust, String> {
        let [authority, chain, key] = texts.each_ref().map(|text| text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text));
        let certificates = |path, text| match CertificateDer::pem_slice_iter(text).collect::<Result<Vec<_>, _>>() {
            Ok(all) if !all.is_empty() => Ok(all),
            _ => Err(about(path, "it has no certificate in PEM")),
        };
        let (mut authorities, chain) = (RootCertStore::empty(), certificates(&*self.certificate, chain)?);
        authorities.add_parsable_certificates(certificates(&self.authority, authority)?);
        let key = PrivateKeyDer::from_pem_slice(key);
        let key = key.map_err(|_| about(&self.key, "it has no private key in PEM without a password"))?;
        let keys = Keys::new(chain.clone(), key, true);
        let keys =
            keys.map_err(|error| about(&self.key, format!("it cannot be used with the certificate: {error}")))?;
        let trust = Trust { keys, authorities, chain, listens, files: self.clone(), texts: texts.clone() };
        trust.check_own()?;
        Ok(trust)
    }
}

fn about(path: &Path, problem: impl Display) -> String {
    format!("{}: {problem}", path.display())
}

/// What the files of the authority, the certificate and the key contain.
type Texts = [Vec<u8>; 3];

/// What was last read from the files that could be used.
pub(crate) struct Renewed(Mutex<Look>);

/// The last look at the files.
struct Look {
    at: Instant,
    trust: Arc<Trust>,
    /// Why they could not be used.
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

impl Renewed {
    pub(crate) fn new(files: &Certificates, listens: bool) -> Result<Self, String> {
        let trust = Arc::new(files.parse(&files.read()?, listens)?);
        Ok(Self(Mutex::new(Look { at: Instant::now(), trust, problem: None })))
    }

    pub(crate) fn current(&self) -> Arc<Trust> {
        let mut last = lock(&self.0);
        let old = Arc::clone(&last.trust);
        if Instant::now() < last.at + FRESH {
            return old;
        }
        // Other handshakes neither read the files nor wait for them, even if a mount hangs.
        last.at = Instant::now() + HANGING;
        drop(last);
        let (trust, problem) = match old.renewed() {
            Ok(new) => (new, None),
            // They may be half written.
            Err(problem) => {
                tracing::warn!(problem, "no new certificates can be used");
                (old, Some(problem))
            }
        };
        *lock(&self.0) = Look { at: Instant::now(), trust: Arc::clone(&trust), problem };
        trust
    }

    /// What an operator has to mend, the most urgent first.
    pub(crate) fn problem(&self) -> Option<String> {
        let trust = self.current();
        let ends_soon = || about(&trust.files.certificate, "the certificate expires soon: renew it");
        let unusable = lock(&self.0).problem.as_ref().map(|problem| format!("{problem}; the former files stay in use"));
        trust.check_own().err().or(unusable).or_else(|| trust.ends_soon(UnixTime::now()).then(ends_soon))
    }
}

impl fmt::Debug for Renewed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        lock(&self.0).trust.files.fmt(f)
    }
}

impl Trust {
    fn renewed(self: &Arc<Self>) -> Result<Arc<Self>, String> {
        let texts = self.files.read()?;
        if texts == self.texts {
            return self.check_own().map(|()| Arc::clone(self));
        }
        let new = self.files.parse(&texts, self.listens)?;
        tracing::info!(file = %self.files.certificate.display(), "new certificates are in use");
        Ok(Arc::new(new))
    }

    fn check_own(&self) -> Result<(), String> {
        let checked = self.check(&self.chain, false).and_then(|()| self.check(&self.chain, self.listens));
        checked.map_err(|problem| about(&self.files.certificate, format!("the certificate {problem}")))
    }

    /// Whether the own certificate is in the last tenth of its time. Tools renew it long before that.
    fn ends_soon(&self, now: UnixTime) -> bool {
        let Some(Ok(own)) = self.chain.first().map(EndEntityCert::try_from) else { return false };
        // Webpki tells the dates only in its errors.
        let error_at = |seconds| {
            let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            own.verify_for_usage(&[], &[], &[], time, KeyUsage::client_auth(), None, None).err()
        };
        let begin =
            if let Some(Error::CertNotValidYet { not_before, .. }) = error_at(0) { not_before.as_secs() } else { 0 };
        let Some(Error::CertExpired { not_after, .. }) = error_at(u64::MAX) else { return false };
        not_after.as_secs().saturating_sub(now.as_secs()) < not_after.as_secs().saturating_sub(begin) / 10
    }

    /// What is wrong with a certificate, in words that follow "the certificate".
    pub(super) fn check(&self, chain: &[CertificateDer<'_>], of_server: bool) -> Result<(), String> {
        let (first, intermediates) = chain.split_first().ok_or("is missing")?;
        let first = EndEntityCert::try_from(first).map_err(|error| format!("cannot be read: {error}"))?;
        // See `Keys::anonymous`.
        if first.issuer().is_empty() {
            return Err("is missing".into());
        }
        let usage = if of_server { KeyUsage::server_auth() } else { KeyUsage::client_auth() };
        let (algorithms, roots) = (CRYPTO.signature_verification_algorithms.all, &self.authorities.roots);
        let verified = first.verify_for_usage(algorithms, roots, intermediates, UnixTime::now(), usage, None, None);
        verified.map_err(|error| match error {
            Error::CertExpired { .. } => "has expired".into(),
            Error::CertNotValidYet { .. } => "is not valid yet: check the clocks".into(),
            Error::UnknownIssuer | Error::InvalidSignatureForPublicKey => "is of another authority".into(),
            Error::RequiredEkuNotFoundContext(_) => "needs the usages serverAuth and clientAuth".into(),
            Error::CaUsedAsEndEntity => "is that of an authority: a node needs one with CA:FALSE".into(),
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
    fn a_certificate_ends_soon_in_its_last_tenth() {
        // It holds from 2020 to 2119.
        let files = Certificates::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/certificates"), "shop.internal");
        let trust = Renewed::new(&files, true).unwrap().current();
        let ends_soon =
            |year: u64| trust.ends_soon(UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 31_556_952)));
        assert_eq!([2021, 2109, 2111, 2119].map(ends_soon), [false, false, true, true]);
    }
}
