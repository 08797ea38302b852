//! A PostgreSQL database that a trigger can slow down.
//!
//! Each written row takes a time slot on one clock, so neither batches nor more connections add capacity. Reads, the
//! user's table and the library's own records, such as that of the witness, are not slowed.

use std::time::{Duration, Instant};

use deadpool_postgres::tokio_postgres::Client;
use gristmill::Kind;
use gristmill::storage::PostgresStorage;
use gristmill_support::postgres::Server;
use gristmill_support::wait::eventually;

use super::{ROW_TIME, accounts};
use crate::account::ENTRIES;
use crate::member::Member;
use crate::{DATABASE, figure, new_database};

const CONNECTIONS: usize = 4;
pub(super) const DEFAULT_CONNECTIONS: usize = 10;

/// A session that controls and observes the database.
pub(super) struct Database(Client);

/// The work of the database in an interval.
pub(super) struct Usage {
    /// Those that have written a row, including those that were rolled back.
    pub(super) transactions: f64,
    pub(super) written_rows: f64,
    pub(super) committed_rows: f64,
    /// The number of rows for which there was time.
    pub(super) capacity: f64,
}

/// The database has its full speed at first.
pub(super) async fn start(other: Option<Kind>) -> (Database, Member) {
    start_with(CONNECTIONS, other).await
}

pub(super) async fn start_with(connections: usize, other: Option<Kind>) -> (Database, Member) {
    let server = Server::shared().await.unwrap();
    let url = new_database(&server).await;
    let storage = PostgresStorage::builder(&url).connections(connections).connect().await.unwrap();
    let session = server.session(DATABASE).await;
    session.batch_execute(ENTRIES).await.unwrap();
    session.batch_execute(include_str!("throttle.sql")).await.unwrap();
    (Database(session), Member::start(storage.without_durability_warnings(), accounts(), other).await)
}

impl Database {
    pub(super) async fn throttle(&self) {
        self.number(&format!("setval('row_time', {})", ROW_TIME.as_micros())).await;
    }

    /// Delays each transaction, independently of the others.
    pub(super) async fn delay_commits(&self, delay: Duration) {
        self.number(&format!("setval('commit_time', {})", delay.as_micros())).await;
    }

    pub(super) async fn usage_during(&self, interval: impl Future<Output = ()>) -> Usage {
        let transactions = || self.number("SELECT last_value FROM transactions");
        let written_rows = || self.number("SELECT last_value FROM written_rows");
        let committed_rows = || self.number("SELECT count(*) FROM committed_rows");
        let began = Instant::now();
        let earlier_transactions = transactions().await;
        let written_earlier = written_rows().await;
        let committed_earlier = committed_rows().await;
        interval.await;
        Usage {
            transactions: transactions().await - earlier_transactions,
            written_rows: written_rows().await - written_earlier,
            committed_rows: committed_rows().await - committed_earlier,
            capacity: began.elapsed().div_duration_f64(ROW_TIME),
        }
    }

    pub(super) async fn pending_durable_calls(&self) -> f64 {
        self.number("SELECT count(*) FROM gristmill_rows WHERE key >= 'Q' AND key < 'R'").await
    }

    pub(super) async fn wait_for_durable_calls(&self) {
        eventually("the inboxes are empty", async || self.pending_durable_calls().await == 0.0).await;
    }

    /// Sums a field of the stored states that meet an SQL condition.
    pub(super) async fn stored(&self, field: &str, condition: &str) -> f64 {
        let value = format!("(convert_from(data, 'UTF8')::JSON ->> '{field}')::BIGINT");
        self.number(&format!("SELECT sum({value}) FROM gristmill_state WHERE data <> '' AND {condition}")).await
    }

    async fn number(&self, query: &str) -> f64 {
        self.0.query_one(&format!("SELECT COALESCE(({query}), 0)::FLOAT8"), &[]).await.unwrap().get(0)
    }
}

impl Usage {
    /// The difference of the two figures was rolled back, except for transactions that span an end of the interval.
    pub(super) fn report(&self, case: &str) {
        figure(case, "written rows", "% of capacity", 100.0 * self.written_rows / self.capacity);
        figure(case, "committed rows", "% of capacity", 100.0 * self.committed_rows / self.capacity);
    }
}
