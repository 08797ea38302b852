//! Topics: a published message reaches the subscribers on all nodes.
//!
//! An [`untyped`] topic delivers each message at most once. A [`typed`] topic is stored, and can deliver each message
//! exactly once. Its streams and its at-most-once messages are served from memory, by a [`live`] topic.
//!
//! Both store their subscribed grains in a grain of the same kind, which they call by the names in [`protocol`].
//!
//! # The path of a message
//! A durable message takes these steps:
//!
//! 1. `typed/topic.rs` sends a durable call to the topic's grain, which numbers and stores the message
//!    ([`gristmill_core::topic::log`]). For the publisher, that is one durable call, however many grains subscribe.
//! 2. After the commit, `typed/dispatcher.rs` calls each subscriber with a window of messages.
//! 3. `grain/cell/published.rs` runs the handler for the next message, and commits its number with the turn.
//! 4. `topic/log/cursor.rs` in `core` defers a message that fails, hangs or may be poison.
//!
//! An at-most-once message goes from `live/outbox.rs` to the topic's `LiveActor`, which calls the subscribed grains.
//! Nodes with streams long-poll it (`live/feed.rs`).
//!
//! In a move, an untyped topic passes its unstored subscribers to `hand_over`. The other memory of topics moves without
//! a parcel, through `handover.rs`.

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
