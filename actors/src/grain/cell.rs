//! The cell of an activation: its mailbox, and the task that runs its turns.
//!
//! The task exists only while there is work. A grain that is called repeatedly keeps its task, which then waits for
//! messages until a sweep finds the grain idle.
//!
//! Local calls need no timer of their own. While a caller is waiting, the placement actor tracks the cell's earliest
//! deadline and calls [`expire`](ActivationHandle::expire) when it passes.
//!
//! Only [`typed`] is generic, so the rest is compiled once and not for each kind.
//!
//! Lock order: `work`, then `inner`, then the driver's pipeline.

mod admission;
mod arrival;
#[cfg(feature = "serde")]
mod atomic;
mod backlog;
mod beginning;
mod deadlock;
mod deletion;
mod ending;
mod errors;
mod mailbox;
mod published;
mod reclaim;
mod task;
#[cfg(test)]
mod tests;
mod transactions;
mod turns;
mod typed;
mod user_code;

use std::any::Any;
use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::Waker;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gristmill_core::placement::deactivation::{Cause, Ending, Start};
use gristmill_core::placement::demand::Demand;
use gristmill_core::placement::memory::{MemoryUse, Reclaim};
use gristmill_core::placement::{DeactivationReason, Unresolved};
use gristmill_core::request::{Failure, NotDeliveredReason};
use gristmill_messages::ClusterIdentity;
use tokio::time::Instant;

use self::mailbox::{CancellationScan, WorkBatch, expire};
use crate::call::{ActivationHandle, ActivationStatus, Envelope, GrainError, Refused};
use crate::grain::GrainContext;
use crate::grain::deactivation::SharedEnding;
use crate::grain::settings::KindSettings;
use crate::runtime::sync::lock;
use crate::telemetry::statistics::{DroppedCalls, LONG_RUNNING, RunningWork, StorageMonitor};

/// The number of short-lived tasks that a grain gets before it keeps one. A rarely called grain goes cold immediately,
/// so a million such grains do not cost a million tasks.
const MAX_BURSTS: u8 = 2;

/// The factory of a kind.
pub(super) type GrainFactory = Arc<dyn Fn() -> Box<dyn AnyGrain> + Send + Sync>;

/// A [`Grain`](super::Grain) of any type.
pub(super) trait AnyGrain: Any + Send {
    fn activate<'a>(&'a mut self, context: &'a GrainContext) -> BoxFuture<'a, Result<(), GrainError>>;

    /// Runs all turns of a task in one future, so that a turn needs no allocation.
    fn run_turns(self: Box<Self>, cell: &Cell) -> BoxFuture<'_, TaskExit>;

    fn deactivate<'a>(&'a mut self, reason: DeactivationReason, context: &'a GrainContext) -> BoxFuture<'a, ()>;
}

/// One activation of a grain.
// Field order matters: senders write the reference count and `inner`, while the task locks `work` in each turn. With
// both locks in one cache line, one-way messages are 25% slower.
#[repr(C)]
pub(super) struct Cell {
    inner: Mutex<CellState>,
    /// Its phase changes only under `inner`. Once it is [`Phase::Aborted`], the task exits at its next poll.
    ending: SharedEnding,
    /// The next poll of user code checks for a [`deadlock`].
    checks_deadlock: AtomicBool,
    this: Weak<Self>,
    make: GrainFactory,
    context: GrainContext,
    settings: Arc<KindSettings>,
    /// The messages that the task has dequeued; `None` while the grain is cold or activating. The task dequeues all
    /// messages at once, so that it rarely contends with senders for `inner`.
    work: Mutex<Option<Box<WorkBatch>>>,
}

struct CellState {
    mailbox: VecDeque<Envelope>,
    cancellation_scan: CancellationScan,
    /// The starting point of the next task. `None` while a task exists.
    cold: Option<TaskStart>,
    /// The task's waker, once it has been polled.
    waker: Option<Waker>,
    /// The task is waiting for work.
    parked: bool,
    /// The task is waiting for [`admission`], and is to be woken by a message or a drain.
    awaits_admission: bool,
    /// The time at which the placement actor next checks for expired calls.
    expires: Option<Instant>,
    /// The number of tasks since the grain was last idle; see [`MAX_BURSTS`]. Zero only while it is idle.
    bursts: u8,
    /// The number of sweeps since the grain last did work.
    idle_sweeps: u32,
    /// The task has work other than the ticks of typed timers, which do not keep a grain active.
    is_in_use: bool,
    /// The memory budget has chosen the grain during a tick. For this many sweeps, the next one deactivates it instead.
    reclaim_sweeps: u8,
}

enum TaskStart {
    Activate,
    Resume(Box<dyn AnyGrain>),
}

/// The reason why a task exits.
pub(super) enum TaskExit {
    /// The grain stays in its cell, without a task.
    Cold,
    /// The activation has ended.
    Deactivated(Cause),
    /// The task was cancelled, by a cause with [`Phase::Aborted`] or together with its runtime.
    Cancelled,
    /// The activation failed.
    NotActivated(Unresolved),
}

impl Cell {
    /// Creates a cell. Activation starts on [`begin`](ActivationHandle::begin) or with the first message.
    pub(super) fn new(settings: Arc<KindSettings>, context: GrainContext, make: GrainFactory) -> Arc<Self> {
        let ending = SharedEnding::new(settings.is_local);
        Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            context,
            settings,
            make,
            work: Mutex::default(),
            inner: Mutex::new(CellState {
                mailbox: VecDeque::new(),
                cancellation_scan: CancellationScan::default(),
                cold: Some(TaskStart::Activate),
                waker: None,
                parked: false,
                awaits_admission: false,
                expires: None,
                bursts: 0,
                idle_sweeps: 0,
                is_in_use: true,
                reclaim_sweeps: 0,
            }),
            ending,
            checks_deadlock: AtomicBool::new(false),
        })
    }

    /// Restarts the idle timeout, after work that has bypassed the mailbox.
    #[cfg(feature = "serde")]
    pub(super) fn reset_idle_time(&self) {
        self.lock().idle_sweeps = 0;
    }

    /// Whether the grain may have memory that a deactivation would lose, because it could not be stored now.
    fn awaits_backend(&self, is_down: fn(&StorageMonitor) -> bool) -> bool {
        let driver = self.context.known_driver();
        let may_save =
            || driver.map_or(self.settings.is_local, |driver| driver.saves_at_end()) || self.context.has_timers();
        let storage = self.context.cluster.original_node().config.storage.as_ref();
        storage.is_some_and(|storage| is_down(storage.monitor())) && may_save()
    }

    /// Such a grain is not idle: its next activation would wait behind all others again.
    fn awaits_permit(&self) -> bool {
        self.context.known_driver().is_some_and(|driver| driver.awaits_permit())
    }

    #[inline]
    fn expedite_commits(&self) {
        if let Some(driver) = self.context.known_driver() {
            driver.pipeline.expedite_commits();
        }
    }

    #[inline]
    fn dropped_calls(&self) -> &DroppedCalls {
        &self.context.cluster.original_node().telemetry.statistics.dropped_calls
    }

    fn lock(&self) -> MutexGuard<'_, CellState> {
        lock(&self.inner)
    }

    fn expire_at(&self, inner: &mut CellState, deadline: Option<Instant>) {
        if let Some(at) = deadline.filter(|at| inner.expires.is_none_or(|earliest| *at < earliest)) {
            inner.expires = Some(at);
            self.context.cluster.expire_at(self.context.activation, at);
        }
    }

    /// Fails the local calls that have expired while they wait for a commit, and returns the next deadline.
    fn expire_unsaved(&self, now: Instant) -> Option<Instant> {
        let mut expired = Vec::new();
        let next = self.context.known_driver()?.pipeline.expire(now, &mut expired);
        for caller in expired {
            caller.fail(Failure::DeadlinePassed { sent: true });
        }
        next
    }

    /// Lists the running turn in reports if it takes long. Its own task cannot, since the turn may block its thread.
    fn register_long_turn(&self) {
        if let Some(WorkBatch { method, running_since: Some(since), registration: registration @ None, .. }) =
            lock(&self.work).as_deref_mut()
            && since.elapsed() >= LONG_RUNNING
        {
            *registration = self.context.register_running(method, RunningWork::Turn, *since).map(Box::new);
        }
    }

    /// Enqueues a message unless the mailbox has reached the limit.
    fn enqueue(&self, mut envelope: Envelope, limit: usize) -> Result<(), Refused> {
        let is_reserved = envelope.is_reserved();
        if is_reserved && self.context.serve_stream(&mut envelope) {
            return Ok(());
        }
        self.mark_if_self_sent(&mut envelope);
        self.context.demand(&envelope);
        let mut inner = self.lock();
        if self.is_closed() {
            drop(inner);
            return Err((NotDeliveredReason::Stopping, Box::new(envelope)));
        }

        let CellState { mailbox: queue, cancellation_scan, .. } = &mut *inner;
        if queue.len() >= limit && !cancellation_scan.make_room(queue, limit) {
            drop(inner);
            return Err((NotDeliveredReason::Overloaded, Box::new(envelope)));
        }
        if queue.capacity() == 0 {
            // Most grains never have more than one message waiting.
            queue.reserve_exact(1);
        }

        let deadline = deadlock::check_time(&envelope).or_else(|| envelope.local_deadline());
        let is_tick = is_reserved && envelope.is_tick();
        let is_direct_call = envelope.is_direct_call();
        queue.push_back(envelope);
        if inner.is_busy() {
            self.expire_at(&mut inner, deadline);
        }
        if !is_tick {
            inner.idle_sweeps = 0;
            inner.is_in_use = true;
        }
        self.wake(inner);
        if is_direct_call {
            self.expedite_commits();
        }
        Ok(())
    }

    /// Wakes the parked task, or gives a cold grain a new one.
    fn wake(&self, mut inner: MutexGuard<'_, CellState>) {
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

/// Wakes the task if it is parked. Releases the lock first, because the task needs it immediately.
fn unpark(mut inner: MutexGuard<'_, CellState>) {
    let waits = std::mem::take(&mut inner.parked) || std::mem::take(&mut inner.awaits_admission);
    let waker = if waits { inner.waker.clone() } else { None };
    drop(inner);
    if let Some(waker) = waker {
        waker.wake();
    }
}

impl CellState {
    fn is_busy(&self) -> bool {
        self.cold.is_none() && !self.parked && self.bursts > 0
    }
}

impl ActivationHandle for Cell {
    fn identity(&self) -> &Arc<ClusterIdentity> {
        &self.context.identity
    }

    fn status(&self) -> ActivationStatus {
        let work = lock(&self.work);
        let inner = self.lock();
        ActivationStatus {
            since: self.context.since,
            epoch: self.context.epoch,
            waiting: work.as_ref().map_or(0, |work| work.queue.len()) + inner.mailbox.len(),
            mailbox: self.settings.mailbox,
            is_busy: inner.is_busy(),
            reads: 0,
            is_activating: self.context.is_activating(),
            is_committing: self.context.is_committing(),
            running: work.as_ref().and_then(|work| Some((work.method.clone(), work.running_since?))),
        }
    }

    fn add_demand(&self, demand: Demand) {
        self.context.beginning().update(|beginning| beginning.demand(demand));
    }

    fn begin(&self) {
        self.wake(self.lock());
    }

    fn deliver(&self, envelope: Envelope) -> Result<(), Refused> {
        self.enqueue(envelope, self.settings.mailbox)
    }

    fn deliver_late(&self, envelope: Envelope) -> Result<(), Refused> {
        self.enqueue(envelope, usize::MAX)
    }

    fn end(&self, cause: Cause, start: Start) {
        self.end_with(cause, start);
    }

    fn ending(&self) -> Ending {
        self.ending.get()
    }

    fn memory_use(&self) -> MemoryUse {
        self.context.known_driver().and_then(|driver| driver.backend.memory_use()).unwrap_or(MemoryUse::PLAIN)
    }

    fn reclaim(&self) -> Reclaim {
        self.drain_for_memory()
    }

    fn expire(&self, now: Instant) -> Option<Instant> {
        let next_unsaved = self.expire_unsaved(now);

        let mut work = lock(&self.work);
        let mut inner = self.lock();
        let mut expired = Vec::new();
        let mut next = expire(&mut inner.mailbox, now, &mut expired, self.dropped_calls());
        next = next.into_iter().chain(next_unsaved).min();
        let mut running = None;
        if let Some(work) = &mut *work {
            running = work.expire(now);
            let others = [next, work.deadline(), expire(&mut work.queue, now, &mut expired, self.dropped_calls())];
            next = others.into_iter().flatten().min();
        }
        next = next.into_iter().chain(self.request_deadlock_check(work.as_deref(), &inner, now)).min();
        let checker = inner.waker.as_ref().filter(|_| self.checks_deadlock.load(Ordering::Relaxed)).cloned();
        inner.expires = next;
        let failure = if self.context.is_listed() {
            Failure::NotDelivered(NotDeliveredReason::Expired, String::new())
        } else {
            Failure::DeadlinePassed { sent: false }
        };
        drop(inner);
        drop(work);

        if let Some(checker) = checker {
            checker.wake();
        }
        if let Some(caller) = running {
            caller.fail(Failure::DeadlinePassed { sent: true });
        }
        for caller in expired {
            caller.fail(failure.clone());
        }
        next
    }

    #[cfg(feature = "serde")]
    fn is_caller_gone(&self) -> bool {
        lock(&self.work).as_ref().is_none_or(|work| work.is_caller_gone())
    }

    #[cfg(feature = "serde")]
    fn queued_keys(&self) -> Vec<gristmill_core::transaction::IdempotencyKey> {
        self.keys_of_queued_calls()
    }

    fn sweep(&self, every: Duration) -> bool {
        let awaits_permit = self.awaits_permit();
        let awaits_backend = self.awaits_backend(StorageMonitor::had_outage);
        let mut inner = self.lock();
        let is_busy = inner.is_busy() || awaits_permit;
        // A long turn is not idle, unless it is a tick. The grain is then deactivated before the next one.
        let is_in_use = inner.is_busy() && (inner.is_in_use || self.is_closed()) || awaits_permit;
        inner.idle_sweeps = if is_in_use || awaits_backend { 0 } else { inner.idle_sweeps.saturating_add(1) };
        inner.reclaim_sweeps = inner.reclaim_sweeps.saturating_sub(1);
        if is_busy {
            // Its callers time out on schedule, even if the turn blocks the thread.
            let known = inner.expires;
            drop(inner);
            self.register_long_turn();
            if let Some(next) = self.expire(Instant::now()).filter(|next| known.is_none_or(|known| *next < known)) {
                self.context.cluster.expire_at(self.context.activation, next);
            }
            return false;
        }

        // An outage that has just begun is not confirmed yet.
        let is_idle = self.settings.is_idle(inner.idle_sweeps, every)
            && !self.context.has_tasks()
            && !self.awaits_backend(StorageMonitor::may_be_down);
        if is_idle {
            // Refuse messages now, so that none starts work that is cancelled. The task is woken by the paced drain.
            self.apply(&mut inner, Cause::Idle, Start::Deferred);
        } else if inner.idle_sweeps > 1 {
            inner.bursts = 0;
            unpark(inner);
            self.context.apply_deferred_stop();
        }
        is_idle
    }

    fn may_use_storage(&self) -> bool {
        self.context.known_driver().is_some()
    }
}

impl fmt::Debug for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cell").field("context", &self.context).finish_non_exhaustive()
    }
}
