//! The message of an [atomic call](gristmill_core::transaction::atomic), and its errors.
//!
//! Each grain receives the method of its own part, the later parts, and the writes and results of the earlier ones.
//! The reply is the JSON array of all results, in the order of the visits. An error is definite unless it
//! [may have committed](GrainError::may_have_committed), and the caller retries `Aborted`.

pub(crate) mod write;

use bytes::Bytes;
use gristmill_core::transaction::AtomicKeys;
use gristmill_core::transaction::atomic::{Mode, PartOptions};
use gristmill_messages::ClusterIdentity;
use prost::Message;

use self::write::PartWrite;
use super::Reply;
use super::error::{ErrorCode, GrainError};
use super::metadata::{Values, WithMetadata};
pub(crate) use super::schema::atomic::{AtomicHeader, CopiedRefusal, Probe, ProbeReply};
use super::storage_error::CONSTRAINT;
use crate::call::ReservedReply;

/// The key of the detail that has the position of the part whose method has refused. Stored replies contain it, so it
/// must not change.
const REFUSED_PART: &str = "gristmill:part";

/// The first four fields have the tags of a [`KeyedCall`](super::KeyedCall), so that both are inspected alike.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct AtomicCall {
    #[prost(string, tag = "1")]
    pub(crate) key: String,
    #[prost(string, tag = "2")]
    pub(crate) method: String,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) message: Bytes,
    #[prost(uint32, tag = "6")]
    pub(crate) job_depth: u32,
    /// Empty if the call has no idempotency key.
    #[prost(bytes = "bytes", tag = "7")]
    pub(crate) digest: Bytes,
    #[prost(bool, tag = "8")]
    pub(crate) stores_key: bool,
    #[prost(enumeration = "Mode", tag = "9")]
    pub(crate) mode: i32,
    #[prost(uint32, tag = "10")]
    pub(crate) attempt: u32,
    #[prost(message, repeated, tag = "11")]
    pub(crate) later_parts: Vec<LaterPart>,
    #[prost(message, repeated, tag = "12")]
    pub(crate) writes: Vec<PartWrite>,
    #[prost(bytes = "bytes", repeated, tag = "13")]
    pub(crate) results: Vec<Bytes>,
    #[prost(bool, tag = "14")]
    pub(crate) owns_key: bool,
    /// Identifies this message in a [`Probe`]. It is 0 if none follows.
    #[prost(fixed32, tag = "15")]
    pub(crate) hop: u32,
    /// The index of each visit's argument.
    #[prost(uint32, repeated, tag = "16")]
    pub(crate) order: Vec<u32>,
    /// See [`PartOptions::checks_absence`].
    #[prost(bool, tag = "17")]
    pub(crate) checks_absence: bool,
    /// The receiver only has to be active.
    #[prost(bool, tag = "18")]
    pub(crate) only_activates: bool,
    /// The receiver only has to store this under the key.
    #[prost(message, optional, boxed, tag = "19")]
    pub(crate) refusal: Option<Box<CopiedRefusal>>,
    /// The interceptors check the part in another message. An activation without their check runs no hook.
    #[prost(bool, tag = "20")]
    pub(crate) skips_interceptors: bool,
    /// The time that the attempt has spent at the earlier grains.
    #[prost(uint32, tag = "21")]
    pub(crate) age_micros: u32,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct LaterPart {
    #[prost(message, required, tag = "1")]
    pub(crate) grain: ClusterIdentity,
    #[prost(message, required, tag = "2")]
    pub(crate) call: WithMetadata,
    #[prost(bool, tag = "3")]
    pub(crate) stores_key: bool,
    #[prost(bool, tag = "4")]
    pub(crate) owns_key: bool,
}

/// An attempt while it is at a grain.
pub(crate) struct Visit {
    pub(crate) call: AtomicCall,
    /// What this grain has found under the idempotency key of a duplicate.
    pub(crate) stored_answer: Option<Result<Reply, GrainError>>,
}

/// The grain that an [`AtomicCall`] is for.
pub(crate) struct Receiver {
    pub(crate) grain: ClusterIdentity,
    pub(crate) metadata: Values,
}

impl AtomicCall {
    /// The number of parts that have run before this one.
    pub(crate) const fn position(&self) -> usize {
        self.results.len()
    }

    pub(crate) const fn has_key(&self) -> bool {
        !self.digest.is_empty()
    }

    pub(crate) fn part(&self) -> PartOptions {
        PartOptions { checks_absence: self.checks_absence, ..PartOptions::new(self.mode(), self.position()) }
    }

    /// The keys of the later parts, if this attempt has found no answer so far.
    pub(crate) fn later_keys(&self) -> Vec<AtomicKeys> {
        let parts = self.later_parts.iter().filter(|_| self.has_key() && self.mode() == Mode::Commit);
        let keys = |it: &LaterPart| AtomicKeys::new(&it.grain, &it.call.method, &self.key, &self.digest, it.owns_key);
        parts.filter_map(keys).collect()
    }

    /// A message for one part alone, which runs no method. Version 0.1.4 takes it for a duplicate.
    pub(crate) fn for_one_grain(&self, part: &LaterPart) -> (Self, Receiver) {
        let mut call = Self {
            key: self.key.clone(),
            job_depth: self.job_depth,
            digest: self.digest.clone(),
            mode: Mode::Duplicate.into(),
            ..Self::default()
        };
        let receiver = call.address_to(part.clone());
        call.message.clear();
        (call, receiver)
    }

    /// Makes it the message for the next part. Returns `None` after the last one.
    pub(crate) fn advance(&mut self) -> Option<Receiver> {
        if self.later_parts.is_empty() {
            return None;
        }
        let next = self.later_parts.remove(0);
        Some(self.address_to(next))
    }

    fn address_to(&mut self, LaterPart { grain, call, stores_key, owns_key }: LaterPart) -> Receiver {
        let call = call.unwrapped();
        self.method = call.method;
        self.message = call.message;
        self.stores_key = stores_key;
        self.owns_key = owns_key;
        let metadata = if call.metadata.needs_wrapping() { call.metadata } else { Values::default() };
        Receiver { grain, metadata }
    }
}

impl Visit {
    /// Makes the attempt a duplicate, whose key has this answer.
    pub(crate) fn found(&mut self, answer: Result<Reply, GrainError>) {
        self.stored_answer = Some(answer.map(|reply| Reply { message: ReservedReply::Stored.name().into(), ..reply }));
        self.call.set_mode(Mode::Duplicate);
    }
}

impl From<GrainError> for CopiedRefusal {
    fn from(GrainError { code, message, details }: GrainError) -> Self {
        Self { code: code.as_str().into(), message, details }
    }
}

impl From<CopiedRefusal> for GrainError {
    fn from(CopiedRefusal { code, message, details }: CopiedRefusal) -> Self {
        Self { code: code.into(), message, details }
    }
}

/// The error of an attempt that will never be stored.
pub(crate) fn nothing_saved(cause: &str) -> GrainError {
    GrainError::new(ErrorCode::Aborted, format!("nothing was saved, because {cause}"))
}

/// The same if the previous grain or the caller has stopped waiting.
pub(crate) fn cancelled() -> GrainError {
    nothing_saved("the attempt was cancelled")
}

/// Marks the final error of the method at this position.
pub(crate) fn refused_by(error: GrainError, position: usize) -> GrainError {
    error.with(REFUSED_PART, position.to_string())
}

/// The position of the part whose method has returned this final error.
pub(crate) fn refused_part(error: &GrainError) -> Option<usize> {
    error.details.get(REFUSED_PART)?.parse().ok()
}

/// Whether the error is stored under the idempotency key. A denial is not, nor is a part that cannot take part.
pub(crate) fn is_refusal(error: &GrainError) -> bool {
    error.is_final() && (refused_part(error).is_some() || error.details.contains_key(CONSTRAINT))
}

/// The error for writes or results that do not fit into a frame.
pub(crate) fn too_large(bytes: usize, limit: usize) -> GrainError {
    let problem = format!(
        "the writes or results of an atomic call have {bytes} bytes, but the frame limit is {limit}: move large data \
         into a collection, or use durable calls"
    );
    GrainError::new(ErrorCode::FailedPrecondition, problem)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::KeyedCall;
    use crate::call::Reserved;

    #[test]
    fn names_never_change() {
        assert_eq!(
            [Reserved::Atomic.name(), Reserved::Probe.name(), ReservedReply::Stored.name(), REFUSED_PART],
            ["+atomic", "+probe", "+stored", "gristmill:part"]
        );
    }

    #[test]
    fn encoding_never_changes() {
        let call = Values::default().with_call("m", "{}".into());
        let later = LaterPart { grain: ClusterIdentity::new("a", "b"), call, stores_key: true, owns_key: true };
        let call = AtomicCall {
            digest: "d".into(),
            stores_key: true,
            mode: Mode::Duplicate.into(),
            attempt: 3,
            later_parts: vec![later],
            results: vec!["1".into()],
            owns_key: true,
            ..AtomicCall::default()
        };
        let later = b"\x5a\x15\x0a\x06\x0a\x01b\x12\x01a\x12\x07\x12\x01m\x1a\x02{}\x18\x01\x20\x01";
        assert_eq!(
            call.encode_to_vec(),
            [&b"\x3a\x01d\x40\x01\x48\x02\x50\x03"[..], later, b"\x6a\x011\x70\x01"].concat()
        );
    }

    #[test]
    fn atomic_call_decodes_as_a_keyed_call() {
        let call = AtomicCall {
            key: "k".into(),
            method: "pay".into(),
            message: "{}".into(),
            job_depth: 3,
            digest: "digest".into(),
            results: vec!["1".into()],
            ..AtomicCall::default()
        };
        let encoded = call.encode_to_vec();
        let keyed = KeyedCall::decode(&encoded).unwrap();
        assert_eq!((keyed.key, keyed.method, keyed.message, keyed.job_depth), ("k", "pay", &b"{}"[..], 3));
    }
}
