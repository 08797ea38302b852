//! Hashes and HMAC, from which rustls derives the keys.

use ring::digest;
use rustls::crypto::hash::{self, HashAlgorithm, Output};
use rustls::crypto::hmac::{self, Tag};

pub(super) static SHA256: Digest = Digest { name: HashAlgorithm::SHA256, hmac: &ring::hmac::HMAC_SHA256 };
pub(super) static SHA384: Digest = Digest { name: HashAlgorithm::SHA384, hmac: &ring::hmac::HMAC_SHA384 };

pub(super) struct Digest {
    name: HashAlgorithm,
    hmac: &'static ring::hmac::Algorithm,
}

impl hash::Hash for Digest {
    fn start(&self) -> Box<dyn hash::Context> {
        Box::new(Hasher(digest::Context::new(self.hmac.digest_algorithm())))
    }

    fn hash(&self, data: &[u8]) -> Output {
        Output::new(digest::digest(self.hmac.digest_algorithm(), data).as_ref())
    }

    fn output_len(&self) -> usize {
        self.hmac.digest_algorithm().output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.name
    }
}

impl hmac::Hmac for Digest {
    fn with_key(&self, key: &[u8]) -> Box<dyn hmac::Key> {
        Box::new(HmacKey(ring::hmac::Key::new(*self.hmac, key)))
    }

    fn hash_output_len(&self) -> usize {
        hash::Hash::output_len(self)
    }
}

#[derive(Clone)]
struct Hasher(digest::Context);

impl hash::Context for Hasher {
    fn update(&mut self, data: &[u8]) {
        self.0.update(data);
    }

    fn fork(&self) -> Box<dyn hash::Context> {
        Box::new(self.clone())
    }

    fn fork_finish(&self) -> Output {
        self.fork().finish()
    }

    fn finish(self: Box<Self>) -> Output {
        Output::new(self.0.finish().as_ref())
    }
}

struct HmacKey(ring::hmac::Key);

impl hmac::Key for HmacKey {
    fn sign_concat(&self, first: &[u8], middle: &[&[u8]], last: &[u8]) -> Tag {
        let mut context = ring::hmac::Context::with_key(&self.0);
        context.update(first);
        for part in middle {
            context.update(part);
        }
        context.update(last);
        Tag::new(context.sign().as_ref())
    }

    fn tag_len(&self) -> usize {
        self.0.algorithm().digest_algorithm().output_len()
    }
}
