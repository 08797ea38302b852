//! The baseline: a table from which workers take jobs with `FOR UPDATE SKIP LOCKED`.
//!
//! A worker deletes jobs in a transaction that it commits after their steps, so they survive a crash. Each tenant has
//! twice as many workers as permits, so that commits leave no permit idle. In the baseline's favour, the permits are a
//! semaphore in this process. A limit across processes would need further locks.
//!
//! A worker takes one job at a time, or a batch. A batch is faster, but a crash repeats all its finished steps.

use std::sync::Arc;
use std::time::Instant;

use deadpool_postgres::tokio_postgres::{Client, NoTls, Statement, connect};
use futures_util::future::join_all;
use tokio::sync::Semaphore;

use crate::work::{self, CONCURRENCY, Mail, TENANTS};

const SCHEMA: &str = "CREATE TABLE IF NOT EXISTS jobs (
    tenant BIGINT, id BIGSERIAL, input BYTEA NOT NULL, PRIMARY KEY (tenant, id))";

const TAKE: &str = "DELETE FROM jobs WHERE tenant = $1 AND id = ANY (ARRAY(
    SELECT id FROM jobs WHERE tenant = $1 ORDER BY id LIMIT {batch} FOR UPDATE SKIP LOCKED)) RETURNING input";

pub(crate) struct Table {
    client: Client,
    workers: Vec<Arc<Worker>>,
}

struct Worker {
    tenant: i64,
    client: Client,
    take: Statement,
    permits: Arc<Semaphore>,
}

impl Table {
    pub(crate) async fn open(url: &str, batch: u32) -> Self {
        let client = open(url).await;
        client.batch_execute(SCHEMA).await.unwrap();
        let mut workers = Vec::new();
        for tenant in 0..TENANTS {
            let permits = Arc::new(Semaphore::new(CONCURRENCY));
            for _ in 0..2 * CONCURRENCY {
                let client = open(url).await;
                // The table is empty now, so a cached plan could scan it.
                client.batch_execute("SET enable_seqscan = off; SET enable_bitmapscan = off").await.unwrap();
                let take = client.prepare(&TAKE.replace("{batch}", &batch.to_string())).await.unwrap();
                workers.push(Arc::new(Worker { tenant: tenant.into(), client, take, permits: Arc::clone(&permits) }));
            }
        }
        Self { client, workers }
    }

    /// Returns the jobs per second, without the time to enqueue them.
    pub(crate) async fn drain(&self, mail: Mail, jobs: u32) -> f64 {
        let insert = "INSERT INTO jobs (tenant, input) SELECT $1, $2 FROM generate_series(1, $3::bigint)";
        for tenant in 0..TENANTS {
            let input = serde_json::to_vec(&Mail { tenant, ..mail }).unwrap();
            self.client.execute(insert, &[&i64::from(tenant), &input, &i64::from(jobs / TENANTS)]).await.unwrap();
        }

        let began = Instant::now();
        let running = self.workers.iter().map(|worker| tokio::spawn(Arc::clone(worker).run()));
        for result in join_all(running).await {
            result.unwrap();
        }
        f64::from(jobs) / began.elapsed().as_secs_f64()
    }
}

impl Worker {
    /// A commit is pipelined with the statement that takes the next jobs.
    async fn run(self: Arc<Self>) {
        let mut boundary = "BEGIN";
        loop {
            let take = async { self.client.query(&self.take, &[&self.tenant]).await };
            let ((), rows) = tokio::try_join!(biased; self.client.batch_execute(boundary), take).unwrap();
            if rows.is_empty() {
                return self.client.batch_execute("COMMIT").await.unwrap();
            }
            for row in rows {
                let _permit = self.permits.acquire().await.unwrap();
                work::send(serde_json::from_slice(row.get(0)).unwrap()).await;
            }
            boundary = "COMMIT AND CHAIN";
        }
    }
}

async fn open(url: &str) -> Client {
    let (client, connection) = connect(url, NoTls).await.unwrap();
    tokio::spawn(connection);
    client
}
