//! The part of a typed topic that is kept in memory. It serves the streams, and the grains of an at-most-once topic.
//! This module is shared by the crates of Gristmill and is not a stable API.
//!
//! ```text
//!  Publisher ──Batch──► LiveTopic ◄──Read── a node with streams
//!                           └──Delivery──► a grain, or an older node ──Report──► LiveTopic
//! ```
//!
//! # Guarantees
//! - All receive the messages in one order, each at most once, even if a [`Batch`] is sent again.
//! - Each has its own position in a bounded buffer, so none waits for another, and no publisher waits for any.
//! - A [`Read`] reports each message that was or may have been missed.
//!
//! Messages are numbered within an *epoch*, which has a random id. An activation that is given the [`Snapshot`] of its
//! predecessor continues that epoch, and loses nothing. Any other begins a new one.
//!
//! # Driving
//! The driver calls [`tick`](LiveTopic::tick) every [`TICK`], and [`take_work`](LiveTopic::take_work) after each input.
//! Times are counted in ticks, which mean the same on the next member.

mod buffer;
mod cursor;
mod delivery;
mod format;
mod grains;
mod publishers;
mod readers;
mod streams;
#[cfg(test)]
mod tests;

use alloc::string::String;
use alloc::vec::Vec;
use core::mem::take;
use core::time::Duration;

use gristmill_messages::ClusterIdentity;

use self::buffer::Buffer;
pub use self::buffer::{MAX_BYTES, MAX_MESSAGES, count_within};
pub use self::delivery::{Delivery, Loss, Work};
pub use self::format::{Batch, Context, Messages, Position, Publication, Read, Report, Wake};
use self::grains::Grains;
pub use self::publishers::Publisher;
use self::publishers::Publishers;
use self::readers::Readers;
use self::streams::PushedStreams;
use super::log::Subscription;

/// The interval of [`LiveTopic::tick`].
pub const TICK: Duration = Duration::from_secs(5);

/// How long a new epoch keeps all messages, for the readers of the previous one.
const RECONNECT_TICKS: u32 = 2;

/// The state of one topic. See the [module](self).
#[derive(Debug)]
pub struct LiveTopic {
    buffer: Buffer,
    publishers: Publishers,
    readers: Readers,
    grains: Grains,
    streams: PushedStreams,
    age: u32,
    work: Work,
}

/// What an activation hands over to the next.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Snapshot {
    #[prost(message, required, tag = "1")]
    end: Position,
    #[prost(message, repeated, tag = "2")]
    messages: Vec<Publication>,
    #[prost(message, required, tag = "3")]
    publishers: Publishers,
    #[prost(message, required, tag = "4")]
    readers: Readers,
    #[prost(message, required, tag = "5")]
    grains: Grains,
    #[prost(message, required, tag = "6")]
    streams: PushedStreams,
    #[prost(uint32, tag = "7")]
    age: u32,
}

impl LiveTopic {
    /// Begins an epoch with a random id.
    #[must_use]
    pub fn new(epoch: u64) -> Self {
        Self::restore(Snapshot { end: Position { epoch, ..Position::default() }, ..Snapshot::default() })
    }

    /// Continues the epoch of an earlier activation.
    #[must_use]
    pub fn restore(snapshot: Snapshot) -> Self {
        let Snapshot { end, messages, publishers, readers, mut grains, streams, age } = snapshot;
        let mut work = Work::default();
        grains.resume_load(&mut work);
        Self { buffer: Buffer::new(end, messages), publishers, readers, grains, streams, age, work }
    }

    /// Deliveries in flight continue, and are reported to the next activation.
    #[must_use]
    pub fn into_snapshot(mut self) -> Snapshot {
        self.trim();
        let Self { buffer, publishers, readers, grains, streams, age, .. } = self;
        Snapshot { end: buffer.end(), messages: buffer.into_messages(), publishers, readers, grains, streams, age }
    }

    /// What the inputs since the last call have caused.
    pub fn take_work(&mut self) -> Work {
        if cfg!(debug_assertions) {
            self.buffer.check_invariants();
        }
        take(&mut self.work)
    }

    /// Whether nothing would be lost with this state.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.publishers.is_empty()
            && self.readers.is_empty()
            && self.streams.is_empty()
            && self.grains.is_idle(&self.buffer)
    }

    /// The number of messages that the subscribed grains have yet to confirm.
    #[must_use]
    pub fn undelivered(&self) -> u64 {
        self.grains.undelivered(&self.buffer)
    }

    /// Adds the messages that are no duplicates. Returns the number of leading ones that it has dropped because an
    /// earlier epoch may have delivered them.
    pub fn publish(&mut self, mut batch: Batch) -> u64 {
        let dropped = self.publishers.deduplicate(&mut batch, &mut self.buffer);
        self.append(batch.messages);
        dropped
    }

    /// Adds messages whose sender never repeats them.
    pub fn append(&mut self, messages: Vec<Publication>) {
        if messages.iter().any(|message| !message.is_for_streams_only) {
            self.grains.load_if_outdated(&self.buffer, &mut self.work);
        }
        self.trim();
        self.buffer.extend(messages);
        self.dispatch();
    }

    /// Returns what follows the position of a reader, which may be [nothing](Messages::is_news_for). `None` if it has
    /// to wait for the [`Report`] of a delivery to the streams that it replaces.
    pub fn read(&mut self, read: &Read, max_bytes: usize) -> Option<Messages> {
        let start = match &read.replaces {
            Some(node) => self.streams.stop(node, &self.buffer)?,
            None => self.buffer.last(),
        };
        Some(self.readers.read(read, start, &self.buffer, max_bytes))
    }

    /// The position of a reader that has read everything.
    #[must_use]
    pub const fn end(&self) -> Position {
        self.buffer.end()
    }

    /// Whether a reader has neither been removed nor expired.
    #[must_use]
    pub fn has_reader(&self, reader: u64) -> bool {
        self.readers.contains(reader)
    }

    /// Keeps no more messages for a reader.
    pub fn remove_reader(&mut self, reader: u64) {
        self.readers.remove(reader);
    }

    /// Begins or renews the deliveries to a node that subscribes as to an untyped topic.
    pub fn subscribe_node(&mut self, node: String) {
        self.streams.subscribe(node, &self.buffer);
    }

    /// Ends them.
    pub fn unsubscribe_node(&mut self, node: &str) {
        self.streams.unsubscribe(node);
    }

    /// Adds a grain that is about to commit its subscription. An existing one keeps its position.
    pub fn subscribe_grain(&mut self, subscription: Subscription) {
        self.grains.announce(subscription, &self.buffer);
    }

    /// Removes a grain that has not unsubscribed itself.
    pub fn remove_grain(&mut self, grain: &ClusterIdentity) {
        self.grains.remove(grain);
    }

    /// The stored topic has added a subscriber.
    pub fn subscription_stored(&mut self, grain: &ClusterIdentity) {
        self.grains.stored(grain);
    }

    /// The stored topic has removed a subscriber, which may have subscribed again since.
    pub fn subscription_deleted(&mut self, grain: &ClusterIdentity) {
        self.grains.deleted(grain, &self.buffer, &mut self.work);
    }

    /// Ends [`Work::loads_subscribers`], with `None` if it has failed.
    pub fn loaded(&mut self, subscriptions: Option<Vec<Subscription>>) {
        self.grains.loaded(subscriptions, &self.buffer, &mut self.work);
        self.dispatch();
    }

    /// Ends a [`Delivery`].
    pub fn report(&mut self, report: &Report) {
        if report.epoch == self.buffer.end().epoch {
            self.grains.report(report, &self.buffer, &mut self.work);
            self.streams.report(report, &self.buffer, &mut self.work);
        }
    }

    /// A member was declared dead, and may have had messages for this topic.
    pub fn member_failed(&mut self, member: &str) {
        self.publishers.member_failed(member, &mut self.buffer);
    }

    /// A member that is gone, or of an older version, may have withheld the news of a subscription.
    pub const fn topology_changed(&mut self) {
        self.grains.outdate();
    }

    /// Expires leases and deliveries.
    pub fn tick(&mut self) {
        self.age = self.age.saturating_add(1);
        self.publishers.tick(&mut self.buffer);
        self.readers.tick();
        self.grains.tick(&self.buffer, &mut self.work);
        self.streams.tick(&mut self.work);
        self.dispatch();
        self.trim();
        self.buffer.shrink();
    }

    fn dispatch(&mut self) {
        self.grains.dispatch(&self.buffer, &mut self.work);
        self.streams.dispatch(&self.buffer, &mut self.work);
    }

    fn trim(&mut self) {
        if self.age >= RECONNECT_TICKS {
            let positions = self.readers.positions().chain(self.grains.positions()).chain(self.streams.positions());
            self.buffer.trim(positions.min().unwrap_or(u64::MAX));
        }
    }
}
