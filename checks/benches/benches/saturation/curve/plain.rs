//! The baseline: one prepared statement for each call, which also stores the reply, as in `--bench turns`.
//!
//! Calls wait for a connection in the order of their arrival, until their deadline. `POOL_WAIT_MS` sets a shorter
//! limit, which makes the pool shed load. Its timeouts then count as `Overloaded`.

use std::sync::Arc;
use std::time::Duration;

use deadpool_postgres::tokio_postgres::{Client, Statement};
use futures_util::FutureExt as _;
use gristmill_benches::pool::{Pool, Prepare};
use gristmill_benches::setting;
use gristmill_support::postgres::Server;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::account::{Form, Pair, new_key};
use crate::load::Caller;
use crate::tally::Outcome;
use crate::{DATABASE, DEADLINE};

const ADD: &str = "WITH own AS (UPDATE accounts SET cents = cents + 1 WHERE id = $2 RETURNING cents)
    INSERT INTO replies SELECT $1, cents FROM own RETURNING cents";

const TRANSFER: &str = "WITH pair AS (
        UPDATE accounts SET cents = cents + CASE id WHEN $2 THEN -1 ELSE 1 END WHERE id IN ($2, $3) RETURNING id, cents
    ) INSERT INTO replies SELECT $1, cents FROM pair WHERE id = $2 RETURNING cents";

pub(super) async fn create_tables(server: &Server, accounts: i64) {
    let schema = format!(
        "CREATE TABLE accounts (id BIGINT PRIMARY KEY, cents BIGINT NOT NULL);
        CREATE TABLE replies (key TEXT PRIMARY KEY, cents BIGINT NOT NULL);
        INSERT INTO accounts SELECT generate_series(0, {accounts} - 1), 0;
        ANALYZE accounts"
    );
    server.session(DATABASE).await.batch_execute(&schema).await.unwrap();
}

pub(super) async fn caller(url: &str, connections: usize, form: Form, accounts: i64) -> Caller {
    let service = Arc::new(Service {
        pool: Pool::open(url, connections).await,
        queue: Semaphore::new(connections),
        max_wait: DEADLINE.min(Duration::from_millis(setting("POOL_WAIT_MS", u64::MAX))),
    });
    Arc::new(move || Arc::clone(&service).call(form, Pair::random(accounts)).boxed())
}

struct Service {
    pool: Pool<Statements>,
    /// Calls wait here, because a query of the pool is not cancellation safe.
    queue: Semaphore,
    max_wait: Duration,
}

struct Statements {
    add: Statement,
    transfer: Statement,
}

impl Service {
    async fn call(self: Arc<Self>, form: Form, Pair { from, to }: Pair) -> Outcome {
        let Ok(_permit) = timeout(self.max_wait, self.queue.acquire()).await else {
            return if self.max_wait < DEADLINE { Outcome::Overloaded } else { Outcome::DeadlineExceeded };
        };
        let key = new_key();
        let result = if form == Form::Atomic {
            self.pool.query(|all| &all.transfer, &[&key, &from, &to]).await
        } else {
            self.pool.query(|all| &all.add, &[&key, &from]).await
        };
        if result.is_ok() { Outcome::Success } else { Outcome::Other }
    }
}

impl Prepare for Statements {
    async fn prepare(client: &Client) -> Self {
        Self { add: client.prepare(ADD).await.unwrap(), transfer: client.prepare(TRANSFER).await.unwrap() }
    }
}
