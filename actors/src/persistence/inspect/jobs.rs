//! Reads the records of jobs, and sends an operator's commands to their grains.

use std::ops::Range;

use bytes::Bytes;
use gristmill_core::request::Unresolved;
use gristmill_core::transaction::inspection::{EndWaitCommand, Item, ListedStep, StepQuery};
use gristmill_core::transaction::job::{JOB, JobId, Jobs, Message, Position, Records, Reply, Request};
use gristmill_core::transaction::keys::{self, Table};
use gristmill_core::transaction::{NewState, StateChange};
use gristmill_messages::ClusterIdentity;
use gristmill_storage::{Commit, StorageError};
use prost::Message as _;

use super::error::InspectError;
use crate::call::ErrorCode;
use crate::call::request_error::{RequestError, Undelivered};
use crate::node::context::ClusterContext;
use crate::node::store::Store;
use crate::runtime::clock::wall_clock;
use crate::runtime::environment::random;

/// The size of one result in a response.
const MAX_RESULT_BYTES: usize = 2 * 1024;

/// The number of calls in an inbox among which a discard looks for the wake-ups that retries have sent.
const MAX_INBOX_ROWS: usize = 1_000;

pub(super) async fn steps(storage: &Store, query: StepQuery) -> Result<Vec<ListedStep>, StorageError> {
    let StepQuery { grain, job, start, end, with_data } = query;
    let records = read(storage, &grain, &job, start..end).await?;
    let limit = with_data.then_some(MAX_RESULT_BYTES);
    Ok(records.0.iter().map(|(index, record)| ListedStep::new(*index, record, limit)).collect())
}

/// Completes the item of a started job. See [`Records::needed_for_waits`] for `depth`.
pub(super) async fn add_waits(storage: &Store, job: &mut Item, depth: u32) -> Result<(), StorageError> {
    let mut records = read(storage, &job.grain, &job.id, job.steps.saturating_sub(1)..job.steps).await?;
    let ranges = records.needed_for_waits(depth).into_iter().map(|it| rows(&job.grain, &job.id, it)).collect();
    records.add(storage.first_rows_of_each(ranges, depth as usize).await?);
    job.add_waits(&records, wall_clock());
    Ok(())
}

/// Returns `false` if the job has changed since it was listed.
pub(super) async fn wake(
    cluster: &ClusterContext,
    storage: &Store,
    command: EndWaitCommand,
) -> Result<bool, InspectError> {
    let EndWaitCommand { grain, job, steps, wait } = command;
    let record = read(storage, &grain, &job, wait..wait.saturating_add(1)).await?.0.remove(&wait);
    let Some(deadline) = record.filter(|record| record.deadline().is_some()) else { return Ok(false) };
    let message = Message {
        job,
        position: Position { steps, failures: 0 },
        request: Some(Request::EndWait(deadline)),
        deadline_index: wait,
        ..Message::default()
    };
    match send(cluster, &grain, &message).await {
        Err(error) if cannot_run_jobs(cluster, &grain, &error) => Err(InspectError::Unsupported(format!(
            "the job cannot run ({error}): deploy a version that can run it, or discard it"
        ))),
        answer => answer?.ok_or_else(InspectError::older_version),
    }
}

/// Returns `false` if the job has ended, or has recovered from the failures in `position`.
pub(super) async fn discard(
    cluster: &ClusterContext,
    storage: &Store,
    job: &Item,
    position: Position,
) -> Result<bool, InspectError> {
    let message = Message { job: job.id.clone(), position, request: Some(Request::Discard(())), ..Message::default() };
    match send(cluster, &job.grain, &message).await {
        Err(error) if cannot_run_jobs(cluster, &job.grain, &error) => {
            discard_stored(storage, &job.grain, message).await
        }
        answer => answer?.ok_or_else(InspectError::older_version),
    }
}

fn cannot_run_jobs(cluster: &ClusterContext, grain: &ClusterIdentity, error: &RequestError) -> bool {
    match error {
        // The grain may still be on a last host that is leaving.
        RequestError::UnknownKind { .. } => !cluster.current_node().view.has_running_host(&grain.kind),
        RequestError::NotDelivered { reason: Undelivered::Unresolved(Unresolved::ActivationFailed(_)), .. } => true,
        RequestError::Rejected(error) => error.code == ErrorCode::Unimplemented,
        _ => false,
    }
}

/// The new version of the record fences an activation that has loaded the job meanwhile.
async fn discard_stored(storage: &Store, grain: &ClusterIdentity, message: Message) -> Result<bool, InspectError> {
    let Some(record) = storage.load(grain).await? else { return Ok(false) };
    let (range, limit) = Jobs::rows(grain);
    let jobs = Jobs::load(grain, storage.first_rows(range, limit).await?);
    let jobs = jobs.map_err(|error| InspectError::Unsupported(format!("{error}: erase the grain")))?;
    let calls = vec![Jobs::wake_up_row(grain), Table::Inbox.of_grain(grain)];
    let calls = storage.first_rows_of_each(calls, MAX_INBOX_ROWS).await?;
    let Some(rows) = jobs.discard_stored(grain, message, calls, wall_clock()) else { return Ok(false) };

    let new = NewState::Version(random::<u64>() >> 1);
    let state = StateChange { grain: grain.clone(), old: Some(record.version), new };
    match storage.commit(&Commit::new(Some(state), rows)).await {
        Ok(()) => Ok(true),
        Err(StorageError::StaleWriter) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Returns [`Reply::is_applied`].
pub(super) async fn send(
    cluster: &ClusterContext,
    grain: &ClusterIdentity,
    message: &Message,
) -> Result<Option<bool>, RequestError> {
    let reply = cluster.grain(grain).idempotent().request_encoded(JOB, message.encode_to_vec().into()).await?;
    Ok(reply.data.decode().ok().and_then(|reply: Reply| reply.is_applied))
}

async fn read(
    storage: &Store,
    grain: &ClusterIdentity,
    job: &JobId,
    indexes: Range<u32>,
) -> Result<Records, StorageError> {
    let mut records = Records::default();
    let count = indexes.len();
    if count > 0 {
        records.add(storage.first_rows(rows(grain, job, indexes), count).await?);
    }
    Ok(records)
}

fn rows(grain: &ClusterIdentity, job: &JobId, indexes: Range<u32>) -> Range<Bytes> {
    keys::step(grain, job, indexes.start)..keys::step(grain, job, indexes.end)
}
