//! The part of a typed topic that needs no storage: its streams, and the messages of an at-most-once topic.
//!
//! The [`actor`] drives [`gristmill_core::topic::live`]. Messages reach it through the [`outbox`] of their node, and
//! leave it in a [`delivery`] to a grain, or through the feed of a node with streams.
//!
//! It has the identity of the untyped topic through which older versions reach the streams, and serves their requests
//! too. So a topic has one order, whichever version hosts it.

mod actor;
mod delivery;
#[cfg(feature = "serde")]
mod feed;
pub(super) mod outbox;
pub(super) mod protocol;
#[cfg(feature = "serde")]
pub(super) mod reader;
pub(super) mod sender;
mod sleepers;
pub(super) mod subscribers;

pub(super) use self::actor::LiveActor;

#[cfg(feature = "serde")]
#[cfg(test)]
mod tests;
