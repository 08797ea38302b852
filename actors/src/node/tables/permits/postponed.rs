//! The positions of jobs whose grains were deactivated while they waited for their permits.
//!
//! They are only in memory. A job without one is resumed by its stored wake-up, and joins the end of the queue.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use gristmill_core::transaction::job::JobId;
use gristmill_core::work::concurrency::PermitId;
use gristmill_messages::ClusterIdentity;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::{Limited, Permit, Permits, SharedPool};
use crate::runtime::sync::lock;

/// The number of positions that a kind keeps. Each takes about 250 bytes.
const MAX_POSTPONED: usize = 50_000;

/// A recalled job has to load its steps. It gets this multiple of the time that its wake-up has taken, plus a minimum.
const RETURN_FACTOR: u32 = 4;
const MIN_RETURN_TIMEOUT: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(super) struct PostponedJobs {
    positions: BTreeMap<JobId, PermitId>,
    jobs: BTreeMap<PermitId, (JobId, ClusterIdentity)>,
    /// `Some` while a [`Recall`] exists.
    queue_changed: Option<Arc<Notify>>,
}

/// Wakes the grains of a kind's postponed jobs, as these reach the front of the queue.
pub(crate) struct Recall {
    pool: SharedPool,
    queue_changed: Arc<Notify>,
}

impl PostponedJobs {
    pub(super) fn queue_changed(&self) {
        if let Some(notify) = &self.queue_changed {
            notify.notify_one();
        }
    }

    fn remove(&mut self, job: &JobId) -> Option<PermitId> {
        let id = self.positions.remove(job)?;
        self.jobs.remove(&id);
        Some(id)
    }
}

impl Permits {
    /// A job that was postponed gets its position back.
    pub(crate) fn request_for_job(&self, kind: &str, job: &JobId, limit: NonZeroUsize) -> Permit {
        Permit::enqueue(self.pool_of(Limited::Jobs(kind.into())), |pool| {
            let Some(id) = pool.postponed.remove(job) else { return pool.request(limit) };
            pool.limiter.resume(id);
            id
        })
    }
}

impl Permit {
    /// See [`Limiter::expected_wait`](super::Limiter::expected_wait).
    pub(crate) fn expected_wait(&self) -> Option<Duration> {
        let pool = lock(&self.pool);
        pool.limiter.expected_wait(self.id, pool.contended_since?.elapsed())
    }

    /// Leaves the position of this request to the next one of its job. The caller has to run the result.
    #[must_use]
    pub(crate) fn postpone(&self, grain: &ClusterIdentity, job: &JobId) -> Option<Recall> {
        let pool = &mut *lock(&self.pool);
        let has_room = pool.postponed.jobs.len() < MAX_POSTPONED && !pool.postponed.positions.contains_key(job);
        if !has_room || !pool.limiter.postpone(self.id) {
            return None;
        }
        self.has_ended.store(true, Ordering::Relaxed);
        pool.waiting.remove(&self.id);
        // The id shares the buffer of a row.
        let job = JobId::copy_from_slice(job);
        pool.postponed.positions.insert(job.clone(), self.id);
        pool.postponed.jobs.insert(self.id, (job, grain.clone()));

        if pool.postponed.queue_changed.is_some() {
            pool.postponed.queue_changed();
            return None;
        }
        let queue_changed = Arc::clone(pool.postponed.queue_changed.get_or_insert_default());
        Some(Recall { pool: Arc::clone(&self.pool), queue_changed })
    }
}

impl Recall {
    /// Returns when no job is postponed.
    pub(crate) async fn run<F: Future<Output = ()>>(self, wake_up: impl Fn(ClusterIdentity) -> F) {
        while let Some((jobs, grains)) = self.next_batch() {
            if jobs.is_empty() {
                self.queue_changed.notified().await;
                continue;
            }
            let began = Instant::now();
            join_all(grains.into_iter().map(&wake_up)).await;
            if timeout(MIN_RETURN_TIMEOUT + RETURN_FACTOR * began.elapsed(), self.returned(&jobs)).await.is_err() {
                // They have ended, or moved to another member.
                self.forget(&jobs);
            }
        }
    }

    /// `None` ends this recall.
    fn next_batch(&self) -> Option<(Vec<JobId>, Vec<ClusterIdentity>)> {
        let pool = &mut *lock(&self.pool);
        if pool.postponed.jobs.is_empty() {
            pool.postponed.queue_changed = None;
            return None;
        }
        Some(pool.limiter.to_recall().iter().filter_map(|id| pool.postponed.jobs.get(id)).cloned().unzip())
    }

    async fn returned(&self, jobs: &[JobId]) {
        for job in jobs {
            while lock(&self.pool).postponed.positions.contains_key(job) {
                self.queue_changed.notified().await;
            }
        }
    }

    fn forget(&self, jobs: &[JobId]) {
        let pool = &mut *lock(&self.pool);
        for id in jobs.iter().filter_map(|job| pool.postponed.remove(job)) {
            pool.limiter.release(id);
        }
    }
}
