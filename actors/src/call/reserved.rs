//! The kinds and messages that the library reserves for itself.
//!
//! Some reserved kinds have no grains: a member hosts them to advertise a capability. The names of reserved messages
//! begin with `+`, unlike those of methods and protobuf messages, so that a member of an older version rejects them.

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

/// The kind of the grains that topics are.
pub(crate) const TOPIC_KIND: &str = "topic";

/// The kind whose owners sweep the slots of durable calls. Its grains answer the queries of clients.
pub(crate) const SWEEPER_KIND: &str = "gristmill/watcher";

/// How the kinds begin that tell which indexes a member has.
pub(crate) const INDEXES: &str = gristmill_storage::internal::INDEX_PREFIX;

/// The only kind of a drained member.
pub(crate) const DRAINED: &str = "gristmill/drained";

pub(crate) fn is_own(kind: &str) -> bool {
    [TOPIC_KIND, SWEEPER_KIND, DRAINED].contains(&kind) || kind.starts_with(INDEXES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_kinds_never_change() {
        let golden = ["topic", "gristmill/watcher", "gristmill/index/", "gristmill/drained"];
        assert_eq!([TOPIC_KIND, SWEEPER_KIND, INDEXES, DRAINED], golden);
    }
}
