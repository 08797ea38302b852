use alloc::vec::Vec;

use gristmill_messages::remote::{ConnectChallenge, ConnectRequest};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use super::Secret;

/// Each side uses its own label, so that a proof cannot be reflected.
pub(super) const INITIATOR: &[u8] = b"gristmill handshake, initiator";
pub(super) const ACCEPTOR: &[u8] = b"gristmill handshake, acceptor";

/// The length of a proof in bytes.
pub(super) const PROOF_BYTES: usize = 32;

/// The frames of both sides. Each field is length-prefixed, so that different transcripts have different bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Transcript(Vec<u8>);

impl Transcript {
    /// Covers the whole request, and the challenge except for its proof.
    pub(super) fn new(request: &ConnectRequest, challenge: &ConnectChallenge) -> Self {
        let mut transcript = Self(Vec::with_capacity(256));
        transcript.field(request.cluster_name.as_bytes());
        transcript.field(request.member_id.as_bytes());
        transcript.field(request.address.as_bytes());
        transcript.field(&request.min_version.to_be_bytes());
        transcript.field(&request.max_version.to_be_bytes());
        transcript.field(&request.lane.to_be_bytes());
        transcript.field(&request.nonce);
        transcript.field(request.expected_member_id.as_bytes());
        transcript.field(&challenge.nonce);
        transcript.field(challenge.member_id.as_bytes());
        transcript.field(challenge.address.as_bytes());
        transcript.field(&challenge.version.to_be_bytes());
        transcript
    }

    pub(super) fn proof(&self, prover: &[u8], secret: &Secret) -> Vec<u8> {
        self.mac(prover, secret).finalize().into_bytes().to_vec()
    }

    /// Compares in constant time.
    pub(super) fn verify(&self, prover: &[u8], secret: &Secret, proof: &[u8]) -> bool {
        self.mac(prover, secret).verify_slice(proof).is_ok()
    }

    pub(super) fn field(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(&(bytes.len() as u64).to_be_bytes());
        self.0.extend_from_slice(bytes);
    }

    #[expect(clippy::expect_used, reason = "HMAC takes keys of any length")]
    fn mac(&self, prover: &[u8], secret: &Secret) -> Hmac<Sha256> {
        let mut mac = Hmac::<Sha256>::new_from_slice(secret.bytes()).expect("HMAC takes keys of any length");
        mac.update(prover);
        mac.update(&self.0);
        mac
    }
}
