//! The map in which a grain keeps its jobs. Each snapshot has a version of it, so a clone shares all that is unchanged.

use core::ops::Deref;

use rpds::{ListSync, RedBlackTreeMapSync};

use super::message::JobId;

/// The number of changes that even a small map lists.
const MIN_LISTED: usize = 4;

/// A persistent map that lists the keys of its latest changes.
#[derive(Debug, Clone)]
pub(super) struct JobMap<J> {
    jobs: RedBlackTreeMapSync<JobId, J>,
    /// The newest first. It is cleared when it is as long as the map, which then costs no more to read than the list.
    changed: ListSync<JobId>,
    changes: u64,
}

impl<J: Clone> JobMap<J> {
    pub(super) fn insert(&mut self, id: JobId, job: J) {
        self.jobs.insert_mut(id.clone(), job);
        self.list_change(id);
    }

    pub(super) fn remove(&mut self, id: &JobId) {
        if self.jobs.remove_mut(id) {
            self.list_change(id.clone());
        }
    }

    /// The caller [lists](Self::list_change) its change if that matters.
    pub(super) fn get_mut(&mut self, id: &JobId) -> Option<&mut J> {
        self.jobs.get_mut(id)
    }

    pub(super) fn list_change(&mut self, id: JobId) {
        if self.changed.len() >= self.jobs.size().max(MIN_LISTED) {
            self.changed = ListSync::new_sync();
        }
        self.changed.push_front_mut(id);
        self.changes += 1;
    }

    /// The number of changes that were ever listed.
    pub(super) const fn changes(&self) -> u64 {
        self.changes
    }

    /// The keys that have changed since an earlier version had this many [`changes`](Self::changes). `None` if the list
    /// does not reach back that far.
    pub(super) fn changed_since(&self, changes: u64) -> Option<impl Iterator<Item = &JobId>> {
        let count = usize::try_from(self.changes.checked_sub(changes)?).ok()?;
        (count <= self.changed.len()).then(|| self.changed.iter().take(count))
    }
}

impl<J> Default for JobMap<J> {
    fn default() -> Self {
        Self { jobs: RedBlackTreeMapSync::new_sync(), changed: ListSync::new_sync(), changes: 0 }
    }
}

impl<J> Deref for JobMap<J> {
    type Target = RedBlackTreeMapSync<JobId, J>;

    fn deref(&self) -> &Self::Target {
        &self.jobs
    }
}
