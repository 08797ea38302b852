//! Batches the requests that are waiting for a connection into one statement (group commit). The busier the database
//! is, the more requests share the cost of parsing, planning and committing. If the connection breaks, the outcome of
//! the whole batch is unknown.

mod commit;
pub(super) mod scan;

use std::sync::{Arc, Mutex};

use tokio::sync::oneshot;
use tokio_postgres::Row;

use super::database::Database;
use super::failure::Fault;
use super::pool::Lease;
use super::statement::{Access, Statement};
use crate::caller::Caller;
use crate::caller::budget::Budget;
use crate::error::StorageError;
use crate::sync::lock;

/// The maximum number of requests in one statement.
const MAX_BATCH: usize = 100;

/// The maximum total size of a batch, not counting its first request.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// A request that can be batched with others of the same type.
pub(super) trait Batchable: Send + Sync + Sized + 'static {
    type Response: Send + 'static;

    const ACCESS: Access;

    /// Builds one atomic statement for all requests.
    fn statement(all: &[Arc<Self>]) -> Statement;

    /// Returns the approximate size in bytes.
    fn size(&self) -> usize;

    /// Splits the result rows into one output for each of `count` requests.
    fn responses(count: usize, rows: &[Row]) -> Vec<Self::Response>;
}

/// The requests that are waiting for a connection, in arrival order.
pub(super) struct BatchQueue<R: Batchable>(Mutex<Vec<QueuedRequest<R>>>);

type QueuedRequest<R> = (Arc<R>, ReplySender<R>);

/// Carries `Ok(None)` if the batch failed without effect, so that the request must be retried alone.
type ReplySender<R> = oneshot::Sender<Result<Option<<R as Batchable>::Response>, StorageError>>;

impl<R: Batchable> Default for BatchQueue<R> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<R: Batchable> BatchQueue<R> {
    /// Dequeues a request together with as many others as fit in a batch. Returns `None` if it is no longer queued.
    fn take(&self, request: &Arc<R>) -> Option<Vec<QueuedRequest<R>>> {
        let mut all = lock(&self.0);
        all.retain(|(_, caller)| !caller.is_closed());
        let index = all.iter().position(|(other, _)| Arc::ptr_eq(other, request))?;
        let (first, mut size) = (all.remove(index), 0);
        let others = all.iter().take(MAX_BATCH - 1).take_while(|(other, _)| {
            size += other.size();
            size <= MAX_BATCH_BYTES
        });
        let others = others.count();
        Some([first].into_iter().chain(all.drain(..others)).collect())
    }

    /// Dequeues only this request.
    fn remove(&self, request: &Arc<R>) -> Option<ReplySender<R>> {
        let mut all = lock(&self.0);
        let index = all.iter().position(|(other, _)| Arc::ptr_eq(other, request))?;
        Some(all.remove(index).1)
    }
}

impl Database {
    /// Like [`run`](Self::run), but batches the request with others that are waiting for a connection.
    pub(super) async fn run_batched<R: Batchable>(
        self: &Arc<Self>,
        queue: &Arc<BatchQueue<R>>,
        request: R,
    ) -> Result<R::Response, StorageError> {
        let (request, (caller, response)) = (Arc::new(request), oneshot::channel());
        lock(&queue.0).push((Arc::clone(&request), caller));
        let (this, queue, queued) = (Arc::clone(self), Arc::clone(queue), Arc::clone(&request));
        let (budget, background) = (Budget::current(), Caller::current().background);
        // Spawn a task, so that cancelling the caller cannot leave a connection in the middle of a statement.
        tokio::spawn(async move {
            let lease = async {
                let permit = this.admit(background.as_deref(), budget.deadline).await?;
                Ok((this.connections.get(R::ACCESS, budget).await?, permit))
            };
            match lease.await {
                Ok((lease, _permit)) => match queue.take(&queued) {
                    Some(all) => this.send_batch(lease, all).await,
                    // Another task has sent the request in its batch.
                    None => lease.release(),
                },
                Err(error) => {
                    let caller = queue.remove(&queued);
                    caller.map(|caller| caller.send(Err(StorageError::Unavailable(error))));
                }
            }
        });
        if let Some(response) = response.await.map_err(|error| StorageError::Failed(error.to_string()))?? {
            return Ok(response);
        }
        let (rows, _) = self.run(R::statement(&[request])).await?;
        R::responses(1, &rows).pop().ok_or_else(|| StorageError::Failed("the database returned no result".into()))
    }

    async fn send_batch<R: Batchable>(self: &Arc<Self>, lease: Lease, all: Vec<QueuedRequest<R>>) {
        let (requests, callers): (Vec<_>, Vec<_>) = all.into_iter().unzip();
        let (statement, count) = (R::statement(&requests), callers.len());
        let responses: Vec<_> = match self.send(lease, &statement).await {
            Ok((rows, _)) => R::responses(count, &rows).into_iter().map(|response| Ok(Some(response))).collect(),
            Err(Fault::UnknownOutcome(error)) if R::ACCESS == Access::Write => {
                (0..count).map(|_| Err(StorageError::Failed(error.clone()))).collect()
            }
            Err(Fault::Rejected(error)) if count == 1 => vec![Err(error)],
            // Each request is retried alone.
            Err(_) => (0..count).map(|_| Ok(None)).collect(),
        };
        for (caller, response) in callers.into_iter().zip(responses) {
            drop(caller.send(response));
        }
    }
}
