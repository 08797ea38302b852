//! The task that owns the reserved connection, and runs one statement at a time on it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use gristmill_messages::ClusterIdentity;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use super::MAX_QUEUED;
use crate::backend::postgres::connect::{ConnectError, ConnectErrorKind};
use crate::backend::postgres::database::{Database, check_replicated};
use crate::backend::postgres::failure::{Failure, Fault, with_timeout};
use crate::backend::postgres::pool::IDLE_TIMEOUT;
use crate::backend::postgres::pool::reserved::{Reservation, ReservedConnection};
use crate::backend::postgres::statement::Session;
use crate::backend::postgres::{Tables, citus, single};
use crate::commit::{Commit, Record};

/// Shorter than the timeout in the pool, where the hedged read still succeeds if the database is merely slow.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the pool stands in after the server has refused a connection.
const REFUSED_BACKOFF: Duration = Duration::from_secs(1);

/// How long requests wait for a login before the pool stands in, provided that its connections work.
const LOGIN_WAIT: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) enum Operation {
    Load(ClusterIdentity),
    Commit(Commit),
}

pub(super) struct ControlRequest {
    pub(super) operation: Operation,
    pub(super) caller: oneshot::Sender<Reply>,
}

#[derive(Clone)]
pub(super) enum Reply {
    Done(Option<Record>),
    Failed(Fault),
    /// Nothing was sent, and the caller has to use the pool.
    NoConnection,
}

pub(super) struct ControlTask {
    database: Arc<Database>,
    tables: Arc<Tables>,
    reservation: Arc<Reservation>,
    connection: Option<ReservedConnection>,
    login: Option<Login>,
    refused_until: Instant,
}

/// A login in flight, which is cancelled when this is dropped.
struct Login {
    task: JoinSet<Result<ReservedConnection, ConnectError>>,
    began: Instant,
}

/// Requests that are served together.
struct Batch {
    operation: BatchOperation,
    /// One for each result, in the same order.
    callers: Vec<oneshot::Sender<Reply>>,
}

enum BatchOperation {
    Loads(Vec<ClusterIdentity>),
    Commit(Commit),
}

impl Operation {
    pub(super) const fn writes(&self) -> bool {
        matches!(self, Self::Commit(_))
    }

    const fn loaded_key(&self) -> Option<&ClusterIdentity> {
        if let Self::Load(key) = self { Some(key) } else { None }
    }
}

impl BatchOperation {
    const fn writes(&self) -> bool {
        matches!(self, Self::Commit(_))
    }
}

impl ControlTask {
    pub(super) fn new(database: &Arc<Database>, tables: &Arc<Tables>, reservation: &Arc<Reservation>) -> Self {
        Self {
            database: Arc::clone(database),
            tables: Arc::clone(tables),
            reservation: Arc::clone(reservation),
            connection: None,
            login: None,
            refused_until: Instant::now(),
        }
    }

    /// Runs until the backend is dropped.
    pub(super) async fn run(mut self, mut requests: mpsc::Receiver<ControlRequest>) {
        let mut waiting = VecDeque::new();
        loop {
            while waiting.len() < MAX_QUEUED
                && let Ok(request) = requests.try_recv()
            {
                waiting.push_back(request);
            }
            waiting.retain(|request: &ControlRequest| !request.caller.is_closed());

            if let Some(batch) = self.next_batch(&mut waiting) {
                self.answer(batch).await;
                continue;
            }
            match timeout(IDLE_TIMEOUT, requests.recv()).await {
                Ok(Some(request)) => waiting.push_back(request),
                Ok(None) => return,
                Err(_) => self.release(),
            }
        }
    }

    /// Takes one operation, or consecutive loads. On Citus, those may be in different shards.
    fn next_batch(&self, waiting: &mut VecDeque<ControlRequest>) -> Option<Batch> {
        let first = waiting.pop_front()?;
        let mut callers = vec![first.caller];
        let mut keys = match first.operation {
            Operation::Commit(commit) => return Some(Batch { operation: BatchOperation::Commit(commit), callers }),
            Operation::Load(key) => vec![key],
        };
        if matches!(*self.tables, Tables::Single(_)) {
            keys.extend(waiting.iter().map_while(|request| request.operation.loaded_key()).cloned());
            callers.extend(waiting.drain(..keys.len() - 1).map(|request| request.caller));
        }
        Some(Batch { operation: BatchOperation::Loads(keys), callers })
    }

    async fn answer(&mut self, Batch { operation, callers }: Batch) {
        let replies = match self.serve(&operation).await {
            Ok(records) => records.into_iter().map(Reply::Done).collect(),
            Err(reply) => vec![reply; callers.len()],
        };
        for (caller, reply) in callers.into_iter().zip(replies) {
            let _ = caller.send(reply);
        }
    }

    async fn serve(&mut self, operation: &BatchOperation) -> Result<Vec<Option<Record>>, Reply> {
        let connection = self.connect().await?;
        let response = self.perform(operation, connection.checkout.session()).await;
        let response = check_replicated(&connection.checkout).and(response);
        if response.as_ref().is_err_and(|failure| failure.closes_connection) {
            self.reservation.abandon(connection, operation.writes());
        } else {
            self.connection = connection.unless_pool_starves(&self.database.connections);
            if self.connection.is_none() {
                self.refused_until = Instant::now() + REFUSED_BACKOFF;
            }
        }
        if let Err(Failure { fault: Fault::Retryable(_) | Fault::UnknownOutcome(_), .. }) = &response {
            self.database.check_requested.notify_one();
        }
        response.map_err(|failure| Reply::Failed(failure.fault))
    }

    async fn connect(&mut self) -> Result<ReservedConnection, Reply> {
        if Instant::now() < self.refused_until {
            return Err(Reply::NoConnection);
        }

        let pool = &self.database.connections;
        pool.set_reserved(1 + self.reservation.abandoned.writers());
        if let Some(connection) = self.connection.take().filter(ReservedConnection::is_reusable) {
            return Ok(connection.make_room());
        }
        if self.login.is_none() && pool.are_logins_failing() && pool.is_serving() {
            return Err(Reply::NoConnection);
        }
        match self.log_in().await.ok_or(Reply::NoConnection)? {
            Ok(connection) => Ok(connection),
            Err(ConnectError { kind: ConnectErrorKind::Unreachable, text }) => {
                Err(Reply::Failed(Fault::Retryable(text)))
            }
            Err(_) => {
                self.refused_until = Instant::now() + REFUSED_BACKOFF;
                Err(Reply::NoConnection)
            }
        }
    }

    /// Returns `None` if the login is slow and the pool can stand in. The next call then continues that login.
    async fn log_in(&mut self) -> Option<Result<ReservedConnection, ConnectError>> {
        let mut login = self.login.take().unwrap_or_else(|| {
            let reservation = Arc::clone(&self.reservation);
            let database = Arc::clone(&self.database);
            let mut task = JoinSet::new();
            task.spawn(async move { reservation.open(&database.connections).await }.boxed());
            Login { task, began: Instant::now() }
        });
        let mut deadline = login.began + LOGIN_WAIT;
        loop {
            if let Ok(opened) = timeout_at(deadline, login.task.join_next()).await {
                return opened?.ok();
            }
            if self.database.connections.is_serving() {
                self.login = Some(login);
                return None;
            }
            deadline = Instant::now() + LOGIN_WAIT;
        }
    }

    async fn perform(&self, operation: &BatchOperation, session: Session<'_>) -> Result<Vec<Option<Record>>, Failure> {
        let abandoned = &self.reservation.abandoned;
        abandoned.check(session).await.map_err(Failure::before_changes)?;
        session.configure().await?;
        // Otherwise each attempt would leave another process on the server.
        let still_running = if operation.writes() { abandoned.writers() } else { abandoned.readers() };
        if still_running > 0 {
            let text = "an earlier statement got no response: it waits for a lock, a worker or a synchronous standby";
            return Err(Failure { fault: Fault::Retryable(text.into()), closes_connection: false });
        }

        match (&*self.tables, operation) {
            (Tables::Single(single), BatchOperation::Commit(commit)) => {
                single.commit_on(commit, session).await.map(|()| vec![None])
            }
            (Tables::Citus(citus), BatchOperation::Commit(commit)) => {
                citus.commit_on(commit, session).await.map(|()| vec![None])
            }
            (Tables::Single(single), BatchOperation::Loads(keys)) => {
                with_timeout(READ_TIMEOUT, single::load_from_primary(&single.planner, keys, session)).await?
            }
            (Tables::Citus(_), BatchOperation::Loads(keys)) => {
                let mut records = Vec::new();
                for key in keys {
                    records.push(with_timeout(READ_TIMEOUT, citus::load_without_lock(key, session)).await??);
                }
                Ok(records)
            }
        }
    }

    /// The connection ends with this runtime, so it must not return to a pool of the application.
    fn release(&mut self) {
        self.login = None;
        if let Some(connection) = self.connection.take() {
            connection.checkout.close();
        }
        self.database.connections.set_reserved(0);
    }
}

/// The task may also end with its runtime.
impl Drop for ControlTask {
    fn drop(&mut self) {
        self.release();
    }
}
