//! What the function of a job calls.

use std::any::type_name;
use std::fmt::{self, Display};
use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use gristmill_core::transaction::job::{
    CallingJob, MAX_JOURNAL_BYTES, MAX_STEPS, Replay, Request as JobRequest, Step, StepKind,
};
use gristmill_messages::ClusterIdentity;
use tokio::time::{Instant, sleep, timeout};

use crate::call::call_error::{CallError, Refusal};
use crate::call::json::{self, Value, unknown};
use crate::call::metadata::{MetadataKey, MetadataValue};
use crate::call::request_error::{BLOB_ADVICE, RequestError};
use crate::call::{ErrorCode, GrainError, other_codes};
use crate::grain::durable::turn::{MAX_DUE, Turn};
use crate::grain::struct_grain::client::request::{AsCluster, Request};
use crate::grain::struct_grain::shared::definition::{GrainState, Job};
use crate::grain::struct_grain::shared::losses;
use crate::grain::struct_grain::shared::run::{Busy, Named, Wait, ending};
use crate::grain::struct_grain::shared::state::Current;
use crate::node::context::ClusterContext;
use crate::node::{Limited, Permit};
use crate::request::GrainClient as _;
use crate::runtime::clock::{milliseconds, wall_clock};
use crate::telemetry::observer::struct_grain as observer;
use crate::telemetry::statistics::RunningWork;

/// The argument of a [step](Job::step)'s work.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct StepContext {
    /// An id of this step of this job, which is the same in every attempt. Use it as the idempotency key for an
    /// external service.
    pub key: String,
    /// How often the work of this step has failed, or was aborted by a panic of the job. Crashes and moves do not
    /// count. To give up, return a value instead of an error.
    pub failures: u32,
}

/// The failure of a [step](Job::step), after which its job is retried. `?` converts any error to it.
// It does not implement `Display`, so that this conversion does not overlap with `From<T> for T`.
#[derive(Debug)]
pub struct StepError(GrainError);

impl<E: Display> From<E> for StepError {
    fn from(error: E) -> Self {
        Self(GrainError::internal(format_args!("{error:#}")))
    }
}

impl<G: GrainState> Job<G> {
    /// Runs `work` until it succeeds, and records its result. A recorded step never runs again.
    ///
    /// The work runs at least once: after a crash it is repeated, with the same [key](StepContext::key). If it fails,
    /// this method does not return. The attempt ends, and the job is retried after a backoff that doubles from one
    /// second to ten minutes. To handle an error instead, return it as a value, as in `Ok(Err(declined))`.
    ///
    /// The work has no timeout, unless the kind [sets one](crate::Kind::step_timeout). If the grain moves, it continues
    /// on its member. The job ends as if it had refused if the work begins another step, update or wait, or if a
    /// concurrent one has the same name.
    pub async fn step<T: Value, F>(&self, name: &str, work: impl FnOnce(StepContext) -> F) -> T
    where
        F: Future<Output = Result<T, StepError>>,
    {
        let (step, _named) = self.next(name, StepKind::Work).await;
        if let Some(value) = self.recorded(&step).await {
            return value;
        }
        if let Some(unrecorded) = &mut self.run.lock().dry_run {
            unrecorded.add::<T>(&step);
        }

        let permit = self.await_permit().await;
        let busy = self.begin().await;
        let key = format!("{:032x}", step.key(&self.run.id));
        let id = step.id(&self.run.id);
        let failures = self.run.lock().failures.as_ref().map_or(0, |failures| failures.of_step(id));
        self.run.lock().unfinished.insert(id);

        let work = async {
            let _running = self.view.0.register_running(self.method, RunningWork::Step(name), Instant::now());
            observer::step_began(self.identity(), self.method, name);
            let result = within(self.run.settings.step_timeout, || work(StepContext { key, failures })).await;
            drop(permit);
            observer::step_ended(self.identity(), self.method, name, result.as_ref().err().map(|error| &error.0));
            result
        };
        match self.run.work(work).await {
            Ok(value) => {
                self.run.lock().unfinished.remove(&id);
                let value = self.record(busy, step, value).await;
                self.run.ready_to_return(name).await;
                value
            }
            Err(StepError(error)) => self.fail(Some(busy), name, error).await,
        }
    }

    /// Calls a change of any grain exactly once, and records its result or its refusal.
    ///
    /// It is a [step](Self::step) that uses its key as the [idempotency key](Request::once), so a failure is retried.
    /// One that is [final](CallError::is_final), such as a denial, ends the job as a refusal does, unless its code is
    /// `RESOURCE_EXHAUSTED`.
    ///
    /// # Errors
    /// The method has refused.
    pub async fn call<T: Value, E: Refusal>(&self, name: &str, request: Request<T, E>) -> Result<T, E> {
        if let Some(unrecorded) = &mut self.run.lock().dry_run {
            unrecorded.expect_call(name, request.callee());
        }
        let work = |step: StepContext| async move {
            // The key of a step must be the same in each attempt, also after a deploy that adds a scope.
            match request.with_options(|grain| grain.without_idempotency_scope().once(step.key)).await {
                Ok(value) => Ok(Ok(value)),
                Err(CallError::Refused(refusal)) => Ok(Err(refusal.encode()?)),
                Err(error) if error.is_final() && !is_rate_limit(&error) => Err(StepError(invalid(error))),
                Err(error) => Err(error.into()),
            }
        };
        let refusal: String = match self.step(name, work).await {
            Ok(value) => return Ok(value),
            Err(refusal) => refusal,
        };
        if let Some(refusal) = E::decode(&refusal) {
            return Err(refusal);
        }
        let problem = format!("the recorded refusal is not a `{}`", type_name::<E>());
        self.fail(None, name, GrainError::internal(problem)).await
    }

    /// Changes the grain in a turn, exactly once, and records the result of `change` in the same commit.
    ///
    /// It cannot refuse: an `Err` that it returns is a result like any other, and is committed. If it panics or its
    /// commit fails, the turn is undone and the job is retried.
    pub async fn update<T: Value>(&self, name: &str, change: impl FnOnce(&mut G, &Turn<G>) -> T + Send + 'static) -> T {
        let (step, _named) = self.next(name, StepKind::Update).await;
        if let Some(value) = self.recorded(&step).await {
            return value;
        }
        // With a claim, its failure counts even if that ends the activation.
        let busy = self.begin().await;
        let update = Box::new(move |state: &mut G, turn: &Turn<G>| encode(&change(state, turn)).map(|(json, _)| json));
        let Some(json) = self.run.request(JobRequest::Update(step), Some(update)).await else {
            return self.halt(Some(busy), None).await;
        };
        drop(busy);
        self.run.ready_to_return(name).await;
        self.decode(name, &json).await
    }

    /// Waits until `condition` returns a value for a stored state of the grain, and records that value. Returns `None`
    /// if the timeout passes first; with `Duration::MAX` it never does.
    ///
    /// It may miss a state that does not last. A change can also commit just after the timeout, so make a decision that
    /// depends on both in an [`update`](Self::update). While a job only waits, its grain can be deactivated. A wait
    /// that does not end at once counts as two steps, because it records its deadline too.
    ///
    /// To wait for the first of several waits or steps, use `tokio::select!`. Every replay has the same winner.
    #[doc(alias("select", "race"))]
    pub async fn until<T: Value>(
        &self,
        name: &str,
        timeout: Duration,
        condition: impl Fn(&G) -> Option<T>,
    ) -> Option<T> {
        self.wait(name, timeout, Some(condition)).await
    }

    /// Waits for a duration, counted from the first attempt that has reached this step.
    pub async fn sleep(&self, name: &str, duration: Duration) {
        let no_condition: Option<fn(&G) -> Option<()>> = None;
        self.wait(name, duration, no_condition).await;
    }

    /// Declares that the steps, updates and waits whose names match were removed on purpose, as in
    /// `job.removed_steps(|name| name.starts_with("upload "))`. Call it before the first step.
    ///
    /// A job that has recorded them is then neither reported as diverged nor [held](crate::Kind::hold_diverged_jobs).
    /// It records nothing, and a step that still has such a name still returns its recorded result.
    #[doc(alias("patched", "deprecate_patch"))]
    pub fn removed_steps(&self, is_removed: impl Fn(&str) -> bool) {
        let names = self.run.lock().journal.expected.names();
        for name in names.iter().filter(|name| is_removed(name)) {
            self.run.lock().journal.expected.remove(name);
        }
    }

    /// The name of the job's grain within its kind.
    #[must_use]
    pub fn name(&self) -> &G::Name {
        self.view.name()
    }

    /// Returns a client for the job's grain. A call through it is not a step, so make it inside one. It fails
    /// once the grain is deleted, instead of creating it again.
    #[must_use]
    pub fn me(&self) -> G::Client {
        let job = CallingJob { id: self.run.id.clone(), runner: self.run.me, is_detached: true };
        G::Client::from_grain(self.cluster().grain(self.identity().clone()).own().with_calling_job(job))
    }

    /// Whether the function only replays, for the deletion of its grain. Not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn __is_dry_run(&self) -> bool {
        self.run.lock().dry_run.is_some()
    }

    /// The time for which this job was scheduled, if it was. It is the same in every attempt.
    #[must_use]
    pub fn due(&self) -> Option<SystemTime> {
        (self.due != 0).then(|| SystemTime::UNIX_EPOCH + Duration::from_millis(self.due))
    }

    /// Without a condition, changes of the state do not wake the job.
    async fn wait<T: Value>(
        &self,
        name: &str,
        limit: Duration,
        condition: Option<impl Fn(&G) -> Option<T>>,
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
        condition: Option<impl Fn(&G) -> Option<T>>,
    ) -> Option<T> {
        let driver = &self.view.0.scope.driver;
        let deadline = Step { is_deadline: true, ..step.clone() };
        let mut end: Option<u64> = self.recorded(&deadline).await;
        loop {
            // Another wait of this job must not make it look idle until a later deadline.
            let checking = self.run.wait(Wait::CHECKING);
            let snapshot = driver.readable_snapshot().await;
            drop(checking);
            let Ok(current) = Current::<G>::of(snapshot.as_ref()) else { return self.halt(None, None).await };
            if let Some(found) = condition.as_ref().and_then(|condition| condition(&current.state)) {
                return Some(found);
            }
            let revision = condition.as_ref().map(|_| current.revision);
            // A long wait must not keep an old state in memory.
            drop(snapshot);

            let now = wall_clock();
            match end {
                Some(end) if end <= now => return None,
                Some(end) => {
                    let _waiting = self.run.wait(Wait { end, revision });
                    tokio::select! {
                        biased;
                        () = self.await_change(revision) => {}
                        () = self.run.woken.notified() => {}
                        () = sleep(Duration::from_millis(end - now)) => {}
                    }
                }
                None => {
                    // Rounded up so that the wait is never too short.
                    let due = (now + milliseconds(limit.min(MAX_DUE)) + 1).min(milliseconds(MAX_DUE));
                    end = Some(self.record(self.enter().await, deadline.clone(), due).await);
                }
            }
        }
    }

    /// Opens a step, and waits until it may begin or return its recorded result.
    async fn next<'a>(&'a self, name: &'a str, kind: StepKind) -> (Step, Named<'a, G>) {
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
        Current::<G>::after(&self.view.0.scope.driver, revision).await;
    }

    /// Lets the open waits see the stored state first. Otherwise a step would be retried after it has lost its race.
    async fn yield_to_waits(&self, name: &str) {
        let checking = self.run.wait(Wait::CHECKING);
        self.view.0.scope.driver.readable_snapshot().await;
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

    async fn recorded<T: Value>(&self, step: &Step) -> Option<T> {
        let json = self.run.lock().journal.take(step)?;
        let value = self.decode(&step.name, &json).await;
        let reencode = |json: &[u8]| json::encode(&json::decode::<T>(json).ok()?).ok();
        let unknown = unknown::describe(&json, &json::encode(&value).unwrap_or_default(), &[], &reencode);
        let subject = format_args!("a step result `{}` of `{}`", type_name::<T>(), self.method);
        losses::report_unknown(&self.view.0.scope, subject, unknown);
        Some(value)
    }

    async fn decode<T: Value>(&self, name: &str, json: &[u8]) -> T {
        let error = match json::decode(json) {
            Ok(value) => return value,
            Err(error) => json::describe(&error),
        };
        let problem = format!("the recorded result is not a `{}`: {error}", type_name::<T>());
        self.fail(None, name, GrainError::internal(problem)).await
    }

    /// Counts a step as running. It does not return if the attempt has halted.
    async fn enter(&self) -> Busy<'_, G> {
        if !self.run.lock().journal.has_room() {
            return self.halt(None, Some(ending(&journal_is_full()))).await;
        }
        match self.run.enter() {
            Some(busy) => busy,
            None => pending().await,
        }
    }

    /// Waits until the kind's limit, if it has one, lets this job run a step.
    async fn await_permit(&self) -> Option<Arc<Permit>> {
        let limit = self.run.settings.max_concurrent_jobs?;
        let busy = self.enter().await;
        let request = || self.cluster().instance().permits.request(Limited::Jobs(self.identity().kind.clone()), limit);
        tokio::select! {
            biased;
            () = self.run.halted() => self.halt(Some(busy), None).await,
            // Boxed, so that the future of a step stays small.
            permit = Box::pin(self.run.acquire_permit(request)) => Some(permit),
        }
    }

    /// Waits until the work of a step may begin: a stored snapshot shows that this runner has claimed the job. The
    /// reply to the last request is not enough, because its commit may also have cancelled the job.
    async fn begin(&self) -> Busy<'_, G> {
        let busy = self.enter().await;
        let run = &self.run;
        loop {
            let snapshot = self.view.0.scope.driver.readable_snapshot().await.filter(|_| !run.is_halted());
            let jobs = Current::<G>::of(snapshot.as_ref()).ok().and_then(|current| current.jobs.as_deref());
            match jobs.filter(|jobs| jobs.get(&run.id).is_some()) {
                Some(jobs) if jobs.is_claimed(&run.id, run.me) => return busy,
                Some(_) if run.request(JobRequest::Claim(()), None).await.is_some() => {}
                _ => return self.halt(Some(busy), None).await,
            }
        }
    }

    /// Returns the value as a later attempt will decode it.
    async fn record<T: Value>(&self, busy: Busy<'_, G>, mut step: Step, value: T) -> T {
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

    async fn fail<T>(&self, busy: Option<Busy<'_, G>>, step: &str, error: GrainError) -> T {
        let error = GrainError { message: format!("step `{step}`: {}", error.message), ..error };
        self.halt(busy, Some(ending(&error))).await
    }

    /// Never returns. The runner drops the function once its other steps have finished.
    async fn halt<T>(&self, busy: Option<Busy<'_, G>>, failure: Option<JobRequest>) -> T {
        self.run.halt(failure);
        drop(busy);
        pending().await
    }
}

impl<G> Job<G> {
    /// The identity (kind and name) of the job's grain.
    #[must_use]
    pub fn identity(&self) -> &ClusterIdentity {
        self.view.identity()
    }

    /// The cluster context, for queries and untyped calls inside a step.
    #[must_use]
    pub fn cluster(&self) -> &ClusterContext {
        self.view.cluster()
    }

    /// Returns a value of the [metadata](MetadataKey) that the job was started with. `None` if it is missing or has
    /// another type.
    #[must_use]
    pub fn metadata<T: MetadataValue>(&self, key: MetadataKey<T>) -> Option<T> {
        self.view.metadata(key)
    }
}

impl<G> AsCluster for Job<G> {
    fn as_cluster(&self) -> &ClusterContext {
        self.cluster()
    }
}

impl<G> fmt::Debug for Job<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Job").field("identity", self.identity()).finish_non_exhaustive()
    }
}

/// Runs the work of a step, which fails if it exceeds the limit.
async fn within<T, F>(limit: Option<Duration>, work: impl FnOnce() -> F) -> Result<T, StepError>
where
    F: Future<Output = Result<T, StepError>>,
{
    let Some(limit) = limit else { return work().await };
    timeout(limit, work()).await.map_err(|_| format!("it took longer than the `step_timeout` of {limit:?}"))?
}

/// An error that ends the job, because a retry would repeat the work in vain.
fn invalid(problem: impl Display) -> GrainError {
    GrainError::new(ErrorCode::InvalidArgument, problem.to_string())
}

fn is_rate_limit<E>(error: &CallError<E>) -> bool {
    let CallError::Failed(RequestError::Rejected(error)) = error else { return false };
    error.code.as_str() == other_codes::RESOURCE_EXHAUSTED
}

pub(super) fn journal_is_full() -> GrainError {
    invalid(format_args!(
        "a job records at most {MAX_STEPS} steps and {MAX_JOURNAL_BYTES} bytes: continue in a new job{BLOB_ADVICE}"
    ))
}

/// Returns the JSON of a result, and the value that it decodes to.
fn encode<T: Value>(value: &T) -> Result<(Bytes, T), GrainError> {
    let unrecordable = |error| invalid(format_args!("cannot record this `{}`: {error}", type_name::<T>()));
    let (json, decoded) = json::encode_checked(value).map_err(unrecordable)?;
    Ok((json.into(), decoded))
}
