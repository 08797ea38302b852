//! The connections that the backend opens itself.
//!
//! A login runs in a task of its own, and waiting work takes whichever connection is free first. A login that fails or
//! hangs therefore holds up no work that an open connection can serve.
//!
//! A connection that should be replaced is *retired*. It is closed when a login succeeds, and used again if that fails.

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::{Client, SimpleQueryMessage};

use super::abandoned::{AbandonedTransactions, Tag};
use super::logins::{Logins, POLL_INTERVAL, PROBE_INTERVAL, Step};
use super::permits::Limit;
use crate::backend::postgres::connect::{ConnectError, ConnectErrorKind, Connector, OpenConnection};
use crate::backend::postgres::statement::{RESET, StatementCache};
use crate::backend::postgres::timer;
use crate::sync::lock;

/// The time after which an idle connection is closed.
pub(in crate::backend::postgres) const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection that has been idle for longer is validated before use, with the same timeout. A firewall or load
/// balancer may have dropped it silently.
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct BuiltInPool {
    connector: Connector,
    tags: Arc<AbandonedTransactions>,
    state: Mutex<PoolState>,
    /// Has at least one permit for each idle connection, and serves waiting work in order.
    available: Semaphore,
    /// The callers that hold a slot, but no connection yet.
    waiting: AtomicUsize,
    /// Each login in flight has a weak reference, so that they can be counted.
    opening: Arc<()>,
    /// The same for each connection except the reserved one.
    connections: Arc<()>,
}

#[derive(Default)]
struct PoolState {
    /// The most recent is reused first, so that the others can time out.
    idle: Vec<IdleConnection>,
    retired: Vec<IdleConnection>,
    logins: Logins,
}

pub(super) struct BuiltInConnection {
    pub(super) open: OpenConnection,
    pub(super) tag: Tag,
    pub(super) statements: StatementCache,
    /// The runtime of the control plane drives it, so the pool keeps it only while logins fail.
    is_borrowed: bool,
    _counted: Weak<()>,
}

struct IdleConnection {
    connection: Box<BuiltInConnection>,
    since: Instant,
}

/// A connection that may need validation.
enum Candidate {
    Idle(IdleConnection),
    Retired(IdleConnection),
}

/// Retires a connection if the caller that validates it is cancelled.
struct Validation<'a> {
    state: &'a Mutex<PoolState>,
    idle: Option<IdleConnection>,
}

/// Counts a caller as waiting until it is dropped.
struct Waiter<'a>(&'a AtomicUsize);

impl BuiltInPool {
    pub(super) fn start(connector: Connector, tags: Arc<AbandonedTransactions>) -> Arc<Self> {
        let pool = Arc::new(Self {
            connector,
            tags,
            state: Mutex::default(),
            available: Semaphore::new(0),
            waiting: AtomicUsize::new(0),
            opening: Arc::default(),
            connections: Arc::default(),
        });
        tokio::spawn(maintain(Arc::downgrade(&pool)).boxed());
        pool
    }

    /// Returns the number of connections, without the reserved one.
    pub(super) fn open(&self) -> usize {
        Arc::weak_count(&self.connections)
    }

    pub(super) const fn is_worker(&self) -> bool {
        self.connector.is_worker()
    }

    pub(super) fn idle(&self) -> usize {
        lock(&self.state).idle.len()
    }

    pub(super) fn with_logins<T>(&self, read: impl FnOnce(&Logins, usize) -> T) -> T {
        read(&lock(&self.state).logins, self.open())
    }

    /// The caller holds one of the `slots`, and has waited `since` then. The futures of the rare paths are large.
    pub(super) async fn take(
        self: &Arc<Self>,
        slots: &Limit,
        since: Instant,
    ) -> Result<Box<BuiltInConnection>, ConnectError> {
        loop {
            let candidate = if let Ok(permit) = self.available.try_acquire() {
                permit.forget();
                lock(&self.state).idle.pop().map(Candidate::Idle)
            } else {
                Box::pin(self.wait(slots, since)).await?
            };
            let connection = match candidate {
                Some(Candidate::Idle(idle)) if idle.is_fresh() => Some(idle.connection),
                Some(candidate) => Box::pin(self.validate(candidate)).await,
                None => None,
            };
            if let Some(connection) = connection {
                lock(&self.state).logins.record_use(Instant::now());
                return Ok(connection);
            }
        }
    }

    pub(super) fn release(&self, connection: Box<BuiltInConnection>) {
        self.add_idle(&mut lock(&self.state), connection);
    }

    /// Retires a connection whose session was changed, after restoring its defaults.
    pub(super) async fn reset_and_retire(&self, mut connection: Box<BuiltInConnection>) {
        connection.statements = StatementCache::default();
        let reset = timer::timeout(VALIDATION_TIMEOUT, connection.open.client.batch_execute(RESET)).await;
        let mut state = lock(&self.state);
        match reset {
            Ok(Ok(())) if state.logins.are_failing() => self.add_idle(&mut state, connection),
            Ok(Ok(())) => state.retired.push(IdleConnection { connection, since: Instant::now() }),
            _ => connection.open.close(),
        }
    }

    /// Retires all idle connections, because the fault of another may have broken them too.
    pub(super) fn retire_idle(&self) {
        let state = &mut *lock(&self.state);
        state.retired.append(&mut state.idle);
    }

    /// Closes the unused connections beyond this number.
    pub(super) fn shrink(&self, unused: usize) {
        let state = &mut *lock(&self.state);
        state.idle.truncate(unused);
        state.retired.truncate(unused - state.idle.len());
    }

    pub(super) async fn open_reserved(&self, tag: Tag) -> Result<Box<BuiltInConnection>, ConnectError> {
        let began = Instant::now();
        let opened = self.connector.open().await;
        lock(&self.state).record(&opened, began);
        Ok(BuiltInConnection::new(opened?, tag, Weak::new()))
    }

    /// Takes over the reserved connection.
    pub(super) fn adopt(&self, open: OpenConnection) {
        let mut connection = self.wrap(open);
        connection.is_borrowed = true;
        self.release(connection);
    }

    async fn wait(self: &Arc<Self>, slots: &Limit, since: Instant) -> Result<Option<Candidate>, ConnectError> {
        let waiter = Waiter::new(&self.waiting);
        let mut available = pin!(self.available.acquire());
        loop {
            if let Some(retired) = self.step(slots, since)? {
                return Ok(Some(Candidate::Retired(retired)));
            }
            // The semaphore is never closed.
            if let Ok(Ok(permit)) = timeout(POLL_INTERVAL, &mut available).await {
                permit.forget();
                drop(waiter);
                return Ok(lock(&self.state).idle.pop().map(Candidate::Idle));
            }
        }
    }

    /// Starts a login if a waiting caller needs one. Returns a retired connection if logins fail.
    fn step(self: &Arc<Self>, slots: &Limit, since: Instant) -> Result<Option<IdleConnection>, ConnectError> {
        let mut state = lock(&self.state);
        if state.logins.are_failing() && !state.retired.is_empty() {
            return Ok(state.retired.pop());
        }
        let now = Instant::now();
        let missing = self.missing(&state);
        let is_opening = Arc::weak_count(&self.opening) > 0;
        match state.logins.step(self.open(), since, now) {
            Step::LogIn if missing > 0 => {}
            Step::LogIn | Step::Wait => return Ok(None),
            Step::Fail(_) if is_opening && !state.logins.has_failed_since(since) => return Ok(None),
            Step::Fail(error) => return Err(error),
        }

        // Retired connections count against the limit. Only one gives way before the outcome of a login is known.
        if state.retired.len() >= missing + slots.size().saturating_sub(slots.in_use()) {
            if is_opening {
                return Ok(None);
            }
            state.retired.pop();
        }
        state.logins.record_attempt(now);
        tokio::spawn(Arc::clone(self).log_in(Some(Arc::downgrade(&self.opening))).boxed());
        Ok(None)
    }

    /// Returns the number of waiting callers for which no connection is idle or being opened.
    fn missing(&self, state: &PoolState) -> usize {
        self.waiting.load(Ordering::SeqCst).saturating_sub(state.idle.len() + Arc::weak_count(&self.opening))
    }

    /// A probe has no `place` within the limit, so its connection is kept only if a caller lacks one.
    async fn log_in(self: Arc<Self>, place: Option<Weak<()>>) {
        let began = Instant::now();
        let opened = self.connector.open().await;
        let mut state = lock(&self.state);
        state.record(&opened, began);
        if let Ok(open) = opened
            && (place.is_some() || self.missing(&state) > 0)
        {
            self.add_idle(&mut state, self.wrap(open));
        }
        drop(place);
    }

    async fn validate(&self, candidate: Candidate) -> Option<Box<BuiltInConnection>> {
        let is_retired = matches!(candidate, Candidate::Retired(_));
        let (Candidate::Idle(idle) | Candidate::Retired(idle)) = candidate;
        let mut validation = Validation { state: &self.state, idle: None };
        let client = &validation.idle.insert(idle).connection.open.client;
        let is_usable =
            async { if is_retired { is_primary(client).await } else { client.check_connection().await.is_ok() } };
        let response = timer::timeout(VALIDATION_TIMEOUT, is_usable).await;
        let idle = validation.idle.take()?;
        match response {
            Ok(true) => return Some(idle.connection),
            // The server is silent, so each of the others would take as long.
            Err(_) if is_retired => lock(&self.state).retired.clear(),
            _ => self.retire_idle(),
        }
        idle.connection.open.close();
        None
    }

    fn wrap(&self, open: OpenConnection) -> Box<BuiltInConnection> {
        BuiltInConnection::new(open, self.tags.tag(), Arc::downgrade(&self.connections))
    }

    fn add_idle(&self, state: &mut PoolState, connection: Box<BuiltInConnection>) {
        if !connection.is_borrowed || state.logins.are_failing() {
            state.idle.push(IdleConnection { connection, since: Instant::now() });
            self.available.add_permits(1);
        }
    }
}

impl PoolState {
    fn record(&mut self, opened: &Result<OpenConnection, ConnectError>, began: Instant) {
        match opened {
            Ok(_) => {
                self.logins.record_success(Instant::now());
                self.retired.clear();
            }
            Err(error) => self.logins.record_failure(error, began, Instant::now()),
        }
    }

    /// Closes the connections that have timed out, unless they cannot be replaced.
    fn close_expired(&mut self, open: usize) {
        let mut closable = match self.logins.failure() {
            None => usize::MAX,
            // Other members may be waiting for these places.
            Some(ConnectErrorKind::TooManyConnections) => open.saturating_sub(1),
            Some(_) => 0,
        };
        for unused in [&mut self.retired, &mut self.idle] {
            closable -= unused.extract_if(.., |idle| idle.has_expired()).take(closable).count();
            for idle in unused.iter().filter(|idle| idle.has_expired()) {
                // The first poll sends a message, which restarts the idle timeouts of the server and of proxies.
                drop(idle.connection.open.client.check_connection().now_or_never());
            }
        }
    }
}

impl BuiltInConnection {
    fn new(open: OpenConnection, tag: Tag, counted: Weak<()>) -> Box<Self> {
        Box::new(Self { open, tag, statements: StatementCache::default(), is_borrowed: false, _counted: counted })
    }
}

impl IdleConnection {
    fn is_fresh(&self) -> bool {
        self.since.elapsed() < VALIDATION_TIMEOUT && !self.connection.open.client.is_closed()
    }

    fn has_expired(&self) -> bool {
        self.since.elapsed() >= IDLE_TIMEOUT
    }
}

impl Drop for Validation<'_> {
    fn drop(&mut self) {
        lock(self.state).retired.extend(self.idle.take());
    }
}

impl<'a> Waiter<'a> {
    fn new(waiting: &'a AtomicUsize) -> Self {
        waiting.fetch_add(1, Ordering::SeqCst);
        Self(waiting)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Repeats the check of a login. Logins also fail if the server was demoted, and its data may then be stale.
async fn is_primary(client: &Client) -> bool {
    let responses = client.simple_query("SHOW transaction_read_only").await.unwrap_or_default();
    responses.iter().any(|it| matches!(it, SimpleQueryMessage::Row(row) if row.get(0) == Some("off")))
}

/// Closes expired connections, and probes while logins fail.
async fn maintain(weak: Weak<BuiltInPool>) {
    loop {
        sleep(PROBE_INTERVAL).await;
        let Some(pool) = weak.upgrade() else { return };
        lock(&pool.state).close_expired(pool.open());
        if pool.with_logins(|logins, _| logins.is_retry_due(Instant::now())) {
            lock(&pool.state).logins.record_attempt(Instant::now());
            pool.log_in(None).await;
        }
    }
}
