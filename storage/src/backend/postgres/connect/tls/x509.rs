//! The fields of certificates and revocation lists (RFC 5280) that libpq and OpenSSL check.
//!
//! webpki does not expose them, and does not parse version 1, which the recipes in PostgreSQL's manual produce.

mod decode;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use bytes::Bytes;
use sha2::{Digest as _, Sha224, Sha256, Sha384, Sha512};
use tokio_rustls::rustls::pki_types::SignatureVerificationAlgorithm;

/// A time in UTC as the number YYYYMMDDhhmmss, which sorts as times do.
pub(super) type Time = u64;

pub(super) type Algorithms = [&'static dyn SignatureVerificationAlgorithm];

#[derive(Default)]
pub(super) struct Certificate<'a> {
    pub(super) der: &'a [u8],
    pub(super) signed: Signed,
    pub(super) is_version_1: bool,
    pub(super) serial: Bytes,
    pub(super) issuer: Bytes,
    pub(super) subject: Bytes,
    pub(super) not_before: Time,
    pub(super) not_after: Time,
    pub(super) key: PublicKey,
    /// None without basic constraints.
    pub(super) is_ca: Option<bool>,
    pub(super) path_length: Option<u8>,
    /// The first eight bits.
    pub(super) key_usage: Option<u8>,
    /// Set if there is an extended key usage without `serverAuth`.
    pub(super) excludes_servers: bool,
    /// Set if there is a Netscape certificate type without `server`. Ignored for a CA.
    pub(super) has_other_type: bool,
    pub(super) has_name_constraints: bool,
    pub(super) has_unknown_critical_extension: bool,
    common_name: Option<Bytes>,
    alternative_names: AlternativeNames,
    key_id: Option<Bytes>,
    issuer_key_id: Option<Bytes>,
}

#[derive(Default)]
struct AlternativeNames {
    dns: Vec<Bytes>,
    ips: Vec<Bytes>,
}

/// A certificate revocation list.
pub(super) struct Crl {
    pub(super) signed: Signed,
    pub(super) issuer: Bytes,
    pub(super) this_update: Time,
    pub(super) next_update: Option<Time>,
    pub(super) serials: Vec<Bytes>,
    /// Set if the list is a delta CRL or covers only some certificates.
    pub(super) is_partial: bool,
}

#[derive(Default)]
pub(super) struct Signed {
    message: Bytes,
    algorithm: Bytes,
    signature: Bytes,
}

#[derive(Default)]
pub(super) struct PublicKey {
    /// The whole `SubjectPublicKeyInfo`.
    pub(super) der: Bytes,
    algorithm: Bytes,
    bytes: Bytes,
}

impl Certificate<'_> {
    /// Returns whether the names and key identifiers indicate this issuer. The signature is not checked.
    pub(super) fn names_issuer(&self, issuer: &Certificate<'_>) -> bool {
        let key_ids = self.issuer_key_id.as_ref().zip(issuer.key_id.as_ref());
        self.issuer == issuer.subject && key_ids.is_none_or(|(one, other)| one == other)
    }

    /// Matches the host name by the rules of libpq, which unlike web browsers also considers the common name.
    pub(super) fn is_for(&self, host: &str, allows_common_name: bool) -> bool {
        let AlternativeNames { dns, ips } = &self.alternative_names;
        let ip = host.parse::<IpAddr>().ok();
        let has_ip = ip.is_some_and(|ip| ips.iter().any(|name| matches_ip(name, ip)));
        if has_ip || dns.iter().any(|name| matches_host(name, host)) {
            return true;
        }

        let has_own_type = if ip.is_some() { !ips.is_empty() } else { !dns.is_empty() };
        allows_common_name && !has_own_type && self.common_name().is_some_and(|name| matches_host(name, host))
    }

    pub(super) fn has_dns_name(&self) -> bool {
        !self.alternative_names.dns.is_empty()
    }

    pub(super) fn common_name(&self) -> Option<&[u8]> {
        self.common_name.as_deref()
    }

    /// Returns the channel binding data (RFC 5929, `tls-server-end-point`): the certificate, hashed with the algorithm
    /// of its signature, but with SHA-256 instead of MD5 and SHA-1. Returns `None` if the signature names no hash.
    pub(super) fn fingerprint(&self) -> Option<Vec<u8>> {
        const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1];
        const ECDSA_SHA1: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4];
        const ECDSA: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3];
        const SHA2: &[u8] = &[0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2];

        let id = self.signed.hash_algorithm()?;
        Some(match id.split_last()? {
            (14, RSA) | (1, ECDSA) | (4, SHA2) => Sha224::digest(self.der).to_vec(),
            (4 | 5 | 11, RSA) | (1, ECDSA_SHA1 | SHA2) | (2, ECDSA) => Sha256::digest(self.der).to_vec(),
            (12, RSA) | (3, ECDSA) | (2, SHA2) => Sha384::digest(self.der).to_vec(),
            (13, RSA) | (4, ECDSA) | (3, SHA2) => Sha512::digest(self.der).to_vec(),
            _ => return None,
        })
    }
}

impl Signed {
    /// Verifies the signature. Returns `None` if no algorithm supports it with this key.
    pub(super) fn is_by(&self, key: &PublicKey, algorithms: &Algorithms) -> Option<bool> {
        let fitting = algorithms.iter().filter(|algorithm| algorithm.signature_alg_id().as_ref() == self.algorithm);
        key.verifies(&self.message, &self.signature, &fitting.copied().collect::<Vec<_>>())
    }
}

impl PublicKey {
    /// Verifies a signature. Returns `None` if no algorithm supports this key.
    pub(super) fn verifies(&self, message: &[u8], signature: &[u8], algorithms: &Algorithms) -> Option<bool> {
        let fitting = algorithms.iter().filter(|algorithm| algorithm.public_key_alg_id().as_ref() == self.algorithm);
        fitting.map(|algorithm| algorithm.verify_signature(&self.bytes, message, signature).is_ok()).max()
    }
}

fn matches_ip(name: &[u8], ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => name == ip.octets(),
        IpAddr::V6(ip) => name == ip.octets(),
    }
}

/// A leading `*` stands for exactly one label.
fn matches_host(name: &[u8], host: &str) -> bool {
    let wildcard = name.strip_prefix(b"*.").filter(|domain| !domain.is_empty()).zip(host.split_once('.'));
    name.eq_ignore_ascii_case(host.as_bytes())
        || wildcard
            .is_some_and(|(domain, (label, rest))| !label.is_empty() && domain.eq_ignore_ascii_case(rest.as_bytes()))
}
