//! The map in which a grain keeps its jobs, or its queues. Each snapshot has a version of it, so a clone shares all
//! that is unchanged.

use core::ops::Deref;

use rpds::{ListSync, RedBlackTreeMapSync};

/// The number of changes that even a small map lists.
const MIN_LISTED: usize = 4;

/// A persistent map that lists the keys of its latest changes.
#[derive(Debug, Clone)]
pub(super) struct TrackedMap<K: Ord, V> {
    entries: RedBlackTreeMapSync<K, V>,
    /// The newest first. It is cleared when it is as long as the map, which then costs no more to read than the list.
    changed: ListSync<K>,
    changes: u64,
}

impl<K: Ord + Clone, V: Clone> TrackedMap<K, V> {
    pub(super) fn insert(&mut self, key: K, value: V) {
        self.entries.insert_mut(key.clone(), value);
        self.list_change(key);
    }

    pub(super) fn remove(&mut self, key: &K) {
        if self.entries.remove_mut(key) {
            self.list_change(key.clone());
        }
    }

    /// The caller [lists](Self::list_change) its change if that matters.
    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.entries.get_mut(key)
    }

    pub(super) fn list_change(&mut self, key: K) {
        if self.changed.len() >= self.entries.size().max(MIN_LISTED) {
            self.changed = ListSync::new_sync();
        }
        self.changed.push_front_mut(key);
        self.changes += 1;
    }

    /// Makes each reader of the changes look at all entries.
    pub(super) fn change_all(&mut self) {
        self.changed = ListSync::new_sync();
        self.changes += 1;
    }

    /// The number of changes that were ever listed.
    pub(super) const fn changes(&self) -> u64 {
        self.changes
    }

    /// The keys that have changed since an earlier version had this many [`changes`](Self::changes). `None` if the list
    /// does not reach back that far.
    pub(super) fn changed_since(&self, changes: u64) -> Option<impl Iterator<Item = &K>> {
        let count = usize::try_from(self.changes.checked_sub(changes)?).ok()?;
        (count <= self.changed.len()).then(|| self.changed.iter().take(count))
    }
}

impl<K: Ord, V> Default for TrackedMap<K, V> {
    fn default() -> Self {
        Self { entries: RedBlackTreeMapSync::new_sync(), changed: ListSync::new_sync(), changes: 0 }
    }
}

impl<K: Ord, V> Deref for TrackedMap<K, V> {
    type Target = RedBlackTreeMapSync<K, V>;

    fn deref(&self) -> &Self::Target {
        &self.entries
    }
}
