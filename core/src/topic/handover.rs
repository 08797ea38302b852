//! The messages by which a topic's state in memory follows it to its next activation. This module is shared by the
//! crates of Gristmill and is not a stable API.

use alloc::collections::BTreeMap;
use alloc::string::String;

use bytes::Bytes;
use prost::{Message, Name};

/// Asks a member for the next part of the state that an activation has left there. Each part is given out once.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TakeState {
    /// The name of the topic's grain.
    #[prost(string, tag = "1")]
    pub topic: String,
    /// The number of bytes that the sender has taken.
    #[prost(uint64, tag = "2")]
    pub offset: u64,
}

/// The reply to `TakeState`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StatePart {
    /// Empty if the member has no such part.
    #[prost(bytes = "bytes", tag = "1")]
    pub data: Bytes,
    /// No part follows.
    #[prost(bool, tag = "2")]
    pub is_last: bool,
    /// The epoch of the activation that has left it.
    #[prost(uint64, tag = "3")]
    pub epoch: u64,
}

/// The state of an untyped topic.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Sessions {
    /// The session of each subscribed node, by its id.
    #[prost(btree_map = "string, fixed64", tag = "1")]
    pub by_node: BTreeMap<String, u64>,
}

/// A `cluster.SubscribeResponse`, with a field that older nodes ignore.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Subscribed {
    /// A random id, which changes whenever the node may have missed a message without noticing.
    #[prost(fixed64, tag = "100")]
    pub session: u64,
}

impl Name for TakeState {
    const NAME: &'static str = "TakeState";
    const PACKAGE: &'static str = "gristmill.live";
}

impl Name for StatePart {
    const NAME: &'static str = "StatePart";
    const PACKAGE: &'static str = "gristmill.live";
}

impl Name for Subscribed {
    const NAME: &'static str = gristmill_messages::cluster::SubscribeResponse::NAME;
    const PACKAGE: &'static str = gristmill_messages::cluster::SubscribeResponse::PACKAGE;
}
