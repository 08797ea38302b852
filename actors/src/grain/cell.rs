//! The light cell: a grain's mailbox, and the task that runs its turns.
//!
//! The task exists only while there is work. Only a grain that is called again and again keeps it: the task then waits
//! for messages until a sweep finds the grain idle.
//!
//! Calls of this node need no timer of their own. While a caller has to wait, the placement knows the earliest deadline
//! of the cell, and [asks](Door::expire) for what has expired.

mod mailbox;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::fmt;
use std::future::{Future, poll_fn};
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::{Poll, Waker};
use std::time::Duration;

use futures_util::FutureExt as _;
use gristmill_core::placement::{DeactivationReason, Unresolved};
use gristmill_core::request::{Failure, NotDeliveredReason};
use gristmill_messages::ClusterIdentity;
use tokio::time::Instant;

use crate::call::{
    Call, Deadline, Door, Ended, Envelope, ErrorCode, Glance, GrainError, Origin, Refused, Reply, ReplyTo, Running,
};
use crate::commits::Commits;
use crate::grain::cell::mailbox::{Overload, Work, expire};
use crate::grain::kind::{KindSettings, OnPanic};
use crate::grain::{Grain, GrainContext};
use crate::record::Outcome;
use crate::request::serve_backlog;
use crate::storage::StorageError;
use crate::sync::lock;

/// Turns after which a busy grain lets other tasks of its worker run.
const TURN_BUDGET: u32 = 128;

/// Tasks that a grain gets before it keeps one. A grain that is called now and then goes cold at once, so that a
/// million of those cost no million tasks.
const BURSTS: u8 = 2;

/// The factory of a kind.
pub(super) type Make<G> = Arc<dyn Fn() -> G + Send + Sync>;

/// One activation of a [`Grain`].
// In this order, because the task locks `work` in each turn while senders lock `inner`. With both locks in one cache
// line, one-way messages were a quarter slower.
#[repr(C)]
pub(super) struct Cell<G> {
    /// What the task has taken out of the mailbox; none while the grain is cold or activates. The task takes all
    /// messages at once, so that it seldom competes with senders for `inner`, which is locked after this.
    work: Mutex<Option<Box<Work>>>,
    this: Weak<Self>,
    context: GrainContext,
    settings: Arc<KindSettings>,
    make: Make<G>,
    /// Set under the lock. The task then ends at its next poll.
    stopped: AtomicBool,
    inner: Mutex<Inner<G>>,
}

struct Inner<G> {
    mailbox: VecDeque<Envelope>,
    /// What the next task begins with. None while there is a task.
    cold: Option<Start<G>>,
    /// Of the task, once it has run.
    waker: Option<Waker>,
    /// The task waits for work.
    parked: bool,
    activated: bool,
    /// Why the grain ends as soon as its queue is empty.
    drain: Option<DeactivationReason>,
    /// When the placement looks for expired calls.
    expires: Option<Instant>,
    /// Tasks since the grain was last idle, see [`BURSTS`]; zero only while it is idle.
    bursts: u8,
    /// Sweeps since the last work was done.
    idle_sweeps: u32,
}

enum Start<G> {
    Activate,
    Resume(Box<G>),
}

/// What a task works on.
struct Step<G> {
    /// None once it is cold.
    grain: Option<Box<G>>,
    /// None when the grain is to be deactivated.
    message: Option<Envelope>,
    /// To the message before.
    answer: Option<Result<Reply, GrainError>>,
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
enum Broken {
    #[error("panicked")]
    Panicked,
    #[error("took longer than {0:?}")]
    TimedOut(Duration),
}

impl<G: Grain> Cell<G> {
    /// The activation [begins](Door::begin) with the first message at the latest.
    pub(super) fn new(settings: Arc<KindSettings>, context: GrainContext, make: Make<G>) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            context,
            settings,
            make,
            work: Mutex::default(),
            inner: Mutex::new(Inner {
                mailbox: VecDeque::new(),
                cold: Some(Start::Activate),
                waker: None,
                parked: false,
                activated: false,
                drain: None,
                expires: None,
                bursts: 0,
                idle_sweeps: 0,
            }),
            stopped: AtomicBool::new(false),
        })
    }

    fn lock(&self) -> MutexGuard<'_, Inner<G>> {
        lock(&self.inner)
    }

    /// Spawns the task on the node's runtime, whichever the caller is on. Not to be called under the lock: a runtime
    /// that has ended drops the task at once.
    fn spawn(self: Arc<Self>, start: Start<G>) {
        let cell = Arc::clone(&self);
        let mut task = Task { start: Some(start), end: End::Deactivated(DeactivationReason::Unresponsive), cell: self };
        cell.context.cluster.node().runtime.spawn(async move {
            let waker = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
            task.cell.lock().waker = Some(waker);
            let Some(start) = task.start.take() else { return };
            let end = {
                let mut life = pin!(task.cell.live(start));
                poll_fn(|cx| match task.cell.stopped.load(Ordering::Acquire) {
                    true => Poll::Ready(End::Deactivated(DeactivationReason::Unresponsive)),
                    false => life.as_mut().poll(cx),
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
            Start::Activate => match self.activate().await {
                Ok(grain) => grain,
                Err(refusal) => return End::NotActivated(refusal),
            },
        };
        let mut running = self.running(false);
        let mut turn =
            Step { grain: Some(grain), message: None, answer: None, overload: Overload::default(), lease: None };
        let mut turns: u32 = 0;
        loop {
            if !poll_fn(|_| self.poll_turn(&mut turn)).await {
                self.await_lease().await;
                continue;
            }
            let Some(grain) = &mut turn.grain else { return End::Cold };
            let Some(mut message) = turn.message.as_ref() else { return self.deactivate(grain).await };
            let waiting;
            if message.is_own() {
                match self.take_own(message) {
                    Some(call) => {
                        waiting = call;
                        message = &waiting;
                    }
                    None => continue,
                }
            }
            turns = turns.wrapping_add(1);
            if turns.is_multiple_of(TURN_BUDGET) {
                tokio::task::yield_now().await;
                self.await_lease().await;
            }
            let commits = self.context.known_commits();
            let earlier = if let Some(commits) = commits { commits.earlier().await } else { None };
            if let Some(running) = &mut running {
                running.origin.clone_from(&message.origin);
                running.earlier = earlier;
                if let Some(span) = self.context.span(message) {
                    running.span = Some(span);
                }
            }
            let handled =
                self.run(self.settings.turn_timeout, &mut running, || grain.receive(Call::new(message), &self.context));
            let handled = handled.await;
            if let Some(running) = running.as_mut().filter(|it| it.span.is_some() || !matches!(handled, Ok(Ok(_)))) {
                self.record(message, running, &handled);
            }
            if turns == 1 {
                self.context.has_begun();
            }
            let broken = match handled {
                Ok(answer) => {
                    match self.context.known_commits().filter(|commits| commits.has_sql()) {
                        // Boxed, since its room would be in every task.
                        Some(commits) => {
                            turn.grain = Box::pin(self.end_turn_with_sql(commits, turn.grain.take(), answer)).await;
                            if turn.grain.is_none() {
                                return End::Deactivated(DeactivationReason::Stopped);
                            }
                        }
                        None => turn.answer = self.end_turn(answer),
                    }
                    continue;
                }
                Err(broken) => broken,
            };
            tracing::warn!(identity = %self.context.identity, message = %message.message, "a grain {broken}");
            let code = if broken == Broken::Panicked { ErrorCode::Panicked } else { ErrorCode::Unknown };
            let error = Err(GrainError::new(code, format!("the grain {broken}")));
            if broken == Broken::Panicked && self.settings.on_panic == OnPanic::Keep {
                turn.answer = self.end_turn(error);
                continue;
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
            if let Some(commits) = self.context.known_commits() {
                // What ended before is still stored.
                commits.end_turn(ReplyTo::default(), None, error);
                commits.end().await;
            }
            return End::Deactivated(reason);
        }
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

    /// Takes a message of the library itself. Returns the call that has its turn now, if there is one.
    fn take_own(&self, message: &Envelope) -> Option<Envelope> {
        let (caller, _) = self.take_caller();
        let Some(commits) = self.context.commits() else {
            caller.answer(Err(StorageError::NoStorage.into()));
            return None;
        };
        let mut call = commits.take_in(message, caller)?;
        lock(&self.work).get_or_insert_default().put_caller(&mut call);
        Some(call)
    }

    /// The caller of the running turn, and its deadline.
    fn take_caller(&self) -> (ReplyTo, Option<Deadline>) {
        let mut work = lock(&self.work);
        work.as_mut().map(|work| work.take_caller()).unwrap_or_default()
    }

    /// Returns the answer if nothing has to be stored before it.
    fn end_turn(&self, answer: Result<Reply, GrainError>) -> Option<Result<Reply, GrainError>> {
        let Some(commits) = self.context.known_commits() else { return Some(answer) };
        let (caller, deadline) = self.take_caller();
        let local = deadline.filter(|_| caller.is_local()).map(|deadline| deadline.end);
        if commits.end_turn(caller, deadline, answer) {
            self.expire_at(&mut self.lock(), local);
        }
        None
    }

    /// Returns when it is known whether the database takes the statements, with the grain that goes on.
    ///
    /// After a refusal that is a new one, since the fields of the old one have the changes of the turn. The activation
    /// stays: refusals may be frequent, and the callers in the mailbox would have to try again after each.
    async fn end_turn_with_sql(
        &self,
        commits: &Commits,
        grain: Option<Box<G>>,
        answer: Result<Reply, GrainError>,
    ) -> Option<Box<G>> {
        let ended = || async {
            let known = commits.learn_version().await.map_err(|error| error.of_reading().into());
            self.end_turn(known.and(answer));
            commits.settled().await;
        };
        // As the code of a turn, so that callers are told when their deadline passes meanwhile.
        if let Err(broken) = self.run(None, &mut self.running(false), ended).await {
            self.end_turn(Err(GrainError::internal(format!("the storage {broken}"))));
        }
        if !commits.take_refusal() || commits.is_over() {
            return grain;
        }
        self.context.cancel_work().await;
        drop(grain);
        let grain = self.make_grain().await.ok().and_then(Result::ok);
        if grain.is_none() {
            commits.end().await;
        }
        grain
    }

    async fn make_grain(&self) -> Result<Result<Box<G>, GrainError>, Broken> {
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
        if let Some(commits) = self.context.known_commits() {
            commits.settled().await;
            if commits.is_over() {
                // What it has in memory is not what is stored.
                return End::Deactivated(DeactivationReason::Stopped);
            }
        }
        self.await_lease().await;
        let reason = self.lock().drain.unwrap_or(DeactivationReason::Stopped);
        // Boxed, since it happens once, and its room would be in every task.
        let mut running = self.running(false);
        let ended = self.run(None, &mut running, || Box::pin(grain.on_deactivate(reason, &self.context)));
        if ended.await.is_err() {
            tracing::warn!(identity = %self.context.identity, "a grain panicked while it was deactivated");
        }
        if let Some(commits) = self.context.known_commits() {
            commits.end().await;
        }
        End::Deactivated(reason)
    }

    /// Waits until this node surely lives. Callers whose deadline passes meanwhile are told.
    async fn await_lease(&self) {
        let (cluster, now) = (&self.context.cluster, Instant::now());
        if !cluster.lease().holds(now, &mut None) {
            if let Some(next) = self.expire(now) {
                cluster.expire_at(self.context.activation, next);
            }
            // Boxed, since it is rare, and its room would be in every task.
            Box::pin(cluster.lease().held()).await;
        }
    }

    fn running(&self, activates: bool) -> Option<Box<Running>> {
        let (grain, member) = (Arc::clone(&self.context.identity), self.context.cluster.id());
        Some(Box::new(Running {
            grain,
            member,
            origin: Origin::default(),
            earlier: None,
            activates,
            span: None,
            panic: String::new(),
        }))
    }

    /// Runs user code, which may wait for as long as the limit.
    async fn run<F: Future>(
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

    /// Answers the last message and takes the next one. Without one the task parks, or the grain goes cold, or it is to
    /// be deactivated. False if no turn may begin, since this node may be dead.
    fn poll_turn(&self, turn: &mut Step<G>) -> Poll<bool> {
        let mut place = lock(&self.work);
        let work = place.get_or_insert_default();
        if let Some(answer) = turn.answer.take() {
            work.caller.take().answer(answer);
        }
        if self.context.known_commits().is_some_and(|commits| commits.is_over()) {
            turn.message = None;
            return Poll::Ready(true);
        }
        loop {
            turn.message = if work.queue.is_empty() {
                None
            } else {
                let now = Instant::now();
                if !self.context.cluster.lease().holds(now, &mut turn.lease) {
                    return Poll::Ready(false);
                }
                work.next(now, &mut turn.overload)
            };
            if turn.message.is_some() {
                return Poll::Ready(true);
            }
            let mut inner = self.lock();
            if self.stopped.load(Ordering::Relaxed) {
                // `stop` has woken the task, which ends when it is polled again.
                return Poll::Pending;
            }
            if inner.mailbox.is_empty() {
                turn.overload = Overload::default();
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

    fn expire_at(&self, inner: &mut Inner<G>, deadline: Option<Instant>) {
        if let Some(at) = deadline.filter(|at| inner.expires.is_none_or(|earliest| *at < earliest)) {
            inner.expires = Some(at);
            self.context.cluster.expire_at(self.context.activation, at);
        }
    }

    /// Takes no more messages, and answers all callers.
    fn close(&self) -> MutexGuard<'_, Inner<G>> {
        let (mut place, mut inner) = (lock(&self.work), self.lock());
        self.stopped.store(true, Ordering::Release);
        let mut work = place.take();
        let taken = work.as_mut().map(|work| std::mem::take(&mut work.queue)).unwrap_or_default();
        let mailbox = std::mem::take(&mut inner.mailbox);
        let calls = self.give_back(taken.into_iter().chain(mailbox));
        drop((inner, place));
        drop((work, calls));
        self.lock()
    }

    fn fail_queue(&self, failure: &Failure) {
        let mut inner = self.lock();
        let mailbox = std::mem::take(&mut inner.mailbox);
        let calls = self.give_back(mailbox.into_iter());
        drop(inner);
        calls.into_iter().for_each(|mut envelope| envelope.reply.take().fail(failure.clone()));
    }

    /// Leaves the one-way messages to the next activation, and returns the calls, whose callers have to be told. Under
    /// the lock, so that messages that are refused come behind them.
    fn give_back(&self, queue: impl Iterator<Item = Envelope>) -> Vec<Envelope> {
        let (one_way, calls): (Vec<_>, _) =
            queue.filter(|envelope| !envelope.is_hint()).partition(Envelope::is_one_way);
        self.context.cluster.life().backlog.give_back(&self.context.identity, one_way);
        calls
    }

    /// Queues a message, if there are fewer than the limit.
    fn take_in(&self, envelope: Envelope, limit: usize) -> Result<(), Refused> {
        let mut inner = self.lock();
        if inner.drain.is_some() || self.stopped.load(Ordering::Relaxed) {
            drop(inner);
            return Err((NotDeliveredReason::Stopping, Box::new(envelope)));
        }
        let queue = &mut inner.mailbox;
        if queue.len() >= limit {
            queue.retain(|envelope| !envelope.reply.is_cancelled());
            if queue.len() >= limit {
                drop(inner);
                return Err((NotDeliveredReason::Overloaded, Box::new(envelope)));
            }
        }
        if queue.capacity() == 0 {
            // Most grains never have more than one message waiting.
            queue.reserve_exact(1);
        }
        let deadline = envelope.local_deadline();
        queue.push_back(envelope);
        if inner.is_busy() {
            self.expire_at(&mut inner, deadline);
        }
        inner.idle_sweeps = 0;
        self.wake(inner);
        Ok(())
    }

    /// Wakes the parked task, or gives a cold grain a new one.
    fn wake(&self, mut inner: MutexGuard<'_, Inner<G>>) {
        if let Some(start) = inner.cold.take() {
            inner.bursts = inner.bursts.saturating_add(1);
            drop(inner);
            // The caller's `Arc` keeps the cell alive.
            if let Some(this) = self.this.upgrade() {
                this.spawn(start);
            }
        } else {
            inner.bursts = inner.bursts.max(1);
            unpark(inner);
        }
    }
}

/// Wakes the task if it waits for work. Not under the lock, which the task needs at once.
fn unpark<G>(mut inner: MutexGuard<'_, Inner<G>>) {
    let waker = if std::mem::take(&mut inner.parked) { inner.waker.clone() } else { None };
    drop(inner);
    waker.into_iter().for_each(Waker::wake);
}

impl<G> Inner<G> {
    fn is_busy(&self) -> bool {
        self.cold.is_none() && !self.parked && self.bursts > 0
    }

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

impl<G: Grain> Door for Cell<G> {
    fn identity(&self) -> &Arc<ClusterIdentity> {
        &self.context.identity
    }

    fn glance(&self) -> Glance {
        let (work, inner, context) = (lock(&self.work), self.lock(), &self.context);
        let waiting = work.as_ref().map_or(0, |work| work.queue.len()) + inner.mailbox.len();
        let mailbox = self.settings.mailbox;
        Glance { since: context.since, epoch: context.epoch, waiting, mailbox, is_busy: inner.is_busy() }
    }

    fn begin(&self) {
        self.wake(self.lock());
    }

    fn deliver(&self, envelope: Envelope) -> Result<(), Refused> {
        self.take_in(envelope, self.settings.mailbox)
    }

    fn deliver_late(&self, envelope: Envelope) -> Result<(), Refused> {
        self.take_in(envelope, usize::MAX)
    }

    fn drain(&self, reason: DeactivationReason) {
        let mut inner = self.lock();
        inner.drain.get_or_insert(reason);
        let activated = inner.activated;
        self.wake(inner);
        if !activated {
            // Nothing has run, so the callers can try again, here or on another member.
            self.fail_queue(&Failure::NotDelivered(NotDeliveredReason::Stopping, String::new()));
        }
    }

    fn stop(&self) {
        let mut inner = self.close();
        if inner.cold.is_none() {
            // The task is woken in a turn, too.
            inner.parked = true;
            self.wake(inner);
        }
    }

    fn expire(&self, now: Instant) -> Option<Instant> {
        let mut unsaved = Vec::new();
        let next_unsaved = self.context.known_commits().and_then(|commits| commits.expire(now, &mut unsaved));
        unsaved.into_iter().for_each(|caller| caller.fail(Failure::DeadlinePassed { sent: true }));
        let (mut work, mut inner, mut expired) = (lock(&self.work), self.lock(), Vec::new());
        let mut next = expire(&mut inner.mailbox, now, &mut expired);
        next = next.into_iter().chain(next_unsaved).min();
        let mut running = None;
        if let Some(work) = &mut *work {
            running = work.expire(now);
            let others = [next, work.deadline(), expire(&mut work.queue, now, &mut expired)];
            next = others.into_iter().flatten().min();
        }
        inner.expires = next;
        let failure = match inner.activated {
            true => Failure::NotDelivered(NotDeliveredReason::Expired, String::new()),
            false => Failure::DeadlinePassed { sent: false },
        };
        drop((inner, work));
        running.into_iter().for_each(|caller| caller.fail(Failure::DeadlinePassed { sent: true }));
        expired.into_iter().for_each(|caller| caller.fail(failure.clone()));
        next
    }

    fn sweep(&self, every: Duration) -> bool {
        let mut inner = self.lock();
        if inner.is_busy() {
            // A long turn is not idle. Its callers are answered in time, even if it blocks the thread.
            inner.idle_sweeps = 0;
            let known = inner.expires;
            drop(inner);
            if let Some(next) = self.expire(Instant::now()).filter(|next| known.is_none_or(|known| *next < known)) {
                self.context.cluster.expire_at(self.context.activation, next);
            }
            return false;
        }
        inner.idle_sweeps = inner.idle_sweeps.saturating_add(1);
        let is_idle = self.settings.is_idle(inner.idle_sweeps, every) && !self.context.works();
        if is_idle {
            // The next message would begin something that then ends at once.
            inner.drain.get_or_insert(DeactivationReason::Idle);
        }
        if inner.idle_sweeps > 1 {
            inner.bursts = 0;
            unpark(inner);
            self.context.has_begun();
        }
        is_idle
    }
}

impl<G> fmt::Debug for Cell<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cell").field("context", &self.context).finish_non_exhaustive()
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
            && let Some(commits) = cell.context.known_commits()
        {
            commits.close();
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
        serve_backlog(cell.context.cluster.life(), &cell.context.identity);
    }
}
