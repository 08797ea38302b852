//! One attempt of a job, as its function, its runner, its supervisor and the turns of its grain share it.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::task::{Context, Wake as _, Waker};
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::transaction::StoredCall;
use gristmill_core::transaction::job::{
    Divergence, Failures, JobId, Jobs, Journal, Message, Position, Refusals, Request, Runner, Step, StepKind,
};
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, SetOnce, mpsc, oneshot};
use tokio::time::{Instant, sleep};

use super::codec::AnyState;
use super::scheduler::Slot;
use super::waker::FlagWaker;
use crate::call::GrainError;
use crate::grain::settings::KindSettings;
use crate::node::Permit;
use crate::runtime::sync::lock;
use crate::telemetry::statistics::Registration;

/// How long an attempt waits for a sign that its function still polls a step.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The closure of an update. It takes the state and the view of its grain.
pub(crate) type Update = Box<dyn FnOnce(&dyn Any, &dyn Any) -> Result<Updated, GrainError> + Send>;

pub(crate) struct Updated {
    /// The changed clone.
    pub(crate) state: Arc<AnyState>,
    /// The encoded result of the closure.
    pub(crate) result: Bytes,
}

pub(crate) struct Run {
    pub(crate) id: JobId,
    pub(crate) me: Runner,
    pub(crate) settings: Arc<KindSettings>,
    pub(crate) first_milestone: SetOnce<Milestone>,
    pub(crate) began: Instant,
    /// Set if its grain has limits, or was paused.
    pub(crate) slot: OnceLock<Box<Slot>>,
    /// Wakes the function.
    pub(crate) waker: Arc<FlagWaker>,
    state: Mutex<RunState>,
    /// Each running step has at most one request. The runner sends them, so that a step which is dropped or no longer
    /// polled cannot leave the position in doubt.
    requests: mpsc::UnboundedSender<QueuedRequest>,
    /// The update that is being sent, until its turn takes it. A delayed copy of an earlier one must not take it.
    pub(crate) update: Mutex<Option<PendingUpdate>>,
    /// The result of that closure.
    pub(crate) updated: Mutex<Bytes>,
    /// Wakes the work of all steps: see [`stalled`](Self::stalled).
    probe: Notify,
    pub(crate) permit_requested: Notify,
    request_finished: Notify,
    /// Notified by each wake-up of the grain, so that a wait notices if the wall clock has jumped.
    pub(crate) woken: Notify,
    halted: SetOnce<()>,
}

#[derive(Default)]
pub(crate) struct RunState {
    pub(crate) journal: Journal,
    pub(crate) position: Position,
    /// The failures of earlier attempts.
    pub(crate) failures: Option<Arc<Failures>>,
    /// The permit that its concurrent steps share.
    pub(crate) permit: Weak<Permit>,
    /// A stored snapshot has shown its claim, and no turn has released that since.
    pub(crate) has_stored_claim: bool,
    /// The ids of the steps whose work has begun and not succeeded.
    pub(crate) unfinished: BTreeSet<u64>,
    /// The last update has returned an error and changed nothing.
    pub(crate) is_update_refused: bool,
    /// For the request that ends the attempt.
    pub(crate) refusals: Option<Refusals>,
    pub(crate) has_open_calls: bool,
    /// The longest delay that a failed step has asked for, in milliseconds.
    pub(crate) retry_after: Option<u64>,
    /// The result of the function, if the job is a child.
    pub(crate) result: Option<Bytes>,
    /// Its [last step](crate::grain::struct_grain::job::last_step) may commit the end of the job.
    pub(crate) may_end_in_step: bool,
    /// That step is the next one to begin.
    pub(crate) is_at_last_step: bool,
    /// That step has sent the end.
    pub(crate) has_ended: bool,
    /// The records for the answer of a child that has failed.
    pub(crate) records: Vec<Bytes>,
    /// Wakes the steps that wait for children, by the indexes of the records that have started those.
    children: BTreeMap<u32, Arc<Notify>>,
    /// The steps that wait for the journal to release them, by name.
    pub(crate) parked: BTreeMap<String, Waker>,
    /// Reports the function as running while it is in no step, update or wait.
    pub(crate) between_steps: Option<Registration>,
    /// The function has run as far as the records of earlier attempts take it.
    pub(crate) has_replayed: bool,
    /// The number of steps that have begun and are not recorded yet.
    busy: usize,
    /// Those of them that wait for the permit.
    queued: usize,
    waits: Vec<Wait>,
    /// The ids of the waits that an operator has ended. The journal may have their old deadlines.
    ended_waits: Vec<u64>,
    /// The first deadline and the oldest revision of the waits, if the function did nothing else when it last yielded.
    idle: Option<Wait>,
    /// The same if it also waited for the permit.
    idle_in_queue: Option<Wait>,
    /// The first failure.
    failure: Option<Request>,
    /// The number of requests that the runner has not finished.
    pub(crate) requests: usize,
    /// The request that the runner is sending.
    pub(crate) in_flight: Option<Arc<Message>>,
    /// The work of a step is being polled.
    is_working: bool,
    /// The work of a step was polled since the last probe.
    has_worked: bool,
    /// The step that [`Run::polls_step`] asks for, until its work is polled.
    unpolled: Option<String>,
    is_aborted: bool,
    /// Set if the function only replays, for the deletion of its grain.
    pub(crate) dry_run: Option<Vec<UnrecordedStep>>,
    /// In a dry run, the patches without a record do not apply.
    pub(crate) skips_new_patches: bool,
    /// The function has reached a patch without a record, which the job had not passed.
    pub(crate) has_new_patch: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Wait {
    pub(crate) end: u64,
    /// The revision of the state that it has seen; `None` if it does not depend on the state.
    pub(crate) revision: Option<u64>,
}

/// Shows that an attempt has got past the failures of earlier ones.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Milestone {
    /// It has recorded a step.
    Recorded,
    /// It only waits.
    Waiting,
}

/// A request that waits for the runner.
pub(crate) struct QueuedRequest {
    pub(crate) request: Request,
    pub(crate) update: Option<Update>,
    /// The child that an update starts instead.
    pub(crate) child: Option<Box<StoredCall>>,
    /// Receives the result of an update, or is dropped if the attempt halts.
    pub(crate) done: oneshot::Sender<Bytes>,
}

/// An update that waits for its turn.
pub(crate) struct PendingUpdate {
    pub(crate) step: Step,
    pub(crate) apply: Update,
}

/// Counts a running step, for which a halted attempt waits.
pub(crate) struct Busy<'a>(&'a Run);

/// Counts a running step as one that waits for the permit.
pub(crate) struct Queued<'a>(&'a Run);

/// Reserves the name of a step until the step returns.
pub(crate) struct Named<'a> {
    run: &'a Run,
    name: &'a str,
}

/// Counts a wait.
pub(crate) struct Waiting<'a> {
    run: &'a Run,
    wait: Wait,
}

/// Counts a child whose answer a step waits for.
pub(crate) struct AwaitedChild<'a> {
    run: &'a Run,
    index: u32,
    answered: Arc<Notify>,
}

impl Wait {
    /// A wait that is still reading the state. Its deadline has passed, and it has seen no change yet.
    pub(crate) const CHECKING: Self = Self { end: 0, revision: Some(0) };

    const UNLIMITED: Self = Self { end: u64::MAX, revision: None };

    /// Its deadline, if it has seen this revision of the state.
    fn end_at(self, revision: u64) -> Option<u64> {
        self.revision.is_none_or(|seen| seen >= revision).then_some(self.end)
    }

    /// The first deadline and the oldest revision of the two.
    fn earliest(self, other: Self) -> Self {
        Self { end: self.end.min(other.end), revision: self.revision.into_iter().chain(other.revision).min() }
    }
}

/// A step at which a dry run has stopped.
pub(crate) struct UnrecordedStep {
    pub(crate) step: Step,
    /// Its work returns something other than `()`.
    pub(crate) has_result: bool,
}

impl Run {
    pub(crate) fn new(
        id: JobId,
        me: Runner,
        position: Position,
        settings: Arc<KindSettings>,
    ) -> (Self, mpsc::UnboundedReceiver<QueuedRequest>) {
        let (requests, queue) = mpsc::unbounded_channel();
        let run = Self {
            id,
            me,
            settings,
            first_milestone: SetOnce::new(),
            began: Instant::now(),
            slot: OnceLock::new(),
            waker: Arc::default(),
            state: Mutex::new(RunState { position, ..RunState::default() }),
            requests,
            update: Mutex::default(),
            updated: Mutex::default(),
            probe: Notify::new(),
            permit_requested: Notify::new(),
            request_finished: Notify::new(),
            woken: Notify::new(),
            halted: SetOnce::new(),
        };
        (run, queue)
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, RunState> {
        lock(&self.state)
    }

    /// Numbers the next step with this name. Returns `None` while another one has the name.
    pub(crate) fn next<'a>(&'a self, name: &'a str, kind: StepKind) -> Option<(Step, Named<'a>)> {
        let mut state = self.lock();
        let step = state.journal.open(name, kind)?;
        if let Some(registration) = &mut state.between_steps {
            registration.pause();
        }
        Some((step, Named { run: self, name }))
    }

    /// Begins a step, unless the attempt has halted.
    pub(crate) fn enter(&self) -> Option<Busy<'_>> {
        let mut state = self.lock();
        if self.is_halted() {
            return None;
        }
        state.busy += 1;
        state.idle = None;
        state.idle_in_queue = None;
        Some(Busy(self))
    }

    pub(crate) fn queue(&self) -> Queued<'_> {
        self.lock().queued += 1;
        Queued(self)
    }

    pub(crate) fn wait(&self, wait: Wait) -> Waiting<'_> {
        let mut state = self.lock();
        state.waits.push(wait);
        state.idle = None;
        state.idle_in_queue = None;
        Waiting { run: self, wait }
    }

    /// Lets the wait with this [id](Step::id) time out.
    pub(crate) fn end_wait(&self, id: u64) {
        let mut state = self.lock();
        state.ended_waits.push(id);
        state.idle = None;
        state.idle_in_queue = None;
        drop(state);
        self.woken.notify_waiters();
    }

    pub(crate) fn is_wait_ended(&self, wait: &Step) -> bool {
        self.lock().ended_waits.iter().any(|id| *id == wait.id(&self.id))
    }

    /// Has the runner send a request. Returns `None` if it was not accepted, in which case the attempt has halted.
    pub(crate) async fn request(&self, request: Request, update: Option<Update>) -> Option<Bytes> {
        self.enqueue(request, update).await.ok()
    }

    /// Like [`request`](Self::request), but the caller need not wait.
    pub(crate) fn enqueue(&self, request: Request, update: Option<Update>) -> oneshot::Receiver<Bytes> {
        self.send(request, update, None)
    }

    /// Like [`request`](Self::request), for the record that starts a child.
    pub(crate) async fn start_child(&self, record: Step, call: StoredCall) -> bool {
        self.send(Request::Update(record), None, Some(Box::new(call))).await.is_ok()
    }

    fn send(
        &self,
        request: Request,
        update: Option<Update>,
        child: Option<Box<StoredCall>>,
    ) -> oneshot::Receiver<Bytes> {
        let (done, accepted) = oneshot::channel();
        self.lock().requests += 1;
        // If the runner has ended, this drops `done`.
        drop(self.requests.send(QueuedRequest { request, update, child, done }));
        accepted
    }

    pub(crate) fn await_child(&self, index: u32) -> AwaitedChild<'_> {
        let answered = Arc::new(Notify::new());
        self.lock().children.insert(index, Arc::clone(&answered));
        AwaitedChild { run: self, index, answered }
    }

    /// Wakes the step that waits for this child.
    pub(crate) fn child_answered(&self, index: u32) {
        self.lock().children.get(&index).inspect(|answered| answered.notify_one());
    }

    /// Whether a step has yet to notice the answer of its child.
    pub(crate) fn has_unseen_answer(&self, jobs: &Jobs) -> bool {
        self.lock().children.keys().any(|index| !jobs.awaits_child(&self.id, *index))
    }

    /// Called by the runner for each request that it has sent or dropped.
    pub(crate) fn finish_request(&self) {
        self.lock().requests -= 1;
        self.request_finished.notify_one();
    }

    /// Waits until the runner has sent all requests, including those of steps that were dropped.
    pub(crate) async fn requests_finished(&self) {
        while self.lock().requests > 0 {
            self.request_finished.notified().await;
        }
    }

    /// The record in flight, if it can be stored without this attempt. Only that knows whether a call has overtaken it.
    pub(crate) fn independent_record(&self) -> Option<Message> {
        let state = self.lock();
        let message = state.in_flight.as_deref()?;
        (message.is_record() && state.journal.open_calls().is_empty()).then(|| message.clone())
    }

    /// Notes that the record with this index is stored.
    pub(crate) fn recorded(&self, step: &Step, index: u32) {
        let mut state = self.lock();
        state.position = Position { steps: index + 1, failures: 0 };
        let is_refused_update = step.kind() == StepKind::Update && state.is_update_refused;
        state.journal.stored(&Step { is_refused_update, ..step.clone() }, index);
        drop(state);
        self.waker.wake_by_ref();
    }

    /// How the job would diverge if it ended now.
    pub(crate) fn divergence(&self) -> Option<Divergence> {
        let expected = &self.lock().journal.expected;
        let description = expected.divergence()?;
        Some(Divergence { description, is_held: expected.holds_job(self.settings.holds_diverged_jobs) })
    }

    /// Whether the job will be held, whatever this attempt does next.
    pub(crate) fn is_held(&self) -> bool {
        let expected = &self.lock().journal.expected;
        expected.has_mismatch() && expected.holds_job(self.settings.holds_diverged_jobs)
    }

    /// Lets no further step begin. The attempt ends, with its first failure if it has one, once no step is running.
    pub(crate) fn halt(&self, failure: Option<Request>) {
        let mut state = self.lock();
        state.failure = state.failure.take().or(failure);
        let _ = self.halted.set(());
    }

    pub(crate) fn reach(&self, milestone: Milestone) {
        // Only the first one counts.
        let _ = self.first_milestone.set(milestone);
    }

    pub(crate) async fn halted(&self) {
        self.halted.wait().await;
    }

    pub(crate) fn is_halted(&self) -> bool {
        self.halted.initialized()
    }

    /// Whether a step, an update or a wait has not returned.
    pub(crate) fn is_in_step(&self) -> bool {
        self.lock().journal.order.has_open_steps()
    }

    /// Whether a step is past its wait for the permit, and not recorded yet.
    pub(crate) fn is_busy(&self) -> bool {
        let state = self.lock();
        state.busy > state.queued
    }

    /// Called whenever the function yields. Returns `true` if the attempt has halted and no step is running.
    pub(crate) fn yielded(&self) -> bool {
        let mut state = self.lock();
        let is_idle = state.busy == state.queued && !self.is_halted() && !state.journal.order.has_waiting_steps();
        let first = if is_idle { state.waits.iter().copied().reduce(Wait::earliest) } else { None };
        state.idle = first.filter(|_| state.queued == 0);
        state.idle_in_queue = (is_idle && state.queued > 0).then(|| first.unwrap_or(Wait::UNLIMITED));
        let only_waits = state.idle.is_some_and(|wait| wait.end > 0);
        if only_waits {
            self.reach(Milestone::Waiting);
        }

        let has_ended = self.is_halted() && (state.busy == 0 || state.is_aborted);
        let is_in_no_step = state.busy == 0;
        drop(state);
        match self.slot.get() {
            Some(slot) if only_waits => slot.suspend(),
            Some(slot) if is_in_no_step => slot.settle(),
            _ => {}
        }
        has_ended
    }

    pub(crate) fn take_failure(&self) -> Option<Request> {
        self.lock().failure.take()
    }

    /// Runs the work of a step, or a wait that counts as such.
    pub(crate) async fn work<F: Future>(&self, step: Option<&str>, work: F) -> F::Output {
        let mut work = pin!(work);
        let mut probed = pin!(self.probe.notified());
        poll_fn(|cx| {
            self.begin_poll(probed.as_mut(), cx);
            let polled = work.as_mut().poll(cx);
            self.end_poll(step);
            polled
        })
        .await
    }

    fn begin_poll<'a>(&'a self, mut probed: Pin<&mut Notified<'a>>, cx: &mut Context<'_>) {
        while probed.as_mut().poll(cx).is_ready() {
            probed.set(self.probe.notified());
        }
        self.lock().is_working = true;
    }

    fn end_poll(&self, step: Option<&str>) {
        let mut state = self.lock();
        state.is_working = false;
        state.has_worked = true;
        state.unpolled.take_if(|unpolled| Some(unpolled.as_str()) == step);
    }

    /// Returns `true` if the caller is part of the work of a step. A halt then does not wait for running steps.
    pub(crate) fn abort_if_working(&self) -> bool {
        let mut state = self.lock();
        state.is_aborted |= state.is_working;
        state.is_working
    }

    /// Completes when the attempt has halted, and the function no longer polls the steps that are still running. That
    /// happens if it waits for a step that will not begin, while a combinator such as `FuturesUnordered` has others.
    pub(crate) async fn stalled(&self) {
        self.halted.wait().await;
        while self.polls_a_step().await {}
    }

    /// Wakes the running steps, and returns whether the function polls one of them, or awaits a request.
    pub(crate) async fn polls_a_step(&self) -> bool {
        self.lock().has_worked = false;
        self.probe.notify_waiters();
        sleep(PROBE_INTERVAL).await;
        let state = self.lock();
        state.has_worked || state.requests > 0
    }

    /// Wakes the running steps, and returns after this time whether the function has polled the one with this name.
    pub(crate) async fn polls_step(&self, name: String, time: Duration) -> bool {
        self.lock().unpolled = Some(name);
        self.probe.notify_waiters();
        sleep(time).await;
        self.lock().unpolled.is_none()
    }

    /// Whether the function has begun a wait that has not ended.
    pub(crate) fn is_waiting(&self) -> bool {
        self.lock().waits.iter().any(|wait| wait.end > 0)
    }

    /// The first deadline, if the function only waits and has seen this revision of the state.
    pub(crate) fn waits_until(&self, revision: u64) -> Option<u64> {
        self.lock().idle?.end_at(revision)
    }

    /// The same if the function also waits for the permit.
    pub(crate) fn waits_in_queue_until(&self, revision: u64) -> Option<u64> {
        self.lock().idle_in_queue?.end_at(revision)
    }
}

/// The request that ends an attempt with this error.
pub(crate) fn ending(error: &GrainError) -> Request {
    if error.is_final() { Request::Rejected(error.to_string()) } else { Request::Failed(error.to_string()) }
}

impl AwaitedChild<'_> {
    pub(crate) async fn answered(&self) {
        self.answered.notified().await;
    }
}

impl Drop for AwaitedChild<'_> {
    fn drop(&mut self) {
        self.run.lock().children.remove(&self.index);
    }
}

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        self.0.lock().busy -= 1;
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.queued -= 1;
        state.idle_in_queue = None;
    }
}

impl Drop for Named<'_> {
    fn drop(&mut self) {
        let mut state = self.run.lock();
        state.parked.remove(self.name);
        let closed = state.journal.close(self.name);
        if !state.journal.order.has_open_steps()
            && let Some(registration) = &mut state.between_steps
        {
            registration.restart();
        }
        drop(state);
        if let Err(error) = closed {
            self.run.halt(Some(ending(&GrainError::internal(format_args!("step `{}`: {error}", self.name)))));
        }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let waits = &mut self.run.lock().waits;
        if let Some(index) = waits.iter().position(|wait| *wait == self.wait) {
            waits.swap_remove(index);
        }
    }
}
