//! Reads and writes the records of the control plane on a reserved connection.
//!
//! A [task] on the caller's runtime owns the connection, so neither the application's SQL nor its runtime delays an
//! operation. The pool stands in while the server grants no such connection. A read that is late, because the
//! connection is silent or a write hangs, is also sent through the pool (a hedged request).

mod task;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt as _;
use gristmill_core::backoff::Backoff;
use gristmill_messages::ClusterIdentity;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use self::task::{ControlRequest, ControlTask, Operation, Reply};
use super::Tables;
use super::database::Database;
use super::failure::{Failure, Fault};
use super::planner::Planner;
use super::pool::RECONNECT_BACKOFF;
use super::pool::reserved::Reservation;
use super::sharing::SqlTransactions;
use super::single::load_from_primary;
use super::statement::{Access, Session, Work};
use crate::caller::Caller;
use crate::caller::budget::Budget;
use crate::commit::{Commit, Record};
use crate::error::StorageError;
use crate::sync::lock;

const HEDGE_DELAY: Duration = Duration::from_millis(200);

/// The capacity of the channel to the task, and of the task's own queue, from which it forms batches. At most twice
/// this number of requests are therefore queued. Further callers wait to be queued.
const MAX_QUEUED: usize = 64;

type Response = Result<Option<Record>, StorageError>;

pub(super) struct Control {
    database: Arc<Database>,
    tables: Arc<Tables>,
    reservation: Arc<Reservation>,
    /// The runtime that created the backend. The pool's connections and tasks must not end with the caller's.
    application: Handle,
    task: Mutex<Option<mpsc::Sender<ControlRequest>>>,
}

impl Control {
    /// Returns `None` if the pool is too small to spare a connection. None is opened before the first operation.
    pub(super) fn new(database: &Arc<Database>, tables: &Arc<Tables>) -> Option<Self> {
        Some(Self {
            reservation: Reservation::new(&database.connections)?,
            database: Arc::clone(database),
            tables: Arc::clone(tables),
            application: Handle::current(),
            task: Mutex::default(),
        })
    }

    pub(super) async fn load(&self, key: &ClusterIdentity) -> Response {
        let operation = Operation::Load(key.clone());
        let hedged = async {
            sleep(HEDGE_DELAY).await;
            self.run_in_pool(&operation).await
        };
        tokio::select! {
            biased;
            response = self.run(&operation) => response,
            Ok(record) = hedged => Ok(record),
        }
    }

    pub(super) async fn commit(&self, commit: Commit) -> Result<(), StorageError> {
        self.run(&Operation::Commit(commit)).await.map(drop)
    }

    async fn run(&self, operation: &Operation) -> Response {
        let budget = Budget::current();
        const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), RECONNECT_BACKOFF);
        let mut backoff = BACKOFF.delay(0);
        loop {
            let reply = timeout_at(budget.deadline, self.send(operation)).await.ok().flatten();
            let fault = match reply {
                Some(Reply::Done(record)) => return Ok(record),
                Some(Reply::NoConnection) => return self.run_in_pool(operation).await,
                Some(Reply::Failed(fault)) => fault,
                None => Fault::UnknownOutcome("the database did not respond on the reserved connection".into()),
            };
            let error = match fault {
                Fault::Rejected(error) => return Err(error),
                Fault::UnknownOutcome(error) if operation.writes() => return Err(StorageError::Failed(error)),
                Fault::Retryable(error) | Fault::Suspect(error) | Fault::UnknownOutcome(error) => error,
            };
            if Instant::now() + backoff >= budget.outage_deadline {
                return Err(StorageError::Unavailable(error));
            }
            sleep(backoff).await;
            backoff = BACKOFF.after(backoff);
        }
    }

    /// Returns `None` if the task has ended with its runtime.
    async fn send(&self, operation: &Operation) -> Option<Reply> {
        let (caller, reply) = oneshot::channel();
        self.task().send(ControlRequest { operation: operation.clone(), caller }).await.ok()?;
        reply.await.ok()
    }

    fn task(&self) -> mpsc::Sender<ControlRequest> {
        let mut task = lock(&self.task);
        if let Some(sender) = &*task
            && !sender.is_closed()
        {
            return sender.clone();
        }

        let (sender, requests) = mpsc::channel(MAX_QUEUED);
        tokio::spawn(ControlTask::new(&self.database, &self.tables, &self.reservation).run(requests).boxed());
        *task = Some(sender.clone());
        sender
    }

    async fn run_in_pool(&self, operation: &Operation) -> Response {
        let database = Arc::clone(&self.database);
        let tables = Arc::clone(&self.tables);
        let operation = operation.clone();
        let response = Caller::current().scope(async move {
            match (&*tables, operation) {
                (Tables::Single(single), Operation::Load(key)) => {
                    database.run(LoadFromPrimary { planner: Arc::clone(&single.planner), key }).await
                }
                (Tables::Citus(citus), Operation::Load(key)) => citus.load(&key).await,
                (Tables::Single(single), Operation::Commit(commit)) => {
                    single.commit(commit.into(), SqlTransactions::Separate).await.map(|_| None)
                }
                (Tables::Citus(citus), Operation::Commit(commit)) => {
                    citus.commit(commit.into(), SqlTransactions::Separate).await.map(|_| None)
                }
            }
        });
        // The set aborts the task if this future is dropped.
        let mut task = JoinSet::new();
        task.spawn_on(response, &self.application);
        let response = task.join_next().await.and_then(Result::ok);
        response.unwrap_or_else(|| Err(StorageError::Failed("the runtime of the backend has shut down".into())))
    }
}

/// A pool of the application may be connected to a standby, whose records must not renew a lease.
struct LoadFromPrimary {
    planner: Arc<Planner>,
    key: ClusterIdentity,
}

impl Work for LoadFromPrimary {
    type Response = Option<Record>;

    fn access(&self) -> Access {
        Access::Read
    }

    async fn run(&self, session: Session<'_>) -> Result<Self::Response, Failure> {
        Ok(load_from_primary(&self.planner, std::slice::from_ref(&self.key), session).await?.pop().flatten())
    }
}
