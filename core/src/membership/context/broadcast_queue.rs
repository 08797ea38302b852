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
pub(crate) struct BroadcastQueue {
    ranks: BTreeMap<MemberId, Rank>,
    order: BTreeSet<(Rank, MemberId)>,
}

/// Suspicions come last, so that a storm of them cannot starve refutations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum UpdateKind {
    Ordinary,
    Suspicion,
}

/// The update with the lowest rank is sent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    kind: UpdateKind,
    transmissions: u32,
}

impl BroadcastQueue {
    /// Queues the record of `member`, resetting its transmission count.
    pub(crate) fn add(&mut self, member: MemberId, kind: UpdateKind) {
        self.remove(member);
        self.insert(member, Rank { kind, transmissions: 0 });
    }

    pub(crate) fn remove(&mut self, member: MemberId) {
        if let Some(rank) = self.ranks.remove(&member) {
            self.order.remove(&(rank, member));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ranks.is_empty()
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = MemberId> + '_ {
        self.ranks.keys().copied()
    }

    /// Selects up to `limit` members that are not in `skip`. Each counts as transmitted, and leaves the queue after
    /// `retransmits` transmissions.
    pub(crate) fn pick(&mut self, limit: usize, retransmits: u32, skip: &[MemberId]) -> Vec<MemberId> {
        let waiting = self.order.iter().filter(|(_, member)| !skip.contains(member));
        let chosen: Vec<_> = waiting.take(limit).copied().collect();
        for &(rank, member) in &chosen {
            self.remove(member);
            let transmissions = rank.transmissions + 1;
            if transmissions < retransmits {
                self.insert(member, Rank { transmissions, ..rank });
            }
        }
        chosen.into_iter().map(|(_, member)| member).collect()
    }

    fn insert(&mut self, member: MemberId, rank: Rank) {
        self.ranks.insert(member, rank);
        self.order.insert((rank, member));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(values: &[u128]) -> Vec<MemberId> {
        values.iter().copied().map(MemberId::new).collect()
    }

    #[test]
    fn least_transmitted_update_goes_first() {
        let mut broadcasts = BroadcastQueue::default();
        for member in ids(&[1, 2, 3]) {
            broadcasts.add(member, UpdateKind::Ordinary);
        }
        assert_eq!(broadcasts.pick(2, 9, &[]), ids(&[1, 2]));
        assert_eq!(broadcasts.pick(2, 9, &[]), ids(&[3, 1]));
    }

    #[test]
    fn suspicions_go_last() {
        let mut broadcasts = BroadcastQueue::default();
        broadcasts.add(MemberId::new(1), UpdateKind::Suspicion);
        broadcasts.add(MemberId::new(2), UpdateKind::Ordinary);
        let sent: Vec<_> = (0..3).flat_map(|_| broadcasts.pick(1, 2, &[])).collect();
        assert_eq!(sent, ids(&[2, 2, 1]));
    }

    #[test]
    fn change_resets_the_transmit_count() {
        let mut broadcasts = BroadcastQueue::default();
        let member = MemberId::new(1);
        broadcasts.add(member, UpdateKind::Ordinary);
        assert_eq!(broadcasts.pick(1, 2, &[]), [member]);
        broadcasts.add(member, UpdateKind::Ordinary);
        assert_eq!(broadcasts.pick(1, 2, &[]), [member]);
        assert_eq!(broadcasts.pick(1, 2, &[member]), []);
        assert_eq!(broadcasts.pick(1, 2, &[]), [member]);
        assert!(broadcasts.is_empty());
    }
}
