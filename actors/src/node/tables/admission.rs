//! Drives the [admission controller](gristmill_core::admission) of a member.
//!
//! Work gets its permit in one of two ways. It *acquires* one before it begins, if it always needs the backend or its
//! method is at its limit. Otherwise it begins at once, and *forces* one when it uses the backend. So a change in
//! memory reads only one atomic word.
//!
//! | work | where it waits | file |
//! | --- | --- | --- |
//! | a call, a one-way message or a tick | at the front of the mailbox | `grain/cell/admission.rs` |
//! | the first part of an atomic call | the same | the same |
//! | an activation | before `on_activate` | the same |
//! | the first query of a read or of a change in memory | in the query | `persistence/backend/admission.rs` |
//! | a durable call, a topic's message or a job's request | outside the mailbox | `persistence/driver/background.rs` |
//! | a scan of an inbox or a schedule | in its task | `persistence/driver/io.rs` |
//! | a flush, except the last one of an activation | before it takes its snapshot | `persistence/driver/flusher.rs` |
//! | a reminder | before its call, and again before it is marked as done | `system/storage/reminders.rs` |
//! | the wake of an inactive grain | in a queue of the sender, without a permit | `persistence/wakes.rs` |
//!
//! Durable work also waits outside the mailbox for the limits of its kind (`core/src/work/concurrency.rs`, driven by
//! `node/tables/permits.rs`). A job's direct call waits in its target's mailbox, and the job retries it if its deadline
//! passes.
//!
//! `persistence/driver/pipeline.rs` holds the permit of the running turn, and suspends it while the method waits. The
//! commit then takes it. Background work that was suspended waits for a new permit before its commit, unless a direct
//! call, a read or a drain would wait with it.
//!
//! A later part of an atomic call holds other grains, so it must not wait behind a call that has no permit. It passes
//! the first parts of other atomic calls. Any other call begins at once, or is shed if its method is overloaded.
//!
//! An activation waits with its [demand](gristmill_core::placement::demand), so one for background work has its own
//! queue. A member activates further grains for a backlog only while few of that kind wait for a permit. A member that
//! does not host the kind sees only the time that activations take.
//!
//! Permits do not limit the CPU. `system/cpu.rs` measures the scheduling delay, and `node/tables/cpu.rs` publishes
//! whether calls are shed. A call checks that where it enters the member: in `request/delivery.rs`,
//! `request/atomic.rs`, `system/remoting/router.rs` or `by_identity.rs` next to it.

use std::hash::BuildHasher as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use gristmill_core::Timestamp;
use gristmill_core::admission::{
    self as controller, Class, Decision, Grant, MethodId, PROBE_INTERVAL, WaiterId, WorkOutcome,
};
use gristmill_core::placement::demand::{self, Demand};
use rustc_hash::FxBuildHasher;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};

use crate::call::Deadline;
use crate::node::Clock;
use crate::runtime::clock::since_1970;
use crate::runtime::sync::lock;
use crate::runtime::tasks::spawn_boxed_on;
use crate::telemetry::statistics::{AdmissionReport, Statistics};

/// A call stops waiting when a tenth of its timeout is left, but at most this. Its caller then learns that it has not
/// run, instead of timing out.
const MAX_MARGIN: Duration = Duration::from_millis(100);

type Controller = controller::Admission<oneshot::Sender<AdmissionPermit>>;

/// Its lock is the last one that a thread takes, so a permit may be dropped under any other.
pub(crate) struct Admission {
    /// Mirrors [`Controller::limited`].
    limited: LimitedMethods,
    state: Mutex<AdmissionState>,
    origin: Instant,
    runtime: Handle,
    statistics: Arc<Statistics>,
}

/// Each turn of a grain with a driver reads it, so it shares no cache line with the lock.
#[derive(Default)]
#[repr(align(128))]
struct LimitedMethods(AtomicU64);

struct AdmissionState {
    controller: Controller,
    /// A task polls the controller periodically.
    has_timer: bool,
}

/// Work that needs the storage backend.
#[derive(Clone, Copy)]
pub(crate) struct Work<'a> {
    kind: &'a str,
    method: &'a str,
    class: Class,
    deadline: Option<Deadline>,
    is_read: bool,
    is_admitted: bool,
    subqueue: Subqueue,
}

/// Separates work from the other calls of its method, so that those do not wait behind it.
#[derive(Clone, Copy)]
pub(crate) enum Subqueue {
    Shared,
    /// For a method whose other calls may only change memory.
    Commits,
    Queries,
}

/// Lets work use the storage backend. Dropping it returns the permit.
pub(crate) struct AdmissionPermit {
    admission: Arc<Admission>,
    grant: Grant,
    state: PermitState,
}

#[derive(Clone, Copy)]
enum PermitState {
    /// With the outcome that its drop reports.
    Held(WorkOutcome),
    Suspended,
    Replaced,
}

/// Withdraws a request when its future is dropped.
struct Waiting<'a>(&'a Arc<Admission>, WaiterId);

impl<'a> Work<'a> {
    /// The names under which the activities of the library are reported, in place of a method.
    pub(crate) const ACTIVATION: &'static str = "(activation)";
    pub(crate) const DEACTIVATION: &'static str = "(deactivation)";
    pub(crate) const ERASURE: &'static str = "(erasure)";
    pub(crate) const FLUSH: &'static str = "(flush)";
    pub(crate) const INBOX: &'static str = "(inbox)";
    pub(crate) const JOBS: &'static str = "(jobs)";
    pub(crate) const REMINDERS: &'static str = "(reminders)";
    pub(crate) const SCHEDULE: &'static str = "(schedule)";
    pub(crate) const TIMERS: &'static str = "(timers)";
    pub(crate) const UPKEEP: &'static str = "(upkeep)";

    /// The kind of an activity that all kinds share.
    pub(crate) const NO_KIND: &'static str = "";

    pub(crate) const fn call(kind: &'a str, method: &'a str, deadline: Option<Deadline>) -> Self {
        Self {
            kind,
            method,
            class: Class::Call,
            deadline,
            is_read: false,
            is_admitted: false,
            subqueue: Subqueue::Shared,
        }
    }

    pub(crate) fn activation(kind: &'a str, demand: Demand, clock: Clock) -> Self {
        let class = match demand.class() {
            demand::Class::Caller => Class::Activation,
            demand::Class::Background => Class::BackgroundActivation,
        };
        Self { class, ..Self::call(kind, Self::ACTIVATION, clock.deadline_of(demand)) }
    }

    pub(crate) const fn deactivation(kind: &'a str) -> Self {
        Self { class: Class::BackgroundActivation, ..Self::call(kind, Self::DEACTIVATION, None) }
    }

    pub(crate) const fn background(kind: &'a str, method: &'a str) -> Self {
        Self { class: Class::Background, ..Self::call(kind, method, None) }
    }

    pub(crate) const fn erasure(kind: &'a str, deadline: Option<Deadline>) -> Self {
        Self { deadline, ..Self::background(kind, Self::ERASURE) }
    }

    /// The call of a job is background work, although it has a deadline.
    pub(crate) const fn at_job_depth(self, depth: u32) -> Self {
        if depth == 0 { self } else { Self { class: Class::Background, ..self } }
    }

    pub(crate) const fn read(self) -> Self {
        Self { is_read: true, ..self }
    }

    /// The SQL queries of this work. Those of an activation count as its loads.
    pub(crate) const fn queries(self) -> Self {
        if matches!(self.class, Class::Call) { self.read().in_subqueue(Subqueue::Queries) } else { self.read() }
    }

    /// See [`controller::Work::is_admitted`].
    pub(crate) const fn admitted(self, is_admitted: bool) -> Self {
        Self { is_admitted, ..self }
    }

    pub(crate) const fn in_subqueue(self, subqueue: Subqueue) -> Self {
        Self { subqueue, ..self }
    }

    #[inline]
    fn id(self) -> MethodId {
        let hash = FxBuildHasher.hash_one((self.kind, self.method));
        MethodId::new(hash.rotate_left(8 * self.subqueue as u32))
    }
}

impl Admission {
    /// Must be called on the node's runtime. `connections` is the size of the backend's pool, or 0.
    pub(crate) fn new(statistics: Arc<Statistics>, connections: usize) -> Arc<Self> {
        let runtime = Handle::current();
        Arc::new(Self {
            limited: LimitedMethods::default(),
            state: Mutex::new(AdmissionState {
                controller: Controller::with_connections(connections),
                has_timer: false,
            }),
            origin: Instant::now(),
            runtime,
            statistics,
        })
    }

    /// Whether work that may not need the backend has to [acquire](Self::acquire) a permit. If not, it begins without
    /// one, and [takes one](Self::force_acquire) when it uses the backend. So changes in memory take no lock.
    #[inline]
    pub(crate) fn limits<'a>(&self, work: impl FnOnce() -> Work<'a>) -> bool {
        let limited = self.limited.0.load(Ordering::Relaxed);
        limited != 0 && limited & work().id().bit() != 0
    }

    pub(crate) fn limits_any(&self) -> bool {
        self.limited.0.load(Ordering::Relaxed) != 0
    }

    pub(crate) fn try_acquire(self: &Arc<Self>, work: Work<'_>) -> Option<AdmissionPermit> {
        let work = self.describe(work);
        self.update(|controller, now| controller.try_request(now, &work)).map(|grant| self.permit(grant))
    }

    /// Waits for a permit. Returns `None` if the work is shed, which needs a deadline. `behind` is the number of
    /// messages that wait behind it in its mailbox.
    pub(crate) async fn acquire(self: &Arc<Self>, work: Work<'_>, behind: usize) -> Option<AdmissionPermit> {
        let (waiter, granted) = oneshot::channel();
        let described = self.describe(work);
        let permit = match self.update(|controller, now| controller.request(now, &described, behind, waiter)) {
            Decision::Granted(grant) => Some(self.permit(grant)),
            Decision::Shed => None,
            Decision::Queued(id) => {
                let _waiting = Waiting(self, id);
                match work.deadline.map(|Deadline { begin, end }| end - ((end - begin) / 10).min(MAX_MARGIN)) {
                    Some(end) => timeout_at(end, granted).await.ok().and_then(Result::ok),
                    None => granted.await.ok(),
                }
            }
        };
        if permit.is_none() {
            self.count_shed(work);
        }
        permit
    }

    /// Sheds work that will [acquire](Self::acquire) its permit only after it has begun, if it would be shed now.
    #[inline]
    pub(crate) fn sheds<'a>(self: &Arc<Self>, work: impl Fn() -> Work<'a>) -> bool {
        let sheds =
            self.limits(&work) && self.update(|controller, now| controller.sheds(now, &self.describe(work()), 0));
        if sheds {
            self.count_shed(work());
        }
        sheds
    }

    /// Whether calls like this one are being shed.
    pub(crate) fn is_overloaded(self: &Arc<Self>, work: Work<'_>) -> bool {
        self.limits(|| work) && self.update(|controller, now| controller.is_overloaded(now, &self.describe(work)))
    }

    /// Whether a call or a lookup from another node counts with its whole timeout, instead of its remaining time.
    ///
    /// Each range of timeouts has its own queue. In a flood, a call that has waited for its lookup would get the
    /// permits of an idle queue when it is too late to use them. At other times they help it to meet its deadline.
    pub(crate) fn uses_whole_timeouts(self: &Arc<Self>) -> bool {
        self.limits_any() && self.update(|controller, _| controller.calls_exceed_capacity())
    }

    /// Returns a permit for work that has already begun, without a wait.
    pub(crate) fn force_acquire(self: &Arc<Self>, work: Work<'_>) -> AdmissionPermit {
        let work = self.describe(work);
        self.permit(self.update(|controller, now| controller.force(now, &work)))
    }

    /// See [`Controller::backlog_of`].
    pub(crate) fn backlog_of(&self, kind: &str) -> usize {
        lock(&self.state).controller.backlog_of(kind)
    }

    pub(crate) fn report(self: &Arc<Self>) -> AdmissionReport {
        AdmissionReport::new(self.update(Controller::report), self.statistics.shed_calls.load(Ordering::Relaxed))
    }

    fn count_shed(&self, work: Work<'_>) {
        self.statistics.shed_calls.fetch_add(1, Ordering::Relaxed);
        self.statistics.dropped_calls.add(work.deadline);
    }

    #[inline]
    fn describe<'a>(&self, work: Work<'a>) -> controller::Work<'a> {
        let Work { kind, method, class, deadline, is_read, is_admitted, .. } = work;
        let deadline = deadline.map(|Deadline { begin, end }| controller::Deadline::new(self.at(begin), self.at(end)));
        controller::Work { kind, method, id: work.id(), class, deadline, is_read, is_admitted }
    }

    #[inline]
    fn at(&self, instant: Instant) -> Timestamp {
        Timestamp::new(instant.saturating_duration_since(self.origin))
    }

    fn permit(self: &Arc<Self>, grant: Grant) -> AdmissionPermit {
        AdmissionPermit { admission: Arc::clone(self), grant, state: PermitState::Held(WorkOutcome::Other) }
    }

    /// Passes an input to the controller, and notifies the waiters that then have an answer.
    #[inline]
    fn update<T>(self: &Arc<Self>, input: impl FnOnce(&mut Controller, Timestamp) -> T) -> T {
        let now = self.at(Instant::now());
        let mut state = lock(&self.state);
        let output = input(&mut state.controller, now);
        if state.controller.is_limiting() {
            self.notify_waiters(state, now);
        } else {
            self.publish(&state.controller);
        }
        output
    }

    fn notify_waiters(self: &Arc<Self>, mut state: MutexGuard<'_, AdmissionState>, now: Timestamp) {
        // Most inputs answer one waiter at most, which needs no allocation.
        let first = state.controller.poll(now);
        let mut others = Vec::new();
        while first.is_some()
            && let Some(answered) = state.controller.poll(now)
        {
            others.push(answered);
        }
        self.publish(&state.controller);
        let needs_timer = !std::mem::replace(&mut state.has_timer, true);
        drop(state);

        if needs_timer {
            spawn_boxed_on(&self.runtime, Arc::clone(self).poll_periodically());
        }
        for (waiter, grant) in first.into_iter().chain(others) {
            if let Some(grant) = grant {
                // Sending fails if the waiter has just given up.
                drop(waiter.send(self.permit(grant)));
            }
        }
    }

    #[inline]
    fn publish(&self, controller: &Controller) {
        if self.limited.0.load(Ordering::Relaxed) != controller.limited() {
            self.limited.0.store(controller.limited(), Ordering::Relaxed);
        }
    }

    async fn poll_periodically(self: Arc<Self>) {
        loop {
            sleep(PROBE_INTERVAL / 4).await;
            let mut state = lock(&self.state);
            let now = self.at(Instant::now());
            state.controller.tick(now, since_1970());
            state.has_timer = state.controller.is_limiting();
            if !state.has_timer {
                return self.publish(&state.controller);
            }
            self.notify_waiters(state, now);
        }
    }
}

impl AdmissionPermit {
    /// Returns the permit of work whose read, or whose commit of one row, has ended.
    pub(crate) fn finish(self, has_succeeded: bool) {
        self.finish_commit(has_succeeded, 1);
    }

    /// Returns the permit of work whose commit has ended.
    #[inline]
    pub(crate) fn finish_commit(mut self, is_stored: bool, rows: usize) {
        if is_stored && !self.is_suspended() {
            self.state = PermitState::Held(WorkOutcome::Succeeded { rows: u16::try_from(rows).unwrap_or(u16::MAX) });
        }
    }

    /// Returns it with the outcome [`WorkOutcome::Thrashing`].
    #[cfg(feature = "serde")]
    pub(crate) fn finish_thrashing(mut self) {
        self.state = PermitState::Held(WorkOutcome::Thrashing);
    }

    /// Lets other work have the permit, because this work waits for something other than the backend.
    pub(crate) fn suspend(&mut self) {
        if self.is_suspended() {
            return;
        }
        self.state = PermitState::Suspended;
        let grant = self.grant;
        let Some(delay) = self.admission.update(|controller, now| controller.suspend(now, grant)) else { return };
        let admission = Arc::clone(&self.admission);
        spawn_boxed_on(&self.admission.runtime, async move {
            sleep(delay).await;
            admission.update(|controller, now| controller.release(now, grant));
        });
    }

    #[inline]
    pub(crate) const fn is_suspended(&self) -> bool {
        matches!(self.state, PermitState::Suspended)
    }

    /// See [`Grant::may_delay_commit`].
    pub(crate) const fn may_delay_commit(&self) -> bool {
        self.grant.may_delay_commit
    }

    /// Waits for a permit that replaces a suspended one.
    pub(crate) async fn acquire_again(mut self) -> Option<Self> {
        self.state = PermitState::Replaced;
        let (waiter, granted) = oneshot::channel();
        let id = self.admission.update(|controller, now| controller.request_again(now, self.grant, waiter))?;
        let _waiting = Waiting(&self.admission, id);
        granted.await.ok()
    }

    /// Takes a suspended permit back, without a wait.
    #[inline]
    pub(crate) fn resume(&mut self) {
        if self.is_suspended() {
            self.state = PermitState::Held(WorkOutcome::Other);
            self.grant = self.admission.update(|controller, now| controller.resume(now, self.grant));
        }
    }
}

impl Drop for AdmissionPermit {
    fn drop(&mut self) {
        self.admission.update(|controller, now| match self.state {
            PermitState::Held(outcome) => controller.finish(now, self.grant, outcome),
            // The window has to cover the time for which such permits still count.
            PermitState::Suspended => {
                let grant = controller.resume(now, self.grant);
                controller.finish(now, grant, WorkOutcome::Other);
            }
            PermitState::Replaced => {}
        });
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        drop(self.0.update(|controller, now| controller.cancel(now, self.1)));
    }
}
