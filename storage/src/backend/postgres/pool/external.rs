//! The application's pool, which it may also use for other work.
//!
//! That pool logs in whenever it has no idle connection. While logins fail, work therefore waits here until it has one.
//!
//! The backend does not control that pool's logins, so it protects the open connections less well than its own. Until a
//! login has failed, work waits for its own login, even if that hangs. Until the server has refused one, a broken
//! connection closes all idle ones. SQL that changes the session always closes its connection, as it does behind a
//! pooler. A built-in pool of one connection does that too, but only until a login has failed.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use deadpool_postgres::{Object, Pool, PoolError, TimeoutType};
use futures_util::FutureExt as _;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::logins::{Logins, POLL_INTERVAL, PROBE_INTERVAL, Step};
use crate::backend::postgres::connect::{ConnectError, ConnectErrorKind};
use crate::backend::postgres::failure::error_chain;
use crate::backend::postgres::timer;
use crate::sync::lock;

/// How long the pool may take to validate an idle connection, and to provide any other. It may have no timeouts of its
/// own.
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(30);

/// A longer wait suggests that the application holds all but the reserved connection.
const EXHAUSTED_AFTER: Duration = Duration::from_secs(1);

pub(super) struct ExternalPool {
    pub(super) pool: Pool,
    /// Work has waited for the pool for long.
    pub(super) is_exhausted: AtomicBool,
    logins: Mutex<Logins>,
    /// Orders the work that waits while logins fail.
    queue: tokio::sync::Mutex<()>,
    released: Notify,
}

enum TakeError {
    Login(ConnectError),
    Pool(ConnectError),
}

impl ExternalPool {
    pub(super) fn start(pool: Pool) -> Arc<Self> {
        let pool = Arc::new(Self {
            pool,
            is_exhausted: AtomicBool::new(false),
            logins: Mutex::default(),
            queue: tokio::sync::Mutex::default(),
            released: Notify::new(),
        });
        tokio::spawn(keep_probing(Arc::downgrade(&pool)).boxed());
        pool
    }

    pub(super) fn with_logins<T>(&self, read: impl FnOnce(&Logins, usize) -> T) -> T {
        read(&lock(&self.logins), self.pool.status().size)
    }

    fn are_logins_failing(&self) -> bool {
        lock(&self.logins).are_failing()
    }

    pub(super) async fn take(&self) -> Result<Object, ConnectError> {
        let mut taken = pin!(self.wait());
        if let Ok(taken) = timeout(EXHAUSTED_AFTER, &mut taken).await {
            return taken;
        }
        let status = self.pool.status();
        self.is_exhausted.store(status.size >= status.max_size, Ordering::Relaxed);
        taken.await
    }

    pub(super) async fn open_reserved(&self) -> Result<Object, ConnectError> {
        // Only a pool without idle connections opens a new one. Its manager would skip its hooks.
        self.close_idle();
        self.get().await.map_err(|(TakeError::Login(error) | TakeError::Pool(error))| error)
    }

    pub(super) fn release(&self, connection: Object) {
        drop(connection);
        self.released.notify_one();
    }

    /// Closes the idle connections, unless the server refuses to replace them. After any other failed login, it may
    /// have been demoted, and they would read stale data.
    pub(super) fn close_idle(&self) {
        if !lock(&self.logins).is_refused() {
            self.pool.retain(|_, _| false);
        }
    }

    /// Returns the number of connections that the pool can open, or replace, without a wait.
    pub(super) fn room(&self) -> usize {
        if self.are_logins_failing() {
            return 0;
        }
        let status = self.pool.status();
        status.available + status.max_size.saturating_sub(status.size)
    }

    async fn wait(&self) -> Result<Object, ConnectError> {
        let since = Instant::now();
        loop {
            let _turn = if self.are_logins_failing() { self.wait_for_turn(since).await? } else { None };
            match self.get().await {
                Ok(connection) => {
                    lock(&self.logins).record_use(Instant::now());
                    return Ok(connection);
                }
                Err(TakeError::Login(_)) => {}
                Err(TakeError::Pool(error)) => return Err(error),
            }
        }
    }

    /// Waits until the caller may log in, or a connection is idle. The guard keeps other work from that connection.
    async fn wait_for_turn(&self, since: Instant) -> Result<Option<tokio::sync::MutexGuard<'_, ()>>, ConnectError> {
        let turn = self.queue.lock().await;
        while self.pool.status().available == 0 {
            match self.with_logins(|logins, open| logins.step(open, since, Instant::now())) {
                Step::LogIn => {
                    lock(&self.logins).record_attempt(Instant::now());
                    return Ok(None);
                }
                // The application returns its connections without a notification.
                Step::Wait => _ = timeout(POLL_INTERVAL, self.released.notified()).await,
                Step::Fail(error) => return Err(error),
            }
        }
        Ok(Some(turn))
    }

    async fn get(&self) -> Result<Object, TakeError> {
        let began = Instant::now();
        let limit = if self.pool.status().available > 0 { VALIDATION_TIMEOUT } else { TIMEOUT };
        let Ok(taken) = timer::timeout(limit, self.pool.get()).await else {
            self.close_idle();
            let text = format!("the connection pool provided no connection within {limit:?}");
            return Err(TakeError::Pool(ConnectError { kind: ConnectErrorKind::TooManyConnections, text }));
        };
        let taken = taken.map_err(|error| TakeError::of(&error));
        match &taken {
            Ok(new) if Object::metrics(new).recycle_count == 0 => lock(&self.logins).record_success(Instant::now()),
            Err(TakeError::Login(error)) => lock(&self.logins).record_failure(error, began, Instant::now()),
            _ => {}
        }
        taken
    }

    /// Makes the pool log in, by holding its idle connections until it has begun to.
    async fn probe(&self) {
        let status = self.pool.status();
        if status.size >= status.max_size {
            // The application has filled the pool meanwhile.
            lock(&self.logins).record_success(Instant::now());
            return;
        }
        lock(&self.logins).record_attempt(Instant::now());
        let mut held = Vec::new();
        while self.pool.status().available > 0 {
            let Ok(connection) = self.get().await else { return };
            held.push(connection);
        }
        drop(tokio::join!(biased; self.get(), async { drop(held) }));
    }
}

impl TakeError {
    fn of(error: &PoolError) -> Self {
        let with = |kind| ConnectError { kind, text: error_chain(error) };
        match error {
            PoolError::Timeout(TimeoutType::Wait) => Self::Pool(with(ConnectErrorKind::TooManyConnections)),
            PoolError::Backend(error) => Self::Login(with(ConnectErrorKind::of(error))),
            PoolError::Timeout(_) | PoolError::PostCreateHook(_) => Self::Login(with(ConnectErrorKind::Unreachable)),
            PoolError::Closed | PoolError::NoRuntimeSpecified => Self::Pool(with(ConnectErrorKind::Rejected)),
        }
    }
}

async fn keep_probing(weak: Weak<ExternalPool>) {
    loop {
        sleep(PROBE_INTERVAL).await;
        let Some(pool) = weak.upgrade() else { return };
        if pool.with_logins(|logins, _| logins.is_retry_due(Instant::now())) {
            pool.probe().await;
        }
    }
}
