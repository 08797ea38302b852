//! Lists the queues of jobs from their rows, and sends an operator's commands to their grain.

use std::ops::Range;

use bytes::Bytes;
use gristmill_core::transaction::inspection::{ListedQueue, QueuePage, QueueQuery};
use gristmill_core::transaction::job::{Jobs, Message, Request};
use gristmill_core::transaction::keys::{self, Table};
use gristmill_core::transaction::{Entry, Rows};
use gristmill_core::work::concurrency::MAX_QUEUE_NAME_BYTES;
use gristmill_messages::ClusterIdentity;

use super::error::InspectError;
use super::jobs::send;
use crate::node::context::ClusterContext;
use crate::node::store::Store;

/// The number of scheduled calls among which one request searches for grains with a backlog.
const MAX_ROWS: usize = 5_000;

/// The number of grains whose jobs one request reads.
const MAX_GRAINS: usize = 16;

/// Lists one grain with its queues, or else the grains that have a backlog.
pub(super) async fn list(storage: &Store, query: QueueQuery) -> Result<QueuePage, InspectError> {
    let QueueQuery { kind, name, after, limit } = query;
    let limit = (limit as usize).max(1);
    match (kind, name) {
        (Some(kind), Some(name)) => queues_of(storage, &ClusterIdentity::new(kind, name), &after, limit).await,
        (kind, None) => grains(storage, kind.as_deref(), after, limit.min(MAX_GRAINS)).await,
        (None, Some(_)) => Err(InspectError::Invalid("a name needs its kind".into())),
    }
}

pub(super) fn check_name(queue: Option<&str>) -> Result<(), InspectError> {
    if queue.is_some_and(|name| name.len() > MAX_QUEUE_NAME_BYTES) {
        return Err(InspectError::Invalid(format!("the name of a queue has at most {MAX_QUEUE_NAME_BYTES} bytes")));
    }
    Ok(())
}

/// Returns once the command is stored.
pub(super) async fn command(
    cluster: &ClusterContext,
    grain: &ClusterIdentity,
    request: Request,
) -> Result<(), InspectError> {
    match send(cluster, grain, &Message { request: Some(request), ..Message::default() }).await? {
        Some(true) => Ok(()),
        Some(false) => Err(InspectError::Unsupported(format!("{grain} has stored nothing: check its name"))),
        None => Err(InspectError::older_version()),
    }
}

/// The cursor is the name of the last queue, after one byte that tells the grain and the default queue from it.
async fn queues_of(
    storage: &Store,
    grain: &ClusterIdentity,
    after: &[u8],
    limit: usize,
) -> Result<QueuePage, InspectError> {
    let cursor = |queue: &ListedQueue| match &queue.name {
        _ if queue.is_whole_grain => vec![0],
        None => vec![1],
        Some(name) => [&[2], name.as_bytes()].concat(),
    };
    let mut queues = read(storage, grain).await?;
    queues.retain(|queue| *cursor(queue) > *after);
    let next = queues.get(limit - 1).filter(|_| queues.len() > limit).map(|last| cursor(last).into());
    queues.truncate(limit);
    Ok(QueuePage { queues, next })
}

/// The cursor is the next key of the schedule.
async fn grains(storage: &Store, kind: Option<&str>, after: Bytes, limit: usize) -> Result<QueuePage, InspectError> {
    let ranges = match kind {
        Some(kind) => (0..keys::SLOTS).map(|slot| Table::Schedule.of_kind(slot, kind)).collect(),
        None => vec![Table::Schedule.all()],
    };
    let mut page = QueuePage::default();
    let mut rows_left = MAX_ROWS;
    for Range { start, end } in ranges.into_iter().filter(|range| range.end > after) {
        let rows: Rows = storage.first_rows(start.max(after.clone())..end, rows_left).await?;
        rows_left -= rows.len().min(rows_left);
        let last = rows.last().map(|(key, _)| keys::after(key));
        for entry in Entry::all(rows).filter(Entry::is_queue_call) {
            if page.queues.len() == limit {
                return Ok(QueuePage { next: Some(entry.key), ..page });
            }
            page.queues.extend(read(storage, &entry.call.target()).await?.into_iter().take(1));
        }
        if rows_left == 0 {
            return Ok(QueuePage { next: last, ..page });
        }
    }
    Ok(page)
}

async fn read(storage: &Store, grain: &ClusterIdentity) -> Result<Vec<ListedQueue>, InspectError> {
    let (range, limit) = Jobs::rows(grain);
    let jobs = Jobs::load(grain, storage.first_rows(range, limit).await?);
    Ok(jobs.map_err(|error| InspectError::Unsupported(format!("{grain}: {error}")))?.list_queues(grain))
}
