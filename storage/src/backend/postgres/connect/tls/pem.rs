//! Reads certificates, keys and revocation lists.

use std::fmt::Display;
use std::io;
use std::path::Path;

use gristmill_messages::text_file;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::CertifiedKey;

use super::x509::Certificate;

/// All items of one type in a PEM file, and at least one.
pub(super) fn read<T: PemObject>(keyword: &str, file: &Path) -> Result<Vec<T>, String> {
    let content = std::fs::read(file).map_err(|error| problem(keyword, file, error))?;
    match T::pem_slice_iter(&text_file::decode(&content)).collect::<Result<Vec<_>, _>>() {
        Ok(items) if items.is_empty() => Err(problem(keyword, file, "it contains no such item in PEM format")),
        result => result.map_err(|error| problem(keyword, file, error)),
    }
}

/// The revocation lists, or none if revocation is not checked.
pub(super) fn crls(
    file: Option<&Path>,
    directory: Option<&Path>,
) -> Result<Option<Vec<CertificateRevocationListDer<'static>>>, String> {
    let mut crls = file.filter(|file| file.exists()).map(|file| read("sslcrl", file)).transpose()?;
    if let Some(directory) = directory {
        let crls = crls.get_or_insert_default();
        let entries = directory.read_dir().and_then(Iterator::collect::<io::Result<Vec<_>>>);
        for entry in entries.map_err(|error| problem("sslcrldir", directory, error))? {
            // `openssl rehash` names them `<hash>.r0`, `<hash>.r1` and so on.
            let file = entry.path();
            if file.extension().and_then(|end| end.to_str()?.strip_prefix('r')?.parse::<u32>().ok()).is_some() {
                crls.extend(read("sslcrldir", &file)?);
            }
        }
    }
    Ok(crls)
}

/// The client certificate with its key, or none if the certificate's file does not exist.
pub(super) fn identity(
    certificate: &Path,
    key: Option<&Path>,
    provider: &CryptoProvider,
) -> Result<Option<CertifiedKey>, String> {
    if !certificate.exists() {
        return Ok(None);
    }
    let chain: Vec<CertificateDer<'static>> = read("sslcert", certificate)?;
    let file = key.ok_or("sslcert needs a private key: name its file with sslkey")?;
    let key = private_key(file).map_err(|error| problem("sslkey", file, error))?;
    let key = provider.key_provider.load_private_key(key).map_err(|error| problem("sslkey", file, error))?;
    // rustls makes the same check, but only for certificates of version 3.
    let certified = chain.first().and_then(|first| Certificate::parse(first)).map(|first| first.key.der);
    if key.public_key().is_some_and(|public| certified.as_deref() != Some(public.as_ref())) {
        return Err(problem("sslkey", file, "it does not match the certificate in sslcert"));
    }
    Ok(Some(CertifiedKey::new(chain, key)))
}

fn private_key(file: &Path) -> io::Result<PrivateKeyDer<'static>> {
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt as _;
        if metadata.mode() & if metadata.uid() == 0 { 0o037 } else { 0o077 } != 0 {
            return Err(io::Error::other(
                "others have access to it: set its permissions to 0600, or 0640 if root owns it",
            ));
        }
    }
    let content = std::fs::read(file)?;
    // The errors of the parsers may quote the file.
    let key = PrivateKeyDer::from_pem_slice(&text_file::decode(&content)).ok();
    key.or_else(|| PrivateKeyDer::try_from(content).ok()).ok_or_else(|| {
        io::Error::other("expected a key in PEM or DER format; encrypted keys (sslpassword) are not supported")
    })
}

fn problem(keyword: &str, file: &Path, error: impl Display) -> String {
    format!("{keyword} {}: {error}", file.display())
}
