//! A crypto provider for rustls that calls `ring` directly.
//!
//! rustls chooses its default provider by its Cargo features, and panics if both `ring` and `aws_lc_rs` are enabled. A
//! library that enables either one breaks the programs that use the other. This module connects the same algorithms as
//! `rustls::crypto::ring` without that feature, and the tests compare the two. All primitives are those of `ring`.

mod digest;
mod exchange;
mod record;
mod sign;

use ring::rand::{SecureRandom as _, SystemRandom};
use rustls::crypto::tls12::PrfUsingHmac;
use rustls::crypto::tls13::HkdfUsingHmac;
use rustls::crypto::{CryptoProvider, GetRandomFailed, KeyExchangeAlgorithm, SecureRandom};
use rustls::{CipherSuite, CipherSuiteCommon, SupportedCipherSuite, Tls12CipherSuite, Tls13CipherSuite};

use self::digest::{SHA256, SHA384};
use self::record::{AES_128_GCM, AES_256_GCM, CHACHA20_POLY1305};

/// Returns the crypto provider for all TLS connections of Gristmill. It is never installed as the process default.
#[must_use]
pub fn crypto_provider() -> CryptoProvider {
    CryptoProvider {
        cipher_suites: SUITES.to_vec(),
        kx_groups: vec![&exchange::X25519, &exchange::P256, &exchange::P384],
        signature_verification_algorithms: sign::VERIFICATION,
        secure_random: &Random,
        key_provider: &sign::KeyLoader,
    }
}

macro_rules! common {
    ($name:ident, $cipher:ident, $digest:ident) => {
        CipherSuiteCommon {
            suite: CipherSuite::$name,
            hash_provider: &$digest,
            confidentiality_limit: $cipher.max_records,
        }
    };
}

macro_rules! tls13 {
    ($name:ident, $cipher:ident, $digest:ident) => {
        SupportedCipherSuite::Tls13(&Tls13CipherSuite {
            common: common!($name, $cipher, $digest),
            hkdf_provider: &HkdfUsingHmac(&$digest),
            aead_alg: &$cipher,
            quic: None,
        })
    };
}

macro_rules! tls12 {
    ($name:ident, $schemes:ident, $cipher:ident, $digest:ident) => {
        SupportedCipherSuite::Tls12(&Tls12CipherSuite {
            common: common!($name, $cipher, $digest),
            prf_provider: &PrfUsingHmac(&$digest),
            kx: KeyExchangeAlgorithm::ECDHE,
            sign: sign::$schemes,
            aead_alg: &$cipher,
        })
    };
}

/// In order of preference. Only connections to PostgreSQL offer TLS 1.2.
static SUITES: [SupportedCipherSuite; 9] = [
    tls13!(TLS13_AES_256_GCM_SHA384, AES_256_GCM, SHA384),
    tls13!(TLS13_AES_128_GCM_SHA256, AES_128_GCM, SHA256),
    tls13!(TLS13_CHACHA20_POLY1305_SHA256, CHACHA20_POLY1305, SHA256),
    tls12!(TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, CURVE_SCHEMES, AES_256_GCM, SHA384),
    tls12!(TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, CURVE_SCHEMES, AES_128_GCM, SHA256),
    tls12!(TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, CURVE_SCHEMES, CHACHA20_POLY1305, SHA256),
    tls12!(TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384, RSA_SCHEMES, AES_256_GCM, SHA384),
    tls12!(TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, RSA_SCHEMES, AES_128_GCM, SHA256),
    tls12!(TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256, RSA_SCHEMES, CHACHA20_POLY1305, SHA256),
];

#[derive(Debug)]
struct Random;

impl SecureRandom for Random {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), GetRandomFailed> {
        SystemRandom::new().fill(bytes).map_err(|_| GetRandomFailed)
    }
}

#[cfg(test)]
mod tests;
