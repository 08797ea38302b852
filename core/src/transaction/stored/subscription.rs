//! What a grain stores for its subscription to a topic, and the calls that it sends to that topic.
//!
//! | key | value |
//! | --- | --- |
//! | the collection without a name: topic, 0, `S` | one byte, while the grain is subscribed |
//! | the same with `P` | the number of the last message that it has handled |
//! | the same with `T` | the number of the last message that was skipped outside a turn |
//! | its schedule: [`deferred_id`] | the call [`DEFERRED`], while a message is deferred |

use alloc::collections::BTreeMap;
use alloc::string::String;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message;

use super::commit::RowChange;
use super::format::{STORED_TOPIC_KIND, StoredCall, encoded, hash_128};
use super::keys::{self, RowKind, Table};

/// The method by which a grain subscribes to a topic.
pub const SUBSCRIBE: &str = "subscribe";

/// The method by which it unsubscribes.
pub const UNSUBSCRIBE: &str = "unsubscribe";

/// The scheduled call by which a topic reactivates itself. It also carries [`DeferralEnded`], because version 0.1.2
/// ignores its message, and would retry an unknown method for ever.
pub const RESUME: &str = "resume";

/// The method of the durable call that holds a [`DeferredMessage`].
pub const DEFERRED: &str = "+deferred";

/// A message of a topic that its subscriber retries as a durable call. The topic's later messages wait for it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DeferredMessage {
    /// The grain of the topic.
    #[prost(message, required, tag = "1")]
    pub topic: ClusterIdentity,
    /// Its position in the topic.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// The handler.
    #[prost(string, tag = "3")]
    pub method: String,
    /// The JSON of the handler's arguments.
    #[prost(bytes = "bytes", tag = "4")]
    pub arguments: Bytes,
    /// When the topic received it.
    #[prost(uint64, tag = "5")]
    pub published: u64,
    /// The trace context of the publisher; may be empty.
    #[prost(string, tag = "6")]
    pub trace: String,
}

/// Notifies a topic that a deferred message was handled, was discarded, or is a dead letter.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DeferralEnded {
    /// The subscriber.
    #[prost(message, required, tag = "1")]
    pub grain: ClusterIdentity,
    /// The number of the message.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// The failures of the handler, if the message is a dead letter.
    #[prost(uint32, tag = "3")]
    pub failures: u32,
}

/// The message of [`UNSUBSCRIBE`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Unsubscribe {
    /// The subscriber.
    #[prost(message, required, tag = "1")]
    pub grain: ClusterIdentity,
}

/// The rows of a grain for one topic. They form a collection that no user can name, so they are deleted with the grain.
///
/// They are separate because a turn subscribes without reading. The position outlives the subscription, so that a late
/// delivery is still recognised if the grain subscribes again. It is removed with the topic.
#[derive(Debug, Clone)]
pub struct SubscriberKeys {
    /// Exists while the grain is subscribed.
    pub subscribed: Bytes,
    /// The number of the last message that the grain has handled.
    pub position: Bytes,
}

impl DeferredMessage {
    /// The message that a call holds, if it is [`DEFERRED`].
    #[must_use]
    pub fn of(call: &StoredCall) -> Option<Self> {
        if call.method == DEFERRED { Self::decode(call.message.clone()).ok() } else { None }
    }

    /// Converts the call that holds this message to the call of its handler.
    #[must_use]
    pub fn handler_call(&self, deferred: StoredCall) -> StoredCall {
        StoredCall { method: self.method.clone(), message: self.arguments.clone(), sent: self.published, ..deferred }
    }
}

impl SubscriberKeys {
    /// The number of rows in the [`range`](Self::range).
    pub const ROWS: usize = 3;

    /// The keys of a grain for a topic.
    #[must_use]
    pub fn new(grain: &ClusterIdentity, topic: &ClusterIdentity) -> Self {
        let key = |row| [&*keys::collection(grain, ""), topic.identity.as_bytes(), &[0, row]].concat().into();
        Self { subscribed: key(b'S'), position: key(b'P') }
    }

    /// The key of a lower bound for the position. A writer that has not read the position sets this instead, and so
    /// cannot move the position back.
    #[must_use]
    pub fn skipped(&self) -> Bytes {
        keys::behind(&self.subscribed)
    }

    /// The range of all rows.
    #[must_use]
    pub fn range(&self) -> Range<Bytes> {
        self.position.clone()..keys::after(&self.skipped())
    }

    /// Finds the position in the rows of the [`range`](Self::range). `None` if the grain is not subscribed.
    #[must_use]
    pub fn position_in(&self, rows: &[(Bytes, Bytes)]) -> Option<u64> {
        let is_subscribed = rows.iter().any(|(key, _)| *key == self.subscribed);
        let numbers = rows.iter().filter(|(key, _)| *key != self.subscribed).map(|(_, value)| number(value));
        is_subscribed.then(|| numbers.max().unwrap_or(0))
    }

    /// Like [`position_in`](Self::position_in), from the changes that are not stored yet, oldest first. `None` if the
    /// rows have to be read.
    pub fn pending_position<'a>(&self, batches: impl Iterator<Item = &'a BTreeMap<Bytes, RowChange>>) -> Option<u64> {
        // A turn that has moved the position has found the grain subscribed.
        batches.fold(None, |known, rows| match [rows.get(&self.subscribed), rows.get(&self.position)] {
            [Some(RowChange::Clear), _] => None,
            [_, Some(RowChange::Set(position))] => Some(number(position)),
            _ => known,
        })
    }
}

impl StoredCall {
    /// Whether it calls this method of a topic.
    pub(crate) fn calls_topic(&self, method: &str) -> bool {
        self.kind == STORED_TOPIC_KIND && self.method == method
    }
}

/// The name of a typed topic, if this is the grain of one.
#[must_use]
pub fn topic_name(grain: &ClusterIdentity) -> Option<&str> {
    grain.identity.strip_prefix("typed/").filter(|_| grain.kind == STORED_TOPIC_KIND)
}

/// The id of a topic's deferred message in the schedule of a subscriber, which therefore has at most one.
#[must_use]
pub fn deferred_id(topic: &ClusterIdentity) -> [u8; 16] {
    hash_128(&[DEFERRED.as_bytes(), topic.identity.as_bytes()])
}

/// The key of that message.
#[must_use]
pub fn deferred_key(grain: &ClusterIdentity, topic: &ClusterIdentity) -> Bytes {
    Table::Schedule.key(grain, &[&deferred_id(topic)])
}

pub(crate) fn set_number(number: u64) -> RowChange {
    RowChange::Set(number.to_be_bytes().to_vec().into())
}

/// The call that lets the topic of a deferred message continue.
pub(crate) fn resumption(grain: ClusterIdentity, message: &DeferredMessage, failures: u32, now: u64) -> StoredCall {
    let ended = DeferralEnded { grain, number: message.number, failures };
    call_to_topic(&message.topic, RESUME, encoded(&ended), now)
}

/// The call that ends a subscription, if `key` is the row that records one.
pub(crate) fn unsubscription(key: &[u8], now: u64) -> Option<StoredCall> {
    if !key.ends_with(b"\0S") {
        return None;
    }
    let (grain, topic) = parse_key(key)?;
    Some(call_to_topic(&topic, UNSUBSCRIBE, encoded(&Unsubscribe { grain }), now))
}

/// The subscriber and the topic, if `key` is one of their [`SubscriberKeys`].
pub(crate) fn parse_key(key: &[u8]) -> Option<(ClusterIdentity, ClusterIdentity)> {
    let [prefix @ .., 0, _] = key else { return None };
    let (grain, RowKind::Subscription) = keys::classify(key)? else { return None };
    let name = str::from_utf8(prefix.strip_prefix(&*keys::collection(&grain, ""))?).ok()?;
    Some((grain, ClusterIdentity::new(STORED_TOPIC_KIND, name)))
}

fn call_to_topic(topic: &ClusterIdentity, method: &str, message: Bytes, now: u64) -> StoredCall {
    let id = hash_128(&[topic.identity.as_bytes(), &message, &now.to_be_bytes()]);
    StoredCall { sent: now, ..StoredCall::new(topic, method, message, u128::from_be_bytes(id)) }
}

fn number(value: &[u8]) -> u64 {
    value.first_chunk().copied().map_or(0, u64::from_be_bytes)
}
