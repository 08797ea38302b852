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

use super::mailbox::Overload;
use super::transactions::Own;
use super::{BURSTS, Cell, Inner, Start};
use crate::call::outcome::Outcome;
use crate::call::{
    ActivationHandle as _, Call, Deadline, Ended, Envelope, ErrorCode, GrainError, Reply, ReplyTo, Running,
};
use crate::grain::Grain;
use crate::grain::settings::OnPanic;
use crate::persistence::TurnEnd;
use crate::request::serve_backlog;
use crate::runtime::sync::lock;
use crate::telemetry::warn_throttled;

/// Turns after which a busy grain lets other tasks of its worker run.
const TURN_BUDGET: u32 = 128;

/// What a task works on.
struct Step<G> {
    /// None once it is cold.
    grain: Option<Box<G>>,
    /// None when the grain is to be deactivated.
    message: Option<Envelope>,
    overload: Overload,
    /// The end of the node's lease, as it was last seen.
    lease: Option<Instant>,
}

/// How a task ends.
enum End {
    /// The grain rests in its cell.
    Cold,
    /// The activation is over.
    Deactivated(DeactivationReason),
    /// There was no activation.
    NotActivated(Unresolved),
}

/// Why user code did not come to its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Broken {
    #[error("panicked")]
    Panicked,
    #[error("took longer than {0:?}")]
    TimedOut(Duration),
}

impl<G: Grain> Cell<G> {
    /// Spawns the task on the node's runtime, whichever the caller is on. Not to be called under the lock: a runtime
    /// that has ended drops the task at once.
    pub(super) fn spawn(self: Arc<Self>, start: Start<G>) {
        let cell = Arc::clone(&self);
        let mut task = Task { start: Some(start), end: End::Deactivated(DeactivationReason::Unresponsive), cell: self };
        cell.context.cluster.node().runtime.spawn(async move {
            let waker = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
            task.cell.lock().waker = Some(waker);
            let Some(start) = task.start.take() else { return };
            let end = {
                let (stopped, mut instance) = (&task.cell.stopped, pin!(task.cell.live(start)));
                poll_fn(move |cx| match stopped.load(Ordering::Acquire) {
                    true => Poll::Ready(End::Deactivated(DeactivationReason::Unresponsive)),
                    false => instance.as_mut().poll(cx),
                })
                .await
            };
            task.end = end;
            if !matches!(task.end, End::Cold) {
                task.cell.context.end_work().await;
            }
            drop(task);
        });
    }

    async fn live(&self, start: Start<G>) -> End {
        let grain = match start {
            Start::Resume(grain) => grain,
            // What happens seldom is boxed, since its room would be in every task.
            Start::Activate => match Box::pin(self.activate()).await {
                Ok(grain) => grain,
                Err(refusal) => return End::NotActivated(refusal),
            },
        };
        let mut running = self.running(false);
        let mut turn = Step { grain: Some(grain), message: None, overload: Overload::default(), lease: None };
        let mut turns: u32 = 0;
        loop {
            if !poll_fn(|_| self.poll_turn(&mut turn)).await {
                self.await_lease().await;
                continue;
            }
            let Some(grain) = &mut turn.grain else { return End::Cold };
            let Some(mut message) = turn.message.as_ref() else { return Box::pin(self.deactivate(grain)).await };
            let unwrapped;
            let mut is_durable = false;
            if message.is_own() {
                match Box::pin(self.take_own(message)).await {
                    Own::Call(call, durable) => {
                        (unwrapped, is_durable) = (call, durable);
                        message = &unwrapped;
                    }
                    Own::Done => continue,
                }
            }
            turns = turns.wrapping_add(1);
            if turns.is_multiple_of(TURN_BUDGET) {
                tokio::task::yield_now().await;
                self.await_lease().await;
            }
            let driver = self.context.known_driver();
            let (earlier, is_full) = driver.and_then(|driver| driver.earlier()).unzip();
            if let (Some(driver), Some(true)) = (driver, is_full) {
                Box::pin(self.await_commits(driver)).await;
            }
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
            // In a block, so that the answer takes no room in the task.
            let unusual = {
                let limit = self.settings.turn_timeout;
                let handled = self.run(limit, &mut running, || grain.receive(Call::new(message), &self.context)).await;
                if let Some(running) = running.as_mut().filter(|it| it.span.is_some() || !matches!(handled, Ok(Ok(_))))
                {
                    self.record(message, running, &handled);
                }
                if turns == 1 {
                    self.context.has_begun();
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
                    (Err(broken), _) => self.end_broken_turn(message, broken, &mut turn.grain).boxed(),
                }
            };
            if let Break(reason) = unusual.await {
                return End::Deactivated(reason);
            }
        }
    }

    /// Tells the caller. The activation ends, unless its kind keeps a grain that has panicked.
    async fn end_broken_turn(
        &self,
        message: &Envelope,
        broken: Broken,
        grain: &mut Option<Box<G>>,
    ) -> ControlFlow<DeactivationReason> {
        warn_throttled!(self.context.cluster.instance(), identity = %self.context.identity, message = %message.message, "a grain {broken}");
        let code = if broken == Broken::Panicked { ErrorCode::Panicked } else { ErrorCode::Unknown };
        let error = Err(GrainError::new(code, format!("the grain {broken}")));
        if broken == Broken::Panicked && self.settings.on_panic == OnPanic::Keep {
            return if self.end_turn(error) { self.reload(grain).await } else { Continue(()) };
        }
        let (caller, _) = self.take_caller();
        let reason = match broken {
            Broken::Panicked => {
                caller.answer(error.clone());
                DeactivationReason::Panicked
            }
            Broken::TimedOut(_) => {
                caller.fail(Failure::UnknownOutcome(format!("the grain {broken}")));
                DeactivationReason::Unresponsive
            }
        };
        if let Some(driver) = self.context.known_driver() {
            // What ended before is still stored.
            driver.end_turn(ReplyTo::default(), None, error);
            driver.close();
            driver.settled().await;
        }
        Break(reason)
    }

    /// Ends the span of a turn, and writes down its error.
    #[cold]
    fn record(&self, call: &Envelope, running: &mut Running, handled: &Result<Result<Reply, GrainError>, Broken>) {
        let span = running.span.take();
        let failed =
            |outcome, error: &dyn fmt::Display| self.context.failed(&call.message, span.as_deref(), outcome, error);
        match handled {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => failed(Outcome::of(error), error),
            Err(Broken::Panicked) => failed(Outcome::Failed, &format_args!("the grain panicked: {}", running.panic)),
            Err(broken) => failed(Outcome::Failed, &format_args!("the grain {broken}")),
        }
    }

    /// The caller of the running turn, and its deadline.
    #[inline]
    pub(super) fn take_caller(&self) -> (ReplyTo, Option<Deadline>) {
        let mut work = lock(&self.work);
        work.as_mut().map(|work| work.take_caller()).unwrap_or_default()
    }

    /// Answers the caller, as soon as what the turn has changed is stored. Returns whether the grain has to be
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

    pub(super) async fn make_grain(&self) -> Result<Result<Box<G>, GrainError>, Broken> {
        self.await_lease().await;
        let activation = async {
            let mut grain = Box::new((self.make)());
            grain.on_activate(&self.context).await.map(|()| grain)
        };
        self.run(self.settings.activation_timeout, &mut self.running(true), || activation).await
    }

    async fn activate(&self) -> Result<Box<G>, Unresolved> {
        let refusal = match self.make_grain().await {
            Ok(Ok(grain)) => {
                self.lock().activated = true;
                self.context.activated();
                return Ok(grain);
            }
            Ok(Err(error)) if error.may_pass() => Unresolved::Unavailable(error.to_string()),
            Ok(Err(error)) => Unresolved::ActivationFailed(error.to_string()),
            Err(broken) => Unresolved::ActivationFailed(format!("the activation {broken}")),
        };
        self.fail_queue(&Failure::Unresolved(refusal.clone()));
        Err(refusal)
    }

    async fn deactivate(&self, grain: &mut G) -> End {
        self.context.end_work().await;
        if let Some(driver) = self.context.known_driver() {
            driver.settled().await;
            if driver.is_closed() {
                // What it has in memory is not what is stored.
                return End::Deactivated(DeactivationReason::Stopped);
            }
        }
        self.await_lease().await;
        let reason = self.lock().drain.unwrap_or(DeactivationReason::Stopped);
        let mut running = self.running(false);
        let ended = self.run(None, &mut running, || grain.on_deactivate(reason, &self.context));
        if ended.await.is_err() {
            warn_throttled!(self.context.cluster.instance(), identity = %self.context.identity, "a grain panicked while it was deactivated");
        }
        if let Some(driver) = self.context.known_driver() {
            driver.close();
            driver.settled().await;
        }
        End::Deactivated(reason)
    }

    /// Waits until this node surely lives. Callers whose deadline passes meanwhile are told.
    pub(super) async fn await_lease(&self) {
        let (cluster, now) = (&self.context.cluster, Instant::now());
        if !cluster.lease().holds(now, &mut None) {
            if let Some(next) = self.expire(now) {
                cluster.expire_at(self.context.activation, next);
            }
            // Boxed, since it is rare, and its room would be in every task.
            Box::pin(cluster.lease().held()).await;
        }
    }

    pub(super) fn running(&self, activates: bool) -> Option<Box<Running>> {
        let (grain, member) = (Arc::clone(&self.context.identity), self.context.cluster.id());
        Some(Box::new(Running { activates, ..Running::new(grain, member) }))
    }

    /// Runs user code, which may wait for as long as the limit.
    pub(super) async fn run<F: Future>(
        &self,
        limit: Option<Duration>,
        running: &mut Option<Box<Running>>,
        code: impl FnOnce() -> F,
    ) -> Result<F::Output, Broken> {
        let mut code = pin!(AssertUnwindSafe(async { code().await }).catch_unwind());
        let (mut waits, mut timer) = (false, None);
        poll_fn(|cx| {
            if let Some(running) = running.as_mut().filter(|running| waits && running.has_callers())
                && lock(&self.work).as_ref().is_some_and(|work| work.caller.is_none() || work.caller.is_cancelled())
            {
                running.forget_callers();
            }
            if let Poll::Ready(done) = Running::run(running, || code.as_mut().poll(cx)) {
                if let (Err(panic), Some(running)) = (&done, &mut *running) {
                    let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied());
                    running.panic = text.unwrap_or("see the log").into();
                }
                return Poll::Ready(done.map_err(|_| Broken::Panicked));
            }
            if !std::mem::replace(&mut waits, true) {
                timer = limit.map(|limit| (Box::pin(tokio::time::sleep(limit)), limit));
                let (mut work, mut inner) = (lock(&self.work), self.lock());
                let deadline = match &mut *work {
                    Some(work) => work.deadline(),
                    // It activates, for the message that waits.
                    None => inner.mailbox.front().and_then(Envelope::local_deadline),
                };
                self.expire_at(&mut inner, deadline);
            }
            match &mut timer {
                Some((timer, limit)) => timer.as_mut().poll(cx).map(|()| Err(Broken::TimedOut(*limit))),
                None => Poll::Pending,
            }
        })
        .await
    }

    /// Takes the next message. Without one the task parks, or the grain goes cold, or it is to be deactivated.
    /// False if no turn may begin, since this node may be dead.
    fn poll_turn(&self, turn: &mut Step<G>) -> Poll<bool> {
        turn.message = None;
        let mut place = lock(&self.work);
        let work = place.get_or_insert_default();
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
                    turn.message = work.queue.pop_front();
                    return Poll::Ready(true);
                }
            }
            let mut inner = self.lock();
            if self.stopped.load(Ordering::Relaxed) {
                // `stop` has woken the task, which ends when it is polled again.
                return Poll::Pending;
            }
            if inner.mailbox.is_empty() {
                turn.overload = Overload::default();
                // The next message goes where the last one was, which is in the cache: `clear` rewinds the ring buffer.
                work.queue.clear();
                std::mem::swap(&mut inner.mailbox, &mut work.queue);
                let rest = inner.rest(turn);
                if turn.grain.is_none() {
                    *place = None;
                }
                return rest;
            }
            std::mem::swap(&mut inner.mailbox, &mut work.queue);
            turn.overload.crowded = work.queue.len() > 1;
        }
    }
}

impl<G> Inner<G> {
    /// What the task does without work: it parks, or ends.
    fn rest(&mut self, turn: &mut Step<G>) -> Poll<bool> {
        if self.drain.is_some() {
            return Poll::Ready(true);
        }
        if self.bursts > 0 {
            self.idle_sweeps = 0;
        }
        if self.bursts > BURSTS {
            self.parked = true;
            return Poll::Pending;
        }
        self.mailbox = VecDeque::new();
        self.waker = None;
        self.cold = turn.grain.take().map(Start::Resume);
        Poll::Ready(true)
    }
}

/// The task of a cell. However it ends, the activation ends with it, unless the grain went cold.
struct Task<G: Grain> {
    /// None once it runs.
    start: Option<Start<G>>,
    end: End,
    cell: Arc<Cell<G>>,
}

impl<G: Grain> Drop for Task<G> {
    fn drop(&mut self) {
        let (cell, activation) = (&self.cell, self.cell.context.activation);
        if !matches!(self.end, End::Cold)
            && let Some(driver) = cell.context.known_driver()
        {
            driver.abort();
        }
        let ended = match std::mem::replace(&mut self.end, End::Cold) {
            End::Cold => return,
            End::Deactivated(reason) => Ended::Deactivated(activation, reason),
            End::NotActivated(refusal) => Ended::NotActivated(activation, refusal),
        };
        // A grain is dropped before its activation ends.
        self.start = None;
        cell.close().waker = None;
        cell.context.cluster.ended(ended);
        serve_backlog(cell.context.cluster.instance(), &cell.context.identity);
    }
}
