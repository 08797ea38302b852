//! The calls to a live topic, and their replies. Fields are only ever added.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use prost::{Message, Name};

/// How long a topic remembers a silent publisher or reader.
pub(super) const LEASE_TICKS: u32 = 6;

/// The number of epochs in which a reader remembers its position.
const MAX_POSITIONS: usize = 4;

/// A message of a topic.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Publication {
    /// The message itself.
    #[prost(bytes = "bytes", tag = "1")]
    pub json: Bytes,
    /// An encoded `Context`, which only grains need.
    #[prost(bytes = "bytes", tag = "2")]
    pub context: Bytes,
    /// The stored topic delivers it to the grains.
    #[prost(bool, tag = "3")]
    pub is_for_streams_only: bool,
}

/// What a handler inherits from the publisher.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Context {
    /// The metadata of its call.
    #[prost(btree_map = "string, string", tag = "1")]
    pub metadata: BTreeMap<String, String>,
    /// Its trace context; may be empty.
    #[prost(string, tag = "2")]
    pub trace: String,
}

/// The request to publish.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Batch {
    /// A random id.
    #[prost(fixed64, tag = "1")]
    pub publisher: u64,
    /// The number of earlier messages of this publisher.
    #[prost(uint64, tag = "2")]
    pub sequence: u64,
    /// May be empty.
    #[prost(message, repeated, tag = "3")]
    pub messages: Vec<Publication>,
    /// The number of leading messages that were sent before, without an answer.
    #[prost(uint64, tag = "4")]
    pub in_doubt: u64,
    /// The total number of messages that the publisher has dropped without telling their senders.
    #[prost(uint64, tag = "5")]
    pub lost: u64,
    /// The member on which further such messages may be queued. Until a batch has none, its crash is a loss.
    #[prost(string, optional, tag = "6")]
    pub queue_on: Option<String>,
}

/// How far a reader has read.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Position {
    /// The random id of the numbering.
    #[prost(fixed64, tag = "1")]
    pub epoch: u64,
    /// The number of the last message. The first has 1.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// The total number of messages that may have been lost before they reached the topic.
    #[prost(uint64, tag = "3")]
    pub lost: u64,
}

/// The request for the next messages. It is idempotent.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Read {
    /// A random id.
    #[prost(fixed64, tag = "1")]
    pub reader: u64,
    /// The latest first, and none for a new reader. Overlapping activations can bring an earlier epoch back.
    #[prost(message, repeated, tag = "2")]
    pub positions: Vec<Position>,
    /// The node whose untyped subscription a new reader continues.
    #[prost(string, optional, tag = "3")]
    pub replaces: Option<String>,
    /// Asks for a reply at once. If that has no news, this node gets a `Wake` when there is some.
    #[prost(string, optional, tag = "4")]
    pub wakes: Option<String>,
}

/// Tells a node to read again. It is one-way, and may be lost.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Wake {
    /// The id of the reader.
    #[prost(fixed64, tag = "1")]
    pub reader: u64,
}

/// The reply to a `Read`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Messages {
    /// The position after these messages.
    #[prost(message, required, tag = "1")]
    pub position: Position,
    /// The JSON of each message.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub messages: Vec<Bytes>,
    /// The number of missed messages since the last position. A loss of unknown size counts as one.
    #[prost(uint64, tag = "3")]
    pub missed: u64,
}

/// The result of a delivery. It is idempotent.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Report {
    #[prost(fixed64, tag = "1")]
    pub(super) epoch: u64,
    #[prost(string, tag = "2")]
    pub(super) subscriber: String,
    #[prost(uint64, tag = "3")]
    pub(super) delivery: u64,
    /// No message up to this one may be sent again.
    #[prost(uint64, tag = "4")]
    pub(super) passed: u64,
    /// The size of the next delivery.
    #[prost(uint32, tag = "5")]
    pub(super) window: u32,
    #[prost(bool, tag = "6")]
    pub(super) is_unsubscribed: bool,
}

impl Publication {
    /// An upper bound on the bytes that it adds to a call.
    #[must_use]
    pub fn size(&self) -> usize {
        const FRAMING: usize = 16;
        self.json.len() + self.context.len() + FRAMING
    }
}

impl Read {
    /// Makes this the request for what follows a reply.
    pub fn advance(&mut self, position: Position) {
        self.positions.retain(|known| known.epoch != position.epoch);
        self.positions.insert(0, position);
        self.positions.truncate(MAX_POSITIONS);
        self.replaces = None;
    }
}

impl Name for Wake {
    const NAME: &'static str = "Wake";
    const PACKAGE: &'static str = "gristmill.live";
}

impl Messages {
    /// If not, the reply may wait.
    #[must_use]
    pub fn is_news_for(&self, read: &Read) -> bool {
        read.positions.first() != Some(&self.position)
    }
}
