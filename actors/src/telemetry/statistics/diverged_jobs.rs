//! The jobs that have recently ended although their replay had diverged.

use std::collections::VecDeque;
use std::sync::Mutex;

use super::failures::Failure;
use super::time_of_day;
use crate::runtime::sync::lock;

/// How long an entry is reported after its last job, in milliseconds. The jobs are gone, so nothing else shows them.
const RETENTION: u64 = 60 * 60_000;

/// One entry for each kind and method, with its latest grain. They are kept apart from errors, which would evict them.
#[derive(Debug, Default)]
pub(crate) struct DivergedJobs(Mutex<VecDeque<Failure>>);

impl DivergedJobs {
    #[cfg(feature = "serde")]
    pub(crate) fn add(&self, grain: &gristmill_messages::ClusterIdentity, job: &str, description: &str) {
        const MAX_ENTRIES: usize = 32;

        let now = time_of_day();
        let mut entries = lock(&self.0);
        entries.retain(|entry| now < entry.at + RETENTION);

        let known = entries.iter().position(|entry| entry.grain.kind == grain.kind && entry.method == job);
        let mut entry = known.and_then(|index| entries.remove(index)).unwrap_or_default();
        if entry.times == 0 {
            entry.method = super::truncated(job);
            entry.since = now;
        }
        entry.grain = grain.clone();
        entry.text = super::truncated(description);
        entry.times += 1;
        entry.at = now;
        super::push_bounded(&mut entries, MAX_ENTRIES, entry);
    }

    pub(crate) fn recent(&self) -> Vec<Failure> {
        let now = time_of_day();
        lock(&self.0).iter().filter(|entry| now < entry.at + RETENTION).cloned().collect()
    }
}
