//! The part of a typed topic that needs no storage: its streams, and the messages of an at-most-once topic.
//!
//! The [`actor`] drives [`gristmill_core::topic::live`]. Messages reach it through the [`outbox`] of their node, and
//! leave it in a [`delivery`] to a grain, or through the feed of a node with streams.
//!
//! [`compat`] lets it share a cluster with members of version 0.1.2.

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
