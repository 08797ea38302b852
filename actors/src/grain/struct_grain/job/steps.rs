//! What the function of a job calls.

use std::any::{Any, type_name};
use std::fmt::{self, Display};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use gristmill_core::transaction::job::{CallingJob, Step, StepKind};
use gristmill_messages::ClusterIdentity;
use tokio::time::timeout;

use super::attempt::{Attempt, RETRY_AFTER, encode, invalid};
use crate::call::call_error::{CallError, Refusal};
use crate::call::json::Value;
use crate::call::metadata::{MetadataKey, MetadataValue};
use crate::call::request_error::RequestError;
use crate::call::{GrainError, other_codes};
use crate::grain::durable::turn::{MAX_DUE, Turn};
use crate::grain::struct_grain::client::request::{AsCluster, Request};
use crate::grain::struct_grain::shared::codec::AnyState;
use crate::grain::struct_grain::shared::definition::{GrainState, Job, View};
use crate::grain::struct_grain::shared::run::{Run, Updated};
use crate::node::context::ClusterContext;
use crate::request::GrainClient as _;
use crate::runtime::clock::milliseconds;
use crate::runtime::erased::downcast;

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
pub struct StepError(pub(super) GrainError);

impl StepContext {
    pub(super) fn new(run: &Run, step: &Step) -> Self {
        let failures = run.lock().failures.as_ref().map_or(0, |failures| failures.of_step(step.id(&run.id)));
        Self { key: format!("{:032x}", step.key(&run.id)), failures }
    }
}

impl StepError {
    /// Retries the job after this delay instead of its backoff, as for the HTTP header `Retry-After`. It is listed as
    /// failing meanwhile, and holds no permit.
    ///
    /// The delay is at least 100 ms. If concurrent steps ask for several, the longest applies. It does not postpone a
    /// fallback, but has no other limit. Cap a delay that comes from another system.
    #[doc(alias("backoff", "Retry-After"))]
    #[must_use]
    pub fn retry_after(self, delay: Duration) -> Self {
        Self(self.0.with(RETRY_AFTER, milliseconds(delay.min(MAX_DUE)).to_string()))
    }

    fn into_inner(self) -> GrainError {
        self.0
    }
}

impl<E: Display> From<E> for StepError {
    fn from(error: E) -> Self {
        Self(GrainError::internal(format_args!("{error:#}")))
    }
}

impl<G: GrainState> Job<G> {
    /// Runs `work` until it succeeds, and records its result. A recorded step runs again only if the job has stopped at
    /// its `Err`, and an operator retries the job.
    ///
    /// The work runs at least once: after a crash it is repeated, with the same [key](StepContext::key). If it fails,
    /// this method does not return. The attempt ends, and the job is retried after a backoff that doubles from one
    /// second to ten minutes. To handle an error instead, return it as a value, as in `Ok(Err(declined))`.
    ///
    /// The work has no timeout, unless the kind [sets one](crate::Kind::step_timeout). If the grain moves, it continues
    /// on its member. The job ends as if it had refused if the work begins another step, update or wait, or if a
    /// concurrent one has the same name.
    ///
    /// A step that is the last statement of its job shares one commit with the end of the job.
    pub async fn step<T: Value, F>(&self, name: &str, work: impl FnOnce(StepContext) -> F) -> T
    where
        F: Future<Output = Result<T, StepError>>,
    {
        let attempt = self.attempt();
        let is_last = std::mem::take(&mut self.run.lock().is_at_last_step);
        let (step, _named) = attempt.next(name, StepKind::Work).await;
        if let Some(value) = attempt.recorded(&step).await {
            return value;
        }
        let running = attempt.begin_work(&step, size_of::<T>()).await;
        let context = StepContext::new(&self.run, &step);
        match self.run.work(Some(name), within(self.run.settings.step_timeout, || work(context))).await {
            Ok(value) if is_last && attempt.may_end_with(&value) => {
                attempt.end_job(attempt.end_work(running, name, None)).await;
                value
            }
            Ok(value) => {
                let value = attempt.record(attempt.end_work(running, name, None), step, value).await;
                self.run.ready_to_return(name).await;
                value
            }
            Err(error) => attempt.fail(Some(attempt.end_work(running, name, Some(&error))), name, error).await,
        }
    }

    /// Calls a change of any grain exactly once, and records its result or its refusal.
    ///
    /// It is a [step](Self::step) that uses its key as the [idempotency key](Request::once), so a failure is retried.
    /// One that is [final](CallError::is_final), such as a denial, ends the job as a refusal does, unless its code is
    /// `RESOURCE_EXHAUSTED`. If the job stops at a refusal, an operator's retry asks again.
    ///
    /// # Errors
    /// The method has refused.
    pub async fn call<T: Value, E: Refusal>(&self, name: &str, request: Request<T, E>) -> Result<T, E> {
        let callee = request.callee();
        self.run.lock().journal.expect_call(&self.run.id, name, callee.grain, callee.method);
        let work = |step: StepContext| async move {
            // The key of a step must be the same in each attempt, also after a deploy that adds a scope.
            match request.with_options(|grain| grain.without_idempotency_scope().once(step.key)).await {
                Ok(value) => Ok(Ok(value)),
                Err(CallError::Refused(refusal)) => Ok(Err(refusal.encode()?)),
                Err(CallError::Failed(error)) => Err(failure_of_call(error)),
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
        self.attempt().hold(name, &problem).await
    }

    /// Changes the grain in a turn, exactly once, and records the result of `change` in the same commit.
    ///
    /// It cannot refuse: an `Err` that it returns is a result like any other, and is committed. If it panics or its
    /// commit fails, the turn is undone and the job is retried.
    pub async fn update<T: Value>(&self, name: &str, change: impl FnOnce(&mut G, &Turn<G>) -> T + Send + 'static) -> T {
        let update = move |state: &dyn Any, view: &dyn Any| {
            let mut state = G::clone(downcast(state));
            let (result, _) = encode(&change(&mut state, &downcast::<View<G>>(view).0))?;
            Ok(Updated { state: Arc::new(state), result })
        };
        self.attempt().update(name, Box::new(update)).await
    }

    /// Waits until `condition` returns a value for a stored state of the grain, and records that value. Returns `None`
    /// if the timeout passes first; with `Duration::MAX` it never does. An operator can shorten any other timeout.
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
        self.attempt().wait(name, timeout, Some(move |state: &AnyState| condition(downcast(state)))).await
    }

    /// Waits for a duration, counted from the first attempt that has reached this step. An operator can end it early.
    pub async fn sleep(&self, name: &str, duration: Duration) {
        let no_condition: Option<fn(&AnyState) -> Option<()>> = None;
        self.attempt().wait(name, duration, no_condition).await;
    }

    /// Returns `false` if the job has passed this point in a version without this call, and otherwise `true`. Use it to
    /// add a step that must not run retroactively, as in `if job.patched("warning") { job.step("warn", …).await }`.
    ///
    /// A job has passed the point if it has recorded a step or wait that it reached later. Each pass of a loop has its
    /// own answer, which replays repeat. `true` is recorded before another step begins, and counts as one.
    ///
    /// Give each place, and each concurrent branch, its own name. Do not call it in a closure of a step or wait.
    ///
    /// To remove a patch, wait until the jobs that began without it have ended. Then deploy a version that ignores the
    /// answer, and after that one without the call.
    ///
    /// # Panics
    /// Inside the work of a step, which a replay would not run. The job is retried.
    #[doc(alias("get_version", "deprecate_patch", "versioning"))]
    #[must_use]
    pub fn patched(&self, name: &str) -> bool {
        self.run.is_patched(name)
    }

    /// Declares that the steps, updates and waits whose names match were removed on purpose, as in
    /// `job.removed_steps(|name| name.starts_with("upload "))`. Call it before the first step.
    ///
    /// A job that has recorded them is then neither reported as diverged nor [held](crate::Kind::hold_diverged_jobs).
    /// It records nothing, and a step that still has such a name still returns its recorded result.
    pub fn removed_steps(&self, is_removed: impl Fn(&str) -> bool) {
        let names = self.run.lock().journal.unreached_names();
        for name in names.iter().filter(|name| is_removed(name)) {
            self.run.lock().journal.remove_step(name);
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

    pub(super) fn attempt(&self) -> Attempt<'_> {
        Attempt { scope: &self.view.0.scope, run: &self.run, method: self.method }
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
pub(super) async fn within<T, F>(limit: Option<Duration>, work: impl FnOnce() -> F) -> Result<T, GrainError>
where
    F: Future<Output = Result<T, StepError>>,
{
    let result = match limit {
        None => work().await,
        Some(limit) => timeout(limit, work()).await.unwrap_or_else(|_| Err(timed_out(limit))),
    };
    result.map_err(StepError::into_inner)
}

fn timed_out(limit: Duration) -> StepError {
    format!("it took longer than the `step_timeout` of {limit:?}").into()
}

/// A final error ends the job, unless it is a rate limit.
pub(super) fn failure_of_call(error: RequestError) -> StepError {
    let is_rate_limit =
        matches!(&error, RequestError::Rejected(error) if error.code.as_str() == other_codes::RESOURCE_EXHAUSTED);
    let error: CallError = error.into();
    if error.is_final() && !is_rate_limit { StepError(invalid(error)) } else { error.into() }
}
