//! Both sides of publishing: sequence numbers make a repeated batch harmless, and losses are counted.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use prost::Message;

use super::buffer::Buffer;
use super::format::{Batch, LEASE_TICKS, Publication};

/// The sender of one batch at a time.
#[derive(Debug, Default)]
pub struct Publisher {
    id: u64,
    sequence: u64,
    in_doubt: u64,
    lost: u64,
    /// See [`Batch::queue_on`].
    pub queue_on: Option<String>,
}

/// What a topic knows of its recent publishers.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Publishers {
    #[prost(btree_map = "fixed64, message", tag = "1")]
    by_id: BTreeMap<u64, KnownPublisher>,
}

#[derive(Clone, PartialEq, Message)]
struct KnownPublisher {
    /// The sequence number of its next message.
    #[prost(uint64, tag = "1")]
    sequence: u64,
    #[prost(uint64, tag = "2")]
    lost: u64,
    #[prost(string, optional, tag = "3")]
    queue_on: Option<String>,
    #[prost(uint32, tag = "4")]
    lease: u32,
}

impl Publisher {
    /// The id must be random.
    #[must_use]
    pub fn new(id: u64) -> Self {
        Self { id, ..Self::default() }
    }

    /// The request for the messages that follow those that it has [passed](Self::advance).
    #[must_use]
    pub fn batch(&self, messages: Vec<Publication>) -> Batch {
        let Self { id, sequence, in_doubt, lost, .. } = *self;
        Batch { publisher: id, sequence, messages, in_doubt, lost, queue_on: self.queue_on.clone() }
    }

    /// Records that a batch of this length may have arrived.
    pub fn unanswered(&mut self, count: usize) {
        self.in_doubt = self.in_doubt.max(count as u64);
    }

    /// Whether the next message may have arrived.
    #[must_use]
    pub const fn is_in_doubt(&self) -> bool {
        self.in_doubt > 0
    }

    /// Passes messages that were accepted or are given up.
    pub const fn advance(&mut self, count: usize) {
        self.sequence += count as u64;
        self.in_doubt = self.in_doubt.saturating_sub(count as u64);
    }

    /// Counts messages that the readers must be told of.
    pub const fn record_loss(&mut self, count: u64) {
        self.lost += count;
    }
}

impl Publishers {
    pub(super) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Removes the messages that may be duplicates. Returns the number of those for which that is unknown.
    pub(super) fn deduplicate(&mut self, batch: &mut Batch, buffer: &mut Buffer) -> u64 {
        let length = batch.messages.len() as u64;
        let is_known = self.by_id.contains_key(&batch.publisher);
        let dropped = if is_known { 0 } else { batch.in_doubt };
        let known = self.by_id.entry(batch.publisher).or_default();
        let duplicates = known.sequence.saturating_sub(batch.sequence);
        batch.messages.drain(..usize::try_from(duplicates.max(dropped).min(length)).unwrap_or_default());

        buffer.record_loss(dropped);
        buffer.record_loss(batch.lost.saturating_sub(known.lost));
        *known = KnownPublisher {
            sequence: known.sequence.max(batch.sequence.saturating_add(length.max(dropped))),
            lost: known.lost.max(batch.lost),
            queue_on: batch.queue_on.take(),
            lease: LEASE_TICKS,
        };
        dropped
    }

    /// It counts even without an open queue, because the batch that opens one may have been lost too.
    pub(super) fn member_failed(&mut self, member: &str, buffer: &mut Buffer) {
        buffer.record_loss(1);
        for known in self.by_id.values_mut() {
            known.queue_on.take_if(|host| host == member);
        }
    }

    pub(super) fn tick(&mut self, buffer: &mut Buffer) {
        for (_, expired) in self.by_id.extract_if(.., |_, known| known.lease == 0) {
            buffer.record_loss(expired.queue_on.is_some().into());
        }
        for known in self.by_id.values_mut() {
            known.lease -= 1;
        }
    }
}
