//! The step that makes an atomic call.

use futures_util::future::BoxFuture;
use gristmill_core::transaction::job::{AtomicStep, RecordedParts, Step, StepKind, StepPart};
use serde_json::value::{RawValue, to_raw_value};

use super::attempt::Attempt;
use super::steps::{StepContext, StepError, failure_of_call, within};
use crate::call::json;
use crate::call::request_error::RequestError;
use crate::grain::struct_grain::client::atomic::{refusal_of, results_of};
use crate::grain::struct_grain::client::parts::{AtomicParts, Collected, Refused, Results};
use crate::grain::struct_grain::shared::definition::{GrainState, Job};
use crate::request::atomic::{Options, Part, Plan};

impl<G: GrainState> Job<G> {
    /// Makes an [atomic call](crate::ClusterContext::atomically) exactly once, and records its results or its refusal.
    /// It may include the job's own grain.
    ///
    /// Failures are handled as in [`call`](Self::call): most are retried, and a final one, such as a repeated grain,
    /// ends the job.
    ///
    /// Its parts are a stored format. A job that has recorded other ones is [held](crate::Kind::hold_diverged_jobs),
    /// whatever that setting is.
    ///
    /// # Errors
    /// A part has refused.
    pub async fn atomically<P: AtomicParts>(&self, name: &str, parts: P) -> Result<P::Output, P::Refusal> {
        let attempt = self.attempt();
        let AtomicOutcome { record, order } = atomic_step(&attempt, name, Collected::of(&parts)).await;
        let decoded = match record {
            Ok(reply) => results_in(&reply, &order).and_then(|mut it| parts.__output(&mut it).ok()).map(Ok),
            Err((position, json)) => parts.__refusal(&mut Refused::new(position, &order, &json)).map(Err),
        };
        if let Some(decoded) = decoded {
            return decoded;
        }
        attempt.hold(name, "the recorded results or the refusal do not fit the parts of this atomic call").await
    }
}

/// What a job records for an atomic call: the results in the order of the visits, or the position and the JSON of its
/// refusal. The first is also the reply that the call's key stores, so that a deletion can complete the step.
type AtomicRecord = Result<Box<RawValue>, (usize, String)>;

struct AtomicOutcome {
    record: AtomicRecord,
    /// The index of each visit's argument.
    order: Vec<usize>,
}

/// The work of an atomic step.
struct AtomicWork<'a> {
    attempt: &'a Attempt<'a>,
    call: AtomicStep,
    plan: Result<Plan, RequestError>,
}

/// The result of that work.
struct AtomicAnswer {
    record: AtomicRecord,
    parts: Option<RecordedParts>,
}

#[inline(never)]
fn atomic_step<'a>(attempt: &'a Attempt<'a>, name: &'a str, parts: Collected) -> BoxFuture<'a, AtomicOutcome> {
    Box::pin(async move {
        let run = attempt.run;
        let work = AtomicWork::new(attempt, parts);
        run.lock().journal.expect_atomic_call(&run.id, name, &work.call);

        let (mut step, _named) = attempt.next(name, StepKind::Work).await;
        step.parts = run.lock().journal.take_parts(&step);
        let record = match attempt.recorded(&step).await {
            Some(record) => record,
            None => work.run_and_record(&mut step).await,
        };
        match work.call.order_of(step.parts.as_deref()) {
            Some(order) => AtomicOutcome { record, order },
            None => attempt.hold(name, "the atomic call was made with other parts").await,
        }
    })
}

impl<'a> AtomicWork<'a> {
    fn new(attempt: &'a Attempt<'a>, parts: Collected) -> Self {
        let describe = |part: &Part| StepPart {
            grain: part.grain.identity().clone(),
            method: part.method,
            arguments: json::canonical(&part.arguments),
            is_read: part.is_read,
        };
        let parts = parts.into_parts();
        let call = AtomicStep::new(parts.iter().flatten().map(describe).collect());
        Self { attempt, call, plan: parts.and_then(|parts| Plan::new(&attempt.scope.context.cluster, parts)) }
    }

    /// `step` receives the recorded parts.
    async fn run_and_record(&self, step: &mut Step) -> AtomicRecord {
        let attempt = self.attempt;
        let run = attempt.run;
        let running = attempt.begin_work(step, size_of::<AtomicRecord>()).await;
        let context = StepContext::new(run, step);
        let answer = run.work(Some(&step.name), within(run.settings.step_timeout, || self.answer(&context))).await;
        let busy = attempt.end_work(running, &step.name, answer.as_ref().err());
        match answer {
            Ok(AtomicAnswer { record, parts }) => {
                step.parts = parts.map(Box::new);
                let record = attempt.record(busy, step.clone(), record).await;
                run.ready_to_return(&step.name).await;
                record
            }
            Err(error) => attempt.fail(Some(busy), &step.name, error).await,
        }
    }

    /// Makes the call. After a refusal or a final failure, it looks for one that an earlier version has stored with
    /// other parts or arguments. That reply is recorded even if it does not fit, since it expires while a job is held.
    async fn answer(&self, step: &StepContext) -> Result<AtomicAnswer, StepError> {
        let record = self.send(step).await;
        if record.as_ref().map_or_else(|error| error.0.is_final(), Result::is_err) {
            let storage = self.attempt.scope.driver.storage();
            let rows = storage.first_rows_of_each(self.call.answer_rows(&step.key), 1).await?;
            if let Some(stored) = self.call.unrecorded_call(&step.key, rows) {
                return Ok(AtomicAnswer { record: Ok(serde_json::from_slice(&stored.reply)?), parts: stored.parts });
            }
        }
        Ok(AtomicAnswer { record: record?, parts: Some(self.call.recorded_parts()) })
    }

    async fn send(&self, step: &StepContext) -> Result<AtomicRecord, StepError> {
        let plan = self.plan.as_ref().map_err(|error| failure_of_call(error.clone()))?;
        let key = Some(step.key.as_str().into());
        let options = Options { key, step_failures: Some(step.failures), ..Options::default() };
        match results_of(plan, &options).await {
            Ok(results) => Ok(Ok(to_raw_value(&results)?)),
            Err(error) => match refusal_of(&error) {
                Some((position, json)) => Ok(Err((position, json.into()))),
                None => Err(failure_of_call(error)),
            },
        }
    }
}

fn results_in(reply: &RawValue, order: &[usize]) -> Option<Results> {
    Results::new(serde_json::from_str(reply.get()).ok()?, order)
}
