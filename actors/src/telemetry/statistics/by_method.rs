//! Recent errors, with one entry for each kind and method.

use std::collections::VecDeque;
use std::sync::Mutex;

use gristmill_messages::ClusterIdentity;

use super::failures::Failure;
use super::{push_bounded, time_of_day, truncated};
use crate::runtime::sync::lock;

const MAX_ENTRIES: usize = 32;

/// Each entry has its latest grain and text, and is reported for `RETENTION` milliseconds after that. The entries are
/// kept apart from the errors of calls, which would evict them.
#[derive(Debug, Default)]
pub(crate) struct ByMethod<const RETENTION: u64>(Mutex<VecDeque<Failure>>);

impl<const RETENTION: u64> ByMethod<RETENTION> {
    /// Returns whether the number of entries has grown.
    pub(crate) fn add(&self, grain: &ClusterIdentity, method: &str, text: &str) -> bool {
        let now = time_of_day();
        let method = truncated(method);
        let mut entries = lock(&self.0);
        entries.retain(|entry| now < entry.at + RETENTION);
        let before = entries.len();

        let known = entries.iter().position(|entry| entry.grain.kind == grain.kind && entry.method == method);
        let mut entry = known.and_then(|index| entries.remove(index)).unwrap_or_default();
        if entry.times == 0 {
            entry.method = method;
            entry.since = now;
        }
        entry.grain = grain.clone();
        entry.text = truncated(text);
        entry.times += 1;
        entry.at = now;
        push_bounded(&mut entries, MAX_ENTRIES, entry);
        entries.len() > before
    }

    /// Keeps reporting an entry whose cause persists.
    pub(crate) fn prolong(&self, kind: &str, method: &str) {
        if let Some(entry) = lock(&self.0).iter_mut().find(|entry| entry.grain.kind == kind && entry.method == method) {
            entry.at = time_of_day();
        }
    }

    pub(crate) fn recent(&self) -> Vec<Failure> {
        let now = time_of_day();
        lock(&self.0).iter().filter(|entry| now < entry.at + RETENTION).cloned().collect()
    }
}
