//! The part of a typed topic that needs no storage: its streams, and the messages of an at-most-once topic.
//!
//! The [`actor`] drives [`gristmill_core::topic::live`]. Messages reach it through the [`outbox`] of their node, and
//! leave it in a [`delivery`] to a grain, or through the feed of a node with streams.
//!
//! [`compat`] lets it share a cluster with members of version 0.1.2.
//!
//! # Losses
//! | condition | what is lost | report |
//! | --- | --- | --- |
//! | a handler returns an error | that message, for that grain | an unhandled error |
//! | a grain is silent for 30 s, or its connection breaks | those in flight, unless they still run | the log |
//! | a grain cannot be reached or activated | those sent to it meanwhile | the log |
//! | a grain is a full buffer behind | the excess, for that grain | the log |
//! | the list of grains is unreadable for a minute | those of that minute, for all grains | the log |
//! | the topic's member fails | all undelivered ones | a gap in streams; none for grains |
//! | the last member leaves before a grain has caught up | all undelivered ones | the log |
//! | the outbox is full, or times out | that message of a turn, for all | a gap in streams |
//!
//! A stream counts a gap of unknown size as one message, also in `missed_topic_messages`.
//!
//! A topic is deactivated after 30 s without a message or a stream. If it is activated during an outage, it cannot read
//! its list of grains, so their messages wait for up to a minute. Streams do not wait. Each subscribed grain also has
//! to read its own subscription, once in each activation.

mod actor;
pub(super) mod compat;
mod delivery;
#[cfg(feature = "serde")]
mod feed;
mod input;
pub(super) mod outbox;
pub(super) mod protocol;
#[cfg(feature = "serde")]
pub(super) mod reader;
pub(super) mod sender;
#[cfg(feature = "serde")]
mod sink;
mod sleepers;
pub(super) mod subscribers;

pub(super) use self::actor::LiveActor;

#[cfg(feature = "serde")]
#[cfg(test)]
mod tests;
