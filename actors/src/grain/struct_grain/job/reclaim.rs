//! Frees the jobs that only wait, so that the memory budget can deactivate their grain.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use gristmill_core::placement::memory::Reclaim;
use gristmill_core::transaction::job::Message;

use super::runner::{own_grain, send};
use super::supervisor::JobHost;
use crate::grain::struct_grain::shared::state::Current;
use crate::runtime::clock::wall_clock;
use crate::runtime::sync::lock;

impl JobHost {
    /// Runs the wake-up early if that frees all jobs. Until it is due, a member can start more jobs than it can hold.
    pub(crate) fn reclaim(self: &Arc<Self>) -> Reclaim {
        if !self.are_all_waiting() {
            return Reclaim::Refused;
        }
        self.is_reclaiming.store(true, Ordering::Relaxed);
        self.activation.context.cluster.instance().runtime.spawn(Arc::clone(self).wake_up_early());
        Reclaim::Storing
    }

    pub(crate) fn is_reclaiming(&self) -> bool {
        self.is_reclaiming.load(Ordering::Relaxed)
    }

    fn are_all_waiting(&self) -> bool {
        let snapshot = self.activation.driver.latest_snapshot();
        let Ok(Current { jobs: Some(jobs), revision, .. }) = Current::of(snapshot.as_ref()) else { return false };
        let runners = lock(&self.runners);
        let runs = lock(&self.runs);
        runners.are_all_waiting(jobs, |job| runs.get(job)?.waits_until(*revision), wall_clock())
    }

    async fn wake_up_early(self: Arc<Self>) {
        self.activation.driver.ignore_next_use();
        // After a failure, the next check asks again, and the scheduled wake-up remains.
        drop(send(&own_grain(&self.activation.context), &Message::default()).await);
        self.is_reclaiming.store(false, Ordering::Relaxed);
    }
}
