//! The identities and methods of the grain that stores a topic, and the requests that all kinds of topics share.

use bytes::Bytes;
use gristmill_core::topic::log::Publish;
pub(super) use gristmill_core::transaction::subscription::{SUBSCRIBE, UNSUBSCRIBE};
use gristmill_messages::cluster::{PubSubBatchTransport, PubSubEnvelope, SubscriberIdentity, subscriber_identity};
use gristmill_messages::{ClusterIdentity, MemberId};
use prost::Message as _;

use crate::call::request_error::RequestError;
use crate::call::reserved::{STORED_TOPIC_KIND, TOPIC_KIND};
use crate::node::Node;
use crate::node::context::ClusterContext;
use crate::request::GrainRef;

/// The other methods of the grain. Durable calls store these names.
pub(super) const PUBLISH: &str = "publish";
/// A [`PUBLISH`] from outside a turn.
pub(super) const ENQUEUE: &str = "enqueue";
pub(super) const SUBSCRIBERS: &str = "subscribers";
/// Like [`SUBSCRIBERS`], with their handlers.
pub(super) const SUBSCRIPTIONS: &str = "subscriptions";

/// Precedes the name of a typed topic in that of its grain of [`TOPIC_KIND`].
pub(super) const LIVE_TOPIC_PREFIX: &str = "gristmill/typed/";

/// The type name of the messages of a typed topic.
const JSON: &str = "json";

const MAX_CALL_BYTES: usize = 1024 * 1024;

/// The code with which a full topic rejects a subscriber.
pub(super) const FULL: &str = crate::call::other_codes::RESOURCE_EXHAUSTED;

/// The grain of [`TOPIC_KIND`] with this name, which is an untyped topic or a live one.
pub(super) fn topic_grain(cluster: &ClusterContext, name: &str) -> GrainRef {
    let grain = cluster.grain((TOPIC_KIND, name));
    // A node has few calls to a live topic, and all its messages wait for them.
    if name.starts_with(LIVE_TOPIC_PREFIX) { grain.with_short_backoff() } else { grain }
}

/// What a subscriber asks of a topic.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SubscriptionChange {
    Subscribe,
    Unsubscribe,
}

impl SubscriptionChange {
    pub(super) const fn method(self) -> &'static str {
        match self {
            Self::Subscribe => SUBSCRIBE,
            Self::Unsubscribe => UNSUBSCRIBE,
        }
    }
}

/// The grain of the typed topic with this name.
pub(super) fn typed(name: &str) -> ClusterIdentity {
    ClusterIdentity::new(STORED_TOPIC_KIND, format!("typed/{name}"))
}

/// The grain that stores the subscribers of the untyped topic with this name. It has no messages.
pub(super) fn untyped(name: &str) -> ClusterIdentity {
    ClusterIdentity::new(STORED_TOPIC_KIND, format!("untyped/{name}"))
}

/// Publishes through the stored topic, once for each key.
pub(super) async fn enqueue(
    cluster: &ClusterContext,
    topic: &str,
    request: &Publish,
    key: u128,
) -> Result<(), RequestError> {
    let topic = cluster.grain(typed(topic)).once(format!("{key:032x}"));
    topic.request_encoded(ENQUEUE, request.encode_to_vec().into()).await.map(drop)
}

/// Encodes messages of a typed topic as a publication of an untyped one.
pub(super) fn json_batch<'a>(messages: impl Iterator<Item = &'a Bytes>) -> Vec<u8> {
    let envelope = |json: &Bytes| PubSubEnvelope { message_data: json.clone(), ..Default::default() };
    PubSubBatchTransport { type_names: vec![JSON.into()], envelopes: messages.map(envelope).collect() }.encode_to_vec()
}

/// The size up to which a call or a reply is filled.
pub(super) fn max_call_bytes(node: &Node) -> usize {
    MAX_CALL_BYTES.min(node.peers.local().config().frame_limit / 2)
}

pub(super) fn stream_subscriber(node: MemberId) -> SubscriberIdentity {
    SubscriberIdentity { identity: Some(subscriber_identity::Identity::MemberId(node.to_string())) }
}
