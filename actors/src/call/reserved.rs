//! The kinds and messages that the library reserves for itself.
//!
//! Some reserved kinds have no grains: a member hosts them to advertise a capability. The names of reserved messages
//! begin with `+`, unlike those of methods and protobuf messages, so that a member of an older version rejects them.

/// A [`KeyedCall`](super::KeyedCall).
pub(crate) const KEYED: &str = "+once";
/// A call with [metadata](crate::calls::MetadataKey). It may contain a [`KEYED`], and is unwrapped when it arrives.
pub(crate) const WITH: &str = "+with";
/// A part of an atomic call. Its first fields are those of a [`KeyedCall`](super::KeyedCall).
pub(crate) const ATOMIC: &str = "+atomic";
/// Asks how far such a part is, or cancels it. It bypasses the mailbox.
pub(crate) const PROBE: &str = "+probe";
/// Pulls a batch of a stream, or renews the stream.
pub(crate) const PULL: &str = "+pull";
/// Ends a stream.
pub(crate) const CLOSE: &str = "+close";
/// Tells a member that the sender still reads its streams. It is addressed to no activation.
pub(crate) const HEARTBEAT: &str = "+heartbeat";
/// Checks a link. The receiver rejects it.
pub(crate) const PING: &str = "+ping";
/// A call that passes through a third member.
pub(crate) const RELAY: &str = "+relay";
/// A call that is addressed [by identity](super::by_identity), and the names of two of its replies.
pub(crate) const BY_IDENTITY: &str = "+identity";
pub(crate) const LOCATED: &str = "+located";
pub(crate) const UNRESOLVED: &str = "+unresolved";
/// Asks whether a grain that was called by identity is active yet. It activates nothing.
pub(crate) const IS_ACTIVE: &str = "+active";
/// The `request_id` of a lookup for background work. Any other lookup has none.
pub(crate) const BACKGROUND_LOOKUP: &str = "+background";
/// Gives a turn to a typed timer. It never leaves the node.
pub(crate) const TICK: &str = "+tick";
/// The name of the reply that opens a stream.
pub(crate) const STREAM: &str = "+stream";
/// A message of a job to its grain, or the wake-up of the grain's jobs.
pub(crate) const JOB: &str = gristmill_core::transaction::job::JOB;
/// The scheduled call that stores a recurring call.
pub(crate) const SERIES: &str = gristmill_core::transaction::series::SERIES;
/// A message of a stored topic.
pub(crate) const PUBLISHED: &str = "+published";
/// Gives a turn to background work that has waited for its permit. It never leaves the node.
pub(crate) const PERMITTED: &str = "+permitted";
/// The names of the replies to [`PUBLISHED`] whose handler has not run.
pub(crate) const PASSED: &str = "+passed";
pub(crate) const EARLY: &str = "+early";
pub(crate) const DEFER: &str = "+defer";
pub(crate) const UNSUBSCRIBED: &str = "+unsubscribed";
/// The durable call by which a subscriber retries a message of a topic.
pub(crate) const DEFERRED: &str = gristmill_core::transaction::subscription::DEFERRED;
/// Prompts the grain to scan for durable calls.
pub(crate) const WAKE: &str = "+wake";
/// Gives a turn to durable calls that have already been read.
pub(crate) const TICKET: &str = "+next";
/// Runs a postponed `on_activate` for a read, or for a singleton that its owner does not declare.
pub(crate) const START: &str = "+start";
/// Deletes the grain.
pub(crate) const DELETE: &str = "+delete";
/// Retries or discards calls that the grain has scheduled, for an operator.
pub(crate) const CHANGE: &str = "+change";
/// Waits for earlier one-way messages to be forwarded. Also names the marker of a flush in a backlog or a mailbox.
pub(crate) const FLUSH: &str = "+flush";

/// The reply of a method that was called by its message, if the type of that reply has no name on the host.
pub(crate) const UNNAMED_REPLY: &str = "+unnamed";

pub(super) const RESERVED_PREFIX: u8 = b'+';

/// The kind of the grains that implement topics.
pub(crate) const TOPIC_KIND: &str = "topic";

/// Precedes the name of a typed topic in that of its grain of [`TOPIC_KIND`].
pub(crate) const LIVE_TOPIC_PREFIX: &str = "gristmill/typed/";

/// The kind of the topics whose subscribers and messages are stored.
pub(crate) const STORED_TOPIC_KIND: &str = gristmill_core::transaction::STORED_TOPIC_KIND;

/// The kind whose owners sweep the slots of durable calls. Its grains answer the queries of clients.
pub(crate) const SWEEPER_KIND: &str = "gristmill/watcher";

/// The prefix of the kinds by which a member advertises its indexes.
pub(crate) const INDEXES: &str = gristmill_storage::internal::INDEX_PREFIX;

/// The kind by which a member advertises that it uses the witness.
pub(crate) const WITNESS_KIND: &str = gristmill_core::membership::witness::KIND;

/// The kind by which a host of stored topics advertises that it knows storage format 8.
pub(crate) const FORMAT_8: &str = "gristmill:8";

/// The kind by which a host of topics advertises that it serves typed ones from memory.
pub(crate) const LIVE_TOPICS: &str = "gristmill:9";

/// The kind by which a host advertises that it reads batches of deactivations, and expedites a drain on request.
pub(crate) const BULK_HANDOVER: &str = "gristmill:10";

/// The kind by which a host advertises that it fetches and offers the memory of moving grains.
pub(crate) const MOVES: &str = gristmill_core::placement::moves::MARKER;

/// The same kind also advertises that its host relays calls, and reports its broken links.
pub(crate) const RELAYS: &str = MOVES;

/// The same kind also advertises that its host accepts [`BY_IDENTITY`].
pub(crate) const CALLS_BY_IDENTITY: &str = MOVES;

/// The markers that every host advertises, as far as it has room for them.
pub(crate) const HOST_MARKERS: [&str; 3] = [LIVE_TOPICS, BULK_HANDOVER, MOVES];

/// The only kind of a drained member, apart from [`WITNESS_KIND`].
pub(crate) const DRAINED: &str = "gristmill/drained";

pub(crate) fn is_reserved(kind: &str) -> bool {
    [TOPIC_KIND, STORED_TOPIC_KIND, SWEEPER_KIND, WITNESS_KIND].contains(&kind) || is_marker(kind)
}

/// Whether a kind has no grains, and a cluster needs no member that hosts it.
pub(crate) fn is_marker(kind: &str) -> bool {
    [FORMAT_8, DRAINED].contains(&kind) || HOST_MARKERS.contains(&kind) || kind.starts_with(INDEXES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_kinds_never_change() {
        let golden = ["topic", "gristmill/topic", "gristmill/watcher", "gristmill/index/", "gristmill/drained"];
        assert_eq!([TOPIC_KIND, STORED_TOPIC_KIND, SWEEPER_KIND, INDEXES, DRAINED], golden);
        assert_eq!(FORMAT_8, "gristmill:8");
        assert_eq!(LIVE_TOPICS, "gristmill:9");
        assert_eq!(BULK_HANDOVER, "gristmill:10");
        assert_eq!(MOVES, "gristmill:11");
    }
}
