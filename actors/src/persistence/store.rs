//! The operations that all machines ask for. A storage that panics in one of them counts as one that has failed.

use std::ops::Range;
use std::panic::AssertUnwindSafe;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use gristmill_core::transaction::{CallEvent, Due, Rows};
use gristmill_messages::ClusterIdentity;
use prost::Message as _;

use crate::ClusterContext;
use crate::call::WAKE;
use crate::metrics::Metrics;
use crate::request::GrainRef;
use crate::storage::{GrainStorage, Order, StorageError};

/// The first rows of a range.
pub(crate) async fn scan(storage: &dyn GrainStorage, keys: Range<Bytes>, limit: usize) -> Result<Rows, StorageError> {
    caught(async { storage.scan(&keys.start..&keys.end, Order::Ascending, limit).await }).await
}

/// The first rows of each range, which are read concurrently.
pub(super) async fn scan_all(
    storage: &dyn GrainStorage,
    mut ranges: Vec<Range<Bytes>>,
    limit: usize,
) -> Result<Rows, StorageError> {
    if ranges.len() == 1 {
        return scan(storage, ranges.remove(0), limit).await;
    }
    Ok(try_join_all(ranges.into_iter().map(|keys| scan(storage, keys, limit))).await?.concat())
}

pub(crate) async fn caught<T>(asked: impl Future<Output = Result<T, StorageError>>) -> Result<T, StorageError> {
    let answer = AssertUnwindSafe(asked).catch_unwind().await;
    answer.unwrap_or_else(|_| Err(StorageError::Failed("the storage panicked".into())))
}

/// Tells a grain to look for durable calls. If that fails, the sweeper wakes it again.
pub(super) async fn wake(cluster: ClusterContext, grain: ClusterIdentity, due: &Due) {
    drop(GrainRef::for_one_call(cluster, grain).notify_encoded(WAKE, due.encode_to_vec().into()).await);
}

/// Logs and counts what has become of a call.
pub(super) fn report(metrics: &Metrics, event: CallEvent) {
    match event {
        CallEvent::Retried { target, method, error, backoff } => {
            metrics.failed_stored_calls.add_one();
            tracing::warn!(%target, method, error, backoff_ms = backoff, "a durable call has failed, and is retried");
        }
        CallEvent::FellBack { target, method, error } => {
            metrics.refused_stored_calls.add_one();
            tracing::debug!(%target, method, error, "a durable call was refused, and its fallback is sent");
        }
        CallEvent::DeadLettered { target, sender, method, error } => {
            let sender = sender.as_ref().map(tracing::field::display);
            metrics.refused_stored_calls.add_one();
            tracing::error!(%target, sender, method, error, "a durable call was refused, and is kept as a dead letter");
        }
        CallEvent::CancelMissed { grain, call } => {
            metrics.missed_cancellations.add_one();
            tracing::info!(%grain, call, "nothing was cancelled: no such call is scheduled, by name or by value");
        }
    }
}
