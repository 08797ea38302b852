//! Topics: a published message reaches the subscribers on all nodes.
//!
//! An [`untyped`] topic delivers each message at most once. A [`typed`] topic is stored, and can deliver each message
//! exactly once. It reaches its streams through an untyped topic.
//!
//! Both store their subscribed grains in a grain of the same kind, which they call by the names in [`protocol`].

mod protocol;
mod typed;
mod untyped;

use gristmill_core::topic::Config;

pub(crate) use self::typed::stored;
#[cfg(feature = "serde")]
pub use self::typed::{OnFailure, PendingMessage, Producer, ProducerConfig, ProducerError, Topic};
pub use self::untyped::Subscription;
pub(crate) use self::untyped::{DeliveryActor, kind};
#[cfg(test)]
pub(crate) use self::untyped::{MAX_BYTES, SUBSCRIBER_BUFFER};

pub(crate) const CONFIG: Config = Config::lan();
