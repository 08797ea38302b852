use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Bound;

use gristmill_messages::MemberId;

use super::config::Config;
use super::message::{Delta, GossipEntry, GossipKey, GossipValue, StateDigest};

/// A position in this node's log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Revision(u64);

/// The revision up to which a peer has this node's log. Reserved keys are tracked separately, so that they can go
/// first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Watermark {
    reserved: Revision,
    others: Revision,
}

impl Watermark {
    pub(super) const fn at(revision: Revision) -> Self {
        Self { reserved: revision, others: revision }
    }

    pub(super) fn max(self, other: Self) -> Self {
        Self { reserved: self.reserved.max(other.reserved), others: self.others.max(other.others) }
    }
}

/// The latest entry for each member and key, in arrival order.
///
/// Invariant: `members` references each log entry exactly once; `digest` is the sum of their hashes.
#[derive(Debug, Default)]
pub(super) struct GossipStore {
    log: BTreeMap<Revision, LogEntry>,
    members: BTreeMap<MemberId, BTreeMap<GossipKey, Revision>>,
    newest: Revision,
    digest: StateDigest,
}

#[derive(Debug)]
struct LogEntry {
    entry: GossipEntry,
    /// The peer that sent the entry, and so does not need it.
    learned_from: Option<MemberId>,
}

/// The part of the log that one message carries.
#[derive(Debug)]
pub(super) struct Chunk {
    pub(super) entries: Vec<GossipEntry>,
    /// The peer's watermark once it acknowledges the message.
    pub(super) up_to: Watermark,
    /// More entries are pending.
    pub(super) truncated: bool,
}

impl GossipStore {
    pub(super) const fn digest(&self) -> StateDigest {
        self.digest
    }

    pub(super) const fn newest(&self) -> Revision {
        self.newest
    }

    /// The latest known write, which may be a removal.
    pub(super) fn entry(&self, member: MemberId, key: &str) -> Option<&GossipEntry> {
        let revision = self.members.get(&member)?.get(key)?;
        Some(&self.log.get(revision)?.entry)
    }

    pub(super) fn values<'a>(&'a self, key: &'a str) -> impl Iterator<Item = (MemberId, &'a GossipValue)> {
        self.members.keys().filter_map(move |&member| Some((member, self.entry(member, key)?.value.as_ref()?)))
    }

    /// The number of keys of a member, including removed ones.
    pub(super) fn keys(&self, member: MemberId) -> usize {
        self.members.get(&member).map_or(0, BTreeMap::len)
    }

    /// Stores the entry if it is newer than the current one, and returns whether it was. The result does not depend on
    /// the order in which entries arrive.
    pub(super) fn offer(&mut self, entry: GossipEntry, learned_from: Option<MemberId>) -> bool {
        let held = self.entry(entry.member, entry.key.as_str());
        if held.is_some_and(|held| held.sequence >= entry.sequence) {
            return false;
        }
        self.newest = Revision(self.newest.0.saturating_add(1));
        let old = self.members.entry(entry.member).or_default().insert(entry.key.clone(), self.newest);
        if let Some(old) = old {
            self.remove(old);
        }
        self.digest = self.digest.plus(entry.stable_hash());
        self.log.insert(self.newest, LogEntry { entry, learned_from });
        true
    }

    /// Removes a member and returns its entries, or `None` if it had none.
    pub(super) fn purge(&mut self, member: MemberId) -> Option<Vec<GossipEntry>> {
        let keys = self.members.remove(&member)?;
        Some(keys.into_values().filter_map(|revision| self.remove(revision)).collect())
    }

    fn remove(&mut self, revision: Revision) -> Option<GossipEntry> {
        let LogEntry { entry, .. } = self.log.remove(&revision)?;
        self.digest = self.digest.minus(entry.stable_hash());
        Some(entry)
    }

    /// The entries that `to` lacks, oldest first, within the configured limits. Reserved keys come first and fill at
    /// most half of the message. The first entry is always included, because any single entry fits into a message.
    pub(super) fn chunk(&self, to: MemberId, acknowledged: Watermark, config: &Config) -> Chunk {
        let mut chunk = Chunk { entries: Vec::new(), up_to: acknowledged, truncated: false };
        let mut bytes = Delta::HEADER_BYTES;
        'parts: for (reserved, part) in [(true, 2), (false, 1)] {
            let up_to = if reserved { &mut chunk.up_to.reserved } else { &mut chunk.up_to.others };
            for (revision, entry) in self.unsent(to, acknowledged) {
                if entry.key.is_reserved() != reserved {
                    continue;
                }
                bytes = bytes.saturating_add(entry.wire_bytes());
                let fits = chunk.entries.len() < config.max_entries_per_message.get() / part
                    && bytes <= config.max_bytes_per_message / part;
                if !fits && !chunk.entries.is_empty() {
                    bytes = bytes.saturating_sub(entry.wire_bytes());
                    chunk.truncated = true;
                    continue 'parts;
                }
                chunk.entries.push(entry.clone());
                *up_to = revision;
            }
            *up_to = self.newest;
        }
        chunk
    }

    /// Whether `to` has every entry, because it either acknowledged or sent it.
    pub(super) fn is_up_to_date(&self, to: MemberId, acknowledged: Watermark) -> bool {
        self.unsent(to, acknowledged).next().is_none()
    }

    fn unsent(&self, to: MemberId, acknowledged: Watermark) -> impl Iterator<Item = (Revision, &GossipEntry)> {
        let first = acknowledged.reserved.min(acknowledged.others);
        let after = self.log.range((Bound::Excluded(first), Bound::Unbounded));
        let unsent = after.filter(move |(revision, held)| {
            let reserved = held.entry.key.is_reserved();
            let acknowledged = if reserved { acknowledged.reserved } else { acknowledged.others };
            **revision > acknowledged && held.learned_from != Some(to)
        });
        unsent.map(|(revision, held)| (*revision, &held.entry))
    }

    /// Forgets which entries came from `peer`, because it may have lost them.
    pub(super) fn forget_source(&mut self, peer: MemberId) {
        for held in self.log.values_mut().filter(|held| held.learned_from == Some(peer)) {
            held.learned_from = None;
        }
    }

    pub(super) fn check_invariants(&self, known: impl Fn(MemberId) -> bool) {
        assert!(self.members.keys().all(|member| known(*member)), "only the state of members is held");
        let keys = self.members.iter().flat_map(|(member, keys)| keys.iter().map(move |key| (*member, key)));
        let mut count = 0;
        for (member, (key, revision)) in keys {
            let held = self.log.get(revision).map(|held| (held.entry.member, &held.entry.key));
            assert_eq!(held, Some((member, key)), "the log holds each entry");
            count += 1;
        }
        assert_eq!(self.log.len(), count, "the log holds nothing else");
        let sum = self.log.values().fold(StateDigest::default(), |sum, held| sum.plus(held.entry.stable_hash()));
        assert_eq!(self.digest, sum, "the digest is the sum over the entries");
    }
}
