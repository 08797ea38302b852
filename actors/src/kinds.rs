//! The kinds of the library itself. Some have no grains: a member hosts them to tell others something about itself.

/// The kind of the grains that topics are.
pub(crate) const TOPIC_KIND: &str = "topic";

/// The kind whose owners sweep the slots of durable calls. Its grains answer the queries of clients.
pub(crate) const WATCHERS: &str = "gristmill/watcher";

/// How the kinds begin that tell which indexes a member has.
pub(crate) const INDEXES: &str = "gristmill/index/";

/// The only kind of a drained member.
pub(crate) const DRAINED: &str = "gristmill/drained";

pub(crate) fn is_own(kind: &str) -> bool {
    [TOPIC_KIND, WATCHERS, DRAINED].contains(&kind) || kind.starts_with(INDEXES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_kinds_never_change() {
        let golden = ["topic", "gristmill/watcher", "gristmill/index/", "gristmill/drained"];
        assert_eq!([TOPIC_KIND, WATCHERS, INDEXES, DRAINED], golden);
    }
}
