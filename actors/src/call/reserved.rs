//! The kinds and messages that the library reserves for itself.
//!
//! Some reserved kinds have no grains: a member hosts them to advertise a capability.

mod messages;

pub(crate) use self::messages::{Purpose, Reserved, ReservedReply, is_reserved_name};

/// The kind of the grains that implement topics.
pub(crate) const TOPIC_KIND: &str = "topic";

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

/// The same kind also advertises that its host accepts [`Reserved::ByIdentity`].
pub(crate) const CALLS_BY_IDENTITY: &str = MOVES;

/// The same kind also shows that its host accepts [`Reserved::WithMetadata`], which version 0.1.1 rejects.
pub(crate) const METADATA: &str = MOVES;

/// The markers that every host advertises, as far as it has room for them.
pub(crate) const HOST_MARKERS: [&str; 3] = [LIVE_TOPICS, BULK_HANDOVER, MOVES];

/// The only kind of a drained member, apart from [`WITNESS_KIND`].
pub(crate) const DRAINED: &str = "gristmill/drained";

pub(crate) fn is_reserved_kind(kind: &str) -> bool {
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
