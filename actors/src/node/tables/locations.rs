//! The PID cache: the known activations of grains, and the activations to which this node has sent one-way messages.
//!
//! Invariant: an activation is cached only if its grain has no other [`Recipient`]. A message that finds its grain in
//! the cache therefore cannot overtake one-way messages that another member is forwarding.

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering};

use dashmap::mapref::entry::Entry as Slot;
use fnv::FnvBuildHasher;
use gristmill_messages::{ActivationId, ClusterIdentity, MemberId, StableHasher};
use tokio::time::Instant;

use crate::call::ActivationHandle;
use crate::node::peers::Endpoint;
use crate::runtime::environment::random;
use crate::runtime::hash::ConcurrentMap;

/// An activation and the route to it, as of the last lookup.
#[derive(Debug, Clone)]
pub(crate) enum Pid {
    Local { activation: ActivationId, handle: Arc<dyn ActivationHandle> },
    Remote { activation: ActivationId, endpoint: Arc<Endpoint> },
}

impl Pid {
    pub(crate) const fn activation(&self) -> ActivationId {
        match self {
            Self::Local { activation, .. } | Self::Remote { activation, .. } => *activation,
        }
    }

    fn remote_member(&self) -> Option<MemberId> {
        match self {
            Self::Local { .. } => None,
            Self::Remote { endpoint, .. } => Some(endpoint.peer()),
        }
    }
}

/// A cached activation. Grain references share it, and check its state to detect that it was invalidated.
#[derive(Debug)]
pub(crate) struct CachedPid {
    pub(crate) pid: Pid,
    /// [`VALID`], then possibly [`RECIPIENT`], then [`INVALIDATED`].
    state: AtomicU8,
}

const VALID: u8 = 0;
/// Valid, and recorded as a [`Recipient`].
const RECIPIENT: u8 = 1;
const INVALIDATED: u8 = 2;

impl CachedPid {
    /// Whether this is still in the cache.
    #[inline]
    pub(crate) fn is_known(&self) -> bool {
        self.state.load(Ordering::Relaxed) != INVALIDATED
    }

    /// Whether a one-way message that was just sent here needs no [`PidCache::add_recipient`]. Checked after sending,
    /// because another task may have flushed the activation since the sender found it in the cache.
    #[inline]
    pub(crate) fn is_recipient(&self) -> bool {
        self.state.load(Ordering::Acquire) == RECIPIENT
    }
}

/// An activation on another member that may hold unhandled one-way messages of this node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Recipient {
    pub(crate) member: MemberId,
    pub(crate) activation: ActivationId,
    /// Renewed by each recorded message, which a flush that began earlier does not cover.
    sequence: u64,
    /// Set by the first flush. All flushes end then, so an unreachable member delays the grain only once.
    pub(crate) flush_deadline: Option<Instant>,
}

impl Recipient {
    fn is(&self, pid: &Pid) -> bool {
        pid.remote_member() == Some(self.member) && pid.activation() == self.activation
    }
}

/// A grain whose cached activation is on another member.
pub(crate) struct RemoteEntry {
    pub(crate) grain: Arc<ClusterIdentity>,
    pub(crate) member: MemberId,
}

/// Activations by the 64-bit hash of their identity, which callers have precomputed. On a collision, the later identity
/// replaces the earlier one, which is then looked up again.
#[derive(Debug)]
pub(crate) struct PidCache {
    entries: ConcurrentMap<u64, CacheEntry, FnvBuildHasher>,
    /// Randomizes the keys, so that crafted names cannot cluster in the table.
    seed: u64,
    len: AtomicUsize,
    capacity: usize,
    next_sequence: AtomicU64,
}

#[derive(Debug)]
struct CacheEntry {
    identity: Arc<ClusterIdentity>,
    cached: Option<Arc<CachedPid>>,
    /// Boxed, since most grains receive no one-way messages.
    recipients: Option<Box<Recipients>>,
}

#[derive(Debug, Default)]
struct Recipients {
    /// At most one for each member.
    list: Vec<Recipient>,
    /// The entry has had no cached PID and no new recipient since the last [sweep](PidCache::sweep).
    is_stale: bool,
}

impl CacheEntry {
    const fn new(identity: Arc<ClusterIdentity>) -> Self {
        Self { identity, cached: None, recipients: None }
    }

    fn recipients(&self) -> &[Recipient] {
        self.recipients.as_ref().map_or(&[], |recipients| &recipients.list)
    }

    fn is_empty(&self) -> bool {
        self.cached.is_none() && self.recipients().is_empty()
    }

    /// Invalidates the cached PID if `condition` holds for it, and returns it.
    fn invalidate_if(&mut self, condition: impl FnOnce(&Pid) -> bool) -> Option<Arc<CachedPid>> {
        let cached = self.cached.take_if(|cached| condition(&cached.pid))?;
        cached.state.store(INVALIDATED, Ordering::Relaxed);
        Some(cached)
    }

    fn add_recipient(&mut self, pid: &Pid, sequence: u64) {
        let Pid::Remote { activation, endpoint } = pid else { return };
        let new = Recipient { member: endpoint.peer(), activation: *activation, sequence, flush_deadline: None };
        let recipients = self.recipients.get_or_insert_default();
        recipients.is_stale = false;
        recipients.list.retain(|recipient| recipient.member != new.member);
        recipients.list.reserve_exact(1);
        recipients.list.push(new);
        self.invalidate_if(|cached| !new.is(cached));
        if let Some(cached) = &self.cached {
            cached.state.store(RECIPIENT, Ordering::Release);
        }
    }
}

impl Drop for CacheEntry {
    fn drop(&mut self) {
        self.invalidate_if(|_| true);
    }
}

/// The activations that were removed from the cache, each with its identity if no entry needs that any more.
pub(crate) struct Forgotten(Vec<(Arc<CachedPid>, Option<Arc<ClusterIdentity>>)>);

impl Forgotten {
    const FREED_AT_ONCE: usize = 256;

    pub(crate) const fn len(&self) -> usize {
        self.0.len()
    }

    /// Frees the memory, in a task unless it is little. Freeing hundreds of thousands of entries at once would block a
    /// thread for a second, most of it in the allocator.
    pub(crate) fn free_gradually(mut self) {
        if self.len() > Self::FREED_AT_ONCE {
            tokio::spawn(async move {
                while !self.0.is_empty() {
                    self.0.truncate(self.len().saturating_sub(Self::FREED_AT_ONCE));
                    tokio::task::yield_now().await;
                }
            });
        }
    }
}

impl PidCache {
    pub(crate) fn new(capacity: usize) -> Self {
        Self {
            entries: ConcurrentMap::default(),
            seed: random(),
            len: AtomicUsize::new(0),
            capacity,
            next_sequence: AtomicU64::new(0),
        }
    }

    const fn key(&self, hash: u64) -> u64 {
        StableHasher::mix(hash ^ self.seed)
    }

    pub(crate) fn get(&self, hash: u64, identity: &ClusterIdentity) -> Option<Arc<CachedPid>> {
        self.entries.get(&self.key(hash)).filter(|entry| *entry.identity == *identity)?.cached.clone()
    }

    /// Invalidates an activation, unless another one has replaced it.
    pub(crate) fn remove(&self, hash: u64, activation: ActivationId) {
        let removed = self.entries.remove_if_mut(&self.key(hash), |_, entry| {
            entry.invalidate_if(|pid| pid.activation() == activation);
            entry.is_empty()
        });
        if removed.is_some() {
            self.len.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Adds an activation, unless another one has to be flushed first.
    pub(crate) fn insert(&self, identity: Arc<ClusterIdentity>, pid: Pid) {
        self.upsert(identity.stable_hash(), identity, |entry| {
            entry.invalidate_if(|_| true);
            if entry.recipients().iter().all(|recipient| recipient.is(&pid)) {
                entry.cached = Some(Arc::new(CachedPid { pid, state: AtomicU8::new(VALID) }));
            }
        });
    }

    /// Records that a one-way message was sent to an activation on another member.
    #[cold]
    pub(crate) fn add_recipient(&self, hash: u64, identity: &Arc<ClusterIdentity>, pid: &Pid) {
        self.upsert(hash, Arc::clone(identity), |entry| entry.add_recipient(pid, self.sequence()));
    }

    /// Returns the recipients that have to be flushed before a message is sent to `next`, each with its deadline.
    pub(crate) fn begin_flush(
        &self,
        hash: u64,
        identity: &ClusterIdentity,
        next: &Pid,
        deadline: impl Fn() -> Instant,
    ) -> Vec<Recipient> {
        let entry = self.entries.get_mut(&self.key(hash));
        let Some(mut entry) = entry.filter(|entry| *entry.identity == *identity) else { return Vec::new() };

        let mut former = Vec::new();
        if let Some(recipients) = &mut entry.recipients {
            for recipient in recipients.list.iter_mut().filter(|recipient| !recipient.is(next)) {
                recipient.flush_deadline.get_or_insert_with(&deadline);
                former.push(*recipient);
            }
        }
        // Further messages to a former recipient have to be recorded again.
        entry.invalidate_if(|cached| former.iter().any(|recipient| recipient.is(cached)));
        former
    }

    /// Replaces the flushed recipients by `next`, whose mailbox may now hold their messages.
    pub(crate) fn end_flush(&self, hash: u64, identity: &Arc<ClusterIdentity>, flushed: &[Recipient], next: &Pid) {
        self.upsert(hash, Arc::clone(identity), |entry| {
            if let Some(recipients) = &mut entry.recipients {
                recipients.list.retain(|recipient| flushed.iter().all(|it| it.sequence != recipient.sequence));
            }
            entry.add_recipient(next, self.sequence());
        });
    }

    /// The members that may hold one-way messages of this node to a grain.
    pub(crate) fn recipients(&self, identity: &ClusterIdentity) -> Vec<MemberId> {
        let entry = self.entries.get(&self.key(identity.stable_hash())).filter(|entry| *entry.identity == *identity);
        entry.iter().flat_map(|entry| entry.recipients()).map(|recipient| recipient.member).collect()
    }

    /// The members that may hold one-way messages of this node to any grain.
    pub(crate) fn all_recipients(&self) -> BTreeSet<MemberId> {
        let mut members = BTreeSet::new();
        for entry in self.entries.iter() {
            members.extend(entry.recipients().iter().map(|recipient| recipient.member));
        }
        members
    }

    pub(crate) fn remote_entries(&self, condition: impl Fn(&ClusterIdentity) -> bool) -> Vec<RemoteEntry> {
        let remote = |entry: &CacheEntry| {
            let member = entry.cached.as_ref()?.pid.remote_member()?;
            Some(RemoteEntry { grain: Arc::clone(&entry.identity), member })
        };
        self.entries.iter().filter(|entry| condition(&entry.identity)).filter_map(|entry| remote(&entry)).collect()
    }

    /// Invalidates an activation that may still be active. It becomes a [`Recipient`], because the next one does not
    /// wait for the calls in its mailbox either.
    pub(crate) fn retire(&self, remote: &RemoteEntry) {
        if let Some(mut entry) = self.entries.get_mut(&self.key(remote.grain.stable_hash()))
            && let Some(retired) = entry.invalidate_if(|pid| pid.remote_member() == Some(remote.member))
        {
            entry.add_recipient(&retired.pid, self.sequence());
        }
    }

    /// Removes the entries that have had no cached PID since the previous sweep.
    pub(crate) fn sweep(&self) {
        self.retain(|entry| {
            let is_cached = entry.cached.is_some();
            let Some(recipients) = &mut entry.recipients else { return is_cached };
            let was_stale = mem::replace(&mut recipients.is_stale, !is_cached);
            is_cached || !was_stale
        });
    }

    /// Invalidates all activations on a member. Their memory is freed with the result.
    pub(crate) fn forget_member(&self, member: MemberId) -> Forgotten {
        let is_there = |pid: &Pid| pid.remote_member() == Some(member);
        let placeholder = Arc::new(ClusterIdentity::default());
        let mut forgotten = Vec::new();
        self.retain(|entry| {
            if let Some(cached) = entry.invalidate_if(is_there) {
                let identity = entry.is_empty().then(|| mem::replace(&mut entry.identity, Arc::clone(&placeholder)));
                forgotten.push((cached, identity));
            }
            !entry.is_empty()
        });
        Forgotten(forgotten)
    }

    pub(crate) fn clear(&self) {
        self.retain(|_| false);
    }

    fn sequence(&self) -> u64 {
        self.next_sequence.fetch_add(1, Ordering::Relaxed)
    }

    /// Updates the entry of an identity, creating it if necessary. A full table first evicts one entry in sixteen.
    fn upsert(&self, hash: u64, identity: Arc<ClusterIdentity>, change: impl FnOnce(&mut CacheEntry)) {
        if self.len.load(Ordering::Relaxed) >= self.capacity && !self.entries.contains_key(&self.key(hash)) {
            let mut index = 0_usize;
            self.retain(|_| {
                index = index.wrapping_add(1);
                !index.is_multiple_of(16.min(self.capacity))
            });
        }
        match self.entries.entry(self.key(hash)) {
            Slot::Occupied(mut slot) => {
                if slot.get().identity != identity {
                    slot.insert(CacheEntry::new(identity));
                }
                change(slot.get_mut());
            }
            Slot::Vacant(slot) => {
                self.len.fetch_add(1, Ordering::Relaxed);
                change(&mut slot.insert(CacheEntry::new(identity)));
            }
        }
    }

    fn retain(&self, mut keep: impl FnMut(&mut CacheEntry) -> bool) {
        let mut removed = 0;
        self.entries.retain(|_, entry| {
            let kept = keep(entry);
            removed += usize::from(!kept);
            kept
        });
        self.len.fetch_sub(removed, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use super::*;
    use crate::node::Node;
    use crate::test_node;

    fn pid(node: &Node, member: u128) -> Pid {
        let endpoint = node.peers.endpoint(MemberId::new(member), &"127.0.0.1:1".into());
        Pid::Remote { activation: ActivationId::new(NonZeroU64::MIN), endpoint }
    }

    #[tokio::test]
    async fn entries_of_a_member_are_freed_in_steps() {
        let node = test_node::alone();
        let grains: Vec<_> =
            (0..2_000).map(|name| Arc::new(ClusterIdentity::new("account", name.to_string()))).collect();
        for grain in &grains {
            node.pids.insert(Arc::clone(grain), pid(&node, 2));
        }
        let held = || grains.iter().filter(|grain| Arc::strong_count(grain) > 1).count();

        node.pids.forget_member(MemberId::new(2)).free_gradually();
        assert!(grains.iter().all(|grain| node.pids.get(grain.stable_hash(), grain).is_none()));
        let mut remaining = vec![held()];
        for _ in 0..100 {
            tokio::task::yield_now().await;
            remaining.push(held());
        }
        remaining.dedup();
        assert!(remaining.len() > 4 && remaining.ends_with(&[0]), "{remaining:?}");
    }

    #[tokio::test]
    async fn message_sent_during_a_flush_needs_another() {
        let node = test_node::alone();
        let grain = Arc::new(ClusterIdentity::new("account", "alice"));
        let pids = &node.pids;
        let hash = grain.stable_hash();
        let [old, new] = [2, 3].map(|member| pid(&node, member));
        pids.add_recipient(hash, &grain, &old);
        for is_sent_meanwhile in [true, false] {
            let former = pids.begin_flush(hash, &grain, &new, Instant::now);
            assert_eq!(former.iter().map(|recipient| recipient.member).collect::<Vec<_>>(), [MemberId::new(2)]);
            if is_sent_meanwhile {
                pids.add_recipient(hash, &grain, &old);
            }
            pids.end_flush(hash, &grain, &former, &new);
            pids.insert(Arc::clone(&grain), new.clone());
            assert_eq!(pids.get(hash, &grain).is_none(), is_sent_meanwhile);
        }
        // A sender that was preempted during the flush.
        let cached = pids.get(hash, &grain).unwrap();
        pids.add_recipient(hash, &grain, &old);
        assert!(!cached.is_known() && pids.get(hash, &grain).is_none());
    }

    #[tokio::test]
    async fn recipient_outlives_its_pid_by_one_sweep() {
        let node = test_node::alone();
        let grain = Arc::new(ClusterIdentity::new("account", "alice"));
        let pids = &node.pids;
        let old = pid(&node, 2);
        pids.insert(Arc::clone(&grain), old.clone());
        pids.add_recipient(grain.stable_hash(), &grain, &old);
        (0..3).for_each(|_| pids.sweep());
        assert_eq!(pids.forget_member(MemberId::new(2)).len(), 1);
        pids.sweep();
        assert_eq!(pids.recipients(&grain), [MemberId::new(2)]);
        pids.sweep();
        assert_eq!((pids.recipients(&grain), pids.len.load(Ordering::Relaxed)), (vec![], 0));
    }
}
