//! The permit that the concurrent steps of an attempt share, if their kind limits its jobs.
//!
//! A step that hangs keeps the permit. An attempt that waits, and polls none of its steps, loses both this permit and
//! that of its queue after about ten seconds. A step asks for this permit only once it has that of its queue.
//!
//! Waiting for the permit costs one write in an hour, unless a job of the grain has failed or has seen two crashes. The
//! wake-up is on standby meanwhile, so the job still resumes after a crash.
//!
//! The grain stays active until the memory budget needs the room. Its job is then *postponed*, which costs about three
//! writes. It keeps its position in the member's queue (`node::tables::permits::postponed`), and is replayed shortly
//! before its turn. Like any replay, that restarts Tokio's timers.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::departure::Activity;
use gristmill_core::transaction::job::{Jobs, Message};
use tokio::time::sleep;

use super::runner::send;
use crate::grain::struct_grain::shared::run::Run;
use crate::node::context::ClusterContext;
use crate::node::{Permit, Recall};
use crate::runtime::clock::{milliseconds, wall_clock};

/// How often an attempt with a permit checks whether it still uses it.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// A job with a shorter wait keeps its grain active. It exceeds the interval of wake-ups.
const MIN_POSTPONEMENT: Duration = Duration::from_secs(24);

impl Run {
    /// Until when the attempt does nothing, unless these jobs or this revision of the state change.
    pub(super) fn idle_until(&self, jobs: &Jobs, revision: u64) -> Option<u64> {
        let for_limit =
            || Some(self.waits_in_queue_until(revision)?.min(self.slot.get()?.waits_until(jobs, revision)?));
        self.waits_until(revision).or_else(for_limit).filter(|_| !self.has_unseen_answer(jobs))
    }

    /// The same, but also for a job that expects a long wait for the permit of its member.
    pub(super) fn could_wait_until(&self, jobs: &Jobs, revision: u64) -> Option<u64> {
        self.idle_until(jobs, revision).or_else(|| {
            let end = self.waits_in_queue_until(revision).filter(|_| !self.has_unseen_answer(jobs))?;
            let permit = self.lock().permit.upgrade()?;
            let wait = permit.expected_wait().filter(|wait| *wait > MIN_POSTPONEMENT)?;
            Some(end.min(wall_clock() + milliseconds(wait)))
        })
    }

    /// Waits for the attempt's permit, and requests it unless another step has.
    pub(super) async fn acquire_permit(&self, request: impl Fn() -> Permit) -> Arc<Permit> {
        let _queued = self.queue();
        loop {
            let shared = self.lock().permit.upgrade();
            let permit = shared.unwrap_or_else(|| Arc::new(request()));
            self.lock().permit = Arc::downgrade(&permit);
            self.permit_requested.notify_one();

            // This counts as work, so that a step which is still polled keeps its place in the queue.
            self.work(None, permit.granted()).await;
            let is_revoked = self.lock().permit.as_ptr() != Arc::as_ptr(&permit);
            if !is_revoked {
                return permit;
            }
        }
    }

    pub(super) fn awaits_permit(&self) -> bool {
        let permit = self.lock().permit.upgrade();
        permit.is_some_and(|permit| !permit.is_granted())
    }

    /// Revokes the permit whenever the function waits and polls none of its steps, like the pinned loser of a race. It
    /// may wait for days, or for a job that needs the permit. Returns when the attempt halts.
    pub(super) async fn revoke_unused_permits(&self) {
        loop {
            tokio::select! {
                biased;
                () = self.halted() => return,
                () = self.watch_permit() => {}
            }
        }
    }

    /// Returns when the next permit is released.
    async fn watch_permit(&self) {
        self.permit_requested.notified().await;
        let has_member_permit = || self.lock().permit.strong_count() > 0;
        while has_member_permit() || self.slot.get().is_some_and(|slot| slot.is_in_use()) {
            sleep(CHECK_INTERVAL).await;
            if self.is_waiting() && !self.polls_a_step().await {
                let permit = take(&mut self.lock().permit);
                if let Some(permit) = permit.upgrade() {
                    permit.revoke();
                }
                self.slot.get().inspect(|slot| slot.revoke());
            }
        }
    }
}

/// Wakes the grains of postponed jobs for as long as the node runs jobs.
pub(super) async fn recall_jobs(cluster: ClusterContext, recall: Recall) {
    let wake_up = |grain| {
        let grain = cluster.grain(grain).idempotent();
        async move { send(&grain, &Message::default()).await.is_ok() }
    };
    tokio::select! {
        biased;
        () = cluster.original_node().departure.end_of(Activity::Serving) => {}
        () = recall.run(wake_up) => {}
    }
}
