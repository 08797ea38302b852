//! The grain's side of a streaming reply. This module is shared by the crates of Gristmill and is not a stable API.
//!
//! The reader pulls numbered batches with ordinary calls, one at a time, which gives backpressure without a frame type
//! of its own. The last batch is kept, so a pull whose reply was lost can be repeated.
//!
//! ```text
//!  reader   open ──►      pull 1 ──►       pull 2 ──►                 pull 2 ──►       close ──►
//!  grain         ◄── id          ◄── batch 1      ╳── batch 2 (lost)         ◄── batch 2
//! ```
//!
//! Source: the `IAsyncEnumerable` grain calls of Orleans. The numbers are an addition.

mod backoff;
mod liveness;

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem::take;
use core::time::Duration;

use bytes::Bytes;
use gristmill_messages::MemberId;
use prost::Message;

pub use self::backoff::FollowerBackoff;
pub use self::liveness::{Contact, HEARTBEAT_INTERVAL, Liveness, MAX_SILENT_CHECKS};
use crate::time::Timestamp;

/// The number of items at which a batch is full.
pub const MAX_BATCH_ITEMS: usize = 4_096;

/// The number of items at which a batch is full once its stream was pending. Such items describe events or states, and
/// grow stale while they wait.
const MAX_WAITING_ITEMS: usize = 1_024;

/// The size at which a batch is full. Its last item may exceed it.
pub const MAX_BATCH_BYTES: usize = 64 * 1024;

/// A pull without items is answered after this time. A reader that does not pull renews its stream as often.
pub const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);

/// A stream whose reader has been silent for this long is dropped.
pub const EXPIRY: Duration = Duration::from_secs(30);

/// Pulls from, renews or closes a stream. It is also the reply that opens one.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Pull {
    /// The id of the stream, which is random.
    #[prost(fixed64, tag = "1")]
    pub stream: u64,
    /// The number of the batch, from 1. Zero only renews the stream.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// The id of the sender. In the reply that opens a stream it asks for heartbeats, and in the first pull it promises
    /// them. Version 0.1.2 neither sets nor reads it.
    #[prost(bytes = "bytes", tag = "3")]
    pub node: Bytes,
    /// In the reply that opens a stream: the grain has a record, which a reader could create again after a deletion.
    #[prost(bool, tag = "4")]
    pub reopen_without_creating: bool,
}

impl Pull {
    /// Creates a message, which may name its sender.
    #[must_use]
    pub fn new(stream: u64, number: u64, sender: Option<MemberId>) -> Self {
        let node = sender.map(|sender| Bytes::copy_from_slice(&sender.to_bytes())).unwrap_or_default();
        Self { stream, number, node, reopen_without_creating: false }
    }

    /// The sender, if the message names it.
    #[must_use]
    pub fn sender(&self) -> Option<MemberId> {
        if self.node.is_empty() { None } else { MemberId::try_from(&*self.node).ok() }
    }
}

/// The reply to a pull.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Batch {
    /// The encoded items, concatenated.
    #[prost(bytes = "bytes", tag = "1")]
    pub items: Bytes,
    /// The length of each item.
    #[prost(uint32, repeated, tag = "2")]
    pub lengths: Vec<u32>,
    /// Set in the last batch.
    #[prost(message, optional, tag = "3")]
    pub end: Option<End>,
}

/// How a stream has ended.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct End {
    /// The code of the error; empty if the stream is complete.
    #[prost(string, tag = "1")]
    pub code: String,
    /// The message of the error.
    #[prost(string, tag = "2")]
    pub message: String,
    /// The details of the error.
    #[prost(btree_map = "string, string", tag = "3")]
    pub details: BTreeMap<String, String>,
}

/// Collects the items of a stream into batches, and decides when a pull is answered. `C` is the caller of a pull.
#[derive(Debug)]
pub struct Producer<C> {
    items: Vec<u8>,
    lengths: Vec<u32>,
    end: Option<End>,
    sent: SentBatch,
    pull: Option<WaitingPull<C>>,
    /// When the last pull or renewal arrived.
    heard: Timestamp,
    max_bytes: usize,
}

/// The last batch that was sent. Its number is 0 before the first.
#[derive(Debug, Default)]
struct SentBatch {
    number: u64,
    encoded: Bytes,
}

#[derive(Debug)]
struct WaitingPull<C> {
    number: u64,
    caller: C,
    /// A retry has used up a part of its deadline.
    is_retry: bool,
}

impl<C> Producer<C> {
    /// A stream that was opened at this time. Its batches leave most of a frame for their last item.
    #[must_use]
    pub fn new(now: Timestamp, frame_limit: usize) -> Self {
        Self {
            items: Vec::new(),
            lengths: Vec::new(),
            end: None,
            sent: SentBatch::default(),
            pull: None,
            heard: now,
            max_bytes: MAX_BATCH_BYTES.min(frame_limit / 4),
        }
    }

    /// Whether a stream that was pending should be polled again.
    #[must_use]
    pub const fn may_resume(&self) -> bool {
        self.lengths.len() < MAX_WAITING_ITEMS
    }

    /// Whether a stream that is ready should be polled for another item.
    #[must_use]
    pub const fn has_room(&self) -> bool {
        self.end.is_none() && self.lengths.len() < MAX_BATCH_ITEMS && self.items.len() < self.max_bytes
    }

    /// Adds the item that `write` appends to a buffer.
    ///
    /// # Errors
    /// `write` has failed, and nothing was added.
    pub fn push<E>(&mut self, write: impl FnOnce(&mut Vec<u8>) -> Result<(), E>) -> Result<(), E> {
        let start = self.items.len();
        if let Err(error) = write(&mut self.items) {
            self.items.truncate(start);
            return Err(error);
        }
        // A longer item exceeds every frame limit.
        self.lengths.push(u32::try_from(self.items.len() - start).unwrap_or(u32::MAX));
        Ok(())
    }

    /// Ends the stream after the items that were added.
    pub fn end(&mut self, end: End) {
        self.end.get_or_insert(end);
    }

    /// Records that the reader is still there.
    pub const fn renew(&mut self, now: Timestamp) {
        self.heard = now;
    }

    /// Accepts a pull, in place of one that waits. A delayed duplicate of an earlier pull is dropped.
    pub fn pull(&mut self, now: Timestamp, number: u64, caller: C) {
        let awaited = self.pull.as_ref().map_or(self.sent.number.max(1), |pull| pull.number);
        if (awaited..=self.sent.number + 1).contains(&number) {
            let is_retry = self.pull.as_ref().is_some_and(|pull| pull.number == number);
            self.pull = Some(WaitingPull { number, caller, is_retry });
            self.heard = now;
        }
    }

    /// Returns the caller of the waiting pull and its encoded [`Batch`], if it is to be answered now.
    pub fn reply(&mut self, now: Timestamp) -> Option<(C, Bytes)> {
        let is_ready = !self.lengths.is_empty() || self.end.is_some() || now >= self.heard + RENEWAL_INTERVAL;
        let pull = self.pull.take_if(|pull| is_ready || pull.is_retry || pull.number == self.sent.number)?;
        if pull.number > self.sent.number {
            let batch =
                Batch { items: take(&mut self.items).into(), lengths: take(&mut self.lengths), end: self.end.clone() };
            self.sent = SentBatch { number: pull.number, encoded: batch.encode_to_vec().into() };
        }
        Some((pull.caller, self.sent.encoded.clone()))
    }

    /// Takes the caller of the waiting pull, because the stream is dropped.
    pub fn take_caller(&mut self) -> Option<C> {
        self.pull.take().map(|pull| pull.caller)
    }

    /// Whether the reader has been silent for too long.
    #[must_use]
    pub fn has_expired(&self, now: Timestamp) -> bool {
        now >= self.heard + EXPIRY
    }

    /// The time at which [`reply`](Self::reply) or [`has_expired`](Self::has_expired) changes without an input.
    #[must_use]
    pub fn deadline(&self) -> Timestamp {
        self.heard + if self.pull.is_some() { RENEWAL_INTERVAL } else { EXPIRY }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    const NOW: Timestamp = Timestamp::ZERO;

    fn push(producer: &mut Producer<char>, item: &[u8]) {
        producer.push(|to| core::fmt::Result::Ok(()).inspect(|()| to.extend(item))).unwrap();
    }

    fn reply(producer: &mut Producer<char>, now: Timestamp) -> Option<(char, Batch)> {
        producer.reply(now).map(|(caller, batch)| (caller, Batch::decode(batch).unwrap()))
    }

    #[test]
    fn a_pull_gets_what_is_ready_and_can_be_repeated() {
        let mut producer = Producer::new(NOW, usize::MAX);
        producer.pull(NOW, 1, 'a');
        assert_eq!(reply(&mut producer, NOW), None);
        push(&mut producer, b"12");
        let first = Batch { items: "12".into(), lengths: vec![2], end: None };
        assert_eq!(reply(&mut producer, NOW), Some(('a', first.clone())));
        push(&mut producer, b"3");
        assert!(producer.push(|to| Err(()).inspect_err(|()| to.push(b'!'))).is_err());
        producer.end(End::default());
        producer.pull(NOW, 1, 'b');
        assert_eq!(reply(&mut producer, NOW), Some(('b', first)));
        for caller in ['c', 'd'] {
            producer.pull(NOW, 2, caller);
            producer.pull(NOW, 0, 'x');
            producer.pull(NOW, 4, 'y');
            let last = Batch { items: "3".into(), lengths: vec![1], end: Some(End::default()) };
            assert_eq!(reply(&mut producer, NOW), Some((caller, last)));
        }
    }

    #[test]
    fn a_delayed_duplicate_does_not_displace_the_next_pull() {
        let mut producer = Producer::new(NOW, usize::MAX);
        push(&mut producer, b"1");
        producer.pull(NOW, 1, 'a');
        reply(&mut producer, NOW).unwrap();
        producer.pull(NOW, 2, 'b');
        producer.pull(NOW, 1, 'c');
        assert_eq!(reply(&mut producer, NOW), None);
        assert_eq!(reply(&mut producer, NOW + RENEWAL_INTERVAL), Some(('b', Batch::default())));
    }

    #[test]
    fn a_batch_is_bounded_by_items_and_by_bytes() {
        for (item, count) in [(&[][..], MAX_BATCH_ITEMS), (&[0; 1_024], 64)] {
            let mut producer = Producer::new(NOW, usize::MAX);
            let mut pushed = 0;
            while producer.has_room() {
                push(&mut producer, item);
                pushed += 1;
            }
            assert_eq!(pushed, count);
        }
    }

    #[test]
    fn a_stream_expires_unless_it_is_renewed() {
        let mut producer = Producer::<char>::new(NOW, usize::MAX);
        producer.renew(NOW + RENEWAL_INTERVAL);
        assert!(!producer.has_expired(NOW + EXPIRY));
        assert!(producer.has_expired(producer.deadline()));
    }
}
