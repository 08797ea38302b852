//! The identity and the methods of a live topic, and when they may be used.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use gristmill_core::Member;
use gristmill_core::topic::live::Context;
use gristmill_messages::ClusterIdentity;
use prost::Message as _;

use crate::call::ErrorCode;
use crate::call::request_error::RequestError;
use crate::call::reserved::{LIVE_TOPIC_PREFIX, LIVE_TOPICS, TOPIC_KIND};
use crate::node::Node;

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

/// The name of a live topic, if this is the grain of one.
pub(crate) fn name_of(grain: &ClusterIdentity) -> Option<&str> {
    grain.identity.strip_prefix(LIVE_TOPIC_PREFIX)
}

pub(super) fn is_valid_name(topic: &str) -> bool {
    TOPIC_KIND.len() + LIVE_TOPIC_PREFIX.len() + topic.len() <= ClusterIdentity::MAX_BYTES && !topic.contains('\0')
}

/// Whether messages may bypass the stored topic. That one also reports an invalid name.
pub(crate) fn is_supported(node: &Node, topic: &str) -> bool {
    if !is_valid_name(topic) {
        return false;
    }
    let view = node.view.load();
    let hash = view.topology().hash().get();
    if node.topics.supported_in.load(Ordering::Relaxed) == hash {
        return true;
    }
    let is_older = |member: &Member| member.kinds.contains(TOPIC_KIND) && !member.kinds.contains(LIVE_TOPICS);
    if view.topology().members().iter().any(is_older) {
        return false;
    }
    node.topics.supported_in.store(hash, Ordering::Relaxed);
    true
}

/// Whether a member that does not know these methods has answered.
pub(super) fn is_from_older_member(error: &RequestError) -> bool {
    matches!(error, RequestError::Rejected(error) if error.code == ErrorCode::Unimplemented)
}

pub(crate) fn encode_context(metadata: BTreeMap<String, String>, trace: String) -> Bytes {
    Context { metadata, trace }.encode_to_vec().into()
}
