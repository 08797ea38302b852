//! The grains whose postponed `on_activate` has not succeeded.
//!
//! Placement regards such a grain as active, and so cannot report the failure. Its next activation therefore does not
//! postpone the hook, unless its stored state was deleted in between.
#![cfg_attr(not(feature = "serde"), allow(dead_code, reason = "only struct grains postpone their hooks"))]

use std::collections::BTreeMap;
use std::sync::Mutex;

use gristmill_messages::ClusterIdentity;

use crate::runtime::sync::lock;

/// A grain that is forgotten costs its callers one more attempt.
const CAPACITY: usize = 65_536;

/// Whether each grain had a stored state, by its hash.
#[derive(Debug, Default)]
pub(crate) struct FailedStarts(Mutex<BTreeMap<u64, bool>>);

impl FailedStarts {
    pub(crate) fn contains(&self, grain: &ClusterIdentity, is_stored: bool) -> bool {
        lock(&self.0).get(&grain.stable_hash()) == Some(&is_stored)
    }

    pub(crate) fn insert(&self, grain: &ClusterIdentity, is_stored: bool) {
        let mut hashes = lock(&self.0);
        if hashes.len() >= CAPACITY {
            hashes.clear();
        }
        hashes.insert(grain.stable_hash(), is_stored);
    }

    pub(crate) fn remove(&self, grain: &ClusterIdentity) {
        lock(&self.0).remove(&grain.stable_hash());
    }
}
