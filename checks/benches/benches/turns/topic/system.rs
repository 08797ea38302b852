//! A topic or an outbox under test: its database, its service, and the messages that it must have delivered.

use std::fmt;
use std::sync::Mutex;
use std::time::Instant;

use futures_util::future::join_all;
use gristmill_benches::{Order, OtherProcess};
use rand::random_range;
use tokio::time::{sleep, timeout};

use super::tally::Tally;
use super::{member, outbox};
use crate::database::Database;
use crate::http::{Argument, Connection, Request};
use crate::load::OPERATION_TIMEOUT;
use crate::role::{self, Role};
use crate::usage::Usage;

const CALLERS: usize = 100;

#[derive(Clone, Copy)]
pub(super) enum Service {
    Topic,
    Outbox { connections: usize },
}

/// The type of the messages.
#[derive(Clone, Copy)]
pub(super) enum Shape {
    Integer,
    Order,
}

pub(super) struct System {
    service: Service,
    subscribers: usize,
    /// Of all messages so far. Concurrent publishers do not know their order, and so not the digest.
    published: Tally,
    connections: Vec<Connection>,
    /// Declared before the database, so that it is killed before that stops.
    process: OtherProcess,
    database: Database,
}

/// All but the throughput are for one delivery, and include its share of the publication. CPU times are in
/// microseconds.
pub(super) struct Measurement {
    pub(super) per_second: f64,
    pub(super) transactions: f64,
    pub(super) database_cpu: f64,
    pub(super) service_cpu: f64,
    pub(super) wal_bytes: f64,
}

impl System {
    pub(super) async fn start(service: Service, subscribers: usize) -> Self {
        let database = Database::start().await;
        let url = database.url.clone();
        let process = match service {
            Service::Topic => Role::Topic { url }.start(),
            Service::Outbox { connections } => {
                database.create(outbox::SCHEMA).await;
                Role::Outbox { url, connections }.start()
            }
        };
        let connections = join_all((0..CALLERS).map(|_| Connection::open(role::port(&process)))).await;
        let mut system = Self { service, subscribers, published: Tally::default(), connections, process, database };
        let subscribe = |number| Request::new(number, "subscribe", Argument::Number(0));
        system.send((0..).take(subscribers).map(subscribe)).await;
        system
    }

    /// Publishes messages, waits until all subscribers have stored them, and checks their tallies.
    pub(super) async fn measure(&mut self, shape: Shape, messages: usize) -> Measurement {
        let amounts: Vec<_> = (0..messages).map(|_| random_range(1..1_000_000)).collect();
        for cents in &amounts {
            self.published.add(*cents);
        }
        let handlers = self.published.messages * i64::try_from(self.subscribers).unwrap();

        let before = self.usage().await;
        let began = Instant::now();
        self.send(amounts.into_iter().map(|cents| Request::new(0, "publish", shape.message(cents)))).await;
        self.send([Request::new(0, "wait", Argument::Number(handlers))].into_iter()).await;
        let complete = timeout(OPERATION_TIMEOUT, self.complete_tallies(began));
        let (ended, tallies) = complete.await.expect("a message is lost");
        let after = self.usage().await;

        self.check(&tallies).await;
        let deliveries = (messages * self.subscribers) as f64;
        Measurement {
            per_second: deliveries / (ended - began).as_secs_f64(),
            transactions: (after.transactions - before.transactions) as f64 / deliveries,
            database_cpu: (after.database_cpu - before.database_cpu) / deliveries,
            service_cpu: (after.service_cpu - before.service_cpu) / deliveries,
            wal_bytes: (after.wal_bytes - before.wal_bytes) as f64 / deliveries,
        }
    }

    /// Sends the requests, one at a time on each connection.
    async fn send(&mut self, requests: impl Iterator<Item = Request>) {
        let requests = Mutex::new(requests);
        let next = || requests.lock().unwrap().next();
        let caller = async |connection: &mut Connection| {
            while let Some(request) = next() {
                let reply = timeout(OPERATION_TIMEOUT, connection.send(&request)).await;
                assert!(matches!(reply, Ok(Ok(_))), "{}: {reply:?}", request.method);
            }
        };
        join_all(self.connections.iter_mut().map(&caller)).await;
    }

    /// A handler runs before its commit. Returns the time of the first snapshot that has all commits, and its tallies.
    ///
    /// Reading all tallies takes CPU time from the pending commits, so a pause is 1 % of the time since `began`.
    async fn complete_tallies(&self, began: Instant) -> (Instant, Vec<Tally>) {
        loop {
            let time = Instant::now();
            let tallies = self.tallies().await;
            let is_complete = |tally: &Tally| tally.messages >= self.published.messages;
            if tallies.len() >= self.subscribers && tallies.iter().all(is_complete) {
                return (time, tallies);
            }
            sleep(began.elapsed() / 100).await;
        }
    }

    async fn tallies(&self) -> Vec<Tally> {
        let session = &self.database.server.session;
        match self.service {
            Service::Topic => {
                let rows = session.query("SELECT data FROM gristmill_state WHERE kind = $1", &[&member::KIND]).await;
                rows.unwrap().iter().map(|row| member::tally(row.get(0))).collect()
            }
            Service::Outbox { .. } => {
                let rows = session.query("SELECT messages, cents, digest FROM subscribers", &[]).await.unwrap();
                rows.iter().map(|row| Tally { messages: row.get(0), cents: row.get(1), digest: row.get(2) }).collect()
            }
        }
    }

    /// Checks that each subscriber has handled each message once, and that all have done so in the same order.
    async fn check(&self, tallies: &[Tally]) {
        assert_eq!(tallies.len(), self.subscribers, "the number of subscribers");
        let expected = Tally { digest: tallies[0].digest, ..self.published };
        for tally in tallies {
            assert_eq!(*tally, expected, "the tally of a subscriber");
        }
        if let Service::Outbox { .. } = self.service {
            assert_eq!(self.database.server.number("SELECT count(*) FROM outbox").await, 0, "the rows of the outbox");
        }
    }

    async fn usage(&self) -> Usage {
        Usage::of(&self.database, std::slice::from_ref(&self.process)).await
    }
}

impl Shape {
    fn message(self, cents: i64) -> Argument {
        match self {
            Self::Integer => Argument::Number(cents),
            Self::Order => Argument::Order(Order::new(cents)),
        }
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic => write!(f, "durable topic"),
            Self::Outbox { connections } => write!(f, "outbox with two pools of {connections} connections"),
        }
    }
}
