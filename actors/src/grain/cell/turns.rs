//! The steps before and after each turn of a task.
//!
//! Rare paths are boxed. That keeps a warm grain small, and their code in this crate.

use std::any::Any;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::ops::ControlFlow::{self, Break, Continue};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gristmill_core::placement::deactivation::{Cause, Phase};
use gristmill_core::request::Failure;
use gristmill_core::transaction::RefusalLog;
use tokio::time::Instant;

use super::mailbox::LoadShedder;
use super::transactions::InternalStep;
use super::user_code::{Execution, Handled, Interruption};
use super::{AnyGrain, Cell, CellState, MAX_BURSTS, TaskExit, TaskStart};
use crate::call::{Call, Envelope, GrainError, Origin, Reply, Running};
use crate::grain::settings::OnPanic;
use crate::persistence::{Caller, Driver, TurnEnd};
use crate::runtime::sync::lock;
use crate::telemetry::activity::Source;
use crate::telemetry::observer;
use crate::telemetry::statistics::Begun;

/// The number of turns after which a busy grain yields to other tasks.
const TURN_BUDGET: u32 = 128;

/// The state that a task carries from turn to turn.
pub(super) struct Turns<'c> {
    cell: &'c Cell,
    /// `None` once the grain is cold.
    grain: Option<Box<dyn AnyGrain>>,
    /// `None` when the grain is to be deactivated.
    message: Option<Envelope>,
    running: Option<Box<Running>>,
    overload: LoadShedder,
    /// The cached expiry of the node's lease.
    lease: Option<Instant>,
    /// The start of the turn.
    begun: Instant,
    /// The same for the statistics. `None` before the first turn.
    counted: Option<Begun>,
    /// The number of turns until the task yields.
    budget: u32,
    source: Source,
    is_first: bool,
}

/// A turn whose call has yet to be passed to the grain.
pub(super) struct ReadyTurn<'a> {
    pub(super) grain: &'a mut (dyn Any + Send),
    pub(super) call: Call<'a>,
    pub(super) execution: Execution<'a>,
}

/// Polls the grain's code for a turn.
pub(super) struct RunningTurn<'a> {
    pub(super) execution: Execution<'a>,
    pub(super) code: Pin<&'a mut (dyn Future<Output = Result<Reply, GrainError>> + Send + 'a)>,
}

/// What a task does next.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NextStep {
    /// A turn has begun, and is [ready](Turns::ready) to run.
    Run,
    /// [`Turns`] says whether to prepare a turn, to go cold or to deactivate.
    Proceed,
    /// No turn may start, because the node's lease has expired.
    AwaitLease,
    /// The task has used up its [`TURN_BUDGET`].
    Yield,
}

impl<'c> Turns<'c> {
    pub(super) fn new(cell: &'c Cell, grain: Box<dyn AnyGrain>) -> Self {
        Self {
            cell,
            grain: Some(grain),
            message: None,
            running: cell.running(),
            overload: LoadShedder::default(),
            lease: None,
            begun: cell.context.since,
            counted: None,
            budget: TURN_BUDGET,
            source: Source::Direct,
            is_first: true,
        }
    }

    /// Waits for a message, and begins its turn if nothing has to precede that.
    #[inline]
    pub(super) fn next_step(&mut self) -> impl Future<Output = NextStep> {
        poll_fn(|_| self.poll_next_step())
    }

    /// Performs a step, and returns whether a turn has begun.
    pub(super) async fn perform(&mut self, step: NextStep) -> ControlFlow<TaskExit, bool> {
        match step {
            NextStep::Run => return Continue(true),
            NextStep::Proceed => return self.proceed().await,
            NextStep::AwaitLease => self.cell.await_lease().await,
            NextStep::Yield => tokio::task::yield_now().await,
        }
        Continue(false)
    }

    /// The turn that has begun.
    #[inline(always)]
    pub(super) fn ready(&mut self) -> ReadyTurn<'_> {
        let Self { cell, grain: Some(grain), message: Some(message), running, .. } = self else {
            unreachable!("a turn begins only with a grain and a message");
        };
        let execution = Execution::new(cell, &message.message, cell.settings.turn_timeout, running);
        ReadyTurn { grain: &mut **grain, call: Call::new(message), execution }
    }

    /// Ends the turn. If a part of that has to wait, returns it as a future, which must complete before the next turn.
    pub(super) fn end(&mut self, handled: Handled) -> Option<BoxFuture<'_, ControlFlow<Cause>>> {
        let message = self.message.as_ref()?;
        self.cell.observe_turn(message, self.source, self.counted?, &mut self.running, &handled);
        if std::mem::take(&mut self.is_first) {
            self.cell.context.apply_deferred_stop();
        }
        self.cell.finish_turn(message, handled, &mut self.grain)
    }

    fn poll_next_step(&mut self) -> Poll<NextStep> {
        // The task yields between messages, so that a discard in the meantime returns all that have not run.
        if self.budget == 0 {
            self.budget = TURN_BUDGET;
            return Poll::Ready(NextStep::Yield);
        }
        let step = ready!(self.cell.poll_turn(self));
        // These are the checks of `proceed`.
        if let Some(message) = &self.message
            && !message.is_reserved()
            && self.cell.context.beginning().is_active()
            && self
                .cell
                .context
                .known_driver()
                .is_none_or(|driver| driver.pipeline.is_ready() && !Cell::is_limited(driver, message))
            && message.origin.metadata.calling_job().is_none()
        {
            self.begin(Source::Direct);
            return Poll::Ready(NextStep::Run);
        }
        Poll::Ready(step)
    }

    /// [`poll_next_step`](Self::poll_next_step) skips this function if none of its checks applies.
    async fn proceed(&mut self) -> ControlFlow<TaskExit, bool> {
        let cell = self.cell;
        let Some(grain) = &mut self.grain else {
            Running::recycle(self.running.take());
            return Break(TaskExit::Cold);
        };
        let Some(message) = &self.message else { return Break(cell.deactivate(&mut **grain).await) };

        // Before a reserved message begins its turn, which cannot be put back. Until the grain is active, the checks
        // of its phase read what is stored.
        let is_active = cell.context.beginning().is_active();
        let is_ready = |driver: &Driver| driver.pipeline.is_ready() && (is_active || driver.pipeline.is_settled());
        if let Some(driver) = cell.context.known_driver().filter(|driver| !is_ready(driver))
            && !cell.prepare_turn(driver, message).await
        {
            return Continue(false);
        }

        // Before the lookup of an idempotency key, or the rejection would be stored.
        if message.origin.metadata.calling_job().is_some_and(|job| cell.reject_if_deleted(job)) {
            return Continue(false);
        }

        if let Some(driver) = cell.context.known_driver().filter(|_| !is_active)
            && !cell.begin_for(driver, message).await
        {
            return Continue(false);
        }

        // Other reserved messages always need the backend, and get their permits when they are unwrapped.
        if let Some(driver) = cell.context.known_driver()
            && (!message.is_reserved() || message.is_tick())
            && Cell::is_limited(driver, message)
        {
            if !Box::pin(cell.admit(driver, message, driver.backend.work_of(message))).await {
                return cell.skip_turn();
            }
            self.begun = Instant::now();
        }

        let mut source = Source::Direct;
        if message.is_reserved() {
            let InternalStep::Call(call, from) = cell.handle_internal(message).await else { return cell.skip_turn() };
            self.begun = cell.begin_unwrapped(&call);
            self.message = Some(*call);
            source = from;
        }
        self.begin(source);
        Continue(true)
    }

    #[inline(always)]
    fn begin(&mut self, source: Source) {
        let Some(message) = &self.message else { return };
        self.budget -= 1;
        self.source = source;
        self.cell.set_call_context(message, source, &mut self.running);
        observer::turn_began(&self.cell.context.identity, message, source);
        self.counted = Some(self.cell.context.begin_call(self.begun));
    }
}

impl Drop for Turns<'_> {
    fn drop(&mut self) {
        self.cell.drop_grain(&mut self.grain);
    }
}

impl Future for RunningTurn<'_> {
    type Output = Handled;

    #[inline(always)]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Handled> {
        let Self { execution, code } = self.get_mut();
        let polled = execution.poll(code.as_mut(), cx);
        if polled.is_pending() {
            execution.suspend_permit();
        }
        polled
    }
}

impl Cell {
    /// Returns the permit of a message that has not led to a turn.
    fn skip_turn(&self) -> ControlFlow<TaskExit, bool> {
        if let Some(driver) = self.context.known_driver() {
            driver.pipeline.release_permit();
        }
        Continue(false)
    }

    /// Reports the call within a reserved message as the running turn, and returns its start.
    #[inline]
    fn begin_unwrapped(&self, call: &Envelope) -> Instant {
        let now = Instant::now();
        if let Some(work) = &mut *lock(&self.work) {
            work.end_running();
            work.method = call.message.clone();
            work.running_since = Some(now);
        }
        now
    }

    /// Sets what the calls and storage operations of a turn inherit.
    #[inline(always)]
    fn set_call_context(&self, message: &Envelope, source: Source, running: &mut Option<Box<Running>>) {
        let driver = self.context.known_driver();
        let earlier = driver.and_then(|driver| driver.pipeline.earlier());
        let Some(running) = running else { return };
        if let Some(driver) = driver {
            let Origin { deadline, metadata, .. } = &message.origin;
            let is_one_way = deadline.is_none() && source == Source::Direct && !metadata.is_implicit();
            running.awaits_first_query = true;
            #[cfg(feature = "serde")]
            if metadata.atomic_part().is_some() {
                running.awaits_first_query = !driver.participant().runs_later_part();
            }
            running.fails_in_outage = driver.pipeline.serves_from_memory() && !(is_one_way && driver.is_memory_grain());
        }
        running.origin.clone_from(&message.origin);
        running.earlier = earlier;
        running.keyed_calls = RefusalLog::default();
        running.unanswered = None;
        if let Some(span) = self.context.span(message) {
            running.span = Some(span);
        }
    }

    /// Counts a turn, and records its span and its error.
    #[inline(always)]
    fn observe_turn(
        &self,
        message: &Envelope,
        source: Source,
        begun: Begun,
        running: &mut Option<Box<Running>>,
        handled: &Handled,
    ) {
        observer::turn_ended(&self.context.identity, message, || error_text(handled, running.as_deref()));
        match handled {
            Ok(answer) => self.context.count_call(&message.message, begun, answer.as_ref().err()),
            Err(interruption) => self.count_interrupted(message, begun, *interruption),
        }
        if let Some(running) = running
            && (running.span.is_some() || !matches!(handled, Ok(Ok(_))))
        {
            self.record(message, source, running, handled);
        }
    }

    #[inline(always)]
    fn finish_turn<'a>(
        &'a self,
        message: &'a Envelope,
        handled: Handled,
        grain: &'a mut Option<Box<dyn AnyGrain>>,
    ) -> Option<BoxFuture<'a, ControlFlow<Cause>>> {
        let exclusive = self.context.known_driver().filter(|driver| driver.is_exclusive());
        match (handled, exclusive) {
            (Ok(answer), None) => {
                let must_reload = self.end_turn_of(Some(message), answer);
                if must_reload { Some(self.reload(grain).boxed()) } else { None }
            }
            (Ok(answer), Some(driver)) => Some(Box::pin(async move {
                self.end_exclusive_turn(driver, message, answer).await;
                self.reload(grain).await
            })),
            // The call may be a duplicate whose answer a later grain has.
            #[cfg(feature = "serde")]
            (Err(panic @ Interruption::Panicked), Some(driver))
                if self.settings.on_panic == OnPanic::Keep && message.origin.metadata.atomic_part().is_some() =>
            {
                Some(self.end_exclusive_turn(driver, message, Err(panic.error())).map(Continue).boxed())
            }
            (Err(interruption), _) => Some(self.end_interrupted_turn(message, interruption, grain).boxed()),
        }
    }

    /// Fails the call. The activation ends, unless it [outlives](Self::outlives) the interruption.
    async fn end_interrupted_turn(
        &self,
        message: &Envelope,
        interruption: Interruption,
        grain: &mut Option<Box<dyn AnyGrain>>,
    ) -> ControlFlow<Cause> {
        let error = Err(interruption.error());
        let timed_out = || Failure::UnknownOutcome(format!("the grain {interruption}"));
        if self.outlives(interruption) {
            // The task of a timer would take a failure for the end of the activation.
            if interruption != Interruption::Panicked && message.origin.deadline.is_some() {
                self.take_caller().reply.fail(timed_out());
            }
            let must_reload = self.end_turn(error);
            return if must_reload { self.reload(grain).await } else { Continue(()) };
        }

        let caller = self.take_caller().reply;
        let cause = match interruption {
            Interruption::Panicked => {
                caller.answer(error.clone());
                Cause::Panicked
            }
            Interruption::TimedOut(_) => {
                caller.fail(timed_out());
                Cause::TurnTimeout
            }
        };
        if let Some(driver) = self.context.known_driver() {
            // Earlier turns still commit.
            driver.end_turn(Caller::default(), error, None);
            driver.finish().await;
        }
        Break(cause)
    }

    /// Whether the grain undoes an interrupted turn, and stays active.
    pub(super) fn outlives(&self, interruption: Interruption) -> bool {
        match interruption {
            Interruption::Panicked => self.settings.on_panic == OnPanic::Keep,
            Interruption::TimedOut(_) => self.context.known_driver().is_some_and(|driver| driver.is_movable()),
        }
    }

    #[cold]
    fn count_interrupted(&self, call: &Envelope, begun: Begun, interruption: Interruption) {
        self.context.count_call(&call.message, begun, Some(&interruption.error()));
    }

    /// Takes the caller of the running turn.
    #[inline]
    pub(super) fn take_caller(&self) -> Caller {
        let mut work = lock(&self.work);
        work.as_mut().map(|work| work.take_caller()).unwrap_or_default()
    }

    /// Replies to the caller as soon as the turn's changes have committed. Returns `true` if the grain must be
    /// reloaded.
    pub(super) fn end_turn(&self, answer: Result<Reply, GrainError>) -> bool {
        self.end_turn_of(None, answer)
    }

    /// Like [`end_turn`](Self::end_turn), for the method of a message, which may have begun without a permit.
    #[inline(always)]
    pub(super) fn end_turn_of(&self, message: Option<&Envelope>, answer: Result<Reply, GrainError>) -> bool {
        let caller = self.take_caller();
        let Some(driver) = self.context.known_driver() else {
            caller.reply.answer(answer);
            return false;
        };
        if driver.backend.memory_use().is_some() && self.lock().is_in_use {
            driver.backend.record_use();
        }
        let local = caller.deadline.filter(|_| caller.reply.is_local());
        let TurnEnd { is_pending, must_reload } = driver.end_turn(caller, answer, message);
        if is_pending {
            self.expire_at(&mut self.lock(), local);
        }
        must_reload
    }

    /// Takes the next message. If there is none, the task parks, or the grain goes cold or is to be deactivated.
    #[inline(always)]
    fn poll_turn(&self, turn: &mut Turns<'_>) -> Poll<NextStep> {
        turn.message = None;
        let mut slot = lock(&self.work);
        let work = slot.get_or_insert_default();
        work.end_running();
        if self.context.known_driver().is_some_and(|driver| driver.pipeline.is_closed()) {
            return Poll::Ready(NextStep::Proceed);
        }
        loop {
            if !work.queue.is_empty() {
                let now = Instant::now();
                if !self.context.cluster.lease().holds(now, &mut turn.lease) {
                    return Poll::Ready(NextStep::AwaitLease);
                }
                if work.begin_next(now, &mut turn.overload, self.dropped_calls()) {
                    turn.message = work.queue.pop_front();
                    turn.begun = now;
                    return Poll::Ready(NextStep::Proceed);
                }
            }

            // The batch is used up, so the mailbox becomes the next one.
            let mut inner = self.lock();
            if self.has_reached(Phase::Aborted) {
                // The task was woken, and exits when it is polled again.
                return Poll::Pending;
            }
            if !self.may_begin_turn() {
                return Poll::Ready(NextStep::Proceed);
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

/// The error of a turn. Unlike the caller's, it has the message of a panic.
fn error_text(handled: &Handled, running: Option<&Running>) -> Option<String> {
    match (handled, running) {
        (Ok(answer), _) => answer.as_ref().err().map(observer::describe_error),
        (Err(Interruption::Panicked), Some(running)) => Some(format!("a panic: {}", running.panic)),
        (Err(interruption), _) => Some(interruption.error().to_string()),
    }
}

impl CellState {
    /// Parks or ends a task that has no work.
    fn park_or_exit(&mut self, turn: &mut Turns<'_>) -> Poll<NextStep> {
        if turn.cell.is_closed() {
            return Poll::Ready(NextStep::Proceed);
        }
        if std::mem::take(&mut self.is_in_use) {
            self.idle_sweeps = 0;
        }
        if self.bursts > MAX_BURSTS {
            self.parked = true;
            return Poll::Pending;
        }
        self.mailbox = VecDeque::new();
        self.waker = None;
        self.cold = turn.grain.take().map(TaskStart::Resume);
        Poll::Ready(NextStep::Proceed)
    }
}
