//! What an attempt does before it reports an error: it settles the calls that a fallback must not overtake, and finds
//! the refusals that an operator's retry asks again. A child also reads its records for its answer.

use std::ops::ControlFlow::{self, Break, Continue};
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::transaction::StoredCall;
use gristmill_core::transaction::job::{Journal, Refusals, Request, Step};
use gristmill_storage::{Commit, StorageError};
use tokio::time::sleep;

use super::calls::CallOutcomes;
use crate::call::{RefusedKey, Running};
use crate::grain::struct_grain::shared::activation::Activation;
use crate::grain::struct_grain::shared::run::Run;
use crate::grain::struct_grain::shared::state::Current;
use crate::persistence::answers::stored_refusals;
use crate::runtime::clock::wall_clock;
use crate::telemetry::warn_throttled;

/// The backoff after an error of the storage backend.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The size of the records that the answer of a child may carry. Its parent loads those of all its children.
const MAX_CARRIED_BYTES: usize = 16 * 1024;

/// An attempt whose function has ended.
pub(super) struct EndingAttempt<'a> {
    pub(super) activation: &'a Activation,
    pub(super) call: &'a StoredCall,
    pub(super) run: &'a Run,
}

impl EndingAttempt<'_> {
    /// Breaks if another attempt has to decide instead, because a call has turned out to have succeeded.
    pub(super) async fn prepare(&self, end: &Request) -> ControlFlow<()> {
        let (Request::Failed(error) | Request::Rejected(error)) = end else { return Continue(()) };
        let is_final = matches!(end, Request::Rejected(_));
        self.run.requests_finished().await;

        let steps = self.run.lock().position.steps;
        while let Err(error) = self.try_prepare(error, is_final, steps).await {
            let context = &self.activation.context;
            let identity = &context.identity;
            warn_throttled!(context.cluster.original_node(), %identity, %error, "a job cannot settle its calls; retrying");
            sleep(RETRY_DELAY).await;
        }
        if is_final && self.has_recorded_since(steps) { Break(()) } else { Continue(()) }
    }

    /// `steps` is the number of records before the first try.
    async fn try_prepare(&self, error: &str, is_final: bool, steps: u32) -> Result<(), StorageError> {
        if self.call.or.is_some() {
            self.settle_calls(is_final || self.has_expired(), steps).await?;
        }
        // The job may have acted on a refusal in a step that this attempt has not reached.
        if self.run.divergence().is_none() {
            self.find_refusals(error).await?;
        }
        if is_final && self.call.is_child() {
            self.read_records(steps).await?;
        }
        Ok(())
    }

    /// The answer of a child carries them, if they fit, so that it can resume.
    async fn read_records(&self, steps: u32) -> Result<(), StorageError> {
        if steps > 0 && self.run.lock().journal.size() <= MAX_CARRIED_BYTES {
            let range = Journal::rows(self.activation.context.identity(), &self.run.id, steps);
            let rows = self.activation.driver.storage().first_rows(range, steps as usize).await?;
            let records = Vec::from_iter(rows.into_iter().map(|(_, record)| record));
            if records.iter().map(Bytes::len).sum::<usize>() <= MAX_CARRIED_BYTES {
                self.run.lock().records = records;
            }
        }
        Ok(())
    }

    fn has_expired(&self) -> bool {
        let snapshot = self.activation.driver.pipeline.latest_snapshot();
        let Ok(Current { jobs: Some(jobs), .. }) = Current::of(snapshot.as_ref()) else { return false };
        let position = self.run.lock().position;
        let is_held = self.run.divergence().is_some_and(|divergence| divergence.is_held);
        !is_held && jobs.has_expired(&self.run.id, position, wall_clock())
    }

    /// Records the calls that have succeeded, after any failure, because their answers expire as soon as the job does.
    /// Such a call also wins against a time limit on which the job has not acted. If there is nothing to record and
    /// the job falls back, revokes the others. It does not wait for them, because their time limit may have passed.
    async fn settle_calls(&self, falls_back: bool, steps: u32) -> Result<(), StorageError> {
        let storage = self.activation.driver.storage();
        let calls = self.run.lock().journal.open_calls();
        let CallOutcomes { succeeded, unanswered } = CallOutcomes::read(storage, calls).await?;
        for record in succeeded {
            self.try_record(record).await;
        }
        let reversal = self.run.lock().journal.take_reversal();
        if let Some(wait) = reversal {
            self.try_record(wait).await;
        }

        let revokes = falls_back && !self.has_recorded_since(steps);
        self.run.lock().has_open_calls = !revokes && !unanswered.is_empty();
        if revokes && !unanswered.is_empty() {
            let rows = unanswered.iter().map(|call| call.revocation(wall_clock())).collect();
            storage.commit(&Commit::new(None, rows)).await?;
        }
        Ok(())
    }

    async fn try_record(&self, record: Step) {
        let has_room = self.run.lock().journal.reserve(&record);
        if has_room {
            self.run.request(Request::Record(record), None).await;
        }
    }

    fn has_recorded_since(&self, steps: u32) -> bool {
        self.run.lock().position.steps > steps
    }

    async fn find_refusals(&self, error: &str) -> Result<(), StorageError> {
        let Refusals { steps, mut answers } = self.run.lock().journal.refused.refusals();
        // These have had a final failure, or were dropped.
        answers.extend(self.run.lock().journal.open_calls().iter().map(|call| call.key.answer_row().start));
        answers.extend(self.refused_within_steps(error));

        let answers = stored_refusals(self.activation.driver.storage(), answers).await?;
        self.run.lock().refusals = Some(Refusals { steps, answers }).filter(|found| *found != Refusals::default());
        Ok(())
    }

    /// The answers to calls that the work of a step has made with its key, and whose refusal has ended that work.
    fn refused_within_steps(&self, error: &str) -> Vec<Bytes> {
        let state = self.run.lock();
        let refused_steps = state.journal.refused.ids(&self.run.id);
        let is_cause = |call: &RefusedKey| {
            // The id of a step is the first half of its key.
            let has_key_of = |step: &u64| call.key.contains(&format!("{step:016x}"));
            refused_steps.iter().any(has_key_of) || call.is_quoted_in(error) && state.unfinished.iter().any(has_key_of)
        };
        Running::with_keyed_calls(|log| log.unhandled().filter(|it| is_cause(it)).map(|it| it.row.clone()).collect())
            .unwrap_or_default()
    }
}
