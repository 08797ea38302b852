//! Replays, begins and records the steps of a job. Nothing here depends on the type of the grain.

use std::any::type_name;
use std::fmt::Display;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use gristmill_core::transaction::Snapshot;
use gristmill_core::transaction::job::{
    MAX_DEADLINE, MAX_JOURNAL_BYTES, MAX_STEPS, Replay, Request as JobRequest, Step, StepKind,
};
use tokio::time::{Instant, sleep};

use crate::call::json::{self, AnyValue, Value, unknown};
use crate::call::request_error::BLOB_ADVICE;
use crate::call::{ErrorCode, GrainError};
use crate::grain::durable::turn::Scope;
use crate::grain::struct_grain::shared::codec::AnyState;
use crate::grain::struct_grain::shared::losses;
use crate::grain::struct_grain::shared::run::{Busy, Named, Run, UnrecordedStep, Update, Wait, ending};
use crate::grain::struct_grain::shared::scheduler::StepPermit;
use crate::grain::struct_grain::shared::state::Current;
use crate::node::Permit;
use crate::runtime::clock::{milliseconds, wall_clock};
use crate::telemetry::observer::struct_grain as observer;
use crate::telemetry::statistics::{Registration, RunningWork};

/// How often a step checks whether the deletion or cancellation that delays it has ended.
const REMOVAL_INTERVAL: Duration = Duration::from_millis(10);

/// The detail of a step's error that has the milliseconds until its retry.
pub(super) const RETRY_AFTER: &str = "gristmill:retry_after";

/// What the steps of one attempt share.
pub(super) struct Attempt<'a> {
    pub(super) scope: &'a Scope,
    pub(super) run: &'a Run,
    pub(super) method: &'static str,
}

/// What a step holds while its work runs.
pub(super) struct RunningStep<'a> {
    registration: Option<Registration>,
    permits: Permits<'a>,
    id: u64,
}

/// What lets the work of a step run.
pub(super) struct Permits<'a> {
    pub(super) of_member: Option<Arc<Permit>>,
    pub(super) of_grain: Option<StepPermit<'a>>,
    pub(super) busy: Busy<'a>,
}

impl<'r> Attempt<'r> {
    /// Waits until the work of a step may run.
    pub(super) async fn begin_work(&self, step: &Step, result_size: usize) -> RunningStep<'_> {
        if let Some(unrecorded) = &mut self.run.lock().dry_run {
            unrecorded.push(UnrecordedStep { step: step.clone(), has_result: result_size > 0 });
        }
        let permits = self.await_permits(step).await;
        let id = step.id(&self.run.id);
        self.run.lock().unfinished.insert(id);

        let context = &self.scope.context;
        let registration = context.register_running(self.method, RunningWork::Step(&step.name), Instant::now());
        observer::step_began(context.identity(), self.method, &step.name);
        RunningStep { registration, permits, id }
    }

    async fn await_permits(&self, step: &Step) -> Permits<'r> {
        loop {
            // These are boxed, so that the future of a step stays small.
            let is_call = || self.run.lock().journal.is_open_call(step);
            match self.run.slot.get() {
                Some(slot) if is_call() => return Box::pin(self.begin_pausable_call(slot)).await,
                Some(slot) => return Box::pin(self.begin_limited_step(slot)).await,
                None => {}
            }
            let of_member = self.await_permit().await;
            let busy = self.begin().await;
            // An operator may have paused the grain meanwhile.
            if self.run.slot.get().is_none() {
                return Permits { of_member, of_grain: None, busy };
            }
        }
    }

    /// Ends the work of a step, which counts as running until its result is recorded.
    pub(super) fn end_work<'a>(&self, running: RunningStep<'a>, name: &str, error: Option<&GrainError>) -> Busy<'a> {
        let RunningStep { registration, permits: Permits { of_member, of_grain, busy }, id } = running;
        drop((of_member, of_grain));
        observer::step_ended(self.scope.context.identity(), self.method, name, error);
        drop(registration);
        if error.is_none() {
            self.run.lock().unfinished.remove(&id);
        }
        busy
    }

    pub(super) async fn update<T: Value>(&self, name: &str, update: Update) -> T {
        let (step, _named) = self.next(name, StepKind::Update).await;
        if let Some(value) = self.recorded(&step).await {
            return value;
        }
        // With a claim, its failure counts even if that ends the activation.
        let busy = self.begin().await;
        let Some(json) = self.run.request(JobRequest::Update(step), Some(update)).await else {
            return self.halt(Some(busy), None).await;
        };
        drop(busy);
        self.run.ready_to_return(name).await;
        self.decode(name, &json).await
    }

    /// Without a condition, changes of the state do not wake the job.
    pub(super) async fn wait<T: Value>(
        &self,
        name: &str,
        limit: Duration,
        condition: Option<impl Fn(&AnyState) -> Option<T>>,
    ) -> Option<T> {
        let (step, _named) = self.next(name, StepKind::Wait).await;
        // A list, because JSON cannot tell `Some(())` from `None`.
        let mut found: Vec<T> = match self.recorded(&step).await {
            Some(found) => found,
            None => {
                let found = self.await_state(&step, limit, condition).await;
                let found = self.record(self.enter().await, step, Vec::from_iter(found)).await;
                self.run.ready_to_return(name).await;
                found
            }
        };
        found.pop()
    }

    async fn await_state<T>(
        &self,
        step: &Step,
        limit: Duration,
        condition: Option<impl Fn(&AnyState) -> Option<T>>,
    ) -> Option<T> {
        let driver = &self.scope.driver;
        let deadline = Step { is_deadline: true, has_condition: Some(condition.is_some()), ..step.clone() };
        let mut end: Option<u64> = self.recorded(&deadline).await;
        loop {
            // Another wait of this job must not make it look idle until a later deadline.
            let checking = self.run.wait(Wait::CHECKING);
            let snapshot = driver.readable_snapshot().await;
            drop(checking);
            let Ok(current) = Current::of(snapshot.as_ref()) else { return self.halt(None, None).await };
            if let Some(found) = condition.as_ref().and_then(|condition| condition(&*current.state)) {
                return Some(found);
            }
            let revision = condition.as_ref().map(|_| current.revision);
            // A long wait must not keep an old state in memory.
            drop(snapshot);

            let now = wall_clock();
            match end {
                Some(end) if end <= now || self.run.is_wait_ended(step) => return None,
                Some(end) => self.idle(step, Wait { end, revision }, now).await,
                None => {
                    // Rounded up so that the wait is never too short.
                    let due = (now + milliseconds(limit) + 1).min(MAX_DEADLINE);
                    end = Some(self.record(self.enter().await, deadline.clone(), due).await);
                }
            }
        }
    }

    /// Returns when a wait has to check its condition and its deadline again.
    async fn idle(&self, step: &Step, wait: Wait, now: u64) {
        let _waiting = self.run.wait(wait);
        tokio::select! {
            biased;
            // An operator may have ended it before `notified` was called.
            true = async { self.run.is_wait_ended(step) } => {}
            () = self.await_change(wait.revision) => {}
            () = self.run.woken.notified() => {}
            () = sleep(Duration::from_millis(wait.end - now)) => {}
        }
    }

    /// Opens a step, and waits until it may begin or return its recorded result.
    pub(super) async fn next<'a>(&'a self, name: &'a str, kind: StepKind) -> (Step, Named<'a>) {
        // The outer step could neither finish after a move, nor keep the numbers of later steps in a replay.
        if self.run.abort_if_working() {
            return self.fail(None, name, invalid("it begins inside the work of another step: move it out")).await;
        }
        // Concurrent branches would get each other's results if a replay reached their steps in another order.
        let Some((step, named)) = self.run.next(name, kind) else {
            let problem = "another step with this name is running: give concurrent steps different names";
            return self.fail(None, name, invalid(problem)).await;
        };
        if self.run.is_held() {
            return self.fail(None, name, GrainError::internal("it cannot be replayed")).await;
        }

        let replay = self.run.lock().journal.replay(&step);
        match replay {
            Replay::New => {
                self.run.ready_to_begin(name).await;
                if kind != StepKind::Wait && self.run.may_race_a_wait() {
                    Box::pin(self.yield_to_waits(name)).await;
                }
            }
            Replay::Recorded => self.run.ready_to_return(name).await,
            // Boxed, so that the future of a step stays small.
            Replay::TimedOut(limit) => Box::pin(self.await_drop(name, limit)).await,
        }
        (step, named)
    }

    /// Waits until the state no longer has this revision. Without a revision, it never returns.
    async fn await_change(&self, revision: Option<u64>) {
        let Some(revision) = revision else { return pending().await };
        Current::after(&self.scope.driver, revision).await;
    }

    /// Lets the open waits see the stored state first. Otherwise a step would be retried after it has lost its race.
    async fn yield_to_waits(&self, name: &str) {
        let checking = self.run.wait(Wait::CHECKING);
        self.scope.driver.readable_snapshot().await;
        drop(checking);
        self.run.ready_after_waits(name).await;
    }

    /// Never returns. It fails the attempt unless the function drops it in time.
    async fn await_drop(&self, name: &str, limit: Duration) {
        // A job that looks idle would lose its timer with its activation.
        let busy = self.run.enter();
        sleep(limit).await;
        let problem = "an earlier attempt has dropped it and continued, as after a timeout, but this one waits for it: \
                       restore the timeout, or rename the step to run it again";
        self.fail(busy, name, GrainError::internal(problem)).await
    }

    pub(super) async fn recorded<T: Value>(&self, step: &Step) -> Option<T> {
        let json = self.run.lock().journal.take(step)?;
        let value: T = self.decode(&step.name, &json).await;
        self.report_unknown(&json, &value);
        Some(value)
    }

    fn report_unknown(&self, json: &[u8], value: &dyn AnyValue) {
        let of = value.value_type();
        let unknown = unknown::describe(json, &json::encode(value).unwrap_or_default(), &[], &|json| of.reencode(json));
        losses::report_unknown(
            self.scope,
            format_args!("a step result `{}` of `{}`", (of.name)(), self.method),
            unknown,
        );
    }

    pub(super) async fn decode<T: Value>(&self, name: &str, json: &[u8]) -> T {
        let error = match json::decode(json) {
            Ok(value) => return value,
            Err(error) => json::describe(&error),
        };
        let problem = format!("the recorded result is not a `{}`: {error}", type_name::<T>());
        self.hold(name, &problem).await
    }

    /// Never returns. The job is held until a version can return the record of this step.
    pub(super) async fn hold<T>(&self, name: &str, problem: &str) -> T {
        self.run.lock().journal.expected.reject_record(name);
        self.fail(None, name, GrainError::internal(problem)).await
    }

    /// Counts a step as running. It does not return if the attempt has halted.
    pub(super) async fn enter(&self) -> Busy<'r> {
        if !self.run.lock().journal.has_room() {
            return self.halt(None, Some(ending(&journal_is_full()))).await;
        }
        match self.run.enter() {
            Some(busy) => busy,
            None => pending().await,
        }
    }

    /// Waits until the kind's limit, if it has one, lets this job run a step.
    pub(super) async fn await_permit(&self) -> Option<Arc<Permit>> {
        let limit = self.run.settings.max_concurrent_jobs?;
        let busy = self.enter().await;
        let context = &self.scope.context;
        let request =
            || context.cluster.original_node().permits.request_for_job(&context.identity.kind, &self.run.id, limit);
        tokio::select! {
            biased;
            () = self.run.halted() => self.halt(Some(busy), None).await,
            // Boxed, so that the future of a step stays small.
            permit = Box::pin(self.run.acquire_permit(request)) => Some(permit),
        }
    }

    /// Waits until the work of a step may begin: see [`await_claim`](Self::await_claim).
    pub(super) fn begin(&self) -> impl Future<Output = Busy<'r>> {
        self.await_claim().map(|(busy, _)| busy)
    }

    /// Waits for a stored snapshot which shows that this runner has claimed the job. The reply to the last request is
    /// not enough, because its commit may also have cancelled the job.
    pub(super) async fn await_claim(&self) -> (Busy<'r>, Snapshot) {
        let busy = self.enter().await;
        let run = self.run;
        loop {
            let snapshot = self.scope.driver.readable_snapshot().await.filter(|_| !run.is_halted());
            let Some(snapshot) = snapshot else { return self.halt(Some(busy), None).await };
            let jobs = Current::of(Some(&snapshot)).ok().and_then(|current| current.jobs.as_deref());
            match jobs.filter(|jobs| jobs.get(&run.id).is_some()) {
                Some(_) if self.may_be_removed() => Box::pin(sleep(REMOVAL_INTERVAL)).await,
                Some(jobs) if jobs.is_claimed(&run.id, run.me) => {
                    run.lock().has_stored_claim = true;
                    return (busy, snapshot);
                }
                Some(_) if run.request(JobRequest::Claim(()), None).await.is_some() => {}
                _ => return self.halt(Some(busy), None).await,
            }
        }
    }

    /// Whether a turn after the stored snapshot removes the job. Its commit may be applied by now. A running deletion
    /// counts too, because it has to know which calls have begun.
    fn may_be_removed(&self) -> bool {
        let expected = self.scope.driver.pipeline.expected_snapshot();
        Current::of(expected.as_ref()).ok().and_then(|current| current.jobs.as_ref()?.get(&self.run.id)).is_none()
    }

    /// Returns the value as a later attempt will decode it.
    pub(super) async fn record<T: Value>(&self, busy: Busy<'_>, mut step: Step, value: T) -> T {
        let (json, value) = match encode(&value) {
            Ok(encoded) => encoded,
            Err(error) => return self.fail(Some(busy), &step.name, error).await,
        };
        step.value = json;
        if !self.run.lock().journal.reserve(&step) {
            return self.fail(Some(busy), &step.name, journal_is_full()).await;
        }
        if step.ends_wait() {
            self.run.lock().journal.order.await_decision();
        }
        match self.run.request(JobRequest::Record(step), None).await {
            Some(_) => value,
            None => self.halt(Some(busy), None).await,
        }
    }

    pub(super) async fn fail<T>(&self, busy: Option<Busy<'_>>, step: &str, mut error: GrainError) -> T {
        if let Some(delay) = error.details.remove(RETRY_AFTER) {
            let retry_after = &mut self.run.lock().retry_after;
            *retry_after = delay.parse().ok().max(*retry_after);
        }
        let error = GrainError { message: format!("step `{step}`: {}", error.message), ..error };
        self.halt(busy, Some(ending(&error))).await
    }

    /// Never returns. The runner drops the function once its other steps have finished.
    pub(super) async fn halt<T>(&self, busy: Option<Busy<'_>>, failure: Option<JobRequest>) -> T {
        self.run.halt(failure);
        drop(busy);
        pending().await
    }
}

/// An error that ends the job, because a retry would repeat the work in vain.
pub(super) fn invalid(problem: impl Display) -> GrainError {
    GrainError::new(ErrorCode::InvalidArgument, problem.to_string())
}

pub(super) fn journal_is_full() -> GrainError {
    invalid(format_args!(
        "a job records at most {MAX_STEPS} steps and {MAX_JOURNAL_BYTES} bytes: continue in a new job{BLOB_ADVICE}"
    ))
}

/// Returns the JSON of a result, and the value that it decodes to.
pub(super) fn encode<T: Value>(value: &T) -> Result<(Bytes, T), GrainError> {
    let unrecordable = |error| invalid(format_args!("cannot record this `{}`: {error}", type_name::<T>()));
    let (json, decoded) = json::encode_checked(value).map_err(unrecordable)?;
    Ok((json.into(), decoded))
}
