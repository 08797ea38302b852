//! The identities and methods of the grain that stores a topic.

pub(super) use gristmill_core::transaction::subscription::{SUBSCRIBE, UNSUBSCRIBE};
use gristmill_messages::ClusterIdentity;

use crate::call::reserved::STORED_TOPIC_KIND;

/// The other methods of the grain. Durable calls store these names.
pub(super) const PUBLISH: &str = "publish";
/// A [`PUBLISH`] from outside a turn.
pub(super) const ENQUEUE: &str = "enqueue";
pub(super) const SUBSCRIBERS: &str = "subscribers";

/// The code with which a full topic rejects a subscriber.
pub(super) const FULL: &str = crate::call::other_codes::RESOURCE_EXHAUSTED;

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
#[cfg(feature = "serde")]
pub(super) fn typed(name: &str) -> ClusterIdentity {
    ClusterIdentity::new(STORED_TOPIC_KIND, format!("typed/{name}"))
}

/// The grain that stores the subscribers of the untyped topic with this name. It has no messages.
pub(super) fn untyped(name: &str) -> ClusterIdentity {
    ClusterIdentity::new(STORED_TOPIC_KIND, format!("untyped/{name}"))
}
