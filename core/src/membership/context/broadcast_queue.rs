//! The queue of updates to piggyback on outgoing messages.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use gristmill_messages::MemberId;

/// The members whose records have changed, with the number of transmissions since. Like memberlist's
/// `TransmitLimitedQueue`.
///
/// SWIM section 4.1: updates are piggybacked on all messages, the least transmitted first, each a bounded number of
/// times. Anti-entropy repairs an update whose transmissions are all lost.
#[derive(Debug, Default)]
pub(crate) struct News {
    sent: BTreeMap<MemberId, (bool, u32)>,
    /// Suspicions come last, so that a storm of them cannot starve refutations.
    order: BTreeSet<(bool, u32, MemberId)>,
}

impl News {
    /// Queues the record of `member`, resetting its transmission count.
    pub(crate) fn add(&mut self, member: MemberId, is_suspicion: bool) {
        self.remove(member);
        self.insert(member, is_suspicion, 0);
    }

    pub(crate) fn remove(&mut self, member: MemberId) {
        if let Some((is_suspicion, sent)) = self.sent.remove(&member) {
            self.order.remove(&(is_suspicion, sent, member));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sent.is_empty()
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = MemberId> + '_ {
        self.sent.keys().copied()
    }

    /// Selects up to `limit` members that are not in `skip`. Each counts as transmitted, and leaves the queue after
    /// `retransmits` transmissions.
    pub(crate) fn pick(&mut self, limit: usize, retransmits: u32, skip: &[MemberId]) -> Vec<MemberId> {
        let waiting = self.order.iter().filter(|(_, _, member)| !skip.contains(member));
        let chosen: Vec<_> = waiting.take(limit).copied().collect();
        for (is_suspicion, sent, member) in &chosen {
            self.remove(*member);
            if sent + 1 < retransmits {
                self.insert(*member, *is_suspicion, sent + 1);
            }
        }
        chosen.into_iter().map(|(_, _, member)| member).collect()
    }

    fn insert(&mut self, member: MemberId, is_suspicion: bool, sent: u32) {
        self.sent.insert(member, (is_suspicion, sent));
        self.order.insert((is_suspicion, sent, member));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(values: &[u128]) -> Vec<MemberId> {
        values.iter().copied().map(MemberId::new).collect()
    }

    #[test]
    fn the_least_sent_goes_first() {
        let mut news = News::default();
        for member in ids(&[1, 2, 3]) {
            news.add(member, false);
        }
        assert_eq!(news.pick(2, 9, &[]), ids(&[1, 2]));
        assert_eq!(news.pick(2, 9, &[]), ids(&[3, 1]));
    }

    #[test]
    fn suspicions_go_last() {
        let mut news = News::default();
        news.add(MemberId::new(1), true);
        news.add(MemberId::new(2), false);
        let sent: Vec<_> = (0..3).flat_map(|_| news.pick(1, 2, &[])).collect();
        assert_eq!(sent, ids(&[2, 2, 1]));
    }

    #[test]
    fn a_change_starts_the_count_again() {
        let mut news = News::default();
        let member = MemberId::new(1);
        news.add(member, false);
        assert_eq!(news.pick(1, 2, &[]), [member]);
        news.add(member, false);
        assert_eq!(news.pick(1, 2, &[]), [member]);
        assert_eq!(news.pick(1, 2, &[member]), []);
        assert_eq!(news.pick(1, 2, &[]), [member]);
        assert!(news.is_empty());
    }
}
