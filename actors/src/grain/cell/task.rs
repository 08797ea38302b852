//! The task of a cell: it activates the grain, runs its turns, and deactivates it or lets it go cold.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;

use futures_util::future::BoxFuture;
use gristmill_core::placement::DeactivationReason;
use gristmill_core::placement::deactivation::{Cause, Ending, Phase, Start};
use tokio::time::Instant;

use super::{AnyGrain, Cell, TaskExit, TaskStart};
use crate::call::outcome::Outcome;
use crate::call::{ActivationHandle as _, Ended, Envelope};
use crate::request::serve_backlog;
use crate::runtime::sync::lock;
use crate::telemetry::losses::Loss;
use crate::telemetry::observer;

impl Cell {
    /// Spawns the task on the node's runtime, regardless of the caller's. Must not be called under the lock, because a
    /// runtime that has shut down drops the task immediately.
    pub(super) fn spawn(self: Arc<Self>, start: TaskStart) {
        let cell = Arc::clone(&self);
        let mut task = CellTask { start: Some(start), end: TaskExit::Cancelled, cell: self };
        cell.context.cluster.current_node().runtime.spawn(async move {
            let waker = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
            task.cell.lock().waker = Some(waker);
            let Some(start) = task.start.take() else { return };
            let end = task.cell.unless_aborted(pin!(task.cell.main_loop(start))).await;
            task.end = end.unwrap_or(TaskExit::Cancelled);
            if !matches!(task.end, TaskExit::Cold) {
                Box::pin(task.cell.conclude(&task.end)).await;
            }
            drop(task);
        });
    }

    /// Runs work of the cell's task until the activation is stopped by force, which wakes that task.
    fn unless_aborted<F: Future>(&self, mut work: Pin<&mut F>) -> impl Future<Output = Option<F::Output>> {
        poll_fn(move |cx| {
            if self.ending.has_reached(Phase::Aborted) {
                return Poll::Ready(None);
            }
            work.as_mut().poll(cx).map(Some)
        })
    }

    /// Finishes the work that outlasts the grain's code, reports its hook, and packs its parcel.
    async fn conclude(&self, exit: &TaskExit) {
        self.context.shut_down_tasks().await;
        let driver = self.context.known_driver();
        if self.has_reached(Phase::Aborted)
            && let Some(driver) = driver
            && Box::pin(driver.finish_after_stop()).await
        {
            self.ending.update(Ending::finish_hook);
        }
        // The directory may not know of this end yet, so new messages have to wait in the mailbox until now.
        self.unless_aborted(pin!(self.await_publications())).await;

        match exit {
            TaskExit::Deactivated(cause) => self.apply(&mut self.lock(), *cause, Start::Now),
            TaskExit::Cold | TaskExit::NotActivated(_) | TaskExit::Cancelled => {}
        }
        // `on_activate` may have deleted the grain too, which must not start from its parcel again.
        if driver.is_some_and(|driver| driver.pipeline.has_deleted()) {
            self.apply(&mut self.lock(), Cause::Deleted, Start::Now);
        }
        if !matches!(exit, TaskExit::NotActivated(_)) {
            self.context.report_unfinished_hook(self.ending());
            self.pack_parcel();
        }
    }

    /// The handle of a struct grain wraps this cell, and has the state.
    fn pack_parcel(&self) {
        if self.context.is_listed()
            && let Some(handle) = self.context.cluster.original_node().activations.get(self.context.activation)
        {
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

    #[inline(never)]
    pub(super) fn deactivate<'a>(&'a self, grain: &'a mut dyn AnyGrain) -> BoxFuture<'a, TaskExit> {
        Box::pin(async move {
            self.context.shut_down_tasks().await;
            if let Some(driver) = self.context.known_driver() {
                driver.pipeline.settled().await;
                if driver.pipeline.is_closed() {
                    // The grain's memory differs from what is stored.
                    driver.finish().await;
                    driver.checked().await;
                    return TaskExit::Deactivated(if driver.pipeline.has_deleted() {
                        Cause::Deleted
                    } else {
                        Cause::CommitFailed
                    });
                }
            }

            self.await_lease().await;
            let (cause, runs_hook) = self.ending.update(|it| (it.cause().unwrap_or(Cause::Stopped), it.begin_hook()));
            if runs_hook {
                self.run_on_deactivate(grain, cause.rule().reason).await;
            }
            if let Some(driver) = self.context.known_driver() {
                driver.finish().await;
                driver.checked().await;
            }
            TaskExit::Deactivated(cause)
        })
    }

    async fn run_on_deactivate(&self, grain: &mut dyn AnyGrain, reason: DeactivationReason) {
        let mut running = self.running();
        let ended = self.run("on_deactivate", None, &mut running, || grain.deactivate(reason, &self.context)).await;
        self.ending.update(Ending::finish_hook);
        if ended.is_err()
            && let Some(running) = running
        {
            let error = format!("the grain panicked: {}", running.panic);
            self.context.record_error("on_deactivate", None, Outcome::Failed, &error);
            self.context.report_loss(Loss::FailedHook, &error);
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

    /// Puts a dequeued message back, as the next one.
    pub(super) fn requeue_first(&self, message: &Envelope) {
        let unhandled = message.copy_for(self.take_caller().reply);
        let mut work = lock(&self.work);
        let mut inner = self.lock();
        self.expire_at(&mut inner, unhandled.local_deadline());
        match &mut *work {
            Some(work) if self.may_begin_turn() => work.queue.push_front(unhandled),
            _ => inner.mailbox.push_front(unhandled),
        }
    }

    /// Waits for the lease after a dequeued message has waited for its turn. If the activation was discarded in the
    /// meantime, puts the message back and returns `false`.
    pub(super) async fn may_resume(&self, message: &Envelope) -> bool {
        self.await_lease().await;
        if self.may_begin_turn() {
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
            driver.abort(cell.ending().is_crash());
        }
        let ended = match std::mem::replace(&mut self.end, TaskExit::Cold) {
            TaskExit::Cold => return,
            TaskExit::Deactivated(cause) => Ended::Deactivated(activation, cause.rule().reason),
            TaskExit::Cancelled => {
                let abort = cell.ending().cause().map(Cause::rule).filter(|rule| rule.phase == Phase::Aborted);
                Ended::Deactivated(activation, abort.map_or(DeactivationReason::Unresponsive, |rule| rule.reason))
            }
            TaskExit::NotActivated(refusal) => Ended::NotActivated(activation, refusal),
        };
        // A grain is dropped before its activation ends.
        self.start = None;
        cell.close(lock(&cell.work), cell.lock());
        cell.lock().waker = None;
        observer::activation_ended(&cell.context.identity, &ended);
        cell.context.ended(ended, cell.ending());
        serve_backlog(cell.context.cluster.original_node(), &cell.context.identity);
    }
}
