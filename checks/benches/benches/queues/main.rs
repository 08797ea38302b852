//! Queued jobs of one step on PostgreSQL with `fsync`.
//!
//! | `ONLY` | measurement |
//! | --- | --- |
//! | `cost` | the CPU time and the rows of a job, with few and with many tenants: see [`cost`] |
//! | `drain` | how fast a backlog of ten tenants drains, compared with a hand-written [queue](table) |
//! | `fairness with batches` | how long one tenant's job waits while another's backlog fills and drains: see [`fairness`] |
//! | `fairness with durable calls` | the same if all jobs come from other grains, with `turn.send` |
//!
//! Each tenant has a limit of five jobs at a time. `DRAINED` (20000) and `BACKLOG` (1000000) are the numbers of jobs.
//! The memory is that of the whole process, so select one case to measure it. `.ci/performance` adds River to
//! `cost`, through `RIVER`.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, missing_docs)] // a benchmark reports by failing

mod cost;
mod fairness;
mod grains;
mod table;
mod work;

use std::time::{Duration, Instant};

use gristmill::storage::PostgresStorage;
use gristmill::{ClusterActor, ClusterConfig, ClusterContext, Kind};
use gristmill_benches::{alternating, argument, repetitions, report, run, setting, wanted};
use gristmill_support::postgres::Server;
use gristmill_support::wait::Wait;

use crate::fairness::Route;
use crate::grains::{BATCH, Mailer, MailerClient, Shop};
use crate::table::Table;
use crate::work::{Mail, TENANTS};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const TIMEOUT: Duration = Duration::from_secs(3_600);

/// With the duration of a step in milliseconds, and the number of grains that share the tenants.
const DRAINS: [(&str, u64, u32); 3] = [
    ("drain of steps of 10 ms", 10, 1),
    ("drain of empty steps in one grain", 0, 1),
    ("drain of empty steps in a grain for each tenant", 0, TENANTS),
];

/// Returns the jobs per second, from the end of the pause until no job is left.
async fn drain(context: &ClusterContext, mail: Mail, jobs: u32, grains: u32) -> f64 {
    let mailers = Vec::from_iter((0..grains).map(|index| MailerClient::new(context, format!("drain-{index}"))));
    for mailer in &mailers {
        mailer.set_paused(true).await.unwrap();
    }
    for tenant in 0..TENANTS {
        let share = jobs / TENANTS;
        for first in (0..share).step_by(BATCH as usize) {
            let mailer = &mailers[(tenant % grains) as usize];
            mailer.enqueue(Mail { tenant, ..mail }, BATCH.min(share - first)).await.unwrap();
        }
    }

    let began = Instant::now();
    for mailer in &mailers {
        mailer.set_paused(false).await.unwrap();
    }
    for mailer in &mailers {
        await_empty(mailer).await;
    }
    f64::from(jobs) / began.elapsed().as_secs_f64()
}

async fn await_empty(mailer: &MailerClient) {
    Wait::up_to(TIMEOUT).becomes(async || mailer.remaining().await.unwrap(), 0).await;
}

async fn measure() {
    let server = Server::start_with("queues", "fsync=on max_connections=300").await.unwrap();
    cost::measure(&server).await;

    let url = server.create("bench", "").await + "?sslmode=disable";
    let storage = PostgresStorage::connect(&url).await.unwrap();
    let config = ClusterConfig::builder("bench").storage(storage).request_timeout(TIMEOUT);
    let config = config.kind(Kind::of::<Mailer>()).kind(Kind::of::<Shop>());
    let (_member, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();

    let jobs = u32::try_from(setting("DRAINED", 20_000)).unwrap() / TENANTS * TENANTS;
    let session = server.session("bench").await;
    let tables = [Table::open(&url, 1).await, Table::open(&url, 10).await];
    for (case, milliseconds, grains) in DRAINS.into_iter().filter(|(case, ..)| wanted(case)) {
        let mail = Mail { tenant: 0, milliseconds };
        let mut rounds: [Vec<f64>; 3] = Default::default();
        for round in 0..repetitions() {
            for index in alternating(round, 3) {
                session.batch_execute("VACUUM").await.unwrap();
                let speed = match tables.get(index) {
                    Some(table) => table.drain(mail, jobs).await,
                    None => drain(&context, mail, jobs, grains).await,
                };
                rounds[index].push(speed);
                work::check(jobs.into());
            }
        }
        let [single, batched, own] = rounds;
        for (name, baseline) in [("SKIP LOCKED", single), ("SKIP LOCKED with batches of ten", batched)] {
            let ratios = own.iter().zip(&baseline).map(|(own, baseline)| own / baseline).collect();
            report(case, format_args!("throughput relative to {name}"), "times", ratios);
            report(case, format_args!("throughput of {name}"), "jobs/s", baseline);
        }
        report(case, "throughput", "jobs/s", own);
    }
    drop(tables);

    let routes = [("fairness with batches", Route::Direct), ("fairness with durable calls", Route::Inbox)];
    for (case, route) in routes.into_iter().filter(|(case, _)| wanted(case)) {
        fairness::measure(case, &context, route).await;
    }
}

fn main() {
    match argument() {
        Some(argument) => run(cost::work(argument)),
        None => run(measure()),
    }
}
