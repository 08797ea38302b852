//! River's side of `checks/benches/benches/queues/cost.rs`, which describes the argument.
//!
//! In the shape `limited`, each tenant has a queue with five workers, a limit that holds only in this process. In
//! `unlimited`, all share one queue, whose large batches make it River's cheapest setup. The rows of finished jobs
//! stay, so their later removal is not counted.

use std::error::Error;
use std::io::Read as _;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use riverqueue::migrate::PostgresMigrator;
use riverqueue::sqlx::PgPool;
use riverqueue::{BoxError, Client, InsertOpts, Job, JobArgs, QueueConfig, WorkContext, WorkOutcome, Workers};
use serde::{Deserialize, Serialize};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const BATCH: usize = 1_000;
const WORKERS_PER_TENANT: usize = 5;
const SHARED_WORKERS: usize = 2_000;

static SENT: AtomicUsize = AtomicUsize::new(0);

#[derive(Clone, Debug, Serialize, Deserialize, JobArgs)]
#[river(kind = "deliver")]
struct Mail {
    tenant: usize,
    milliseconds: u64,
}

async fn deliver(_: WorkContext, _: Job<Mail>) -> Result<WorkOutcome, BoxError> {
    SENT.fetch_add(1, Ordering::Relaxed);
    Ok(WorkOutcome::Complete)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let argument = std::env::args().nth(1).unwrap_or_default();
    let [shape, tenants, jobs, url] = argument.split(' ').collect::<Vec<_>>()[..] else {
        return Err("the argument is \"SHAPE TENANTS JOBS URL\"".into());
    };
    let tenants: usize = tenants.parse()?;
    let jobs: usize = jobs.parse()?;
    let queues = if shape == "limited" { tenants } else { 1 };
    let workers_of_queue = if shape == "limited" { WORKERS_PER_TENANT } else { SHARED_WORKERS };
    let queue_of = |tenant: usize| format!("queue-{}", tenant % queues);

    let pool = PgPool::connect(url).await?;
    PostgresMigrator::new(pool.clone()).migrate_up().await?;
    let mut workers = Workers::new();
    workers.add_fn(deliver)?;
    let mut builder = Client::builder(pool).workers(workers);
    for tenant in 0..queues {
        builder = builder.queue(queue_of(tenant), QueueConfig::new(workers_of_queue));
    }
    let client = builder.build()?;
    println!("ready");
    std::io::stdin().read_to_end(&mut Vec::new())?;

    let mail = |tenant| (Mail { tenant, milliseconds: 0 }, InsertOpts::default().with_queue(queue_of(tenant)));
    for first in (0..jobs).step_by(BATCH) {
        client.insert_many((first..jobs.min(first + BATCH)).map(|job| mail(job % tenants))).await?;
    }
    let mut running = client.start()?;
    while SENT.load(Ordering::Relaxed) < jobs {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    running.stop().await?;
    Ok(())
}
