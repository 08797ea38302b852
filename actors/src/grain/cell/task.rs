//! The task of a cell: it activates the grain, runs its turns, and deactivates it or lets it go cold.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;

use futures_util::future::BoxFuture;
use gristmill_core::placement::{DeactivationReason, Unresolved};
use gristmill_core::request::Failure;
use tokio::time::Instant;

use super::user_code::Interruption;
use super::{AnyGrain, Cell, TaskExit, TaskStart};
use crate::call::outcome::Outcome;
use crate::call::{ActivationHandle as _, Ended, Envelope, ErrorCode, GrainError, Running};
use crate::grain::deactivation::HookProgress;
use crate::request::serve_backlog;
use crate::telemetry::observer;

impl Cell {
    /// Spawns the task on the node's runtime, regardless of the caller's. Must not be called under the lock, because a
    /// runtime that has shut down drops the task immediately.
    pub(super) fn spawn(self: Arc<Self>, start: TaskStart) {
        let cell = Arc::clone(&self);
        let mut task =
            CellTask { start: Some(start), end: TaskExit::Deactivated(DeactivationReason::Unresponsive), cell: self };
        cell.context.cluster.node().runtime.spawn(async move {
            let waker = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
            task.cell.lock().waker = Some(waker);
            let Some(start) = task.start.take() else { return };
            let end = {
                let stopped = &task.cell.stopped;
                let mut main_loop = pin!(task.cell.main_loop(start));
                poll_fn(move |cx| {
                    if stopped.load(Ordering::Acquire) {
                        return Poll::Ready(TaskExit::Deactivated(DeactivationReason::Unresponsive));
                    }
                    main_loop.as_mut().poll(cx)
                })
                .await
            };
            task.end = end;
            if !matches!(task.end, TaskExit::Cold) {
                task.cell.context.shut_down_tasks().await;
                if task.cell.stopped.load(Ordering::Acquire)
                    && let Some(driver) = task.cell.context.known_driver()
                    && Box::pin(driver.recovery().finish_after_stop()).await
                {
                    task.cell.lock().on_deactivate = HookProgress::NotDue;
                }
                if let TaskExit::Deactivated(reason) = task.end {
                    let progress = task.cell.lock().on_deactivate;
                    task.cell.context.report_unfinished_hook(progress, reason);
                }
                if matches!(task.end, TaskExit::Deactivated(DeactivationReason::Panicked)) {
                    task.cell.context.forgo_memory();
                }
                task.cell.pack_parcel();
                Box::pin(task.cell.await_publications()).await;
            }
            drop(task);
        });
    }

    /// The handle of a struct grain wraps this cell, and has the state.
    fn pack_parcel(&self) {
        let was_active = self.lock().activated;
        if was_active && let Some(handle) = self.context.cluster.instance().activation_handle(self.context.activation) {
            handle.pack();
        }
    }

    async fn main_loop(&self, start: TaskStart) -> TaskExit {
        let grain = match start {
            TaskStart::Resume(grain) => grain,
            // Boxed, because this future is a part of the memory of a warm grain.
            TaskStart::Activate => match Box::pin(self.activate()).await {
                Ok(grain) => grain,
                Err(refusal) => return TaskExit::NotActivated(refusal),
            },
        };
        grain.run_turns(self).await
    }

    pub(super) async fn make_grain(&self) -> Result<Result<Box<dyn AnyGrain>, GrainError>, Interruption> {
        self.await_lease().await;
        let activation = async {
            let mut grain = (self.make)();
            grain.activate(&self.context).await.map(|()| grain)
        };
        let mut running = self.running();
        if let Some(running) = &mut running {
            running.activates = true;
        }
        let made = self.run("on_activate", self.settings.activation_timeout, &mut running, || activation).await;
        Running::recycle(running);
        let is_postponed = || self.context.known_driver().is_some_and(|driver| driver.is_start_postponed());
        if self.settings.has_on_deactivate && matches!(made, Ok(Ok(_))) && !is_postponed() {
            self.lock().on_deactivate = HookProgress::Due;
        }
        made
    }

    async fn activate(&self) -> Result<Box<dyn AnyGrain>, Unresolved> {
        if let Some(flush) = self.context.arrived_flush() {
            Box::pin(self.store_arrived_flush(flush)).await?;
        }
        let background = self.background_target();
        let admitted = self.admit_activation(background.is_some()).await;
        let permit = admitted.inspect_err(|refusal| self.refuse_callers(refusal))?;
        let made = self.make_grain().await;
        drop(background);
        let is_in_doubt =
            matches!(made, Err(Interruption::TimedOut(_)) | Ok(Err(GrainError { code: ErrorCode::Unknown, .. })));
        let refusal = match made {
            Ok(Ok(grain)) => {
                if let Some((mut permit, driver)) = permit.zip(self.context.known_driver()) {
                    // Its call may have been cancelled in the meantime.
                    permit.suspend();
                    driver.hold_permit(permit);
                }
                self.lock().activated = true;
                self.context.activated();
                return Ok(grain);
            }
            Ok(Err(error)) if error.is_transient() => Unresolved::Unavailable(error.to_string()),
            Ok(Err(error)) => Unresolved::ActivationFailed(error.to_string()),
            Err(interruption) => Unresolved::ActivationFailed(format!("the activation {interruption}")),
        };
        if matches!(refusal, Unresolved::ActivationFailed(_)) && !is_in_doubt {
            self.context.drop_arrived_memory(&refusal);
        }
        self.refuse_callers(&refusal);
        Err(refusal)
    }

    fn refuse_callers(&self, refusal: &Unresolved) {
        let failure = Failure::Unresolved(refusal.clone());
        self.fail_queue(&failure);
        if let Some(driver) = self.context.known_driver() {
            driver.end_reads(failure);
        }
    }

    #[inline(never)]
    pub(super) fn deactivate<'a>(&'a self, grain: &'a mut dyn AnyGrain) -> BoxFuture<'a, TaskExit> {
        Box::pin(async move {
            self.context.shut_down_tasks().await;
            if let Some(driver) = self.context.known_driver() {
                driver.settled().await;
                if driver.is_closed() {
                    // The grain's memory differs from what is stored.
                    driver.finish().await;
                    driver.checked().await;
                    return TaskExit::Deactivated(DeactivationReason::Stopped);
                }
            }

            self.await_lease().await;
            let reason = self.lock().drain.unwrap_or(DeactivationReason::Stopped);
            if reason != DeactivationReason::Discarded {
                self.run_on_deactivate(grain, reason).await;
            }
            if let Some(driver) = self.context.known_driver() {
                driver.finish().await;
                driver.checked().await;
            }
            TaskExit::Deactivated(reason)
        })
    }

    async fn run_on_deactivate(&self, grain: &mut dyn AnyGrain, reason: DeactivationReason) {
        if let progress @ HookProgress::Due = &mut self.lock().on_deactivate {
            *progress = HookProgress::Running;
        }
        self.context.begin_on_deactivate();
        let mut running = self.running();
        let ended = self.run("on_deactivate", None, &mut running, || grain.deactivate(reason, &self.context)).await;
        self.lock().on_deactivate = HookProgress::NotDue;
        if ended.is_err()
            && let Some(running) = running
        {
            let error = format!("the grain panicked: {}", running.panic);
            self.context.record_error("on_deactivate", None, Outcome::Failed, &error);
            self.context.report_failed_deactivation(&error);
        }
    }

    /// Waits until this node holds its lease, which shows that it has not been evicted. Callers time out if their
    /// deadline passes in the meantime.
    pub(super) async fn await_lease(&self) {
        let cluster = &self.context.cluster;
        let now = Instant::now();
        if !cluster.lease().holds(now, &mut None) {
            if let Some(next) = self.expire(now) {
                cluster.expire_at(self.context.activation, next);
            }
            // Boxed, so that this rare path does not enlarge every task's future.
            Box::pin(cluster.lease().held()).await;
        }
    }

    /// Waits for the lease after a dequeued message has waited for its turn. If the activation was discarded in the
    /// meantime, puts the message back and returns `false`.
    pub(super) async fn may_resume(&self, message: &Envelope) -> bool {
        self.await_lease().await;
        if !self.lock().is_discarded() {
            return true;
        }
        let unhandled = message.copy_for(self.take_caller().reply);
        self.lock().mailbox.push_front(unhandled);
        false
    }
}

/// The task of a cell. However it exits, the activation ends with it, unless the grain went cold.
struct CellTask {
    /// `None` once the task is running.
    start: Option<TaskStart>,
    end: TaskExit,
    cell: Arc<Cell>,
}

impl Drop for CellTask {
    fn drop(&mut self) {
        let cell = &self.cell;
        let activation = cell.context.activation;
        if !matches!(self.end, TaskExit::Cold)
            && let Some(driver) = cell.context.known_driver()
        {
            driver.abort();
        }
        let ended = match std::mem::replace(&mut self.end, TaskExit::Cold) {
            TaskExit::Cold => return,
            TaskExit::Deactivated(reason) => Ended::Deactivated(activation, reason),
            TaskExit::NotActivated(refusal) => Ended::NotActivated(activation, refusal),
        };
        // A grain is dropped before its activation ends.
        self.start = None;
        cell.close().waker = None;
        observer::activation_ended(&cell.context.identity, &ended);
        cell.context.ended(ended);
        serve_backlog(cell.context.cluster.instance(), &cell.context.identity);
    }
}
