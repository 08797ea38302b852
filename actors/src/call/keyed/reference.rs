//! The type with which version 0.1.3 encodes and decodes these calls.

use gristmill_core::transaction::OriginalHashes;
use prost::Message;

#[derive(Clone, PartialEq, Message)]
pub(super) struct KeyedCall {
    #[prost(string, tag = "1")]
    pub(super) key: String,
    #[prost(string, tag = "2")]
    pub(super) method: String,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) message: Vec<u8>,
    #[prost(bytes = "vec", optional, tag = "4")]
    pub(super) original: Option<Vec<u8>>,
    #[prost(message, optional, tag = "5")]
    pub(super) original_hashes: Option<OriginalHashes>,
    #[prost(uint32, tag = "6")]
    pub(super) job_depth: u32,
}

impl KeyedCall {
    pub(super) fn borrowed(&self) -> super::KeyedCall<'_> {
        super::KeyedCall {
            key: &self.key,
            method: &self.method,
            message: &self.message,
            original: self.original.as_deref(),
            original_hashes: self.original_hashes,
            job_depth: self.job_depth,
        }
    }
}
