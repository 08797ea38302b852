//! Shares the [`Scheduler`] of an activation between its attempts, its turns and the task that plans its rounds.

use std::mem::replace;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill_core::transaction::job::{
    BegunStep, JobId, Jobs, Limit, Limits, RoundPlan, Runner, Scheduler, WAKE_INTERVAL,
};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::codec::AnyState;
use crate::runtime::clock::since_1970;
use crate::runtime::hash::HashMap;
use crate::runtime::sync::lock;

/// Runs the program's method on a state: see [`Limits::method`].
pub(crate) type LimitMethod = Box<dyn Fn(&AnyState, Option<&str>) -> Option<Limit> + Send + Sync>;

pub(crate) struct SharedScheduler {
    inner: Mutex<Inner>,
    method: LimitMethod,
    /// An attempt has changed, so the next plan may differ.
    pub(crate) changed: Notify,
    timer_changed: Notify,
}

#[derive(Default)]
struct Inner {
    scheduler: Scheduler,
    /// Wakes the steps of each attempt.
    attempts: HashMap<JobId, Arc<Notify>>,
    /// The attempts whose calls wait for the end of a pause.
    paused: Vec<JobId>,
    timer: Option<Duration>,
}

/// The parts of a snapshot on which limits depend.
#[derive(Clone, Copy)]
pub(crate) struct LimitSource<'a> {
    pub(crate) state: &'a AnyState,
    pub(crate) jobs: &'a Jobs,
    pub(crate) revision: u64,
}

/// An attempt, as the scheduler knows it until [`Slot::remove`].
pub(crate) struct Slot {
    shared: Arc<SharedScheduler>,
    job: JobId,
    woken: Arc<Notify>,
    /// The scheduler knows that it has settled, and that it has been suspended since its last step.
    is_settled: AtomicBool,
    is_suspended: AtomicBool,
}

/// The request of one step. Dropping it withdraws the request.
pub(crate) struct StepRequest<'a>(Option<&'a Slot>);

/// Counts a step until its work has ended.
pub(crate) struct StepPermit<'a> {
    slot: &'a Slot,
    step: BegunStep,
}

impl SharedScheduler {
    pub(crate) fn new(method: LimitMethod) -> Self {
        Self { inner: Mutex::default(), method, changed: Notify::new(), timer_changed: Notify::new() }
    }

    pub(crate) fn add(self: &Arc<Self>, job: &JobId, queue: Option<&str>, is_retry: bool) -> Slot {
        let woken = Arc::new(Notify::new());
        lock(&self.inner).attempts.insert(job.clone(), Arc::clone(&woken));
        self.change(|scheduler, now| scheduler.add(job, queue, is_retry, now));
        let is_settled = AtomicBool::new(false);
        let is_suspended = AtomicBool::new(false);
        Slot { shared: Arc::clone(self), job: job.clone(), woken, is_settled, is_suspended }
    }

    pub(crate) fn plan(&self, source: LimitSource<'_>, me: Runner) -> RoundPlan {
        let plan = self.with_limits(source, |limits| self.update(|scheduler, now| scheduler.plan(limits, me, now)));
        let Inner { scheduler, attempts, paused, .. } = &mut *lock(&self.inner);
        for job in paused.extract_if(.., |job| !scheduler.is_paused(job) || !attempts.contains_key(job)) {
            attempts.get(&job).inspect(|woken| woken.notify_waiters());
        }
        plan
    }

    /// Makes the grants that wait for a time. Never returns.
    pub(crate) async fn run_timer(&self) {
        loop {
            self.update(|_, _| {});
            let timer = lock(&self.inner).timer;
            // The wall clock may jump.
            let delay = timer.map(|time| time.saturating_sub(since_1970()).min(WAKE_INTERVAL));
            tokio::select! {
                biased;
                () = self.timer_changed.notified() => {}
                () = sleep(delay.unwrap_or_default()), if delay.is_some() => {}
            }
        }
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&Scheduler) -> T) -> T {
        read(&lock(&self.inner).scheduler)
    }

    /// Changes the scheduler, and makes the grants that follow.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut Scheduler, Duration) -> T) -> T {
        let Inner { scheduler, attempts, timer, .. } = &mut *lock(&self.inner);
        let now = since_1970();
        let result = change(scheduler, now);
        while let Some(job) = scheduler.grant(now) {
            attempts.get(&job).inspect(|woken| woken.notify_waiters());
        }
        if replace(timer, scheduler.next_grant()) != *timer {
            self.timer_changed.notify_one();
        }
        result
    }

    fn change<T>(&self, change: impl FnOnce(&mut Scheduler, Duration) -> T) -> T {
        let result = self.update(change);
        self.changed.notify_one();
        result
    }

    pub(crate) fn with_limits<T>(&self, source: LimitSource<'_>, use_limits: impl FnOnce(Limits<'_>) -> T) -> T {
        let LimitSource { state, jobs, revision } = source;
        use_limits(Limits { jobs, revision, method: &|queue| (self.method)(state, queue) })
    }
}

impl Slot {
    /// Called when the attempt has ended.
    pub(crate) fn remove(&self) {
        self.shared.change(|scheduler, now| scheduler.remove(&self.job, now));
        lock(&self.shared.inner).attempts.remove(&self.job);
    }

    /// See [`Scheduler::settle`].
    pub(crate) fn settle(&self) {
        if !self.is_settled.swap(true, Ordering::Relaxed) {
            self.shared.change(|scheduler, now| scheduler.settle(&self.job, now));
        }
    }

    /// See [`Scheduler::suspend`].
    pub(crate) fn suspend(&self) {
        if !self.is_suspended.swap(true, Ordering::Relaxed) {
            self.shared.change(|scheduler, now| scheduler.suspend(&self.job, now));
        }
    }

    /// See [`Scheduler::is_fast`].
    pub(crate) fn is_fast(&self) -> bool {
        self.shared.read(|scheduler| scheduler.is_fast(&self.job, since_1970()))
    }

    pub(crate) const fn request(&self) -> StepRequest<'_> {
        StepRequest(Some(self))
    }

    /// Waits until neither its queue nor its grain is paused.
    pub(crate) async fn resumed(&self) {
        loop {
            let woken = self.woken.notified();
            {
                let Inner { scheduler, paused, .. } = &mut *lock(&self.shared.inner);
                if !scheduler.is_paused(&self.job) {
                    return;
                }
                if !paused.contains(&self.job) {
                    paused.push(self.job.clone());
                }
            }
            woken.await;
        }
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.shared.read(|scheduler| scheduler.is_paused(&self.job))
    }

    /// See [`Scheduler::agrees_with`].
    pub(crate) fn agrees_with(&self, source: LimitSource<'_>) -> bool {
        let shared = &self.shared;
        shared.with_limits(source, |limits| shared.read(|scheduler| scheduler.agrees_with(&self.job, limits)))
    }

    /// See [`Scheduler::update_limits`].
    pub(crate) fn update_limits(&self, stored: LimitSource<'_>) {
        let shared = &self.shared;
        shared.with_limits(stored, |limits| shared.update(|it, now| it.update_limits(&self.job, limits, now)));
    }

    /// See [`Scheduler::waits_until`].
    pub(crate) fn waits_until(&self, jobs: &Jobs, revision: u64) -> Option<u64> {
        self.shared.read(|scheduler| scheduler.waits_until(&self.job, jobs, revision, since_1970()))
    }

    pub(crate) fn is_in_use(&self) -> bool {
        self.shared.read(|scheduler| scheduler.is_in_use(&self.job))
    }

    /// Takes back the permit of steps that are not polled. They ask again if they are.
    pub(crate) fn revoke(&self) {
        self.shared.change(|scheduler, now| scheduler.revoke(&self.job, now));
        self.woken.notify_waiters();
    }

    /// Asks for a grant, and returns whether the attempt has one.
    fn ask(&self) -> bool {
        let has_grant = || self.shared.read(|scheduler| scheduler.has_grant(&self.job));
        if has_grant() {
            return true;
        }
        self.shared.change(|scheduler, now| scheduler.request(&self.job, now));
        has_grant()
    }
}

impl<'a> StepRequest<'a> {
    /// Waits until a step of the attempt may begin. A concurrent one may do so first.
    pub(crate) async fn granted(&self) {
        let Some(slot) = self.0 else { return };
        loop {
            let woken = slot.woken.notified();
            if slot.ask() {
                return;
            }
            woken.await;
        }
    }

    /// Call it immediately before the work of the step. If it returns `None`, wait for another grant.
    pub(crate) fn try_begin(&mut self) -> Option<StepPermit<'a>> {
        let slot = self.0.filter(|slot| slot.ask())?;
        let step = slot.shared.change(|scheduler, now| scheduler.begin(&slot.job, now))?;
        self.0 = None;
        slot.is_suspended.store(false, Ordering::Relaxed);
        slot.woken.notify_waiters();
        Some(StepPermit { slot, step })
    }
}

impl Drop for StepRequest<'_> {
    fn drop(&mut self) {
        if let Some(slot) = self.0 {
            slot.shared.change(|scheduler, now| scheduler.withdraw(&slot.job, now));
            slot.woken.notify_waiters();
        }
    }
}

impl Drop for StepPermit<'_> {
    fn drop(&mut self) {
        self.slot.shared.change(|scheduler, now| scheduler.finish(&self.slot.job, self.step, now));
    }
}
