//! Frees the jobs that only wait, so that the memory budget can deactivate their grain.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use gristmill_core::placement::memory::Reclaim;
use gristmill_core::transaction::job::{Message, WAKE_INTERVAL};
use gristmill_core::wall_time;

use super::host::{EarlyWakeUp, JobHost};
use super::runner::{own_grain, send};
use crate::grain::struct_grain::shared::state::Current;
use crate::runtime::clock::wall_clock;
use crate::runtime::sync::lock;
use crate::telemetry::warn_throttled;

/// The early wake-ups that a member has in flight. Each is a call and a commit, and needs memory itself.
const MAX_WAKE_UPS: usize = 1_024;

impl JobHost {
    /// Runs the wake-up early if that frees all jobs. Until it is due, a member can start more jobs than it can hold.
    pub(crate) fn reclaim(self: &Arc<Self>) -> Reclaim {
        if !self.are_all_waiting() || *lock(&self.early_wake_up) == EarlyWakeUp::Failed {
            return Reclaim::Refused;
        }
        let node = self.activation.context.cluster.original_node();
        if node.memory.wake_ups.load(Ordering::Relaxed) < MAX_WAKE_UPS {
            node.memory.wake_ups.fetch_add(1, Ordering::Relaxed);
            *lock(&self.early_wake_up) = EarlyWakeUp::InFlight;
            node.runtime.spawn(Arc::clone(self).wake_up_early());
        }
        Reclaim::Storing
    }

    pub(crate) fn is_reclaiming(&self) -> bool {
        *lock(&self.early_wake_up) == EarlyWakeUp::InFlight
    }

    fn are_all_waiting(&self) -> bool {
        let snapshot = self.activation.driver.pipeline.latest_snapshot();
        let Ok(Current { jobs: Some(jobs), revision, .. }) = Current::of(snapshot.as_ref()) else { return false };
        let runners = lock(&self.runners);
        let runs = lock(&self.runs);
        let now = wall_clock();
        let is_backlog_idle = |until| until > wall_time::after(now, WAKE_INTERVAL);
        (!jobs.backlog().is_pending() || self.backlog_until(jobs, *revision).is_some_and(is_backlog_idle))
            && runners.are_all_waiting(jobs, |job| runs.get(job)?.could_wait_until(jobs, *revision), now)
    }

    async fn wake_up_early(self: Arc<Self>) {
        self.activation.driver.backend.begin_reclaim();
        let context = &self.activation.context;
        let node = context.cluster.original_node();
        let next = match send(&own_grain(context), &Message::default()).await {
            Ok(_) => EarlyWakeUp::Possible,
            Err(error) => {
                warn_throttled!(node, identity = %context.identity, %error, "failed to free the jobs that only wait");
                EarlyWakeUp::Failed
            }
        };
        *lock(&self.early_wake_up) = next;
        node.memory.wake_ups.fetch_sub(1, Ordering::Relaxed);
    }
}
