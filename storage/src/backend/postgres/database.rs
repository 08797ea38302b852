//! Runs work on pooled connections, retries it where that is safe, and monitors abandoned transactions.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::FutureExt as _;
use gristmill_core::backoff::Backoff;
use gristmill_messages::logging;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::Row;

use super::compartment::{Compartment, Workers};
use super::failure::{Failure, Fault, Suspicion};
use super::pool::abandoned::CHECK_INTERVAL;
use super::pool::bulkhead::Demand;
use super::pool::{Checkout, ConnectionPool};
use super::round_trip::RoundTrip;
use super::statement::{Access, Session, Statement, StatementOutput, Values, Work};
use crate::caller::budget::Budget;
use crate::error::StorageError;

/// How long a check of abandoned transactions waits for a connection before it frees a slot.
const FREE_SLOT_TIMEOUT: Duration = Duration::from_secs(1);

/// The interval between searches for the primary while abandoned transactions block all writes.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Database {
    pub(super) connections: ConnectionPool,
    /// Wakes the task of [`recovery`](super::recovery).
    pub(super) check_requested: Arc<Notify>,
    pub(super) round_trip: Mutex<RoundTrip>,
}

/// The servers that a statement needs on Citus, which decide its compartment. It has no effect on a single server.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    /// Only the connected server, for its catalog, the reminders or the sequence. It bypasses the bulkhead.
    Local,
    /// The shards of `gristmill_state` or `gristmill_rows`, so any worker may delay it.
    Shards,
}

struct ScopedStatement {
    scope: Scope,
    statement: Statement,
}

impl Database {
    pub(super) fn new(connections: ConnectionPool) -> Arc<Self> {
        Arc::new(Self { connections, check_requested: Arc::default(), round_trip: Mutex::default() })
    }

    /// Runs the work, waiting for a connection and retrying within the caller's budget.
    ///
    /// # Errors
    /// Returns `Unavailable` if nothing was changed, and `Failed` if the outcome is unknown.
    pub(super) async fn run<W: Work>(self: &Arc<Self>, work: W) -> Result<W::Response, StorageError> {
        let demand = Demand { access: work.access(), compartment: work.compartment() };
        let budget = Budget::current();
        let work = Arc::new(work);

        const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(250));
        let mut backoff = BACKOFF.delay(0);
        let mut suspicion = Suspicion::default();
        loop {
            let checkout = self.connections.get(demand, budget).await.map_err(StorageError::Unavailable)?;
            let this = Arc::clone(self);
            let sent = Arc::clone(&work);
            // Spawn a task, so that cancelling the caller cannot leave a connection in the middle of a statement.
            let response = tokio::spawn(async move { this.send(checkout, &*sent).await }).await;

            let now = Instant::now();
            let is_last_attempt = now + backoff >= budget.outage_deadline;
            let response = response.map(|sent| sent.map_err(|fault| suspicion.judge(fault, now, is_last_attempt)));
            let error = match response {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(Fault::Rejected(error))) => return Err(error),
                Ok(Err(Fault::UnknownOutcome(error))) if work.access() == Access::Write => {
                    return Err(StorageError::Failed(error));
                }
                Ok(Err(Fault::Retryable(error) | Fault::Suspect(error) | Fault::UnknownOutcome(error))) => error,
                Err(error) => return Err(StorageError::Failed(error.to_string())),
            };
            if is_last_attempt {
                return Err(StorageError::Unavailable(error));
            }
            sleep(backoff).await;
            backoff = BACKOFF.after(backoff);
        }
    }

    /// Runs a statement as a transaction of its own.
    pub(super) async fn execute(
        self: &Arc<Self>,
        scope: Scope,
        statement: Statement,
    ) -> Result<StatementOutput, StorageError> {
        self.run(ScopedStatement { scope, statement }).await
    }

    pub(super) async fn read(
        self: &Arc<Self>,
        scope: Scope,
        text: &'static str,
        values: Values,
    ) -> Result<Vec<Row>, StorageError> {
        Ok(self.execute(scope, Statement::read(text, values)).await?.rows)
    }

    /// Runs an idempotent statement that locks rows or sets a sequence.
    pub(super) async fn read_and_lock(
        self: &Arc<Self>,
        scope: Scope,
        text: &'static str,
        values: Values,
    ) -> Result<Vec<Row>, StorageError> {
        let mut statement = Statement::read(text, values);
        statement.access = Access::IdempotentWrite;
        Ok(self.execute(scope, statement).await?.rows)
    }

    /// Runs a conditional write. Fails with [`StorageError::StaleWriter`] if it changes no row.
    pub(super) async fn change(self: &Arc<Self>, scope: Scope, statement: Statement) -> Result<(), StorageError> {
        let output = self.execute(scope, statement).await?;
        if output.affected == 0 { Err(StorageError::StaleWriter) } else { Ok(()) }
    }

    pub(super) async fn send<W: Work>(self: &Arc<Self>, checkout: Checkout, work: &W) -> Result<W::Response, Fault> {
        let abandoned = &self.connections.abandoned;
        let response = async {
            if !abandoned.is_empty() {
                Box::pin(abandoned.check(checkout.session())).await.map_err(Failure::before_changes)?;
            }
            checkout.session().configure().await?;
            work.run(checkout.session()).await
        };
        let response = response.await;
        let response = check_replicated(&checkout).and(response);

        match &response {
            Err(failure) if failure.closes_connection => {
                if abandoned.add(checkout.fail()) {
                    tokio::spawn(monitor(Arc::downgrade(self)).boxed());
                }
            }
            _ if self.connections.is_over_limit() => checkout.close(),
            _ if work.changes_session() => Box::pin(checkout.replace()).await,
            _ => checkout.release(),
        }
        if let Err(Failure { fault: Fault::Retryable(_) | Fault::UnknownOutcome(_), .. }) = &response {
            self.check_requested.notify_one();
        }
        response.map_err(|failure| failure.fault)
    }
}

impl Work for ScopedStatement {
    type Response = StatementOutput;

    fn access(&self) -> Access {
        self.statement.access
    }

    fn compartment(&self) -> Compartment {
        match self.scope {
            Scope::Local => Compartment::default(),
            Scope::Shards => Compartment::on(Workers::ALL),
        }
    }

    fn run(&self, session: Session<'_>) -> impl Future<Output = Result<StatementOutput, Failure>> + Send {
        self.statement.run(session)
    }
}

/// Fails if the server has acknowledged a commit on this connection without waiting for its synchronous standbys.
pub(super) fn check_replicated(checkout: &Checkout) -> Result<(), Failure> {
    if !checkout.is_unreplicated() {
        return Ok(());
    }
    let text = "the wait for a synchronous standby was cancelled: a failover may lose this commit";
    logging::error!("{text}");
    Err(Failure { fault: Fault::UnknownOutcome(text.into()), closes_connection: true })
}

/// Checks abandoned transactions when no other statement does. Exits when none is left or the backend is dropped.
async fn monitor(database: Weak<Database>) {
    let mut reconnected = Instant::now();
    while let Some(database) = database.upgrade().filter(|it| it.connections.abandoned.needs_monitor()) {
        let connections = &database.connections;
        let demand = Demand { access: Access::Read, compartment: Compartment::default() };
        let mut checkout = std::pin::pin!(connections.get(demand, Budget::current()));
        let checkout = loop {
            match timeout(FREE_SLOT_TIMEOUT, &mut checkout).await {
                Ok(checkout) => break checkout,
                Err(_) if connections.are_all_held() => connections.abandoned.free_slot(),
                Err(_) => {}
            }
        };
        if let Ok(checkout) = checkout {
            match connections.abandoned.check(checkout.session()).await {
                // With writes blocked, only a new connection can discover a new primary.
                Ok(()) if connections.are_writes_blocked() && reconnected.elapsed() >= RECONNECT_INTERVAL => {
                    // The server needs a moment to end the session.
                    let _permits = checkout.fail();
                    sleep(CHECK_INTERVAL).await;
                    reconnected = Instant::now();
                }
                Ok(()) => checkout.release(),
                Err(_) => {
                    connections.abandoned.add(checkout.fail());
                }
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
}
