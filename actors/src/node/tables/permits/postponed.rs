//! The positions of jobs whose grains were deactivated while they waited for their permits.
//!
//! They are only in memory. A job without one is resumed by its stored wake-up, and joins the end of the queue. The
//! wake-up is due after the job's expected wait, or after an hour at most.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use gristmill_core::transaction::job::JobId;
use gristmill_core::work::concurrency::PermitId;
use gristmill_messages::ClusterIdentity;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::{Limited, Permit, Permits, SharedPool};
use crate::runtime::sync::lock;

/// The number of positions that a kind keeps. Each takes about 250 bytes.
const MAX_POSTPONED: usize = 50_000;

/// For how long a recalled job stays at the front of the queue at most, and the backoff after a failed wake-up.
const RECALL_TIMEOUT: Duration = Duration::from_secs(10);
const RECALL_BACKOFF: Duration = Duration::from_secs(1);

/// A recalled job has to begin its replay within this multiple of the time that its wake-up has taken, plus a minimum.
const RETURN_FACTOR: u32 = 4;
const MIN_RETURN_TIMEOUT: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(super) struct PostponedJobs {
    positions: BTreeMap<JobId, Position>,
    /// Those that have not been recalled yet.
    jobs: BTreeMap<PermitId, PostponedJob>,
    /// `Some` while a [`Recall`] exists.
    queue_changed: Option<Arc<Notify>>,
}

#[derive(Debug)]
struct Position {
    id: PermitId,
    replay: Weak<Replay>,
}

/// While it exists, an attempt of a postponed job is on its way to the step that needs the permit.
#[derive(Debug)]
pub(crate) struct Replay;

#[derive(Debug)]
struct PostponedJob {
    id: JobId,
    grain: ClusterIdentity,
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
        let id = self.positions.remove(job)?.id;
        self.jobs.remove(&id);
        Some(id)
    }

    fn is_replaying(&self, job: &JobId) -> bool {
        self.positions.get(job).is_some_and(|position| position.replay.strong_count() > 0)
    }
}

impl Permits {
    /// Makes the recall of a job wait for the attempt that holds the result. `None` if the job is not postponed.
    pub(crate) fn begin_replay(&self, kind: &str, job: &JobId) -> Option<Arc<Replay>> {
        let shared = self.pool_of(Limited::Jobs(kind.into()));
        let mut pool = lock(&shared);
        let position = pool.postponed.positions.get_mut(job)?;
        let replay = Arc::new(Replay);
        position.replay = Arc::downgrade(&replay);
        Some(replay)
    }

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
        pool.postponed.positions.insert(job.clone(), Position { id: self.id, replay: Weak::new() });
        pool.postponed.jobs.insert(self.id, PostponedJob { id: job, grain: grain.clone() });

        if pool.postponed.queue_changed.is_some() {
            pool.postponed.queue_changed();
            return None;
        }
        let queue_changed = Arc::clone(pool.postponed.queue_changed.get_or_insert_default());
        Some(Recall { pool: Arc::clone(&self.pool), queue_changed })
    }
}

impl Recall {
    /// Returns when no job is postponed. `wake_up` returns whether it has succeeded.
    pub(crate) async fn run<F: Future<Output = bool>>(self, wake_up: impl Fn(ClusterIdentity) -> F) {
        let mut in_flight = FuturesUnordered::new();
        while let Some(due) = self.take_due() {
            in_flight.extend(due.into_iter().map(|(id, job)| self.recall(id, job, &wake_up)));
            tokio::select! {
                biased;
                Some(()) = in_flight.next() => {}
                () = self.queue_changed.notified() => {}
            }
        }
    }

    /// `None` ends this recall.
    fn take_due(&self) -> Option<Vec<(PermitId, PostponedJob)>> {
        let pool = &mut *lock(&self.pool);
        if pool.postponed.positions.is_empty() {
            pool.postponed.queue_changed = None;
            return None;
        }
        Some(pool.limiter.to_recall().iter().filter_map(|id| pool.postponed.jobs.remove_entry(id)).collect())
    }

    async fn recall<F>(&self, id: PermitId, job: PostponedJob, wake_up: impl Fn(ClusterIdentity) -> F)
    where
        F: Future<Output = bool>,
    {
        let began = Instant::now();
        let _ = timeout(RECALL_TIMEOUT, async {
            while !wake_up(job.grain.clone()).await {
                sleep(RECALL_BACKOFF).await;
            }
            sleep(MIN_RETURN_TIMEOUT + RETURN_FACTOR * began.elapsed()).await;
            while lock(&self.pool).postponed.is_replaying(&job.id) {
                sleep(MIN_RETURN_TIMEOUT).await;
            }
        })
        .await;

        // A job that has not returned by now has ended, has moved to another member, or cannot be activated.
        let pool = &mut *lock(&self.pool);
        let has_position = pool.postponed.positions.get(&job.id).is_some_and(|position| position.id == id);
        if has_position && !pool.postponed.jobs.contains_key(&id) {
            pool.postponed.remove(&job.id);
            pool.limiter.release(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::ready;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn failing_grain_is_retried_and_delays_no_other() {
        let permits = Permits::default();
        let request = |name: &str| permits.request_for_job("export", &name.to_owned().into(), NonZeroUsize::MIN);
        let running = request("running");
        let postpone = |name: String| request(&name).postpone(&ClusterIdentity::new("export", &*name), &name.into());
        let mut recalls = Vec::from_iter((0..20).map(|number| number.to_string()).filter_map(postpone));
        assert_eq!(recalls.len(), 1);
        drop(running);

        let woken = RefCell::new(Vec::new());
        let wake_up = |grain: ClusterIdentity| {
            woken.borrow_mut().push(grain.identity.parse::<u32>().unwrap());
            ready(grain.identity != "0" && request(&grain.identity).is_granted())
        };
        recalls.remove(0).run(wake_up).await;
        assert!(woken.take().starts_with(&Vec::from_iter((0..20).chain([0, 0]))));
    }
}
