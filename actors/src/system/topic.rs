//! Topics: a published message reaches the subscribers on all nodes.
//!
//! An [`untyped`] topic delivers each message at most once. A [`typed`] topic is stored, and can deliver each message
//! exactly once. Its streams and its at-most-once messages are served from memory, by a [`live`] topic.
//!
//! Both store their subscribed grains in a grain of the same kind, which they call by the names in [`protocol`].

mod handlers;
mod handover;
mod live;
mod protocol;
mod subscription;
mod typed;
mod untyped;

use gristmill_core::topic::Config;

pub use self::subscription::{ReceiveError, Subscription};
pub(crate) use self::typed::stored;
#[cfg(feature = "serde")]
pub use self::typed::{OnFailure, PendingMessage, Producer, ProducerConfig, ProducerError, Topic};
pub(crate) use self::untyped::DeliveryActor;
#[cfg(test)]
pub(crate) use self::untyped::{MAX_BYTES, SUBSCRIBER_BUFFER};
use crate::grain::Kind;

pub(crate) const CONFIG: Config = Config::lan();

/// The kind that every member hosts, for untyped and live topics.
pub(crate) fn kind() -> Kind {
    untyped::kind().except(|grain| live::protocol::name_of(grain.identity()).is_some(), || live::LiveActor)
}
