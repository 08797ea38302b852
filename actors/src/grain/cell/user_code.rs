//! Runs user code in the context of its grain and within its timeout, and catches its panics.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::Sleep;

use super::Cell;
use crate::call::{Envelope, ErrorCode, GrainError, Reply, Running, awaited};
use crate::grain::panic_message;
use crate::runtime::sync::lock;

/// The reason why user code did not complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Interruption {
    #[error("panicked")]
    Panicked,
    #[error("took longer than {0:?}")]
    TimedOut(Duration),
}

impl Interruption {
    pub(super) fn error(self) -> GrainError {
        let code = if self == Self::Panicked { ErrorCode::Panicked } else { ErrorCode::Unknown };
        GrainError::new(code, format!("the grain {self}"))
    }
}

/// The answer of a turn, unless it was interrupted.
pub(super) type Handled = Result<Result<Reply, GrainError>, Interruption>;

/// One execution of user code.
pub(super) struct Execution<'a> {
    cell: &'a Cell,
    method: &'a str,
    limit: Option<Duration>,
    running: &'a mut Option<Box<Running>>,
    has_waited: bool,
    timer: Option<Pin<Box<Sleep>>>,
}

impl<'a> Execution<'a> {
    #[inline]
    pub(super) const fn new(
        cell: &'a Cell,
        method: &'a str,
        limit: Option<Duration>,
        running: &'a mut Option<Box<Running>>,
    ) -> Self {
        Self { cell, method, limit, running, has_waited: false, timer: None }
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn poll<T>(
        &mut self,
        code: Pin<&mut (dyn Future<Output = T> + '_)>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<T, Interruption>> {
        if self.has_waited
            && let Some(running) = self.running
            && running.has_callers()
            && lock(&self.cell.work).as_ref().is_some_and(|work| work.is_caller_gone())
        {
            running.forget_callers();
        }

        let checks_deadlock = self.has_waited && self.cell.checks_deadlock.load(Ordering::Relaxed);
        if checks_deadlock {
            self.cell.checks_deadlock.store(false, Ordering::Relaxed);
            awaited::begin_recording();
        }
        let polled = Running::run(self.running, self.method, || catch_unwind(AssertUnwindSafe(|| code.poll(cx))));
        if checks_deadlock {
            let awaited = awaited::end_recording();
            if matches!(polled, Ok(Poll::Pending)) {
                self.cell.refuse_deadlocked_calls(self.method, &awaited);
            }
        }

        match polled {
            Ok(Poll::Ready(output)) => Poll::Ready(Ok(output)),
            Ok(Poll::Pending) => self.poll_timeout(cx).map(Err),
            Err(panic) => {
                self.cell.context.log_panic(self.method, panic_message(&*panic));
                if let Some(running) = self.running {
                    running.panic = panic_message(&*panic).into();
                }
                Poll::Ready(Err(Interruption::Panicked))
            }
        }
    }

    /// Called when the code of a turn waits.
    pub(super) fn suspend_permit(&self) {
        if let Some(driver) = self.cell.context.known_driver() {
            driver.pipeline.suspend_permit();
        }
    }

    fn poll_timeout(&mut self, cx: &mut Context<'_>) -> Poll<Interruption> {
        if !self.has_waited {
            self.has_waited = true;
            self.cell.watch_caller_deadline();
        }
        let Some(limit) = self.limit else { return Poll::Pending };
        let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(limit)));
        timer.as_mut().poll(cx).map(|()| Interruption::TimedOut(limit))
    }
}

impl Cell {
    /// Creates the context for [`run`](Self::run), which moves it out of the `Option` during each poll.
    pub(super) fn running(&self) -> Option<Box<Running>> {
        let mut running = Running::new(Arc::clone(&self.context.identity), self.context.cluster.id()).boxed();
        running.is_local = self.settings.is_local;
        running.fails_in_outage =
            self.context.known_driver().is_some_and(|driver| driver.pipeline.serves_from_memory());
        Some(running)
    }

    /// Runs user code with an optional timeout, and catches its panics.
    pub(super) async fn run<F: Future>(
        &self,
        method: &str,
        limit: Option<Duration>,
        running: &mut Option<Box<Running>>,
        code: impl FnOnce() -> F,
    ) -> Result<F::Output, Interruption> {
        let mut code = pin!(async { code().await });
        let mut execution = Execution::new(self, method, limit, running);
        poll_fn(|cx| execution.poll(code.as_mut(), cx)).await
    }

    /// Has the placement actor enforce the deadline of a local caller, once user code has to wait.
    #[inline]
    pub(super) fn watch_caller_deadline(&self) {
        let mut work = lock(&self.work);
        let mut inner = self.lock();
        let deadline = match &mut *work {
            Some(work) => work.deadline(),
            // The grain is activating for the first queued message.
            None => inner.mailbox.front().and_then(Envelope::local_deadline),
        };
        self.expire_at(&mut inner, deadline);
    }
}
