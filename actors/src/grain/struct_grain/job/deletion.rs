//! Finds the jobs that are complete when their grain is deleted, so that their fallbacks are not sent.
//!
//! The end of a job is stored in a later commit than its last step, whose effects may cause the deletion. So a job
//! counts as complete if a [dry run](super::dry_run) returns. That also gets the results which are known, but not
//! recorded yet. The deletion waits briefly for the calls that are running, and revokes those without an answer.
//!
//! A job is also complete if it causes the deletion in its last call, or in a last step that returns `()`, because
//! their results are known. It is unfinished, and sends its fallback, if:
//!
//! - it has a step left, including one that a patch has added;
//! - a `Job::step` is running, although that may have its effect;
//! - it cannot be replayed, because it keeps crashing, the grain does not activate, or this version lacks the job;
//! - it has dropped a step with Tokio's `timeout`, and its function has not returned. A dry run stops at that step.
//!
//! The calls that are checked include those that the job would have begun without a new patch.

use bytes::Bytes;
use futures_util::future::{BoxFuture, try_join_all};
use gristmill_core::transaction::Rows;
use gristmill_core::transaction::job::{Admission, CallingJob, JobId, Jobs, Journal, Message, OpenCall, Request, Step};
use gristmill_storage::StorageError;
use prost::Message as _;
use tokio::time::Instant;

use super::calls::{CallOutcomes, REVOCATION_TIMEOUT, await_answers};
use super::divergence::DivergingJob;
use super::dry_run::{DryRun, Unfinished, dry_run};
use super::host::JobHost;
use crate::grain::struct_grain::shared::run::UnrecordedStep;
use crate::grain::struct_grain::shared::state::Current;
use crate::persistence::{DeletingTurn, JobHooks, OpenTurn};
use crate::runtime::clock::wall_clock;
use crate::runtime::sync::lock;

/// The number of jobs whose steps are in memory at a time.
const REPLAY_BATCH: usize = 16;

/// A job whose fallback is sent unless it is complete.
struct Candidate<'a> {
    host: &'a JobHost,
    turn: &'a DeletingTurn<'a>,
    jobs: &'a Jobs,
    id: &'a JobId,
}

enum Status {
    Complete,
    /// These calls to other grains may still take effect.
    Unfinished(Vec<OpenCall>),
}

impl JobHooks for JobHost {
    fn try_wake_up(&self) -> bool {
        self.try_wake_up_in_memory()
    }

    fn end_jobs<'a>(&'a self, turn: &'a DeletingTurn<'a>) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async move {
            let driver = &self.activation.driver;
            *lock(&self.deleting_job) = turn.caller.map(|caller| caller.id.clone());
            driver.pipeline.settled().await;

            let snapshot = driver.pipeline.latest_snapshot();
            let Ok(Current { jobs: Some(jobs), .. }) = Current::of(snapshot.as_ref()) else { return Ok(()) };
            driver.pipeline.record_failure(self.report_diverged(turn, jobs).await)?;
            let candidates = driver.pipeline.turn(|open| jobs.begin_deletion(driver.grain(), &mut open.transaction));
            let deadline = Instant::now() + REVOCATION_TIMEOUT;
            for batch in candidates.unwrap_or_default().chunks(REPLAY_BATCH) {
                let ends = batch.iter().map(|id| Candidate { host: self, turn, jobs, id }.settle(deadline));
                driver.pipeline.record_failure(try_join_all(ends).await)?;
            }
            Ok(())
        })
    }

    fn admits_call(&self, caller: &CallingJob) -> bool {
        let driver = &self.activation.driver;
        let snapshot = driver.pipeline.latest_snapshot();
        let Ok(Current { jobs: Some(jobs), .. }) = Current::of(snapshot.as_ref()) else { return true };
        jobs.admits_call(caller, self.me, driver.pipeline.has_record())
    }
}

impl JobHost {
    /// The last step of a job may have caused the deletion, in which case no other turn sees its end.
    async fn report_diverged(&self, turn: &DeletingTurn<'_>, jobs: &Jobs) -> Result<(), StorageError> {
        for job in DivergingJob::all(self, jobs) {
            let candidate = Candidate { host: self, turn, jobs, id: &job.id };
            if job.divergence.is_held || matches!(candidate.status().await?, Status::Complete) {
                job.report(&self.activation.context);
            }
        }
        Ok(())
    }
}

impl Candidate<'_> {
    /// Ends the job if it is complete by the deadline, and otherwise revokes its calls.
    async fn settle(self, deadline: Instant) -> Result<(), StorageError> {
        let driver = &self.host.activation.driver;
        let mut status = self.status().await?;
        if let Status::Unfinished(calls) = &mut status {
            let unreached = self.unreached_calls(calls).await?;
            if unreached.is_empty() && !calls.is_empty() {
                let running = calls.drain(..).filter(|call| self.may_be_running(call)).collect();
                await_answers(driver.storage(), running, deadline).await?;
                status = self.status().await?;
            } else {
                // Their results would not make the job complete, so they get no time to take effect.
                calls.extend(unreached);
            }
        }
        driver.pipeline.turn(|open| match status {
            Status::Complete => self.jobs.end_in_deletion(driver.grain(), self.id, &mut open.transaction, wall_clock()),
            Status::Unfinished(calls) => {
                for call in calls {
                    call.revoke_in(&mut open.transaction, wall_clock());
                }
            }
        });
        Ok(())
    }

    /// The unanswered calls of the running attempt that a dry run does not reach, because it stops at a timeout.
    async fn unreached_calls(&self, reached: &[OpenCall]) -> Result<Vec<OpenCall>, StorageError> {
        let driver = &self.host.activation.driver;
        let run = lock(&self.host.runs).get(self.id).cloned();
        let mut calls = run.map(|run| run.lock().journal.open_calls()).unwrap_or_default();
        calls.retain(|call| !call.is_for(driver.grain()) && reached.iter().all(|other| other.key != call.key));
        Ok(CallOutcomes::read(driver.storage(), calls).await?.unanswered)
    }

    /// Only an attempt of this activation knows that a call has not begun.
    fn may_be_running(&self, call: &OpenCall) -> bool {
        lock(&self.host.runs).get(self.id).is_none_or(|run| run.lock().unfinished.contains(&call.step.id(self.id)))
    }

    async fn status(&self) -> Result<Status, StorageError> {
        let Some((call, position)) = self.jobs.get(self.id) else { return Ok(Status::Unfinished(Vec::new())) };
        let mut steps = self.recorded_steps(position.steps).await?;
        match self.queued_request() {
            Some(Request::Returned(())) => return Ok(Status::Complete),
            // Its runner has settled the calls.
            Some(Request::Rejected(_)) => return Ok(Status::Unfinished(Vec::new())),
            Some(Request::Record(step)) => steps.push(row_of(&step)),
            _ => {}
        }

        let first = dry_run(self.host, call, steps.clone()).await;
        let DryRun::Unfinished(Unfinished { unrecorded, calls, reversal, .. }) = first else {
            return Ok(Status::Complete);
        };
        let driver = &self.host.activation.driver;
        let CallOutcomes { succeeded: mut records, mut unanswered } =
            CallOutcomes::read(driver.storage(), calls).await?;
        records.extend(self.deleting_step(&unrecorded, &unanswered));
        records.extend(reversal);
        // No later step can have begun, because that waits for these records. Each wait is reversed at most once.
        while !records.is_empty() {
            steps.extend(records.iter().map(row_of));
            match dry_run(self.host, call, steps.clone()).await {
                DryRun::Returned => return Ok(Status::Complete),
                DryRun::Unfinished(unfinished) => records = Vec::from_iter(unfinished.reversal),
            }
        }

        // The next activation rejects the calls of this job.
        unanswered.retain(|call| !call.is_for(driver.grain()));
        Ok(Status::Unfinished(unanswered))
    }

    async fn recorded_steps(&self, count: u32) -> Result<Rows, StorageError> {
        if count == 0 {
            return Ok(Rows::new());
        }
        let driver = &self.host.activation.driver;
        driver.storage().first_rows(Journal::rows(driver.grain(), self.id, count), count as usize).await
    }

    /// The request of the job's runner that waits behind the deleting turn.
    fn queued_request(&self) -> Option<Request> {
        let is_of_runner = |message: &Message| message.job == self.id && !message.is_from_operator();
        let mut messages = (self.turn.queued_messages)().into_iter().filter(is_of_runner);
        messages.find(|message| self.jobs.admit(message, self.host.me) == Admission::New)?.request
    }

    /// The record of the step that has its effect in the deleting turn, if its result is known.
    fn deleting_step(&self, unrecorded: &[UnrecordedStep], calls: &[OpenCall]) -> Option<Step> {
        let driver = &self.host.activation.driver;
        let is_running =
            |call: &&OpenCall| driver.pipeline.turn(OpenTurn::id) == Some(u128::from_be_bytes(call.key.turn_id()));
        if let Some(call) = calls.iter().find(is_running) {
            return Some(call.record(&self.turn.reply.data()));
        }
        let [UnrecordedStep { step, has_result: false }] = unrecorded else { return None };
        let awaits_deletion = self.turn.caller.is_some_and(|caller| caller.id == self.id);
        awaits_deletion.then(|| Step { value: Bytes::from_static(b"null"), ..step.clone() })
    }
}

/// A journal ignores the keys of its rows.
fn row_of(step: &Step) -> (Bytes, Bytes) {
    (Bytes::new(), step.encode_to_vec().into())
}
