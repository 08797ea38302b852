//! Record protection: RFC 8446, section 5.2 for TLS 1.3; RFC 5288 (AES-GCM) and RFC 7905 (ChaCha20) for TLS 1.2.

use ring::aead::{self, Aad, LessSafeKey, MAX_TAG_LEN as TAG_LEN, UnboundKey};
use rustls::crypto::cipher::{
    AeadKey, InboundOpaqueMessage, InboundPlainMessage, Iv, KeyBlockShape, MessageDecrypter, MessageEncrypter,
    NONCE_LEN, Nonce, OutboundOpaqueMessage, OutboundPlainMessage, PrefixedPayload, Tls12AeadAlgorithm,
    Tls13AeadAlgorithm, UnsupportedOperationError, make_tls12_aad, make_tls13_aad,
};
use rustls::{ConnectionTrafficSecrets, ContentType, Error, ProtocolVersion};

pub(super) static AES_128_GCM: Cipher = Cipher { aead: &aead::AES_128_GCM, explicit_len: 8, max_records: 1 << 24 };
pub(super) static AES_256_GCM: Cipher = Cipher { aead: &aead::AES_256_GCM, explicit_len: 8, max_records: 1 << 24 };
pub(super) static CHACHA20_POLY1305: Cipher =
    Cipher { aead: &aead::CHACHA20_POLY1305, explicit_len: 0, max_records: u64::MAX };

const MAX_PLAINTEXT_LEN: usize = 1 << 14;

pub(super) struct Cipher {
    aead: &'static aead::Algorithm,
    /// The length of the explicit nonce that each TLS 1.2 record carries.
    explicit_len: usize,
    /// The maximum number of records per key (RFC 8446, section 5.5).
    pub(super) max_records: u64,
}

impl Cipher {
    #[expect(clippy::expect_used, reason = "rustls derives keys of the length that this cipher states")]
    fn key(&self, key: &AeadKey) -> LessSafeKey {
        LessSafeKey::new(UnboundKey::new(self.aead, key.as_ref()).expect("the key has the length of its cipher"))
    }

    fn tls12(&self, key: &AeadKey, fixed: &[u8], explicit: &[u8]) -> Box<Tls12> {
        Box::new(Tls12 { key: self.key(key), iv: Iv::new(join(fixed, explicit)), explicit_len: self.explicit_len })
    }
}

impl Tls13AeadAlgorithm for Cipher {
    fn encrypter(&self, key: AeadKey, iv: Iv) -> Box<dyn MessageEncrypter> {
        Box::new(Tls13 { key: self.key(&key), iv })
    }

    fn decrypter(&self, key: AeadKey, iv: Iv) -> Box<dyn MessageDecrypter> {
        Box::new(Tls13 { key: self.key(&key), iv })
    }

    fn key_len(&self) -> usize {
        self.aead.key_len()
    }

    fn extract_keys(&self, _: AeadKey, _: Iv) -> Result<ConnectionTrafficSecrets, UnsupportedOperationError> {
        Err(UnsupportedOperationError)
    }
}

impl Tls12AeadAlgorithm for Cipher {
    fn encrypter(&self, key: AeadKey, fixed: &[u8], explicit: &[u8]) -> Box<dyn MessageEncrypter> {
        self.tls12(&key, fixed, explicit)
    }

    fn decrypter(&self, key: AeadKey, fixed: &[u8]) -> Box<dyn MessageDecrypter> {
        self.tls12(&key, fixed, &[])
    }

    fn key_block_shape(&self) -> KeyBlockShape {
        KeyBlockShape {
            enc_key_len: self.aead.key_len(),
            fixed_iv_len: NONCE_LEN - self.explicit_len,
            explicit_nonce_len: self.explicit_len,
        }
    }

    fn extract_keys(
        &self,
        _: AeadKey,
        _: &[u8],
        _: &[u8],
    ) -> Result<ConnectionTrafficSecrets, UnsupportedOperationError> {
        Err(UnsupportedOperationError)
    }
}

/// One direction of a TLS 1.3 connection.
struct Tls13 {
    key: LessSafeKey,
    iv: Iv,
}

impl MessageEncrypter for Tls13 {
    fn encrypt(&mut self, plain: OutboundPlainMessage<'_>, sequence: u64) -> Result<OutboundOpaqueMessage, Error> {
        let len = self.encrypted_payload_len(plain.payload.len());
        let mut record = PrefixedPayload::with_capacity(len);
        record.extend_from_chunks(&plain.payload);
        record.extend_from_slice(&[plain.typ.into()]);
        seal(&self.key, Nonce::new(&self.iv, sequence), &make_tls13_aad(len), &mut record, 0)?;
        Ok(OutboundOpaqueMessage::new(ContentType::ApplicationData, ProtocolVersion::TLSv1_2, record))
    }

    fn encrypted_payload_len(&self, plain_len: usize) -> usize {
        plain_len + size_of::<u8>() + TAG_LEN
    }
}

impl MessageDecrypter for Tls13 {
    fn decrypt<'a>(
        &mut self,
        mut record: InboundOpaqueMessage<'a>,
        sequence: u64,
    ) -> Result<InboundPlainMessage<'a>, Error> {
        let header = make_tls13_aad(record.payload.len());
        let len = open(&self.key, Nonce::new(&self.iv, sequence), &header, &mut record.payload)?;
        record.payload.truncate(len);
        record.into_tls13_unpadded_message()
    }
}

/// One direction of a TLS 1.2 connection.
struct Tls12 {
    key: LessSafeKey,
    iv: Iv,
    explicit_len: usize,
}

impl MessageEncrypter for Tls12 {
    fn encrypt(&mut self, plain: OutboundPlainMessage<'_>, sequence: u64) -> Result<OutboundOpaqueMessage, Error> {
        let nonce = Nonce::new(&self.iv, sequence);
        let mut record = PrefixedPayload::with_capacity(self.encrypted_payload_len(plain.payload.len()));
        record.extend_from_slice(nonce.0.split_at(NONCE_LEN - self.explicit_len).1);
        record.extend_from_chunks(&plain.payload);
        let header = make_tls12_aad(sequence, plain.typ, plain.version, plain.payload.len());
        seal(&self.key, nonce, &header, &mut record, self.explicit_len)?;
        Ok(OutboundOpaqueMessage::new(plain.typ, plain.version, record))
    }

    fn encrypted_payload_len(&self, plain_len: usize) -> usize {
        self.explicit_len + plain_len + TAG_LEN
    }
}

impl MessageDecrypter for Tls12 {
    fn decrypt<'a>(
        &mut self,
        mut record: InboundOpaqueMessage<'a>,
        sequence: u64,
    ) -> Result<InboundPlainMessage<'a>, Error> {
        let len = record.payload.len().checked_sub(self.explicit_len + TAG_LEN).ok_or(Error::DecryptError)?;
        let header = make_tls12_aad(sequence, record.typ, record.version, len);
        let (explicit, sealed) = record.payload.split_at_mut(self.explicit_len);
        let counted = Nonce::new(&self.iv, sequence).0;
        let nonce = Nonce(join(counted.split_at(NONCE_LEN - self.explicit_len).0, explicit));
        if open(&self.key, nonce, &header, sealed)? > MAX_PLAINTEXT_LEN {
            return Err(Error::PeerSentOversizedRecord);
        }
        Ok(record.into_plain_message_range(self.explicit_len..self.explicit_len + len))
    }
}

/// Concatenates the parts of a nonce. Missing bytes are zero.
fn join(fixed: &[u8], explicit: &[u8]) -> [u8; NONCE_LEN] {
    let mut bytes = fixed.iter().chain(explicit).copied();
    std::array::from_fn(|_| bytes.next().unwrap_or(0))
}

/// Encrypts the record from `start` on, and appends the tag.
fn seal(
    key: &LessSafeKey,
    nonce: Nonce,
    header: &[u8],
    record: &mut PrefixedPayload,
    start: usize,
) -> Result<(), Error> {
    let nonce = aead::Nonce::assume_unique_for_key(nonce.0);
    let plain = record.as_mut().split_at_mut(start).1;
    let tag = key.seal_in_place_separate_tag(nonce, Aad::from(header), plain).map_err(|_| Error::EncryptError)?;
    record.extend_from_slice(tag.as_ref());
    Ok(())
}

/// Authenticates and decrypts in place, and returns the length of the plaintext.
fn open(key: &LessSafeKey, nonce: Nonce, header: &[u8], sealed: &mut [u8]) -> Result<usize, Error> {
    let plain = key.open_in_place(aead::Nonce::assume_unique_for_key(nonce.0), Aad::from(header), sealed);
    plain.map(|plain| plain.len()).map_err(|_| Error::DecryptError)
}
