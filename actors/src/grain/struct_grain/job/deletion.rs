//! Finds the jobs that are complete when their grain is deleted, so that their fallbacks are not sent.
//!
//! The end of a job is stored in a later commit than its last step, whose effects may cause the deletion. So a job
//! counts as complete if a [dry run](super::dry_run) returns. That also gets the results which are known, but not
//! recorded yet.

use bytes::Bytes;
use futures_util::future::{BoxFuture, try_join_all};
use gristmill_core::transaction::job::{Admission, CallingJob, JobId, Jobs, Journal, Request, Step};
use gristmill_core::transaction::{IdempotencyKey, Rows, StoredAnswer};
use gristmill_storage::StorageError;
use prost::Message as _;

use super::divergence::DivergingJob;
use super::dry_run::{DryRun, dry_run};
use super::supervisor::JobHost;
use crate::grain::struct_grain::shared::state::Current;
use crate::grain::struct_grain::shared::unrecorded::{Callee, UnrecordedKind, UnrecordedStep};
use crate::persistence::{DeletingTurn, DeletionHooks, OpenTurn};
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

impl DeletionHooks for JobHost {
    fn end_jobs<'a>(&'a self, turn: &'a DeletingTurn<'a>) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async move {
            let driver = &self.activation.driver;
            *lock(&self.deleting_job) = turn.caller.map(|caller| caller.id.clone());
            driver.settled().await;

            let snapshot = driver.latest_snapshot();
            let Ok(Current { jobs: Some(jobs), .. }) = Current::of(snapshot.as_ref()) else { return Ok(()) };
            driver.record_failure(self.report_diverged(turn, jobs).await)?;
            let candidates = driver.turn(|open| jobs.begin_deletion(driver.grain(), &mut open.transaction));
            for batch in candidates.unwrap_or_default().chunks(REPLAY_BATCH) {
                let ends = batch.iter().map(|id| Candidate { host: self, turn, jobs, id }.end_if_complete());
                driver.record_failure(try_join_all(ends).await)?;
            }
            Ok(())
        })
    }

    fn admits_call(&self, caller: &CallingJob) -> bool {
        let driver = &self.activation.driver;
        let snapshot = driver.latest_snapshot();
        let Ok(Current { jobs: Some(jobs), .. }) = Current::of(snapshot.as_ref()) else { return true };
        jobs.admits_call(caller, self.me, driver.has_record())
    }
}

impl JobHost {
    /// The last step of a job may have caused the deletion, in which case no other turn sees its end.
    async fn report_diverged(&self, turn: &DeletingTurn<'_>, jobs: &Jobs) -> Result<(), StorageError> {
        for job in DivergingJob::all(self, jobs) {
            let candidate = Candidate { host: self, turn, jobs, id: &job.id };
            if job.divergence.is_held || candidate.is_complete().await? {
                job.report(&self.activation.context);
            }
        }
        Ok(())
    }
}

impl Candidate<'_> {
    async fn end_if_complete(self) -> Result<(), StorageError> {
        let driver = &self.host.activation.driver;
        if self.is_complete().await? {
            driver.turn(|open| Jobs::end_in_deletion(driver.grain(), self.id, &mut open.transaction));
        }
        Ok(())
    }

    async fn is_complete(&self) -> Result<bool, StorageError> {
        let Some((call, position)) = self.jobs.get(self.id) else { return Ok(false) };
        let mut steps = self.recorded_steps(position.steps).await?;
        match self.queued_request() {
            Some(Request::Returned(())) => return Ok(true),
            Some(Request::Rejected(_) | Request::Failed(_)) => return Ok(false),
            Some(Request::Record(step)) => steps.push(row_of(&step)),
            _ => {}
        }

        let DryRun::Unfinished(unrecorded) = dry_run(self.host, call, steps.clone()).await else {
            return Ok(true);
        };
        let finished = self.finished_steps(unrecorded).await?;
        if finished.is_empty() {
            return Ok(false);
        }
        // No later step can have begun, because that waits for these records.
        steps.extend(finished);
        Ok(matches!(dry_run(self.host, call, steps).await, DryRun::Returned))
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
        let mut messages = (self.turn.queued_messages)().into_iter().filter(|message| message.job == self.id);
        messages.find(|message| self.jobs.admit(message, self.host.me) == Admission::New)?.request
    }

    /// The records of the steps that have had their effect, or have it in the deleting turn.
    async fn finished_steps(&self, unrecorded: Vec<UnrecordedStep>) -> Result<Rows, StorageError> {
        let awaits_deletion = unrecorded.len() == 1 && self.turn.caller.is_some_and(|caller| caller.id == self.id);
        let mut rows = Rows::new();
        for UnrecordedStep { step, kind } in unrecorded {
            let result = match kind {
                UnrecordedKind::Call(callee) => {
                    self.reply_to(&step, &callee).await?.map(|reply| result_of_call(&reply))
                }
                UnrecordedKind::WithoutResult => awaits_deletion.then_some(Bytes::from_static(b"null")),
                UnrecordedKind::WithResult => None,
            };
            rows.extend(result.map(|value| row_of(&Step { value, ..step })));
        }
        Ok(rows)
    }

    /// The reply to a call that has succeeded. Its grain stores that in the same commit as the call's effects.
    async fn reply_to(&self, step: &Step, callee: &Callee) -> Result<Option<Bytes>, StorageError> {
        let driver = &self.host.activation.driver;
        let text = format!("{:032x}", step.key(self.id));
        let Some(key) = IdempotencyKey::new(&callee.grain, callee.method, &text, &[]) else { return Ok(None) };
        if driver.turn(OpenTurn::id) == Some(u128::from_be_bytes(key.turn_id())) {
            return Ok(Some(self.turn.reply.data()));
        }

        let row = driver.storage().first_rows(key.answer_row(), 1).await?.pop();
        let answer = row.and_then(|(_, value)| StoredAnswer::decode(value).ok());
        Ok(answer.filter(|answer| answer.error.is_empty()).map(|answer| answer.data))
    }
}

/// What `Job::call` records for a reply.
fn result_of_call(reply: &[u8]) -> Bytes {
    [br#"{"Ok":"#, reply, b"}"].concat().into()
}

/// A journal ignores the keys of its rows.
fn row_of(step: &Step) -> (Bytes, Bytes) {
    (Bytes::new(), step.encode_to_vec().into())
}
