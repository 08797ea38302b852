//! The fields of certificates and revocation lists (RFC 5280) that libpq and OpenSSL check.
//!
//! webpki does not expose them, and does not parse version 1, which the recipes in PostgreSQL's manual produce.

use std::net::IpAddr;

use sha2::{Digest as _, Sha224, Sha256, Sha384, Sha512};
use tokio_rustls::rustls::pki_types::SignatureVerificationAlgorithm;

use super::der::{BIT_STRING, INTEGER, OCTET_STRING, OID, Reader, SEQUENCE, Time};

/// The tags of alternative names.
const DNS: u8 = 0x82;
const IP: u8 = 0x87;

pub(super) type Algorithms = [&'static dyn SignatureVerificationAlgorithm];

#[derive(Default)]
pub(super) struct Certificate<'a> {
    pub(super) der: &'a [u8],
    pub(super) signed: Signed<'a>,
    pub(super) is_version_1: bool,
    pub(super) serial: &'a [u8],
    pub(super) issuer: &'a [u8],
    pub(super) subject: &'a [u8],
    pub(super) not_before: Time,
    pub(super) not_after: Time,
    pub(super) key: PublicKey<'a>,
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
    alternative_names: Reader<'a>,
    key_id: Option<&'a [u8]>,
    issuer_key_id: Option<&'a [u8]>,
}

/// A certificate revocation list.
pub(super) struct Crl<'a> {
    pub(super) signed: Signed<'a>,
    pub(super) issuer: &'a [u8],
    pub(super) this_update: Time,
    pub(super) next_update: Option<Time>,
    pub(super) serials: Vec<&'a [u8]>,
    /// Set if the list is a delta CRL or covers only some certificates.
    pub(super) is_partial: bool,
}

#[derive(Default)]
pub(super) struct Signed<'a> {
    message: &'a [u8],
    algorithm: &'a [u8],
    signature: &'a [u8],
}

#[derive(Default)]
pub(super) struct PublicKey<'a> {
    /// The whole `SubjectPublicKeyInfo`.
    pub(super) der: &'a [u8],
    algorithm: &'a [u8],
    bytes: &'a [u8],
}

impl<'a> Certificate<'a> {
    pub(super) fn parse(der: &'a [u8]) -> Option<Self> {
        let (signed, mut fields) = Signed::parse(der)?;
        let is_version_1 = fields.read(0xa0).is_none();
        let serial = fields.read(INTEGER)?;
        fields.read(SEQUENCE).filter(|algorithm| *algorithm == signed.algorithm)?;
        let issuer = fields.read(SEQUENCE)?;
        let mut validity = fields.sequence()?;
        let subject = fields.read(SEQUENCE)?;
        let not_before = validity.time()?;
        let not_after = validity.time()?;
        let (encoded, mut key) = fields.encoded_sequence()?;
        let key = PublicKey { der: encoded, algorithm: key.read(SEQUENCE)?, bytes: key.bytes()? };
        let mut certificate =
            Self { der, signed, is_version_1, serial, issuer, subject, not_before, not_after, key, ..Self::default() };
        for (id, is_critical, value) in extensions(fields, 0xa3)? {
            certificate.add_extension(id, is_critical, value)?;
        }
        Some(certificate)
    }

    /// Returns whether the names and key identifiers indicate this issuer. The signature is not checked.
    pub(super) fn names_issuer(&self, issuer: &Certificate<'_>) -> bool {
        self.issuer == issuer.subject && self.issuer_key_id.zip(issuer.key_id).is_none_or(|(one, other)| one == other)
    }

    /// Matches the host name by the rules of libpq, which unlike web browsers also considers the common name.
    pub(super) fn is_for(&self, host: &str, allows_common_name: bool) -> bool {
        let ip = host.parse().ok().map(|ip| match ip {
            IpAddr::V4(ip) => ip.octets().to_vec(),
            IpAddr::V6(ip) => ip.octets().to_vec(),
        });
        let names = || self.alternative_names.clone();
        let has_own_type = names().any(|(tag, _)| tag == if ip.is_some() { IP } else { DNS });
        names().any(|(tag, name)| tag == DNS && matches_host(name, host) || tag == IP && ip.as_deref() == Some(name))
            || allows_common_name && !has_own_type && self.common_name().is_some_and(|name| matches_host(name, host))
    }

    pub(super) fn has_dns_name(&self) -> bool {
        self.alternative_names.clone().any(|(tag, _)| tag == DNS)
    }

    pub(super) fn common_name(&self) -> Option<&'a [u8]> {
        Reader(self.subject).flat_map(|(_, set)| Reader(set)).find_map(|(_, attribute)| {
            let mut attribute = Reader(attribute);
            attribute.read(OID).filter(|id| *id == [0x55, 4, 3])?;
            attribute.next().map(|(_, value)| value)
        })
    }

    /// Returns the channel binding data (RFC 5929, `tls-server-end-point`): the certificate, hashed with the algorithm
    /// of its signature, but with SHA-256 instead of MD5 and SHA-1. Returns `None` if the signature names no hash.
    pub(super) fn fingerprint(&self) -> Option<Vec<u8>> {
        const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1];
        const ECDSA_SHA1: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4];
        const ECDSA: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3];
        const SHA2: &[u8] = &[0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2];
        let mut algorithm = Reader(self.signed.algorithm);
        let mut id = algorithm.read(OID)?;
        if id.split_last() == Some((&10, RSA)) {
            // RSASSA-PSS has its hash in the parameters.
            id = Reader(algorithm.sequence()?.read(0xa0)?).sequence()?.read(OID)?;
        }
        Some(match id.split_last()? {
            (14, RSA) | (1, ECDSA) | (4, SHA2) => Sha224::digest(self.der).to_vec(),
            (4 | 5 | 11, RSA) | (1, ECDSA_SHA1 | SHA2) | (2, ECDSA) => Sha256::digest(self.der).to_vec(),
            (12, RSA) | (3, ECDSA) | (2, SHA2) => Sha384::digest(self.der).to_vec(),
            (13, RSA) | (4, ECDSA) | (3, SHA2) => Sha512::digest(self.der).to_vec(),
            _ => return None,
        })
    }

    fn add_extension(&mut self, id: &[u8], is_critical: bool, mut value: Reader<'a>) -> Option<()> {
        const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
        const NETSCAPE_TYPE: &[u8] = &[0x60, 0x86, 0x48, 1, 0x86, 0xf8, 0x42, 1, 1];
        const PROXY: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 1, 14];
        match id.strip_prefix(&[0x55, 0x1d]) {
            Some([14]) => self.key_id = value.read(OCTET_STRING),
            Some([15]) => self.key_usage = Some(*value.read(BIT_STRING)?.get(1)?),
            Some([17]) => {
                self.alternative_names = value.sequence()?;
                // A malformed list must not look like one without names, for which the common name would count.
                let mut rest = self.alternative_names.clone();
                while !rest.0.is_empty() {
                    rest.next()?;
                }
            }
            Some([19]) => {
                let mut constraints = value.sequence()?;
                self.is_ca = Some(constraints.flag());
                self.path_length =
                    constraints.read(INTEGER).and_then(|length| length.try_into().ok()).map(u8::from_be_bytes);
            }
            Some([30]) => self.has_name_constraints = true,
            // Distribution points and policies, which OpenSSL does not evaluate for libpq.
            Some([31 | 32 | 33 | 36 | 54]) => {}
            Some([35]) => self.issuer_key_id = value.sequence()?.read(0x80),
            Some([37]) => self.excludes_servers = !value.sequence()?.any(|(_, purpose)| purpose == SERVER_AUTH),
            _ if id == NETSCAPE_TYPE => self.has_other_type = value.read(BIT_STRING)?.get(1)? & 0x40 == 0,
            _ => self.has_unknown_critical_extension |= is_critical || id == PROXY,
        }
        Some(())
    }
}

impl<'a> Crl<'a> {
    pub(super) fn parse(der: &'a [u8]) -> Option<Self> {
        let (signed, mut fields) = Signed::parse(der)?;
        let _version = fields.read(INTEGER);
        let _algorithm = fields.read(SEQUENCE)?;
        let issuer = fields.read(SEQUENCE)?;
        let this_update = fields.time()?;
        let next_update = fields.time();
        let mut entries = fields.sequence().unwrap_or_default();
        let mut serials = Vec::new();
        while !entries.0.is_empty() {
            serials.push(entries.sequence()?.read(INTEGER)?);
        }
        // The delta indicator and the issuing distribution point, which should be critical.
        let limits = |id: &[u8]| matches!(id, [0x55, 0x1d, 27 | 28]);
        let is_partial = extensions(fields, 0xa0)?.iter().any(|(id, is_critical, _)| *is_critical || limits(id));
        Some(Self { signed, issuer, this_update, next_update, serials, is_partial })
    }
}

impl<'a> Signed<'a> {
    /// Also returns the signed fields.
    fn parse(der: &'a [u8]) -> Option<(Self, Reader<'a>)> {
        let mut parts = Reader(der).sequence()?;
        let (message, fields) = parts.encoded_sequence()?;
        Some((Self { message, algorithm: parts.read(SEQUENCE)?, signature: parts.bytes()? }, fields))
    }

    /// Verifies the signature. Returns `None` if no algorithm supports it with this key.
    pub(super) fn is_by(&self, key: &PublicKey<'_>, algorithms: &Algorithms) -> Option<bool> {
        let fitting = algorithms.iter().filter(|algorithm| algorithm.signature_alg_id().as_ref() == self.algorithm);
        key.verifies(self.message, self.signature, &fitting.copied().collect::<Vec<_>>())
    }
}

impl PublicKey<'_> {
    /// Verifies a signature. Returns `None` if no algorithm supports this key.
    pub(super) fn verifies(&self, message: &[u8], signature: &[u8], algorithms: &Algorithms) -> Option<bool> {
        let fitting = algorithms.iter().filter(|algorithm| algorithm.public_key_alg_id().as_ref() == self.algorithm);
        fitting.map(|algorithm| algorithm.verify_signature(self.bytes, message, signature).is_ok()).max()
    }
}

/// The identifier of an extension, whether it is critical, and its value.
type Extension<'a> = (&'a [u8], bool, Reader<'a>);

/// Reads the last of the signed fields, which is optional and has this tag.
fn extensions(mut fields: Reader<'_>, tag: u8) -> Option<Vec<Extension<'_>>> {
    let mut list = match fields.find(|(found, _)| *found == tag) {
        Some((_, content)) => Reader(content).sequence()?,
        None => Reader::default(),
    };
    let mut extensions = Vec::new();
    while !list.0.is_empty() {
        let mut parts = list.sequence()?;
        extensions.push((parts.read(OID)?, parts.flag(), Reader(parts.read(OCTET_STRING)?)));
    }
    fields.0.is_empty().then_some(extensions)
}

/// A leading `*` stands for exactly one label.
fn matches_host(name: &[u8], host: &str) -> bool {
    let wildcard = name.strip_prefix(b"*.").filter(|domain| !domain.is_empty()).zip(host.split_once('.'));
    name.eq_ignore_ascii_case(host.as_bytes())
        || wildcard
            .is_some_and(|(domain, (label, rest))| !label.is_empty() && domain.eq_ignore_ascii_case(rest.as_bytes()))
}
