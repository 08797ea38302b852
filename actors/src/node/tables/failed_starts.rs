//! The grains that were dormant, and whose `on_activate` has not succeeded since.
//!
//! Placement regards such a grain as active, and so cannot report the failure. Its next activation therefore runs the
//! hook at once, unless its record has changed in between. The hook may then have succeeded on another member.
#![cfg_attr(not(feature = "serde"), allow(dead_code, reason = "only struct grains are dormant"))]

use std::collections::BTreeMap;
use std::sync::Mutex;

use gristmill_messages::ClusterIdentity;

use crate::runtime::sync::lock;

/// A grain that is forgotten costs its callers one more attempt.
const CAPACITY: usize = 65_536;

/// The version that the record of each grain had, by its hash.
#[derive(Debug, Default)]
pub(crate) struct FailedStarts(Mutex<BTreeMap<u64, Option<u64>>>);

impl FailedStarts {
    pub(crate) fn contains(&self, grain: &ClusterIdentity, version: Option<u64>) -> bool {
        lock(&self.0).get(&grain.stable_hash()) == Some(&version)
    }

    pub(crate) fn insert(&self, grain: &ClusterIdentity, version: Option<u64>) {
        let mut hashes = lock(&self.0);
        if hashes.len() >= CAPACITY {
            hashes.clear();
        }
        hashes.insert(grain.stable_hash(), version);
    }

    pub(crate) fn remove(&self, grain: &ClusterIdentity) {
        lock(&self.0).remove(&grain.stable_hash());
    }
}
