//! The baseline: an outbox table on tokio-postgres, with one prepared statement for each delivery.
//!
//! Publishing is one statement, which inserts a row for each subscriber. A delivery deletes its row and updates the
//! subscriber in one statement. Like those of a topic, all subscribers handle the messages in the same order, one at a
//! time, and none waits for another.
//!
//! In the baseline's favour, subscribers get their messages from memory, already parsed. Nothing polls the table for
//! rows that a crashed process has left, a publication has no idempotency key, and publishers have a pool of their own.
//! To its disadvantage, each row has a copy of the body, although only a recovery after a crash would read it.

use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;

use deadpool_postgres::tokio_postgres::{Client, Error, Statement};
use tokio::sync::watch;

use super::tally::{self, BASE, MODULUS};
use crate::http::{self, Argument, Request};
use gristmill_benches::pool::{Pool, Prepare};

pub(super) const SCHEMA: &str = "
    CREATE TABLE subscribers (
        id BIGINT PRIMARY KEY, messages BIGINT NOT NULL, cents BIGINT NOT NULL, digest BIGINT NOT NULL
    );
    CREATE TABLE outbox (message BIGINT, subscriber BIGINT, body TEXT NOT NULL, PRIMARY KEY (message, subscriber))";

struct Publishing {
    subscribe: Statement,
    publish: Statement,
}

struct Delivering(Statement);

#[derive(Clone, Copy)]
struct Message {
    id: i64,
    cents: i64,
}

struct Service {
    publishing: Pool<Publishing>,
    delivering: Pool<Delivering>,
    next_id: AtomicI64,
    /// All messages that are stored, in the order of their delivery.
    log: watch::Sender<Vec<Message>>,
}

pub(crate) async fn serve(url: String, connections: usize) {
    let service = Arc::new(Service {
        publishing: Pool::open(&url, connections).await,
        delivering: Pool::open(&url, connections).await,
        next_id: AtomicI64::new(0),
        log: watch::Sender::default(),
    });
    let handle = move |request| {
        let service = Arc::clone(&service);
        async { service.handle(request).await.map_err(|error| format!("{error:?}")) }
    };
    http::serve(http::listen(), handle).await;
}

impl Service {
    async fn handle(self: Arc<Self>, request: Request) -> Result<i64, Error> {
        match &*request.method {
            "subscribe" => {
                self.publishing.query(|all| &all.subscribe, &[&request.account]).await?;
                tokio::spawn(self.deliver(request.account));
            }
            "publish" => self.publish(&request.argument).await?,
            "wait" => return Ok(tally::wait_for_handlers(request.argument.number()).await),
            method => panic!("unknown method {method}"),
        }
        Ok(0)
    }

    async fn publish(&self, argument: &Argument) -> Result<(), Error> {
        let message = Message { id: self.next_id.fetch_add(1, Relaxed), cents: argument.number() };
        let body = serde_json::to_string(argument).unwrap();
        self.publishing.query(|all| &all.publish, &[&message.id, &body]).await?;
        self.log.send_modify(|log| log.push(message));
        Ok(())
    }

    async fn deliver(self: Arc<Self>, subscriber: i64) {
        let mut log = self.log.subscribe();
        for position in 0..usize::MAX {
            let Message { id, cents } = log.wait_for(|log| log.len() > position).await.unwrap()[position];
            self.delivering.query(|only| &only.0, &[&id, &subscriber, &cents]).await.unwrap();
            tally::count_handler();
        }
    }
}

impl Prepare for Publishing {
    async fn prepare(client: &Client) -> Self {
        Self {
            subscribe: client.prepare("INSERT INTO subscribers VALUES ($1, 0, 0, 0)").await.unwrap(),
            publish: client.prepare("INSERT INTO outbox SELECT $1, id, $2 FROM subscribers").await.unwrap(),
        }
    }
}

impl Prepare for Delivering {
    async fn prepare(client: &Client) -> Self {
        // If autovacuum sees the outbox while it is empty, the planner would scan it for each delivery.
        client.batch_execute("SET enable_seqscan = off").await.unwrap();
        let deliver = format!(
            "WITH taken AS (DELETE FROM outbox WHERE message = $1 AND subscriber = $2 RETURNING subscriber)
            UPDATE subscribers
            SET messages = messages + 1, cents = cents + $3, digest = (digest * {BASE} + $3) % {MODULUS}
            FROM taken WHERE id = subscriber"
        );
        Self(client.prepare(&deliver).await.unwrap())
    }
}
