//! What a topic stores about its backlog, for operators.

use alloc::string::String;

use gristmill_messages::ClusterIdentity;

/// The messages that wait for the slowest subscriber of a topic. The topic's scheduled call `resume` carries it, so it
/// is counted with the durable calls, and needs no read or write of its own.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TopicBacklog {
    /// The name of the topic.
    #[prost(string, tag = "1")]
    pub topic: String,
    /// The slowest subscriber.
    #[prost(message, required, tag = "2")]
    pub subscriber: ClusterIdentity,
    /// Its handler.
    #[prost(string, tag = "3")]
    pub method: String,
    /// The number of messages that it has not acknowledged.
    #[prost(uint64, tag = "4")]
    pub count: u64,
    /// When the oldest of them was published.
    #[prost(uint64, tag = "5")]
    pub since: u64,
    /// The age of that message when it was counted; 0 in a row.
    #[prost(uint64, tag = "6")]
    pub waited: u64,
}
