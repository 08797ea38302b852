//! What a node reports about its links.

use std::fmt;

/// A node cannot reach a member directly.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BrokenLink {
    /// The address of the member.
    #[prost(string, tag = "1")]
    pub peer: String,
    /// When it was first reported.
    #[prost(uint64, tag = "2")]
    pub since: u64,
    /// The latest error.
    #[prost(string, tag = "3")]
    pub error: String,
    /// The address of the member that relays the calls, if any does.
    #[prost(string, optional, tag = "4")]
    pub relay: Option<String>,
}

/// The text of its warning.
impl fmt::Display for BrokenLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "this node cannot reach the member {}: {}", self.peer, self.error)
    }
}
