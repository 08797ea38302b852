//! The oracle is the `ring` provider of rustls, which 0.1.1 uses.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::sync::Arc;

use rustls::crypto::cipher::{AeadKey, InboundOpaqueMessage, Iv, MessageDecrypter, OutboundPlainMessage};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{
    ClientConfig, ClientConnection, Connection, ContentType, Error, PeerMisbehaved, ProtocolVersion, RootCertStore,
    ServerConfig, ServerConnection,
};

use super::*;

/// Self-signed certificates for `localhost`, each followed by its key in PKCS #8 and in its traditional format.
const RSA: &[u8] = include_bytes!("../../../tests/certificates/rsa.pem");
const P256: &[u8] = include_bytes!("../../../tests/certificates/p256.pem");
const P384: &[u8] = include_bytes!("../../../tests/certificates/p384.pem");
const ED25519: &[u8] = include_bytes!("../../../tests/certificates/ed25519.pem");

#[allow(deprecated, reason = "it has no post-quantum key exchange")]
fn oracle() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

fn connect(client: CryptoProvider, server: CryptoProvider, pem: &[u8]) -> [Connection; 2] {
    let certificate = CertificateDer::from_pem_slice(pem).unwrap();
    let key = PrivateKeyDer::from_pem_slice(pem).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(certificate.clone()).unwrap();
    let client = ClientConfig::builder_with_provider(client.into()).with_safe_default_protocol_versions().unwrap();
    let client = Arc::new(client.with_root_certificates(roots).with_no_client_auth());
    let server = ServerConfig::builder_with_provider(server.into()).with_safe_default_protocol_versions().unwrap();
    let server = Arc::new(server.with_no_client_auth().with_single_cert(vec![certificate], key).unwrap());
    let mut client = ClientConnection::new(client, "localhost".try_into().unwrap()).unwrap().into();
    let mut server = ServerConnection::new(server).unwrap().into();
    for _ in 0..3 {
        transfer(&mut client, &mut server);
        transfer(&mut server, &mut client);
    }
    assert!(!client.is_handshaking() && !server.is_handshaking());
    [client, server]
}

/// Returns the plaintext that has arrived.
fn transfer(from: &mut Connection, to: &mut Connection) -> Vec<u8> {
    let mut wire = Vec::new();
    let mut plain = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut wire).unwrap();
    }
    let mut wire = wire.as_slice();
    while !wire.is_empty() {
        to.read_tls(&mut wire).unwrap();
        let mut arrived = vec![0; to.process_new_packets().unwrap().plaintext_bytes_to_read()];
        to.reader().read_exact(&mut arrived).unwrap();
        plain.extend(arrived);
    }
    plain
}

#[test]
fn algorithms_and_limits_equal_those_of_rustls() {
    let describe = |provider: CryptoProvider| {
        let suites = provider.cipher_suites.iter().map(|suite| match suite {
            SupportedCipherSuite::Tls12(suite) => &suite.common,
            SupportedCipherSuite::Tls13(suite) => &suite.common,
        });
        let suites = suites.map(|suite| (suite.suite, suite.hash_provider.algorithm(), suite.confidentiality_limit));
        let groups: BTreeSet<_> = provider.kx_groups.iter().map(|group| u16::from(group.name())).collect();
        let verification = provider.signature_verification_algorithms;
        format!("{:?} {groups:?} {:?} {:?}", suites.collect::<Vec<_>>(), verification.all, verification.mapping)
    };
    assert_eq!(describe(crypto_provider()), describe(oracle()));
}

#[test]
fn every_suite_and_group_interoperates_with_rustls() {
    let text: Vec<u8> = (0..40_000_u32).map(|at| (at % 251) as u8).collect();
    for suite in oracle().cipher_suites {
        let is_rsa = suite.usable_for_signature_algorithm(rustls::SignatureAlgorithm::RSA);
        let pems: &[_] = if is_rsa && suite.tls13().is_none() { &[RSA] } else { &[P256, P384, ED25519] };
        for (group, pem) in oracle().kx_groups.into_iter().zip(pems.iter().cycle()) {
            for (mut client, server) in [(crypto_provider(), oracle()), (oracle(), crypto_provider())] {
                client.cipher_suites.retain(|other| other.suite() == suite.suite());
                client.kx_groups.retain(|other| other.name() == group.name());
                let [mut client, mut server] = connect(client, server, pem);
                assert_eq!(client.negotiated_key_exchange_group().unwrap().name(), group.name());
                client.writer().write_all(&text).unwrap();
                server.writer().write_all(&text).unwrap();
                assert!(transfer(&mut client, &mut server) == text, "{suite:?}");
                assert!(transfer(&mut server, &mut client) == text, "{suite:?}");
            }
        }
    }
}

#[test]
fn every_key_format_signs_with_the_schemes_of_rustls() {
    let verification = oracle().signature_verification_algorithms;
    let mut signatures = 0;
    for pem in [RSA, P256, P384, ED25519] {
        let certificate = CertificateDer::from_pem_slice(pem).unwrap();
        let certificate = webpki::EndEntityCert::try_from(&certificate).unwrap();
        for der in PrivateKeyDer::pem_slice_iter(pem).map(Result::unwrap) {
            let [ours, theirs] =
                [crypto_provider(), oracle()].map(|it| it.key_provider.load_private_key(der.clone_key()).unwrap());
            assert_eq!((ours.algorithm(), ours.public_key()), (theirs.algorithm(), theirs.public_key()));
            for (scheme, algorithms) in verification.mapping {
                let signer = ours.choose_scheme(&[*scheme]);
                assert_eq!(signer.is_some(), theirs.choose_scheme(&[*scheme]).is_some(), "{scheme:?}");
                if let Some(signer) = signer {
                    certificate.verify_signature(algorithms[0], b"text", &signer.sign(b"text").unwrap()).unwrap();
                    signatures += 1;
                }
            }
        }
    }
    assert_eq!(signatures, 2 * 6 + 2 + 2 + 1);
}

#[test]
fn malformed_private_keys_are_rejected() {
    for der in [vec![], vec![0x30; 100], vec![0x30; 300]] {
        let pkcs1 = PrivateKeyDer::Pkcs1(der.clone().into());
        let sec1 = PrivateKeyDer::Sec1(der.clone().into());
        for key in [pkcs1, sec1, PrivateKeyDer::Pkcs8(der.into())] {
            assert!(crypto_provider().key_provider.load_private_key(key).is_err());
        }
    }
}

#[test]
fn invalid_key_shares_are_rejected() {
    for group in crypto_provider().kx_groups {
        let valid = group.start().unwrap().pub_key().to_vec();
        // Zeros are a point of small order for X25519. The last is a compressed point for the other curves.
        for share in [vec![], vec![0; valid.len()], [&[2], &valid[1..=valid.len() / 2]].concat()] {
            let error = group.start().unwrap().complete(&share).err();
            assert_eq!(error, Some(PeerMisbehaved::InvalidKeyShare.into()), "{group:?}");
        }
    }
}

#[test]
fn altered_replayed_and_oversized_records_are_rejected() {
    use rustls::crypto::cipher::{Tls12AeadAlgorithm as Tls12, Tls13AeadAlgorithm as Tls13};
    let key = || AeadKey::from([7; 32]);
    let iv = || Iv::from([9; 12]);
    let typ = ContentType::ApplicationData;
    let version = ProtocolVersion::TLSv1_2;
    let decrypt = |decrypter: &mut Box<dyn MessageDecrypter>, record: &[u8], sequence| {
        let mut record = record.to_vec();
        decrypter.decrypt(InboundOpaqueMessage::new(typ, version, &mut record), sequence).map(|it| it.payload.to_vec())
    };
    for cipher in [&AES_256_GCM, &CHACHA20_POLY1305] {
        let (fixed, explicit) = [9; 12].split_at(cipher.key_block_shape().fixed_iv_len);
        for (mut encrypter, mut decrypter) in [
            (Tls13::encrypter(cipher, key(), iv()), Tls13::decrypter(cipher, key(), iv())),
            (Tls12::encrypter(cipher, key(), fixed, explicit), Tls12::decrypter(cipher, key(), fixed)),
        ] {
            let mut encrypt = |text: &[u8], sequence| {
                let plain = OutboundPlainMessage { typ, version, payload: text.into() };
                encrypter.encrypt(plain, sequence).unwrap().payload.as_ref().to_vec()
            };
            let record = encrypt(b"some text", 5);
            assert_eq!(decrypt(&mut decrypter, &record, 5), Ok(b"some text".to_vec()));
            assert_eq!(decrypt(&mut decrypter, &record, 6), Err(Error::DecryptError));
            assert_ne!(encrypt(b"some text", 6)[..8], record[..8], "the nonce is used twice");
            for at in 0..record.len() {
                let mut altered = record.clone();
                altered[at] ^= 1;
                assert_eq!(decrypt(&mut decrypter, &altered, 5), Err(Error::DecryptError));
                assert_eq!(decrypt(&mut decrypter, &record[..at], 5), Err(Error::DecryptError));
            }
            let oversized = encrypt(&[1; 16_385], 7);
            assert_eq!(decrypt(&mut decrypter, &oversized, 7), Err(Error::PeerSentOversizedRecord));
        }
    }
}
