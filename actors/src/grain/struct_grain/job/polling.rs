//! Polls the function of a job, and lets its steps proceed as their [`StepOrder`] decides.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use gristmill_core::transaction::job::{Patch, Request, StepOrder};
use tokio::task::coop::has_budget_remaining;

use crate::grain::struct_grain::shared::run::Run;

/// A function that still wakes itself after this many polls counts as blocked, because the work of a step may spin.
const MAX_POLLS: usize = 16;

impl Run {
    /// Polls the function until it returns, or none of its steps can proceed.
    pub(super) fn poll_function<F: Future>(&self, mut function: Pin<&mut F>, cx: &Context<'_>) -> Poll<F::Output> {
        self.waker.register(cx.waker());
        loop {
            let polled = self.poll_until_blocked(function.as_mut());
            if polled.is_ready() {
                self.lock().has_replayed = true;
                return polled;
            }
            // Without a budget, tokio's `select!` and channels return `Pending` although they are not blocked.
            if !has_budget_remaining() {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }

            let released = self.lock().journal.order.release();
            if released.is_empty() {
                let mut state = self.lock();
                state.has_replayed = state.has_replayed || !state.journal.awaits_timeout();
                return Poll::Pending;
            }
            for name in released {
                let waker = self.lock().parked.remove(&name);
                if let Some(waker) = waker {
                    waker.wake();
                }
            }
        }
    }

    /// Waits until a step without a record may begin.
    pub(super) async fn ready_to_begin(&self, name: &str) {
        self.record_timeouts();
        self.park(name, StepOrder::may_begin).await;
    }

    /// Whether a patch applies at this point of the function.
    pub(super) fn is_patched(&self, name: &str) -> bool {
        assert!(!self.abort_if_working(), "`job.patched({name:?})` is inside the work of a step: move it out");
        let mut state = self.lock();
        let record = match state.journal.patch(name) {
            Patch::Recorded => return true,
            Patch::New(record) if !state.skips_new_patches => record,
            Patch::New(_) | Patch::Skipped => return false,
        };
        state.has_new_patch = true;
        // No step begins in a halted attempt, so the next one decides again.
        if !self.is_halted() && state.journal.reserve_decision(&record) {
            drop(state);
            drop(self.enqueue(Request::Record(record), None));
        }
        true
    }

    /// In a retry, the step may have failed before the function reached the wait.
    pub(super) fn may_race_a_wait(&self) -> bool {
        let state = self.lock();
        !self.is_halted() && (state.position.failures > 0 || state.journal.order.has_open_waits())
    }

    /// Waits until the open waits have had their chance to end.
    pub(super) async fn ready_after_waits(&self, name: &str) {
        self.park(name, StepOrder::may_begin_after_waits).await;
    }

    /// Waits until a step may return its recorded result.
    pub(super) async fn ready_to_return(&self, name: &str) {
        self.park(name, StepOrder::may_return).await;
    }

    /// One poll is not enough if a branch wakes another, or a combinator such as `FuturesUnordered` yields.
    fn poll_until_blocked<F: Future>(&self, mut function: Pin<&mut F>) -> Poll<F::Output> {
        let waker = Waker::from(Arc::clone(&self.waker));
        for _ in 0..MAX_POLLS {
            self.waker.reset();
            let polled = function.as_mut().poll(&mut Context::from_waker(&waker));
            if polled.is_ready() || !self.waker.is_woken() {
                return polled;
            }
        }
        Poll::Pending
    }

    fn record_timeouts(&self) {
        // No step begins in a halted attempt, so its timeouts decide nothing.
        if self.is_halted() {
            return;
        }
        let records = self.lock().journal.take_timeouts(self.began.elapsed());
        for record in records {
            drop(self.enqueue(Request::Record(record), None));
        }
    }

    async fn park(&self, name: &str, may_proceed: fn(&mut StepOrder, &str) -> bool) {
        poll_fn(|cx| {
            let mut state = self.lock();
            if may_proceed(&mut state.journal.order, name) {
                return Poll::Ready(());
            }
            state.parked.insert(name.into(), cx.waker().clone());
            Poll::Pending
        })
        .await;
    }
}
