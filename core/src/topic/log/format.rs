//! The messages and rows of stored topics. Fields are only ever added.
//!
//! | grain | collection, key | value |
//! | --- | --- | --- |
//! | topic | its record | [`Head`] |
//! | topic | `subscribers`: kind, 0, name | [`Subscription`] |
//! | topic | `log`: number | [`Entry`] |
//!
//! [`subscription`](crate::transaction::subscription) has the rows of a subscriber.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message;

use crate::transaction::keys;

/// The record of a topic.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Head {
    #[prost(uint64, tag = "1")]
    pub(super) last: u64,
    #[prost(uint64, tag = "2")]
    pub(super) first_stored: u64,
    #[prost(uint64, tag = "3")]
    pub(super) end_of_stored: u64,
}

/// A subscribed grain. It is also the request to subscribe.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Subscription {
    /// The subscriber.
    #[prost(message, required, tag = "1")]
    pub grain: ClusterIdentity,
    /// The method that handles the messages.
    #[prost(string, tag = "2")]
    pub method: String,
    /// The key of the message in the method's arguments.
    #[prost(string, tag = "3")]
    pub argument: String,
    /// The number of the last message that it does not need. At first, that is the last before it subscribed.
    #[prost(uint64, tag = "4")]
    pub start: u64,
    /// The number of its latest deferred message, or 0. The topic waits for that while it is above `start`.
    #[prost(uint64, tag = "5")]
    pub deferred: u64,
}

/// The subscribed grains of a topic.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Subscriptions {
    /// In the order of their rows.
    #[prost(message, repeated, tag = "1")]
    pub subscriptions: Vec<Subscription>,
}

/// The request to publish.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Publish {
    /// The JSON of each message.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub messages: Vec<Bytes>,
    /// They are stored until each subscriber has handled them.
    #[prost(bool, tag = "2")]
    pub is_durable: bool,
}

/// A message of a topic.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Entry {
    /// Its position in the topic.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// Its JSON.
    #[prost(bytes = "bytes", tag = "2")]
    pub message: Bytes,
    /// It is stored until each subscriber has handled it.
    #[prost(bool, tag = "3")]
    pub is_durable: bool,
    /// When the topic received it.
    #[prost(uint64, tag = "4")]
    pub published: u64,
    /// The metadata of the publisher.
    #[prost(btree_map = "string, string", tag = "5")]
    pub metadata: BTreeMap<String, String>,
    /// The trace context of the publisher; may be empty.
    #[prost(string, tag = "6")]
    pub trace: String,
    /// 16 bytes, from which the ids of its turns are derived. Without them the number is used, which a restore from a
    /// backup gives to another message.
    #[prost(bytes = "bytes", optional, tag = "7")]
    pub id: Option<Bytes>,
}

/// The call that delivers a message to a subscriber.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Published {
    /// The grain of the topic.
    #[prost(message, required, tag = "1")]
    pub topic: ClusterIdentity,
    /// The message.
    #[prost(message, required, tag = "2")]
    pub entry: Entry,
    /// The message that must have been handled before. 0 if the topic knows that none is missing.
    #[prost(uint64, tag = "3")]
    pub after: u64,
    /// See [`Subscription::method`].
    #[prost(string, tag = "4")]
    pub method: String,
    /// See [`Subscription::argument`].
    #[prost(string, tag = "5")]
    pub argument: String,
    /// If set, the handler does not run, and the message becomes a dead letter with this reason.
    #[prost(string, optional, tag = "6")]
    pub rejection: Option<String>,
    /// Version 0.1.2 ignores it, and runs the handler.
    #[prost(enumeration = "Attempt", tag = "7")]
    pub attempt: i32,
    /// Set by a live topic. The entry then has the number 0, so an older member skips it.
    #[prost(message, optional, tag = "8")]
    pub live: Option<LiveNumber>,
}

/// The position of a message in a live topic.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LiveNumber {
    /// The random id of the numbering.
    #[prost(fixed64, tag = "1")]
    pub epoch: u64,
    /// The first message has 1.
    #[prost(uint64, tag = "2")]
    pub number: u64,
}

/// What the topic knows about earlier deliveries of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Attempt {
    /// None of them is suspected of a crash.
    First = 0,
    /// One may have run without an answer.
    Repeated = 1,
    /// The message is deferred, and the topic checks that its durable call still exists.
    Probe = 2,
}

impl Published {
    pub(crate) fn new(topic: &ClusterIdentity, subscription: &Subscription, entry: Entry) -> Self {
        Self {
            topic: topic.clone(),
            entry,
            method: subscription.method.clone(),
            argument: subscription.argument.clone(),
            ..Self::default()
        }
    }
}

/// The rows of a topic that hold its [`Subscription`]s.
#[must_use]
pub fn subscriber_rows(topic: &ClusterIdentity) -> Range<Bytes> {
    keys::prefixed(keys::collection(topic, "subscribers"))
}

/// The rows of a topic that hold an [`Entry`] each.
#[must_use]
pub fn entry_rows(topic: &ClusterIdentity) -> Range<Bytes> {
    keys::prefixed(keys::collection(topic, "log"))
}

pub(super) fn subscriber_key(topic: &ClusterIdentity, grain: &ClusterIdentity) -> Bytes {
    [&*keys::collection(topic, "subscribers"), grain.kind.as_bytes(), &[0], grain.identity.as_bytes()].concat().into()
}

pub(super) fn entry_key(topic: &ClusterIdentity, number: u64) -> Bytes {
    [&*keys::collection(topic, "log"), &number.to_be_bytes()].concat().into()
}
