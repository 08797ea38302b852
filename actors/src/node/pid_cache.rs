use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use dashmap::DashMap;
use dashmap::mapref::entry::Entry as Slot;
use fnv::FnvBuildHasher;
use gristmill_messages::{ActivationId, ClusterIdentity, MemberId, StableHasher};

use crate::call::Door;
use crate::remoting::Endpoint;

/// An activation and the way to it, as of the last lookup.
#[derive(Debug, Clone)]
pub(crate) enum Pid {
    Local { activation: ActivationId, door: Arc<dyn Door> },
    Remote { activation: ActivationId, endpoint: Arc<Endpoint> },
}

impl Pid {
    pub(crate) const fn activation(&self) -> ActivationId {
        match self {
            Self::Local { activation, .. } | Self::Remote { activation, .. } => *activation,
        }
    }
}

/// An activation in the cache. References to a grain share it, and learn from it when the cache has forgotten it.
#[derive(Debug)]
pub(crate) struct Place {
    pub(crate) pid: Pid,
    forgotten: AtomicBool,
}

impl Place {
    /// Whether the cache still has it.
    #[inline]
    pub(crate) fn is_known(&self) -> bool {
        !self.forgotten.load(Ordering::Relaxed)
    }
}

/// Activations by the 64-bit hash of their identity, which callers have at hand. Of two identities with one hash, the
/// later takes the place, and the other is looked up again.
#[derive(Debug)]
pub(crate) struct PidCache {
    entries: DashMap<u64, Entry, FnvBuildHasher>,
    /// Spreads the hashes, so that names cannot be made up that all get places next to each other.
    seed: u64,
    len: AtomicUsize,
    capacity: usize,
}

#[derive(Debug)]
struct Entry {
    identity: Arc<ClusterIdentity>,
    place: Arc<Place>,
}

impl Entry {
    fn new(identity: Arc<ClusterIdentity>, pid: Pid) -> Self {
        Self { identity, place: Arc::new(Place { pid, forgotten: AtomicBool::new(false) }) }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.place.forgotten.store(true, Ordering::Relaxed);
    }
}

impl PidCache {
    pub(crate) fn new(capacity: usize) -> Self {
        Self { entries: DashMap::default(), seed: rand::random(), len: AtomicUsize::new(0), capacity }
    }

    const fn place(&self, hash: u64) -> u64 {
        StableHasher::mix(hash ^ self.seed)
    }

    pub(crate) fn get(&self, hash: u64, identity: &ClusterIdentity) -> Option<Arc<Place>> {
        let entry = self.entries.get(&self.place(hash)).filter(|entry| *entry.identity == *identity)?;
        Some(Arc::clone(&entry.place))
    }

    /// Forgets an activation, unless the identity has another one by now.
    pub(crate) fn remove(&self, hash: u64, activation: ActivationId) {
        if self.entries.remove_if(&self.place(hash), |_, entry| entry.place.pid.activation() == activation).is_some() {
            self.len.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Adds an activation. A full table first forgets one entry in sixteen.
    pub(crate) fn insert(&self, identity: Arc<ClusterIdentity>, pid: Pid) {
        if self.len.load(Ordering::Relaxed) >= self.capacity {
            let mut place = 0_usize;
            self.retain(|_| {
                place = place.wrapping_add(1);
                !place.is_multiple_of(16.min(self.capacity))
            });
        }
        match self.entries.entry(self.place(identity.stable_hash())) {
            Slot::Occupied(mut slot) => drop(slot.insert(Entry::new(identity, pid))),
            Slot::Vacant(slot) => {
                slot.insert(Entry::new(identity, pid));
                self.len.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Forgets all activations of a member, and says how many.
    pub(crate) fn forget_member(&self, member: MemberId) -> usize {
        self.retain(|pid| !matches!(pid, Pid::Remote { endpoint, .. } if endpoint.peer() == member))
    }

    pub(crate) fn clear(&self) {
        self.retain(|_| false);
    }

    fn retain(&self, mut keep: impl FnMut(&Pid) -> bool) -> usize {
        let mut removed = 0;
        self.entries.retain(|_, entry| {
            let kept = keep(&entry.place.pid);
            removed += usize::from(!kept);
            kept
        });
        self.len.fetch_sub(removed, Ordering::Relaxed);
        removed
    }
}
