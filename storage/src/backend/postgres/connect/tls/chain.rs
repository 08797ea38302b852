//! Builds and validates the chain from a server's certificate to a trusted root, following the rules of OpenSSL.
//!
//! These differ from webpki's. The chain must end at a self-signed certificate, whose own validity and constraints are
//! checked. Intermediates may come from the root file. The server's certificate may be version 1, or be a CA.

use super::rejection::{Rejection, unsupported, untrusted};
use super::x509::{Algorithms, Certificate, Crl, Time};

/// Bounds the work that a server can cause.
const MAX_SIGNATURES: usize = 100;

/// Digital signature, key encipherment and key agreement.
const USAGE_TLS: u8 = 0xa8;
const USAGE_CERTIFICATES: u8 = 0x04;
const USAGE_CRLS: u8 = 0x02;

pub(super) struct Search<'a> {
    pub(super) trusted: &'a [Certificate<'a>],
    /// The intermediates that the server has sent.
    pub(super) sent: &'a [Certificate<'a>],
    /// The revocation lists. If set, each certificate in the chain needs a list from its issuer.
    pub(super) crls: Option<&'a [Crl]>,
    pub(super) algorithms: &'a Algorithms,
    pub(super) now: Time,
}

impl<'a> Search<'a> {
    /// The chain, from the server's certificate to the root.
    pub(super) fn run(&self, server: &'a Certificate<'a>) -> Result<Vec<&'a Certificate<'a>>, Rejection> {
        if server.has_other_type || server.key_usage.is_some_and(|usage| usage & USAGE_TLS == 0) {
            return Err(untrusted(server, "has a key usage or a type that excludes TLS servers"));
        }
        let mut chain = vec![server];
        let mut budget = MAX_SIGNATURES;
        self.extend(server, &mut chain, &mut budget)?;
        Ok(chain)
    }

    /// Completes a chain that ends with `last`.
    fn extend(
        &self,
        last: &'a Certificate<'a>,
        chain: &mut Vec<&'a Certificate<'a>>,
        budget: &mut usize,
    ) -> Result<(), Rejection> {
        self.check(last)?;
        let mut error = untrusted(last, "does not lead to a trusted root. The root certificate goes into sslrootcert");
        if last.names_issuer(last) {
            let is_trusted = self.trusted.iter().any(|trusted| trusted.der == last.der);
            return if is_trusted { self.check_revocation(last, last) } else { Err(error) };
        }

        let mut is_first = true;
        for issuer in self.trusted.iter().chain(self.sent).filter(|issuer| last.names_issuer(issuer)) {
            if chain.iter().any(|link| link.der == issuer.der) {
                continue;
            }
            *budget = budget.checked_sub(1).ok_or_else(|| unsupported(last, "this number of possible issuers"))?;
            let linked = self.check_link(last, issuer, chain.len() - 1);
            chain.push(issuer);
            match linked.and_then(|()| self.extend(issuer, chain, budget)) {
                Ok(()) => return Ok(()),
                Err(found) if is_first => {
                    error = found;
                    is_first = false;
                }
                Err(_) => {}
            }
            chain.pop();
        }
        Err(error)
    }

    fn check(&self, certificate: &Certificate<'_>) -> Result<(), Rejection> {
        if self.now < certificate.not_before {
            Err(untrusted(certificate, "is not valid yet"))
        } else if self.now > certificate.not_after {
            Err(untrusted(certificate, "has expired"))
        } else if certificate.excludes_servers {
            Err(untrusted(certificate, "has an extended key usage that excludes servers"))
        } else if certificate.has_unknown_critical_extension {
            Err(unsupported(certificate, "an unknown critical extension"))
        } else {
            Ok(())
        }
    }

    /// `below` is the number of intermediates between the issuer and the server's certificate.
    fn check_link(
        &self,
        certificate: &Certificate<'_>,
        issuer: &Certificate<'_>,
        below: usize,
    ) -> Result<(), Rejection> {
        let is_old_root = issuer.names_issuer(issuer) && (issuer.is_version_1 || issuer.key_usage.is_some());
        if !issuer.is_ca.unwrap_or(is_old_root) || issuer.key_usage.is_some_and(|usage| usage & USAGE_CERTIFICATES == 0)
        {
            return Err(untrusted(issuer, "is not a CA"));
        }
        if issuer.path_length.is_some_and(|length| below > length.into()) {
            return Err(untrusted(issuer, "does not allow so many intermediates"));
        }
        match certificate.signed.is_by(&issuer.key, self.algorithms) {
            Some(true) => self.check_revocation(certificate, issuer),
            Some(false) => Err(untrusted(certificate, "is not signed by the root in sslrootcert that it names")),
            None => Err(unsupported(certificate, "its signature algorithm with the key of its issuer")),
        }
    }

    fn check_revocation(&self, certificate: &Certificate<'_>, issuer: &Certificate<'_>) -> Result<(), Rejection> {
        let Some(crls) = self.crls else { return Ok(()) };
        let mut is_covered = false;
        for crl in crls.iter().filter(|crl| crl.issuer == certificate.issuer) {
            let is_signed = crl.signed.is_by(&issuer.key, self.algorithms);
            if crl.is_partial || is_signed.is_none() {
                return Err(unsupported(certificate, "a CRL that is partial or has an unknown signature algorithm"));
            }
            if is_signed == Some(true) && (crl.this_update..=crl.next_update.unwrap_or(Time::MAX)).contains(&self.now) {
                if crl.serials.contains(&certificate.serial) {
                    return Err(untrusted(certificate, "is revoked"));
                }
                is_covered = issuer.key_usage.is_none_or(|usage| usage & USAGE_CRLS != 0);
            }
        }
        if is_covered { Ok(()) } else { Err(untrusted(certificate, "has no current CRL from its issuer in sslcrl")) }
    }
}
