//! Counts of running work by key.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use super::sync::lock;

#[derive(Debug)]
pub(crate) struct Counts<K>(Arc<Mutex<BTreeMap<K, usize>>>);

/// Counts for its key until it is dropped.
#[derive(Debug)]
pub(crate) struct Counted<K: Ord> {
    counts: Counts<K>,
    key: K,
}

impl<K: Ord + Clone> Counts<K> {
    /// Returns `None` if the key has reached the limit.
    pub(crate) fn enter(&self, key: K, limit: usize) -> Option<Counted<K>> {
        let mut counts = lock(&self.0);
        let count = counts.get(&key).copied().unwrap_or_default();
        if count >= limit {
            return None;
        }
        counts.insert(key.clone(), count + 1);
        Some(Counted { counts: Self(Arc::clone(&self.0)), key })
    }

    pub(crate) fn contains(&self, key: &K) -> bool {
        lock(&self.0).contains_key(key)
    }

    /// Returns whether `action` has run. No work can enter meanwhile.
    pub(crate) fn run_unless_counted(&self, key: &K, action: impl FnOnce()) -> bool {
        let counts = lock(&self.0);
        if counts.contains_key(key) {
            return false;
        }
        action();
        true
    }

    /// Whether a key that is counted meets the condition.
    pub(crate) fn any(&self, condition: impl FnMut(&K) -> bool) -> bool {
        lock(&self.0).keys().any(condition)
    }
}

impl<K> Default for Counts<K> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K: Ord> Drop for Counted<K> {
    fn drop(&mut self) {
        let mut counts = lock(&self.counts.0);
        match counts.get_mut(&self.key) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                counts.remove(&self.key);
            }
        }
    }
}
