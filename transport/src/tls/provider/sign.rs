//! Private keys and signing. webpki verifies the signatures of peers.

use std::sync::Arc;

use ring::rand::SystemRandom;
use ring::signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _, RsaEncoding, RsaKeyPair};
use rustls::SignatureScheme::{
    self, ECDSA_NISTP256_SHA256, ECDSA_NISTP384_SHA384, ED25519, RSA_PKCS1_SHA256, RSA_PKCS1_SHA384, RSA_PKCS1_SHA512,
    RSA_PSS_SHA256, RSA_PSS_SHA384, RSA_PSS_SHA512,
};
use rustls::crypto::{KeyProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{AlgorithmIdentifier, PrivateKeyDer, SubjectPublicKeyInfoDer, alg_id};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, SignatureAlgorithm};
use webpki::ring as verify;

pub(super) const CURVE_SCHEMES: &[SignatureScheme] = &[ED25519, ECDSA_NISTP384_SHA384, ECDSA_NISTP256_SHA256];

/// In order of preference.
pub(super) const RSA_SCHEMES: &[SignatureScheme] =
    &[RSA_PSS_SHA512, RSA_PSS_SHA384, RSA_PSS_SHA256, RSA_PKCS1_SHA512, RSA_PKCS1_SHA384, RSA_PKCS1_SHA256];

pub(super) static VERIFICATION: WebPkiSupportedAlgorithms = WebPkiSupportedAlgorithms {
    // Not `ALL_VERIFICATION_ALGS`, which changes with the features that other crates enable.
    all: &[
        verify::ECDSA_P256_SHA256,
        verify::ECDSA_P256_SHA384,
        verify::ECDSA_P384_SHA256,
        verify::ECDSA_P384_SHA384,
        verify::ED25519,
        verify::RSA_PSS_2048_8192_SHA256_LEGACY_KEY,
        verify::RSA_PSS_2048_8192_SHA384_LEGACY_KEY,
        verify::RSA_PSS_2048_8192_SHA512_LEGACY_KEY,
        verify::RSA_PKCS1_2048_8192_SHA256,
        verify::RSA_PKCS1_2048_8192_SHA384,
        verify::RSA_PKCS1_2048_8192_SHA512,
        verify::RSA_PKCS1_2048_8192_SHA256_ABSENT_PARAMS,
        verify::RSA_PKCS1_2048_8192_SHA384_ABSENT_PARAMS,
        verify::RSA_PKCS1_2048_8192_SHA512_ABSENT_PARAMS,
    ],
    // TLS 1.3 uses only the first algorithm of a scheme. In TLS 1.2 a scheme does not determine the curve.
    mapping: &[
        (ECDSA_NISTP384_SHA384, &[verify::ECDSA_P384_SHA384, verify::ECDSA_P256_SHA384]),
        (ECDSA_NISTP256_SHA256, &[verify::ECDSA_P256_SHA256, verify::ECDSA_P384_SHA256]),
        (ED25519, &[verify::ED25519]),
        (RSA_PSS_SHA512, &[verify::RSA_PSS_2048_8192_SHA512_LEGACY_KEY]),
        (RSA_PSS_SHA384, &[verify::RSA_PSS_2048_8192_SHA384_LEGACY_KEY]),
        (RSA_PSS_SHA256, &[verify::RSA_PSS_2048_8192_SHA256_LEGACY_KEY]),
        (RSA_PKCS1_SHA512, &[verify::RSA_PKCS1_2048_8192_SHA512]),
        (RSA_PKCS1_SHA384, &[verify::RSA_PKCS1_2048_8192_SHA384]),
        (RSA_PKCS1_SHA256, &[verify::RSA_PKCS1_2048_8192_SHA256]),
    ],
};

#[derive(Debug)]
pub(super) struct KeyLoader;

impl KeyProvider for KeyLoader {
    fn load_private_key(&self, der: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        let key = match &der {
            PrivateKeyDer::Pkcs1(der) => RsaKeyPair::from_der(der.secret_pkcs1_der()).ok().map(Arc::new).map(Key::Rsa),
            PrivateKeyDer::Pkcs8(der) => Key::from_pkcs8(der.secret_pkcs8_der()),
            PrivateKeyDer::Sec1(der) => [alg_id::ECDSA_P256, alg_id::ECDSA_P384]
                .into_iter()
                .find_map(|curve| Key::from_pkcs8(&sec1_to_pkcs8(curve, der.secret_sec1_der())?)),
            _ => None,
        };
        let problem = "the private key is not RSA (2048 to 4096 bits), ECDSA (P-256 or P-384) or Ed25519";
        Ok(Arc::new(key.ok_or_else(|| Error::General(problem.into()))?))
    }
}

/// `ring` reads only PKCS #8, which wraps a SEC 1 key together with its curve (RFC 5915, section 1).
fn sec1_to_pkcs8(curve: AlgorithmIdentifier, key: &[u8]) -> Option<Vec<u8>> {
    const VERSION: &[u8] = b"\x02\x01\x00";
    const OCTET_STRING: u8 = 0x04;
    const SEQUENCE: u8 = 0x30;
    // The keys of both curves have fewer than 256 bytes.
    let element = |tag, content: &[u8]| match u8::try_from(content.len()).ok()? {
        len @ ..0x80 => Some([&[tag, len], content].concat()),
        len => Some([&[tag, 0x81, len], content].concat()),
    };
    element(SEQUENCE, &[VERSION, &element(SEQUENCE, curve.as_ref())?, &element(OCTET_STRING, key)?].concat())
}

/// The key pairs of `ring` print only their public parts.
#[derive(Debug, Clone)]
enum Key {
    Rsa(Arc<RsaKeyPair>),
    P256(Arc<EcdsaKeyPair>),
    P384(Arc<EcdsaKeyPair>),
    Ed25519(Arc<Ed25519KeyPair>),
}

impl Key {
    fn from_pkcs8(der: &[u8]) -> Option<Self> {
        let ecdsa = |algorithm| EcdsaKeyPair::from_pkcs8(algorithm, der, &SystemRandom::new()).map(Arc::new);
        RsaKeyPair::from_pkcs8(der)
            .map(|pair| Self::Rsa(Arc::new(pair)))
            .or_else(|_| ecdsa(&signature::ECDSA_P256_SHA256_ASN1_SIGNING).map(Self::P256))
            .or_else(|_| ecdsa(&signature::ECDSA_P384_SHA384_ASN1_SIGNING).map(Self::P384))
            // OpenSSL writes no public part, against which the private one could be checked.
            .or_else(|_| Ed25519KeyPair::from_pkcs8_maybe_unchecked(der).map(|pair| Self::Ed25519(Arc::new(pair))))
            .ok()
    }
}

impl SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let schemes = match self {
            Self::Rsa(_) => RSA_SCHEMES,
            Self::P256(_) => &[ECDSA_NISTP256_SHA256],
            Self::P384(_) => &[ECDSA_NISTP384_SHA384],
            Self::Ed25519(_) => &[ED25519],
        };
        let scheme = *schemes.iter().find(|scheme| offered.contains(scheme))?;
        Some(Box::new(SchemeSigner { key: self.clone(), scheme }))
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(match self {
            Self::Rsa(pair) => public_key_to_spki(&alg_id::RSA_ENCRYPTION, pair.public_key()),
            Self::P256(pair) => public_key_to_spki(&alg_id::ECDSA_P256, pair.public_key()),
            Self::P384(pair) => public_key_to_spki(&alg_id::ECDSA_P384, pair.public_key()),
            Self::Ed25519(pair) => public_key_to_spki(&alg_id::ED25519, pair.public_key()),
        })
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        match self {
            Self::Rsa(_) => SignatureAlgorithm::RSA,
            Self::P256(_) | Self::P384(_) => SignatureAlgorithm::ECDSA,
            Self::Ed25519(_) => SignatureAlgorithm::ED25519,
        }
    }
}

#[derive(Debug)]
struct SchemeSigner {
    key: Key,
    scheme: SignatureScheme,
}

impl Signer for SchemeSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let random = SystemRandom::new();
        let signature = match &self.key {
            Key::Rsa(pair) => rsa_padding(self.scheme).and_then(|padding| {
                let mut signature = vec![0; pair.public().modulus_len()];
                pair.sign(padding, &random, message, &mut signature).ok().map(|()| signature)
            }),
            Key::P256(pair) | Key::P384(pair) => pair.sign(&random, message).ok().map(|done| done.as_ref().to_vec()),
            Key::Ed25519(pair) => Some(pair.sign(message).as_ref().to_vec()),
        };
        signature.ok_or_else(|| Error::General(format!("signing with {:?} failed", self.scheme)))
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme
    }
}

fn rsa_padding(scheme: SignatureScheme) -> Option<&'static dyn RsaEncoding> {
    Some(match scheme {
        RSA_PSS_SHA512 => &signature::RSA_PSS_SHA512,
        RSA_PSS_SHA384 => &signature::RSA_PSS_SHA384,
        RSA_PSS_SHA256 => &signature::RSA_PSS_SHA256,
        RSA_PKCS1_SHA512 => &signature::RSA_PKCS1_SHA512,
        RSA_PKCS1_SHA384 => &signature::RSA_PKCS1_SHA384,
        RSA_PKCS1_SHA256 => &signature::RSA_PKCS1_SHA256,
        _ => return None,
    })
}
