//! Batches concurrent requests into one transaction (group commit).
//!
//! A few tasks take the requests from a [queue] and send them, so the busier the database is, the more requests share
//! the cost of a round trip and a commit. If the connection breaks, the outcome of the whole batch is unknown. After
//! any other failure nothing was changed, and the batch is bisected to find the request that caused it.

pub(super) mod changes;
pub(super) mod commit;
pub(super) mod index_scan;
pub(super) mod load;
mod queue;
pub(super) mod reminders;
pub(super) mod scan;
pub(super) mod sql_commit;
mod text_array;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

pub(super) use self::queue::SHARED_STALL_TIMEOUT;
use self::queue::{BATCH_WEIGHT, BatchQueue, Queued, STALL_TIMEOUT};
use super::compartment::{Compartment, Fingerprint, Workers};
use super::connect::ConnectError;
use super::database::Database;
use super::failure::{Failure, Fault};
use super::pool::bulkhead::Demand;
use super::pool::{Checkout, RECONNECT_BACKOFF};
use super::statement::{Access, Session, Work};
use super::worker_pool::{WorkerPool, WorkerPoolId};
use crate::caller::budget::Budget;
use crate::error::StorageError;
use crate::sync::lock;

/// The number of queues of a batcher from which the idle ones are dropped.
const MAX_IDLE_COMPARTMENTS: usize = 256;

/// A way to run several requests in one transaction.
pub(super) trait Batching: Send + Sync + Sized + 'static {
    type Request: Send + Sync + 'static;
    type Response: Send + 'static;

    const ACCESS: Access;

    /// Returns the share of a batch that a request takes, in parts of [`BATCH_WEIGHT`]. One that takes more than half
    /// runs alone.
    fn weight(&self, request: &Self::Request) -> usize;

    fn compartment(&self, _: &Self::Request) -> Compartment {
        Compartment::default()
    }

    /// Returns the worker of Citus that should get the request, if the member connects to the workers. A request that
    /// runs outside of a queue, for example after a failure, goes to the coordinator.
    fn worker(&self, _: &Self::Request) -> Option<Arc<WorkerPool>> {
        None
    }

    /// Returns a superset of the request's workers, if it may be batched with all requests that have the same superset.
    /// It moves to another queue if that changes while it waits.
    fn shared_workers(&self, _: &Self::Request) -> Option<Workers> {
        None
    }

    /// Returns whether the request has SQL that has been fast, so that it may be batched with other such SQL.
    fn has_fast_sql(&self, _: &Self::Request) -> bool {
        false
    }

    /// See [`Work::changes_session`].
    fn changes_session(_: &[Self::Request]) -> bool {
        false
    }

    /// Runs the requests atomically, and returns one response for each.
    fn run(
        &self,
        requests: &[Self::Request],
        session: Session<'_>,
    ) -> impl Future<Output = Result<Vec<Self::Response>, Failure>> + Send;
}

pub(super) struct Batcher<B: Batching> {
    pub(super) batching: Arc<B>,
    database: Arc<Database>,
    compartments: Mutex<BTreeMap<QueueKey, Arc<CompartmentBatcher<B>>>>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct QueueKey {
    compartment: Compartment,
    worker: Option<WorkerPoolId>,
    is_shared: bool,
}

struct CompartmentBatcher<B: Batching> {
    batching: Arc<B>,
    database: Arc<Database>,
    compartment: Compartment,
    /// Set if all batches go to one worker. A queue must not keep the pool of a removed worker alive.
    worker: Option<Weak<WorkerPool>>,
    /// See [`Batching::shared_workers`]. Each batch goes to the worker of its first request.
    is_shared: bool,
    queue: Mutex<BatchQueue<Waiting<B>>>,
}

struct Waiting<B: Batching> {
    request: B::Request,
    caller: oneshot::Sender<BatchOutcome<B>>,
}

enum BatchOutcome<B: Batching> {
    Done(Result<B::Response, StorageError>),
    /// Nothing was changed, and the caller has to retry the request outside of the queue.
    Retry(B::Request),
    /// Nothing was changed, and the request now belongs in another queue.
    Requeue(B::Request),
}

struct Batch<B: Batching> {
    batching: Arc<B>,
    requests: Vec<B::Request>,
}

impl<B: Batching> Work for Batch<B> {
    type Response = Vec<B::Response>;

    fn access(&self) -> Access {
        B::ACCESS
    }

    fn compartment(&self) -> Compartment {
        self.requests.first().map(|request| self.batching.compartment(request)).unwrap_or_default()
    }

    fn changes_session(&self) -> bool {
        B::changes_session(&self.requests)
    }

    fn run(&self, session: Session<'_>) -> impl Future<Output = Result<Self::Response, Failure>> + Send {
        self.batching.run(&self.requests, session)
    }
}

impl<B: Batching> Batcher<B> {
    pub(super) fn new(batching: B, database: &Arc<Database>) -> Arc<Self> {
        Arc::new(Self { batching: Arc::new(batching), database: Arc::clone(database), compartments: Mutex::default() })
    }

    /// Runs a request like [`Database::run`], but in a batch.
    pub(super) async fn run(&self, mut request: B::Request) -> Result<B::Response, StorageError> {
        loop {
            let weight = self.batching.weight(&request);
            if weight > BATCH_WEIGHT / 2 {
                break;
            }
            let batcher = self.batcher_for(&request);
            let (caller, outcome) = oneshot::channel();
            batcher.enqueue(Queued { item: Waiting { request, caller }, weight, budget: Budget::current() });
            match outcome.await.map_err(|_| StorageError::Failed("the task that sends batches has stopped".into()))? {
                BatchOutcome::Done(response) => return response,
                BatchOutcome::Requeue(returned) => request = returned,
                BatchOutcome::Retry(returned) => {
                    request = returned;
                    break;
                }
            }
        }
        // Boxed, so that this rare path does not enlarge every request's future.
        Box::pin(self.run_alone(request)).await
    }

    /// Runs a request in a transaction of its own.
    pub(super) async fn run_alone(&self, request: B::Request) -> Result<B::Response, StorageError> {
        let batch = Batch { batching: Arc::clone(&self.batching), requests: vec![request] };
        let mut responses = self.database.run(batch).await?;
        responses.pop().ok_or_else(|| StorageError::Failed("the database returned no result".into()))
    }

    fn batcher_for(&self, request: &B::Request) -> Arc<CompartmentBatcher<B>> {
        let mut compartment = self.batching.compartment(request);
        if self.batching.has_fast_sql(request) {
            compartment.sql = Some(Fingerprint::FAST);
        }
        let shared_workers = self.batching.shared_workers(request);
        let is_shared = shared_workers.is_some();
        compartment.workers = shared_workers.unwrap_or(compartment.workers);
        let worker = self.batching.worker(request).filter(|_| !is_shared);
        let key = QueueKey { compartment, worker: worker.as_ref().map(|worker| worker.id), is_shared };
        let mut compartments = lock(&self.compartments);
        if let Some(batcher) = compartments.get(&key) {
            return Arc::clone(batcher);
        }
        if compartments.len() >= MAX_IDLE_COMPARTMENTS {
            compartments.retain(|_, batcher| Arc::strong_count(batcher) > 1);
        }

        let batcher = Arc::new(CompartmentBatcher {
            batching: Arc::clone(&self.batching),
            database: Arc::clone(&self.database),
            compartment,
            worker: worker.as_ref().map(Arc::downgrade),
            is_shared,
            queue: Mutex::new(if is_shared { BatchQueue::shared() } else { BatchQueue::default() }),
        });
        compartments.insert(key, Arc::clone(&batcher));
        batcher
    }
}

impl<B: Batching> CompartmentBatcher<B> {
    fn lock(&self) -> MutexGuard<'_, BatchQueue<Waiting<B>>> {
        lock(&self.queue)
    }

    fn enqueue(self: &Arc<Self>, request: Queued<Waiting<B>>) {
        let mut queue = self.lock();
        queue.push(request);
        let needs_watch = !std::mem::replace(&mut queue.is_watched, true);
        let sender = queue.add_sender(Instant::now(), self.max_senders());
        drop(queue);
        if needs_watch {
            tokio::spawn(DeadlineTask(Some(Arc::clone(self))).run());
        }
        self.spawn_sender(sender);
    }

    /// Returns the worker that should get the batches now.
    fn worker(&self) -> Option<Arc<WorkerPool>> {
        self.worker.as_ref()?.upgrade().filter(|worker| worker.is_usable())
    }

    fn worker_of_next_batch(&self) -> Option<Arc<WorkerPool>> {
        if self.is_shared { self.batching.worker(&self.lock().peek()?.request) } else { self.worker() }
    }

    fn max_senders(&self) -> usize {
        // More would only wait in the worker's small pool, ahead of the other queues.
        if let Some(worker) = self.worker() {
            return worker.database.connections.max_writers();
        }
        // One connection is left for other kinds of work.
        let connections = &self.database.connections;
        let limit = if B::ACCESS == Access::Read { connections.max_size() } else { connections.max_writers() };
        limit.saturating_sub(1).max(1)
    }

    fn spawn_sender(self: &Arc<Self>, id: Option<u64>) {
        if let Some(id) = id {
            tokio::spawn(SenderTask { batcher: Arc::clone(self), id }.run());
        }
    }

    /// Returns a connection, and the server that it leads to.
    async fn connect(&self) -> Result<(Checkout, Arc<Database>), ConnectError> {
        let connections = &self.database.connections;
        // A commit on a worker may need a connection to the coordinator too, for its numbers.
        if B::ACCESS == Access::Write && self.compartment.sql.is_none() {
            connections.bulkhead.expect_commits();
        }
        let demand = Demand { access: B::ACCESS, compartment: self.compartment };
        if let Some(worker) = self.worker_of_next_batch()
            && let Some(checkout) = Box::pin(worker.try_get(demand)).await
        {
            return Ok((checkout, Arc::clone(&worker.database)));
        }
        Ok((connections.try_get(demand).await?, Arc::clone(&self.database)))
    }

    /// Takes the next batch, without the requests that were cancelled or have turned out to be slow.
    fn take(&self, sender: u64) -> Vec<Queued<Waiting<B>>> {
        self.requeue_unshared();
        let mut batch = self.lock().take(sender, Instant::now());
        batch.retain(|request| !request.item.caller.is_closed());
        if self.compartment.sql == Some(Fingerprint::FAST) {
            for Queued { item, .. } in batch.extract_if(.., |it| !self.batching.has_fast_sql(&it.item.request)) {
                let _ = item.caller.send(BatchOutcome::Requeue(item.request));
            }
        }
        batch
    }

    /// Returns the requests to their callers once the workers of this queue no longer share one.
    fn requeue_unshared(&self) {
        if !self.is_shared {
            return;
        }
        let workers = Some(self.compartment.workers);
        let unshared = self.lock().remove(|it| self.batching.shared_workers(&it.item.request) != workers);
        for Queued { item, .. } in unshared {
            let _ = item.caller.send(BatchOutcome::Requeue(item.request));
        }
    }

    async fn send(&self, checkout: Checkout, server: &Arc<Database>, batch: Vec<Queued<Waiting<B>>>) {
        let mut requests = Vec::with_capacity(batch.len());
        let mut callers = Vec::with_capacity(batch.len());
        for Queued { item, weight, budget } in batch {
            requests.push(item.request);
            callers.push(Queued { item: item.caller, weight, budget });
        }

        let batch = Batch { batching: Arc::clone(&self.batching), requests };
        let sent = Instant::now();
        let is_worker = checkout.session().is_worker;
        let error = match server.send(checkout, &batch).await {
            Ok(responses) => {
                self.record_response(server, sent);
                for (caller, response) in callers.into_iter().zip(responses) {
                    let _ = caller.item.send(BatchOutcome::Done(Ok(response)));
                }
                return;
            }
            Err(Fault::UnknownOutcome(error)) if B::ACCESS == Access::Write => StorageError::Failed(error),
            // What only a worker rejects, for example after it was removed, succeeds through the coordinator.
            Err(Fault::Rejected(error)) if callers.len() == 1 && (!is_worker || error == StorageError::StaleWriter) => {
                error
            }
            Err(_) => {
                self.retry(batch.requests, callers);
                return;
            }
        };
        for caller in callers {
            let _ = caller.item.send(BatchOutcome::Done(Err(error.clone())));
        }
    }

    fn record_response(&self, server: &Database, sent: Instant) {
        let now = Instant::now();
        let round_trip = lock(&server.round_trip).record(now - sent, now);
        // Reads could take the connections that commits need, and the user's statements may lock the same rows.
        if B::ACCESS == Access::Write && self.compartment.sql.is_none() {
            self.lock().set_round_trip(round_trip);
        }
    }

    /// Queues the halves of a batch that has changed nothing. A single request retries on its own, with a backoff.
    fn retry(&self, requests: Vec<B::Request>, callers: Vec<Queued<oneshot::Sender<BatchOutcome<B>>>>) {
        let is_single = requests.len() == 1;
        let mut rest = Vec::new();
        for (request, Queued { item: caller, budget, .. }) in requests.into_iter().zip(callers) {
            let weight = self.batching.weight(&request);
            if is_single || weight > BATCH_WEIGHT / 2 {
                let _ = caller.send(BatchOutcome::Retry(request));
            } else {
                rest.push(Queued { item: Waiting { request, caller }, weight, budget });
            }
        }
        self.lock().bisect(rest);
    }
}

/// A task that sends one batch at a time, for as long as the queue needs it.
struct SenderTask<B: Batching> {
    batcher: Arc<CompartmentBatcher<B>>,
    id: u64,
}

impl<B: Batching> SenderTask<B> {
    async fn run(self) {
        let Self { batcher, id } = &self;
        loop {
            let linger = batcher.lock().linger(batcher.database.connections.members());
            if !linger.is_zero() {
                sleep(linger).await;
            }
            match batcher.connect().await {
                Ok((checkout, server)) => {
                    let batch = batcher.take(*id);
                    if batch.is_empty() { checkout.release() } else { batcher.send(checkout, &server, batch).await }
                }
                Err(ConnectError { kind, text }) => {
                    fail(batcher.lock().remove(|request| !kind.is_retried(&request.budget)), &text);
                    batcher.lock().last_error = Some(text);
                    sleep(RECONNECT_BACKOFF).await;
                }
            }
            if !batcher.lock().keeps_sender(*id, Instant::now()) {
                return;
            }
        }
    }
}

/// The task may also end by a panic, or with its runtime.
impl<B: Batching> Drop for SenderTask<B> {
    fn drop(&mut self) {
        self.batcher.lock().remove_sender(self.id);
    }
}

/// A task that enforces the deadlines of queued requests, and starts another sender if all are stalled.
struct DeadlineTask<B: Batching>(Option<Arc<CompartmentBatcher<B>>>);

impl<B: Batching> DeadlineTask<B> {
    async fn run(mut self) {
        while let Some(batcher) = &self.0 {
            sleep(STALL_TIMEOUT / 2).await;
            batcher.requeue_unshared();

            let mut queue = batcher.lock();
            let now = Instant::now();
            let expired = queue.remove(|request| request.budget.deadline <= now);
            if !expired.is_empty() {
                fail(expired, &queue.last_error.clone().unwrap_or_else(|| batcher.database.connections.shortage()));
            }

            let sender = queue.add_sender(now, batcher.max_senders());
            let is_idle = queue.is_idle();
            queue.is_watched = !is_idle;
            drop(queue);

            batcher.spawn_sender(sender);
            if is_idle {
                self.0 = None;
            }
        }
    }
}

impl<B: Batching> Drop for DeadlineTask<B> {
    fn drop(&mut self) {
        if let Some(batcher) = &self.0 {
            batcher.lock().is_watched = false;
        }
    }
}

fn fail<B: Batching>(requests: Vec<Queued<Waiting<B>>>, reason: &str) {
    for request in requests {
        let _ = request.item.caller.send(BatchOutcome::Done(Err(StorageError::Unavailable(reason.into()))));
    }
}

/// Returns the weight of a request that has `amount` of something, of which a batch holds `capacity`.
pub(super) const fn share(amount: usize, capacity: usize) -> usize {
    amount.saturating_mul(BATCH_WEIGHT).div_ceil(capacity)
}
