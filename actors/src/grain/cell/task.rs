//! The task of a cell: it activates the grain, runs its turns, and deactivates it or lets it go cold.

use std::collections::VecDeque;
use std::fmt;
use std::future::{Future, poll_fn};
use std::ops::ControlFlow::{self, Break, Continue};
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt as _;
use gristmill_core::placement::{DeactivationReason, Unresolved};
use gristmill_core::request::Failure;
use tokio::time::Instant;

use super::mailbox::LoadShedder;
use super::transactions::InternalStep;
use super::{Cell, CellState, MAX_BURSTS, TaskStart};
use crate::call::outcome::Outcome;
use crate::call::{
    ActivationHandle as _, Call, Deadline, Ended, Envelope, ErrorCode, GrainError, Reply, ReplyTo, Running,
};
use crate::grain::settings::OnPanic;
use crate::grain::{Grain, panic_message};
use crate::persistence::TurnEnd;
use crate::request::serve_backlog;
use crate::runtime::sync::lock;
use crate::telemetry::statistics::Begun;
use crate::telemetry::warn_throttled;

/// The number of turns after which a busy grain yields to other tasks.
const TURN_BUDGET: u32 = 128;

/// The state that a task carries from turn to turn.
struct TurnState<G> {
    /// `None` once the grain is cold.
    grain: Option<Box<G>>,
    /// `None` when the grain is to be deactivated.
    message: Option<Envelope>,
    overload: LoadShedder,
    /// The cached expiry of the node's lease.
    lease: Option<Instant>,
    /// The start of the turn.
    begun: Instant,
}

/// The reason why a task exits.
enum TaskExit {
    /// The grain stays in its cell, without a task.
    Cold,
    /// The activation has ended.
    Deactivated(DeactivationReason),
    /// The activation failed.
    NotActivated(Unresolved),
}

/// The reason why user code did not complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Interruption {
    #[error("panicked")]
    Panicked,
    #[error("took longer than {0:?}")]
    TimedOut(Duration),
}

impl Interruption {
    fn error(self) -> GrainError {
        let code = if self == Self::Panicked { ErrorCode::Panicked } else { ErrorCode::Unknown };
        GrainError::new(code, format!("the grain {self}"))
    }
}

impl<G: Grain> Cell<G> {
    /// Spawns the task on the node's runtime, regardless of the caller's. Must not be called under the lock, because a
    /// runtime that has shut down drops the task immediately.
    pub(super) fn spawn(self: Arc<Self>, start: TaskStart<G>) {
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
                poll_fn(move |cx| match stopped.load(Ordering::Acquire) {
                    true => Poll::Ready(TaskExit::Deactivated(DeactivationReason::Unresponsive)),
                    false => main_loop.as_mut().poll(cx),
                })
                .await
            };
            task.end = end;
            if !matches!(task.end, TaskExit::Cold) {
                task.cell.context.shut_down_tasks().await;
            }
            drop(task);
        });
    }

    async fn main_loop(&self, start: TaskStart<G>) -> TaskExit {
        let grain = match start {
            TaskStart::Resume(grain) => grain,
            // Rare paths are boxed, so that they do not enlarge every task's future.
            TaskStart::Activate => match Box::pin(self.activate()).await {
                Ok(grain) => grain,
                Err(refusal) => return TaskExit::NotActivated(refusal),
            },
        };
        let mut running = self.running(false);
        let overload = LoadShedder::default();
        let begun = self.context.since;
        let mut turn = TurnState { grain: Some(grain), message: None, overload, lease: None, begun };
        let mut is_first = true;
        let mut budget = TURN_BUDGET;
        loop {
            // The task yields between messages, so that a discard in the meantime returns all that have not run.
            if budget == 0 {
                budget = TURN_BUDGET;
                tokio::task::yield_now().await;
            }
            if !poll_fn(|_| self.poll_turn(&mut turn)).await {
                self.await_lease().await;
                continue;
            }
            let Some(grain) = &mut turn.grain else { return TaskExit::Cold };
            let Some(mut message) = turn.message.as_ref() else { return Box::pin(self.deactivate(grain)).await };
            // Before a reserved message begins its turn, which cannot be put back.
            if let Some(driver) = self.context.known_driver().filter(|driver| driver.is_full()) {
                Box::pin(self.await_commits(driver)).await;
                if !Box::pin(self.may_resume(message)).await {
                    continue;
                }
            }
            let unwrapped;
            let mut is_durable = false;
            if message.is_reserved() {
                match Box::pin(self.handle_internal(message)).await {
                    InternalStep::Call(call, durable) => {
                        (unwrapped, is_durable) = (call, durable);
                        (message, turn.begun) = (&unwrapped, Instant::now());
                        if let Some(work) = &mut *lock(&self.work) {
                            work.end_running();
                            (work.method, work.running_since) = (message.message.clone(), Some(turn.begun));
                        }
                    }
                    InternalStep::Done => continue,
                }
            }
            budget -= 1;
            let driver = self.context.known_driver();
            let earlier = driver.and_then(|driver| driver.earlier());
            if let Some(running) = &mut running {
                if let Some(driver) = driver {
                    running.background = is_durable.then(|| Arc::clone(driver.priority()));
                }
                running.origin.clone_from(&message.origin);
                running.earlier = earlier;
                if let Some(span) = self.context.span(message) {
                    running.span = Some(span);
                }
            }
            // The block keeps the reply out of the task's future.
            let slow_path = {
                let limit = self.settings.turn_timeout;
                let begun = self.context.begin_call(turn.begun);
                let name = &message.message;
                let handled =
                    self.run(name, limit, &mut running, || grain.receive(Call::new(message), &self.context)).await;
                match &handled {
                    Ok(answer) => self.context.count_call(&message.message, begun, answer.as_ref().err()),
                    Err(interruption) => self.count_interrupted(message, begun, *interruption),
                }
                if let Some(running) = running.as_mut().filter(|it| it.span.is_some() || !matches!(handled, Ok(Ok(_))))
                {
                    self.record(message, running, &handled);
                }
                if std::mem::take(&mut is_first) {
                    self.context.apply_deferred_stop();
                }
                match (handled, self.context.known_driver().filter(|driver| driver.is_exclusive())) {
                    (Ok(answer), None) => match self.end_turn(answer) {
                        false => continue,
                        true => self.reload(&mut turn.grain).boxed(),
                    },
                    (Ok(answer), Some(driver)) => {
                        let grain = &mut turn.grain;
                        async move {
                            self.end_exclusive_turn(driver, answer).await;
                            self.reload(grain).await
                        }
                        .boxed()
                    }
                    (Err(interruption), _) => self.end_interrupted_turn(message, interruption, &mut turn.grain).boxed(),
                }
            };
            if let Break(reason) = slow_path.await {
                self.context.interrupt_streams();
                return TaskExit::Deactivated(reason);
            }
        }
    }

    /// Fails the call. The activation ends, unless the turn panicked and the kind has [`OnPanic::Keep`].
    async fn end_interrupted_turn(
        &self,
        message: &Envelope,
        interruption: Interruption,
        grain: &mut Option<Box<G>>,
    ) -> ControlFlow<DeactivationReason> {
        warn_throttled!(
            self.context.cluster.instance(),
            identity = %self.context.identity,
            message = %message.message,
            "a grain {interruption}"
        );
        let error = Err(interruption.error());
        if interruption == Interruption::Panicked && self.settings.on_panic == OnPanic::Keep {
            return if self.end_turn(error) { self.reload(grain).await } else { Continue(()) };
        }
        let (caller, _) = self.take_caller();
        let reason = match interruption {
            Interruption::Panicked => {
                caller.answer(error.clone());
                DeactivationReason::Panicked
            }
            Interruption::TimedOut(_) => {
                caller.fail(Failure::UnknownOutcome(format!("the grain {interruption}")));
                DeactivationReason::Unresponsive
            }
        };
        if let Some(driver) = self.context.known_driver() {
            // Earlier turns still commit.
            driver.end_turn(ReplyTo::default(), None, error);
            driver.close();
            driver.settled().await;
        }
        Break(reason)
    }

    #[cold]
    fn count_interrupted(&self, call: &Envelope, begun: Begun, interruption: Interruption) {
        self.context.count_call(&call.message, begun, Some(&interruption.error()));
    }

    /// Ends the span of a turn, and records its error.
    #[cold]
    fn record(
        &self,
        call: &Envelope,
        running: &mut Running,
        handled: &Result<Result<Reply, GrainError>, Interruption>,
    ) {
        let span = running.span.take();
        let failed = |outcome, error: &dyn fmt::Display| {
            self.context.record_error(&call.message, span.as_deref(), outcome, error)
        };
        match handled {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => failed(Outcome::of(error), error),
            Err(Interruption::Panicked) => {
                failed(Outcome::Failed, &format_args!("the grain panicked: {}", running.panic))
            }
            Err(interruption) => failed(Outcome::Failed, &format_args!("the grain {interruption}")),
        }
    }

    /// The caller of the running turn, and its deadline.
    #[inline]
    pub(super) fn take_caller(&self) -> (ReplyTo, Option<Deadline>) {
        let mut work = lock(&self.work);
        work.as_mut().map(|work| work.take_caller()).unwrap_or_default()
    }

    /// Replies to the caller as soon as the turn's changes have committed. Returns `true` if the grain must be
    /// reloaded.
    #[inline(always)]
    pub(super) fn end_turn(&self, answer: Result<Reply, GrainError>) -> bool {
        let (caller, deadline) = self.take_caller();
        let Some(driver) = self.context.known_driver() else {
            caller.answer(answer);
            return false;
        };
        let deadline = deadline.map(|deadline| deadline.end);
        let local = deadline.filter(|_| caller.is_local());
        let TurnEnd { is_pending, must_reload } = driver.end_turn(caller, deadline, answer);
        if is_pending {
            self.expire_at(&mut self.lock(), local);
        }
        must_reload
    }

    pub(super) async fn make_grain(&self) -> Result<Result<Box<G>, GrainError>, Interruption> {
        self.await_lease().await;
        let activation = async {
            let mut grain = Box::new((self.make)());
            grain.on_activate(&self.context).await.map(|()| grain)
        };
        self.run("on_activate", self.settings.activation_timeout, &mut self.running(true), || activation).await
    }

    async fn activate(&self) -> Result<Box<G>, Unresolved> {
        let refusal = match self.make_grain().await {
            Ok(Ok(grain)) => {
                self.lock().activated = true;
                self.context.activated();
                return Ok(grain);
            }
            Ok(Err(error)) if error.is_transient() => Unresolved::Unavailable(error.to_string()),
            Ok(Err(error)) => Unresolved::ActivationFailed(error.to_string()),
            Err(interruption) => Unresolved::ActivationFailed(format!("the activation {interruption}")),
        };
        let failure = Failure::Unresolved(refusal.clone());
        self.fail_queue(&failure);
        self.context.known_driver().inspect(|driver| driver.end_reads(failure));
        Err(refusal)
    }

    async fn deactivate(&self, grain: &mut G) -> TaskExit {
        self.context.shut_down_tasks().await;
        if let Some(driver) = self.context.known_driver() {
            driver.settled().await;
            if driver.is_closed() {
                // The grain's memory differs from what is stored.
                return TaskExit::Deactivated(DeactivationReason::Stopped);
            }
        }
        self.await_lease().await;
        let reason = self.lock().drain.unwrap_or(DeactivationReason::Stopped);
        let mut running = self.running(false);
        let ended = self.run("on_deactivate", None, &mut running, || grain.on_deactivate(reason, &self.context));
        if reason != DeactivationReason::Discarded && ended.await.is_err() {
            warn_throttled!(
                self.context.cluster.instance(),
                identity = %self.context.identity,
                "a grain panicked in on_deactivate"
            );
        }
        if let Some(driver) = self.context.known_driver() {
            driver.close();
            driver.settled().await;
        }
        TaskExit::Deactivated(reason)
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
        let Envelope { message, data, origin, .. } = message;
        let reply = self.take_caller().0;
        let unhandled = Envelope { message: message.clone(), data: data.clone(), origin: origin.clone(), reply };
        self.lock().mailbox.push_front(unhandled);
        false
    }

    pub(super) fn running(&self, activates: bool) -> Option<Box<Running>> {
        let grain = Arc::clone(&self.context.identity);
        let member = self.context.cluster.id();
        Some(Box::new(Running { activates, ..Running::new(grain, member) }))
    }

    /// Runs user code with an optional timeout, and catches its panics.
    pub(super) async fn run<F: Future>(
        &self,
        method: &str,
        limit: Option<Duration>,
        running: &mut Option<Box<Running>>,
        code: impl FnOnce() -> F,
    ) -> Result<F::Output, Interruption> {
        let mut code = pin!(AssertUnwindSafe(async { code().await }).catch_unwind());
        let mut waits = false;
        let mut timer = None;
        poll_fn(|cx| {
            if let Some(running) = running.as_mut().filter(|running| waits && running.has_callers())
                && lock(&self.work).as_ref().is_some_and(|work| work.caller.is_none() || work.caller.is_cancelled())
            {
                running.forget_callers();
            }
            if let Poll::Ready(done) = Running::run(running, method, || code.as_mut().poll(cx)) {
                if let (Err(panic), Some(running)) = (&done, &mut *running) {
                    running.panic = panic_message(&**panic).into();
                }
                return Poll::Ready(done.map_err(|_| Interruption::Panicked));
            }
            if !std::mem::replace(&mut waits, true) {
                timer = limit.map(|limit| (Box::pin(tokio::time::sleep(limit)), limit));
                let (mut work, mut inner) = (lock(&self.work), self.lock());
                let deadline = match &mut *work {
                    Some(work) => work.deadline(),
                    // The grain is activating for the first queued message.
                    None => inner.mailbox.front().and_then(Envelope::local_deadline),
                };
                self.expire_at(&mut inner, deadline);
            }
            match &mut timer {
                Some((timer, limit)) => timer.as_mut().poll(cx).map(|()| Err(Interruption::TimedOut(*limit))),
                None => Poll::Pending,
            }
        })
        .await
    }

    /// Takes the next message. If there is none, the task parks, or the grain goes cold or is to be deactivated.
    /// Returns `false` if no turn may start because the node's lease has expired.
    fn poll_turn(&self, turn: &mut TurnState<G>) -> Poll<bool> {
        turn.message = None;
        let mut slot = lock(&self.work);
        let work = slot.get_or_insert_default();
        work.end_running();
        if self.context.known_driver().is_some_and(|driver| driver.is_closed()) {
            return Poll::Ready(true);
        }
        loop {
            if !work.queue.is_empty() {
                let now = Instant::now();
                if !self.context.cluster.lease().holds(now, &mut turn.lease) {
                    return Poll::Ready(false);
                }
                if work.begin_next(now, &mut turn.overload) {
                    (turn.message, turn.begun) = (work.queue.pop_front(), now);
                    return Poll::Ready(true);
                }
            }
            let mut inner = self.lock();
            if self.stopped.load(Ordering::Relaxed) {
                // `stop` has woken the task, which exits when it is polled again.
                return Poll::Pending;
            }
            if inner.is_discarded() {
                return Poll::Ready(true);
            }
            if inner.mailbox.is_empty() {
                turn.overload = LoadShedder::default();
                // `clear` rewinds the ring buffer, so the next message reuses the last one's slot, which is in the
                // cache.
                work.queue.clear();
                std::mem::swap(&mut inner.mailbox, &mut work.queue);
                let rest = inner.park_or_exit(turn);
                if turn.grain.is_none() {
                    *slot = None;
                }
                return rest;
            }
            std::mem::swap(&mut inner.mailbox, &mut work.queue);
            turn.overload.has_queue = work.queue.len() > 1;
        }
    }
}

impl<G> CellState<G> {
    /// Parks or ends a task that has no work.
    fn park_or_exit(&mut self, turn: &mut TurnState<G>) -> Poll<bool> {
        if self.drain.is_some() {
            return Poll::Ready(true);
        }
        if self.bursts > 0 {
            self.idle_sweeps = 0;
        }
        if self.bursts > MAX_BURSTS {
            self.parked = true;
            return Poll::Pending;
        }
        self.mailbox = VecDeque::new();
        self.waker = None;
        self.cold = turn.grain.take().map(TaskStart::Resume);
        Poll::Ready(true)
    }
}

/// The task of a cell. However it exits, the activation ends with it, unless the grain went cold.
struct CellTask<G: Grain> {
    /// `None` once the task is running.
    start: Option<TaskStart<G>>,
    end: TaskExit,
    cell: Arc<Cell<G>>,
}

impl<G: Grain> Drop for CellTask<G> {
    fn drop(&mut self) {
        let cell = &self.cell;
        let activation = self.cell.context.activation;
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
        cell.context.cluster.ended(ended);
        serve_backlog(cell.context.cluster.instance(), &cell.context.identity);
    }
}
