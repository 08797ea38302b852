//! The identity and the methods of a live topic.

use std::collections::BTreeMap;

use bytes::Bytes;
use gristmill_core::topic::live::Context;
use gristmill_messages::ClusterIdentity;
use prost::Message;

use crate::call::reserved::TOPIC_KIND;
use crate::call::{ErrorCode, GrainError};
use crate::node::context::ClusterContext;
use crate::request::GrainRef;
use crate::system::topic::protocol::{LIVE_TOPIC_PREFIX, topic_grain};

/// Takes a `Batch`, and returns the number of messages that it has dropped.
pub(super) const PUBLISH: &str = "publish";
/// Takes a `Read`, and returns `Messages`.
pub(super) const READ: &str = "read";
/// Takes the id of a reader.
pub(super) const CLOSE: &str = "close";
/// Takes a `Report`.
pub(super) const REPORT: &str = "report";
/// Takes a `Subscription` that is about to commit.
pub(super) const SUBSCRIBE: &str = "subscribe";
/// These take the identity of a subscriber.
pub(super) const REMOVE: &str = "remove";
pub(super) const STORED: &str = "stored";
pub(super) const DELETED: &str = "deleted";

/// The grain of the live topic with this name.
pub(crate) fn grain(topic: &str) -> ClusterIdentity {
    ClusterIdentity::new(TOPIC_KIND, format!("{LIVE_TOPIC_PREFIX}{topic}"))
}

pub(super) fn reference(cluster: &ClusterContext, topic: &str) -> GrainRef {
    topic_grain(cluster, &grain(topic).identity)
}

/// The name of a live topic, if this is the grain of one.
pub(crate) fn name_of(grain: &ClusterIdentity) -> Option<&str> {
    grain.identity.strip_prefix(LIVE_TOPIC_PREFIX)
}

pub(super) fn is_valid_name(topic: &str) -> bool {
    TOPIC_KIND.len() + LIVE_TOPIC_PREFIX.len() + topic.len() <= ClusterIdentity::MAX_BYTES && !topic.contains('\0')
}

pub(crate) fn encode_context(metadata: BTreeMap<String, String>, trace: String) -> Bytes {
    Context { metadata, trace }.encode_to_vec().into()
}

/// Copies the data, so that a message in memory does not keep the buffer of a connection alive.
pub(super) fn decode_copy<M: Message + Default>(data: &[u8]) -> Result<M, GrainError> {
    M::decode(Bytes::copy_from_slice(data))
        .map_err(|error| GrainError::new(ErrorCode::InvalidArgument, error.to_string()))
}
