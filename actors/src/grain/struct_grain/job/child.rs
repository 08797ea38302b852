//! The step that starts a child job, and waits for its result.

use std::any::TypeId;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gristmill_core::transaction::job::{ChildOutcome, Journal, MAX_DEADLINE, Step, StepKind};
use prost::Message as _;
use serde_json::value::RawValue;
use tokio::time::sleep;

use super::attempt::{Attempt, invalid, journal_is_full};
use crate::call::json::{self, Value};
use crate::grain::durable::outgoing::{Captured, OutgoingCall as _};
use crate::grain::struct_grain::client::job_call::JobCall;
use crate::grain::struct_grain::shared::definition::{GrainState, Job};
use crate::grain::struct_grain::shared::run::Wait;
use crate::grain::struct_grain::shared::state::Current;
use crate::telemetry::warn_throttled;

/// The backoff after an error of the storage backend.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Why a [child job](Job::child) has no result. A job can return it as its refusal.
// Its JSON is a stored format.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum ChildError {
    /// The child has ended with this refusal or final failure, or its grain was deleted.
    #[error("the child job has failed: {0}")]
    Failed(String),
    /// An operator has discarded the child, or the parent was a dead letter before the child had finished.
    #[error("the child job was cancelled")]
    Cancelled,
}

/// Like the result of any wait, it is recorded in a list.
type ChildRecord = Result<Box<RawValue>, ChildError>;

impl<G: GrainState> Job<G> {
    /// Starts a job in any grain exactly once, waits until it has ended, and records its result.
    ///
    /// A child in another grain is queued like any job. Its steps are limited, and it is retried for as long as its
    /// steps fail. This job holds no permit meanwhile, and its grain can be deactivated. For a timeout, race it against
    /// a [`sleep`](Self::sleep).
    ///
    /// The child is cancelled when this job ends in whatever way, and not when this future is dropped. A
    /// [name](JobCall::named) has no effect on it. It counts as two steps.
    ///
    /// # Errors
    /// The child has refused, or was cancelled. It leaves no dead letter. If this job stops at a refusal, an operator's
    /// retry resumes the child.
    #[doc(alias("child workflow", "fan out", "sub-job"))]
    pub async fn child<T: Value, Q>(&self, name: &str, call: JobCall<T, Q>) -> Result<T, ChildError> {
        let attempt = self.attempt();
        let result = child(&attempt, name, call.__capture(), TypeId::of::<T>() == TypeId::of::<()>()).await?;
        Ok(attempt.decode(name, result.get().as_bytes()).await)
    }
}

#[inline(never)]
fn child<'a>(attempt: &'a Attempt<'a>, name: &'a str, call: Captured, is_unit: bool) -> BoxFuture<'a, ChildRecord> {
    Box::pin(async move {
        let (step, _named) = attempt.next(name, StepKind::Wait).await;
        let mut record: Vec<ChildRecord> = match attempt.recorded(&step).await {
            Some(record) => record,
            None => {
                let index = attempt.start_child(&step, call).await;
                attempt.await_answer(index).await;
                let busy = attempt.enter().await;
                let Some(outcome) = attempt.read_outcome(index).await else {
                    return attempt.halt(Some(busy), None).await;
                };
                attempt.run.lock().journal.refused.child_ended(&step, index, &outcome);
                let record = attempt.record(busy, step, vec![record_of(outcome, is_unit)]).await;
                attempt.run.ready_to_return(name).await;
                record
            }
        };
        match record.pop() {
            Some(record) => record,
            None => attempt.hold(name, "it was recorded as a wait, and not as a child").await,
        }
    })
}

fn record_of(ChildOutcome { result, error, .. }: ChildOutcome, is_unit: bool) -> ChildRecord {
    match (result.filter(|_| error.is_none() || is_unit), error) {
        (Some(json), _) => serde_json::from_slice(&json).map_err(|error| ChildError::Failed(json::describe(&error))),
        (None, Some(error)) => Err(ChildError::Failed(error)),
        (None, None) => Err(ChildError::Cancelled),
    }
}

impl Attempt<'_> {
    /// Starts the child unless an earlier attempt has, and returns the index of that record.
    async fn start_child(&self, step: &Step, call: Captured) -> u32 {
        let value = MAX_DEADLINE.to_string().into();
        let record = Step { is_deadline: true, value, child: Some(Box::default()), ..step.clone() };
        let is_started = self.run.lock().journal.take(&record).is_some();
        if !is_started {
            let mut call = match self.scope.durable_call(call) {
                Ok(call) => call,
                Err(error) => return self.fail(None, &step.name, invalid(error.message)).await,
            };
            if let Some(journal) = self.run.lock().journal.take_retried_child(&record) {
                call.resume(journal);
            }
            // Starting many children takes long, and must not keep its queue from opening other jobs.
            if let Some(slot) = self.run.slot.get() {
                slot.settle();
            }
            let busy = self.begin().await;
            if !self.run.lock().journal.reserve(&record) {
                return self.fail(Some(busy), &step.name, journal_is_full()).await;
            }
            if !self.run.start_child(record.clone(), call).await {
                return self.halt(Some(busy), None).await;
            }
        }
        let index = self.run.lock().journal.child_index(&record);
        match index {
            Some(index) => index,
            None => self.hold(&step.name, "it has begun as a wait, and not as a child").await,
        }
    }

    /// Waits until a stored snapshot no longer has the row of the child.
    async fn await_answer(&self, index: u32) {
        let child = self.run.await_child(index);
        loop {
            let woken = self.run.woken.notified();
            let checking = self.run.wait(Wait::CHECKING);
            let snapshot = self.scope.driver.readable_snapshot().await;
            drop(checking);
            match Current::of(snapshot.as_ref()).map(|current| current.jobs.as_ref().map(Arc::clone)) {
                Ok(Some(jobs)) if jobs.awaits_child(&self.run.id, index) => drop(snapshot),
                Ok(_) => return,
                Err(_) => return self.halt(None, None).await,
            }

            let _waiting = self.run.wait(Wait { end: MAX_DEADLINE, revision: None });
            tokio::select! {
                biased;
                () = child.answered() => {}
                () = woken => {}
            }
        }
    }

    /// `None` if the attempt has halted, or the job is gone.
    async fn read_outcome(&self, index: u32) -> Option<ChildOutcome> {
        let driver = &self.scope.driver;
        let row = Journal::row(driver.grain(), &self.run.id, index);
        while !self.run.is_halted() {
            match self.run.work(None, driver.storage().first_rows(row.clone(), 1)).await {
                Ok(mut rows) => return Some(*Step::decode(rows.pop()?.1).ok()?.child?),
                Err(error) => {
                    let context = &self.scope.context;
                    let node = context.cluster.original_node();
                    let identity = &context.identity;
                    warn_throttled!(node, %identity, %error, "failed to read a child's result; retrying");
                    sleep(RETRY_DELAY).await;
                }
            }
        }
        None
    }
}
