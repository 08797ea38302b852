//! Messages of the library itself to a grain. Their names begin with `+`, and those of methods and of protobuf messages
//! do not, so that a member of an older version refuses them.

use bytes::Bytes;
use prost::Message;

/// A [`KeyedCall`].
pub(crate) const KEYED: &str = "+once";
/// The grain has to look for durable calls.
pub(crate) const WAKE: &str = "+wake";
/// Durable calls that were read get their turn.
pub(crate) const TICKET: &str = "+next";
/// Deletes the grain.
pub(crate) const DELETE: &str = "+delete";

pub(super) const BEGIN: u8 = b'+';

/// A call that may be sent again with the same key, and runs once.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct KeyedCall {
    #[prost(string, tag = "1")]
    pub(crate) key: String,
    #[prost(string, tag = "2")]
    pub(crate) method: String,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) message: Bytes,
}
