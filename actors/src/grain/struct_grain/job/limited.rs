//! Waits until the [scheduler](crate::grain::struct_grain::shared::scheduler) of its grain lets a step begin.

use tokio::time::Instant;

use super::attempt::{Attempt, Permits};
use crate::grain::struct_grain::shared::run::Busy;
use crate::grain::struct_grain::shared::scheduler::Slot;
use crate::grain::struct_grain::shared::state::Current;

impl<'a> Attempt<'a> {
    /// The permit of the member comes second, so that a job which waits for its grain does not hold it.
    pub(super) async fn begin_limited_step(&self, slot: &'a Slot) -> Permits<'a> {
        // A grant that waited for the claim would keep its permit, and its place in the rate, unused.
        let has_stored_claim = self.run.lock().has_stored_claim;
        if !has_stored_claim && slot.is_fast() {
            drop(self.begin().await);
        }
        let mut request = slot.request();
        loop {
            self.await_scheduler(request.granted()).await;
            let of_member = self.await_permit().await;
            let busy = self.await_stored_limits(slot).await;
            if let Some(of_grain) = request.try_begin() {
                return Permits { of_member, of_grain: Some(of_grain), busy };
            }
        }
    }

    /// Limits protect what the work of a step uses, so only a pause delays a call.
    pub(super) async fn begin_pausable_call(&self, slot: &'a Slot) -> Permits<'a> {
        loop {
            self.await_scheduler(slot.resumed()).await;
            let of_member = self.await_permit().await;
            let busy = self.await_stored_limits(slot).await;
            if !slot.is_paused() {
                slot.settle();
                return Permits { of_member, of_grain: None, busy };
            }
        }
    }

    async fn await_scheduler(&self, ready: impl Future<Output = ()>) {
        let busy = self.enter().await;
        let queued = self.run.queue();
        self.run.permit_requested.notify_one();
        tokio::select! {
            biased;
            () = self.run.halted() => {}
            // This counts as work, so that a step which is still polled keeps its request.
            () = self.run.work(None, ready) => return,
        }
        drop(queued);
        self.halt(Some(busy), None).await
    }

    /// Waits until the claim of the job is stored, and the scheduler has its limits from after all finished turns.
    async fn await_stored_limits(&self, slot: &Slot) -> Busy<'a> {
        let busy = self.enter().await;
        if self.is_unaffected_by_pending_turns(slot) {
            return busy;
        }
        drop(busy);
        let (busy, snapshot) = self.await_claim().await;
        if let Some(stored) = Current::of(Some(&snapshot)).ok().and_then(Current::limit_source) {
            slot.update_limits(stored);
        }
        busy
    }

    /// A busy grain always has a commit in flight. Waiting for it would keep each permit unused for that long.
    fn is_unaffected_by_pending_turns(&self, slot: &Slot) -> bool {
        let driver = &self.scope.driver;
        let has_lease = self.scope.context.cluster.lease().holds(Instant::now(), &mut None);
        if !has_lease || driver.readers.is_discarded() || driver.readers.failure().is_some() {
            return false;
        }
        let pending = driver.pipeline.pending_snapshot();
        let Some(source) = Current::of(pending.as_ref()).ok().and_then(Current::limit_source) else { return false };
        let has_stored_claim = self.run.lock().has_stored_claim;
        has_stored_claim && source.jobs.is_claimed(&self.run.id, self.run.me) && slot.agrees_with(source)
    }
}
