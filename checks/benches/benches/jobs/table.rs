//! The baseline: a job table and a table of steps, with one prepared statement for each commit.
//!
//! The process that starts a job runs it. In the baseline's favour, nothing claims a job, renews a lease or polls for
//! the jobs of a crashed process. Against it, starts for one worker wait for the lock of its row, each on a connection.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use deadpool_postgres::tokio_postgres::{Client, Statement};
use gristmill_benches::pool::{Pool, Prepare};
use serde::Serialize;

use crate::STEPS;

pub(crate) const SCHEMA: &str = "CREATE TABLE workers (id BIGINT PRIMARY KEY, started BIGINT NOT NULL);
    CREATE TABLE jobs (id BIGSERIAL PRIMARY KEY, worker BIGINT NOT NULL, input BYTEA NOT NULL);
    CREATE TABLE steps (job BIGINT, number BIGINT, result BYTEA NOT NULL, PRIMARY KEY (job, number))";

/// The steps that the jobs had when they ended.
pub(crate) static RECORDED_STEPS: AtomicU64 = AtomicU64::new(0);

pub(crate) struct Statements {
    /// Changes the worker, and adds the job.
    start: Statement,
    step: Statement,
    /// Removes the job, and returns the number of its steps.
    end: Statement,
}

impl Prepare for Statements {
    async fn prepare(client: &Client) -> Self {
        let start = "WITH own AS (UPDATE workers SET started = started + 1 WHERE id = $1)
            INSERT INTO jobs (worker, input) VALUES ($1, $2) RETURNING id";
        let end = "WITH own AS (DELETE FROM steps WHERE job = $1 RETURNING 1), job AS (DELETE FROM jobs WHERE id = $1)
            SELECT count(*) FROM own";
        // The tables are nearly empty, so a cached plan could scan all of their dead rows.
        client.batch_execute("SET enable_seqscan = off").await.unwrap();
        Self {
            start: client.prepare(start).await.unwrap(),
            step: client.prepare("INSERT INTO steps VALUES ($1, $2, $3)").await.unwrap(),
            end: client.prepare(end).await.unwrap(),
        }
    }
}

/// Runs a job whose input and results are the JSON of `value`. Returns when its last step is recorded.
pub(crate) async fn run_job<T: Serialize>(pool: &'static Pool<Statements>, worker: i64, value: fn(i64) -> T) {
    let json = |number| serde_json::to_vec(&value(number)).unwrap();
    let job: i64 = pool.query(|all| &all.start, &[&worker, &json(0)]).await.unwrap()[0].get(0);
    for number in 1..=STEPS.cast_signed() {
        pool.query(|all| &all.step, &[&job, &number, &json(number)]).await.unwrap();
    }
    tokio::spawn(async move {
        let steps: i64 = pool.query(|all| &all.end, &[&job]).await.unwrap()[0].get(0);
        RECORDED_STEPS.fetch_add(steps.cast_unsigned(), Relaxed);
    });
}
