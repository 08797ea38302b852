//! Typed topics, whose messages are JSON.
//!
//! A topic is a [`stored`] grain that drives [`gristmill_core::topic::log`], and its [`dispatcher`] calls the
//! subscribers. Neither decodes a message, so a member hosts them also without the feature `serde`.

mod dispatcher;
#[cfg(feature = "serde")]
mod producer;
pub(crate) mod stored;
#[cfg(feature = "serde")]
mod topic;

#[cfg(feature = "serde")]
pub use self::producer::{OnFailure, PendingMessage, Producer, ProducerConfig, ProducerError};
#[cfg(feature = "serde")]
pub use self::topic::Topic;
