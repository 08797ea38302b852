//! The grains that background work is on its way to. Their activations have a queue of their own.
//!
//! A grain may have to activate before a message can be delivered to it, so its mailbox does not show the cause.

use std::collections::hash_map::Entry;
use std::sync::{Arc, Mutex};

use gristmill_messages::ClusterIdentity;

use crate::runtime::hash::HashMap;
use crate::runtime::sync::lock;

/// The capacity that an empty table keeps.
const IDLE_CAPACITY: usize = 1_024;

/// Counts the entries of each grain, by its hash. A collision only puts an activation into another queue.
#[derive(Default)]
pub(crate) struct BackgroundTargets(Arc<Mutex<HashMap<u64, usize>>>);

/// Keeps a grain in the table.
#[derive(Debug)]
pub(crate) struct BackgroundTarget {
    table: Arc<Mutex<HashMap<u64, usize>>>,
    hash: u64,
}

impl BackgroundTargets {
    pub(crate) fn insert(&self, grain: &ClusterIdentity) -> BackgroundTarget {
        let hash = grain.stable_hash();
        *lock(&self.0).entry(hash).or_default() += 1;
        BackgroundTarget { table: Arc::clone(&self.0), hash }
    }

    pub(crate) fn contains(&self, grain: &ClusterIdentity) -> bool {
        let table = lock(&self.0);
        !table.is_empty() && table.contains_key(&grain.stable_hash())
    }
}

impl Drop for BackgroundTarget {
    fn drop(&mut self) {
        let mut table = lock(&self.table);
        if let Entry::Occupied(mut count) = table.entry(self.hash) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        if table.is_empty() {
            table.shrink_to(IDLE_CAPACITY);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grain_stays_until_its_last_entry_is_dropped() {
        let targets = BackgroundTargets::default();
        let alice = ClusterIdentity::new("account", "alice");
        let first = targets.insert(&alice);
        let second = targets.insert(&alice);
        assert!(!targets.contains(&ClusterIdentity::new("account", "bob")));
        drop(first);
        assert!(targets.contains(&alice));
        drop(second);
        assert!(!targets.contains(&alice));
    }
}
