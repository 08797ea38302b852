//! The baseline: the same service on tokio-postgres, with one prepared statement and one round trip for each request.
//!
//! The statement also stores the reply under the idempotency key. A repeated key violates the primary key of `replies`,
//! which rolls the statement back, and only then is the reply read. In the baseline's favour, replies never expire, and
//! nothing polls the outbox for calls that a crashed process has left.

use std::sync::Arc;

use deadpool_postgres::tokio_postgres::error::SqlState;
use deadpool_postgres::tokio_postgres::{Client, Error, Statement};

use crate::ACCOUNTS;
use crate::http::{self, Arrivals, Request};
use gristmill_benches::pool::{Pool, Prepare, Select};

pub(crate) fn schema() -> String {
    format!(
        "CREATE TABLE accounts (id BIGINT PRIMARY KEY, cents BIGINT NOT NULL);
        CREATE TABLE replies (key TEXT PRIMARY KEY, cents BIGINT NOT NULL);
        CREATE TABLE outbox (id BIGSERIAL PRIMARY KEY, account BIGINT NOT NULL, hops BIGINT NOT NULL);
        INSERT INTO accounts SELECT generate_series(0, {} - 1), 0;
        ANALYZE accounts",
        *ACCOUNTS
    )
}

/// The statements of one connection. Those of requests take the key, the account and the argument.
struct Statements {
    add: Statement,
    transfer: Statement,
    book: Statement,
    relay: Statement,
    /// Handles one call of the outbox, and returns the next one.
    hop: Statement,
    reply: Statement,
}

impl Prepare for Statements {
    async fn prepare(client: &Client) -> Self {
        let prepare = async |text: &str| client.prepare(text).await.unwrap();
        let update =
            |by| format!("WITH own AS (UPDATE accounts SET cents = cents + {by} WHERE id = $2 RETURNING cents)");
        let reply = "INSERT INTO replies SELECT $1, cents FROM own RETURNING cents";
        let accounts = *ACCOUNTS;
        let transfer = format!(
            "WITH pair AS (
                UPDATE accounts SET cents = cents + CASE id WHEN $2 THEN -1 ELSE 1 END WHERE id IN ($2, $3)
                RETURNING id, cents
            ), own AS (SELECT cents FROM pair WHERE id = $2) {reply}"
        );
        let relay = format!(
            "{},
            sent AS (INSERT INTO outbox (account, hops) VALUES (($2 + 1) % {accounts}, $3::BIGINT - 1) RETURNING id)
            {reply}, (SELECT id FROM sent)",
            update("1")
        );
        let hop = format!(
            "WITH taken AS (DELETE FROM outbox WHERE id = $1 RETURNING account, hops),
            own AS (UPDATE accounts SET cents = cents + 1 FROM taken WHERE id = account AND hops > 0)
            INSERT INTO outbox (account, hops) SELECT (account + 1) % {accounts}, hops - 1 FROM taken WHERE hops > 0
            RETURNING id"
        );
        let book = format!("{}, entry AS (INSERT INTO entries VALUES ($1, $2, $3)) {reply}", update("$3"));
        Self {
            add: prepare(&format!("{} {reply}", update("$3"))).await,
            transfer: prepare(&transfer).await,
            book: prepare(&book).await,
            relay: prepare(&relay).await,
            hop: prepare(&hop).await,
            reply: prepare("SELECT cents FROM replies WHERE key = $1").await,
        }
    }
}

struct Service {
    pool: Pool<Statements>,
    arrivals: Arrivals,
}

pub(crate) async fn serve(url: String, arrivals: u16, connections: usize) {
    let pool = Pool::open(&url, connections).await;
    let service = Arc::new(Service { pool, arrivals: Arrivals::connect(arrivals) });
    let handle = move |request| {
        let service = Arc::clone(&service);
        async { service.handle(request).await.map_err(|error| format!("{error:?}")) }
    };
    http::serve(http::listen(), handle).await;
}

impl Service {
    async fn handle(self: Arc<Self>, request: Request) -> Result<i64, Error> {
        let Request { account, method, key, argument } = request;
        let argument = argument.number();
        let select: Select<Statements> = match &*method {
            "add" | "place" => |all| &all.add,
            "transfer" | "swap" => |all| &all.transfer,
            "book" => |all| &all.book,
            "relay" => |all| &all.relay,
            _ => panic!("unknown method {method}"),
        };
        let rows = match self.pool.query(select, &[&key, &account, &argument]).await {
            Err(error) if error.code() == Some(&SqlState::UNIQUE_VIOLATION) => {
                return Ok(self.pool.query(|all| &all.reply, &[&key]).await?[0].get(0));
            }
            other => other?,
        };
        if method == "relay" {
            tokio::spawn(self.follow_chain(rows[0].get(1), argument, (account + argument) % *ACCOUNTS));
        }
        Ok(rows[0].get(0))
    }

    /// Like a grain, the last call reports its arrival before it commits.
    async fn follow_chain(self: Arc<Self>, mut call: i64, hops: i64, last: i64) {
        for _ in 1..hops {
            call = self.pool.query(|all| &all.hop, &[&call]).await.unwrap()[0].get(0);
        }
        self.arrivals.report(last);
        self.pool.query(|all| &all.hop, &[&call]).await.unwrap();
    }
}
