//! A handler inserts an order, and enqueues a job in the same transaction: with Gristmill, and with River.
//!
//! Both use sqlx with the same pool, on an empty database with `fsync`. Their workers run in this process meanwhile,
//! with at most 2,000 jobs at a time. A job has one empty step. `ORDERS` (10000) is the number of orders for each
//! throughput, and `REPS` (3) that of the rounds. The latency is from the commit to the step, for one order at a time.

use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use gristmill::durable::{EncodedCall, JobLimit};
use gristmill::storage::PostgresStorage;
use gristmill::{Cluster, ClusterActor, ClusterConfig, Kind, Shutdown};
use gristmill_support::postgres::Server;
use gristmill_support::wait::{TIMEOUT, Wait};
use riverqueue::migrate::PostgresMigrator;
use riverqueue::sqlx::postgres::PgPoolOptions;
use riverqueue::sqlx::{self, PgPool};
use riverqueue::{BoxError, Client, JobArgs, QueueConfig, RunHandle, WorkContext, WorkOutcome, Workers};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::sleep;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const WORKERS: usize = 2_000;
const CONNECTIONS: u32 = 16;
const TIMED_ORDERS: i64 = 30;
const SYSTEMS: [System; 3] = [System::River, System::Gristmill { wakes: true }, System::Gristmill { wakes: false }];

/// Each order whose step has run, with the time.
static MAILS: Mutex<Vec<(i64, Instant)>> = Mutex::new(Vec::new());

#[derive(Clone, Copy)]
enum System {
    River,
    Gristmill { wakes: bool },
}

#[derive(Clone)]
struct Handler {
    pool: PgPool,
    queue: Queue,
}

#[derive(Clone)]
enum Queue {
    River(Client),
    Gristmill { mailer: MailerClient, wakes: bool },
}

enum Running {
    River(RunHandle),
    Gristmill(Cluster),
}

#[derive(Clone, Debug, Serialize, Deserialize, JobArgs)]
#[river(kind = "confirm")]
struct Confirmation {
    order: i64,
}

async fn confirm(_: WorkContext, job: riverqueue::Job<Confirmation>) -> Result<WorkOutcome, BoxError> {
    send_mail(job.args.order);
    Ok(WorkOutcome::Complete)
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Mailer;

#[gristmill::grain]
impl Mailer {
    #[call(job_limit)]
    fn limit(&self) -> JobLimit {
        JobLimit::new().concurrency(WORKERS)
    }

    async fn confirm(job: &gristmill::durable::Job<Self>, order: i64) {
        let send = async |_| {
            send_mail(order);
            Ok(())
        };
        job.step("send", send).await;
    }
}

fn send_mail(order: i64) {
    MAILS.lock().unwrap().push((order, Instant::now()));
}

impl System {
    fn name(self) -> &'static str {
        match self {
            Self::River => "River",
            Self::Gristmill { wakes: false } => "Gristmill",
            Self::Gristmill { wakes: true } => "Gristmill with wakes",
        }
    }
}

impl Handler {
    async fn place_order(&self, order: i64) {
        let mut tx = self.pool.begin().await.unwrap();
        sqlx::query("INSERT INTO orders VALUES ($1)").bind(order).execute(&mut *tx).await.unwrap();
        match &self.queue {
            Queue::River(client) => {
                client.insert(Confirmation { order }).tx(&mut tx).await.unwrap();
                tx.commit().await.unwrap();
            }
            Queue::Gristmill { mailer, wakes } => {
                let call = EncodedCall::new(mailer.confirm(order)).unwrap();
                let send = sqlx::query("SELECT gristmill_send_encoded($1)");
                send.bind(call.as_bytes()).execute(&mut *tx).await.unwrap();
                tx.commit().await.unwrap();
                if *wakes {
                    call.wake_target();
                }
            }
        }
    }
}

async fn start(server: &Server, system: System) -> (Handler, Running) {
    let admin = server.session("postgres").await;
    admin.batch_execute("DROP DATABASE IF EXISTS shop WITH (FORCE)").await.unwrap();
    let url = server.create("shop", "").await + "?sslmode=disable";
    let connect = async || PgPoolOptions::new().max_connections(CONNECTIONS).connect(&url).await.unwrap();
    let pool = connect().await;
    sqlx::query("CREATE TABLE orders (id bigint PRIMARY KEY)").execute(&pool).await.unwrap();
    MAILS.lock().unwrap().clear();

    let (queue, running) = match system {
        System::River => {
            // Like Gristmill, its workers have a pool of their own.
            let own_pool = connect().await;
            PostgresMigrator::new(own_pool.clone()).migrate_up().await.unwrap();
            let mut workers = Workers::new();
            workers.add_fn(confirm).unwrap();
            let builder = Client::builder(own_pool).workers(workers);
            let client = builder.queue("default", QueueConfig::new(WORKERS)).build().unwrap();
            let running = Running::River(client.start().unwrap());
            (Queue::River(client), running)
        }
        System::Gristmill { wakes } => {
            let storage = PostgresStorage::connect(&url).await.unwrap();
            let config = ClusterConfig::builder("shop").storage(storage).kind(Kind::of::<Mailer>());
            let (member, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
            (Queue::Gristmill { mailer: MailerClient::new(&context, "main"), wakes }, Running::Gristmill(member))
        }
    };
    admin.batch_execute("CHECKPOINT").await.unwrap();
    (Handler { pool, queue }, running)
}

/// Stops the workers, and checks that each order has one mail.
async fn stop(running: Running, orders: i64) {
    match running {
        Running::River(mut handle) => handle.stop().await.unwrap(),
        Running::Gristmill(member) => member.shutdown(Shutdown::graceful(TIMEOUT)).await.unwrap(),
    }
    let mut mailed = Vec::from_iter(MAILS.lock().unwrap().iter().map(|(order, _)| *order));
    mailed.sort_unstable();
    assert!(mailed.into_iter().eq(0..orders));
}

async fn await_mails(count: i64) {
    Wait::up_to(10 * TIMEOUT).until("all mails are sent", async || MAILS.lock().unwrap().len() as i64 >= count).await;
}

/// Returns the orders per second until the last commit, and until the last mail.
async fn throughput(server: &Server, system: System, handlers: usize, orders: i64) -> [f64; 2] {
    static NEXT: AtomicI64 = AtomicI64::new(0);
    let (handler, running) = start(server, system).await;
    NEXT.store(0, Ordering::Relaxed);
    let began = Instant::now();
    let mut tasks = JoinSet::new();
    for _ in 0..handlers {
        let handler = handler.clone();
        tasks.spawn(async move {
            while let order = NEXT.fetch_add(1, Ordering::Relaxed)
                && order < orders
            {
                handler.place_order(order).await;
            }
        });
    }
    tasks.join_all().await;
    let committed = began.elapsed();
    await_mails(orders).await;
    let mailed = began.elapsed();
    stop(running, orders).await;
    [committed, mailed].map(|time| orders as f64 / time.as_secs_f64())
}

/// Returns the latencies in milliseconds.
async fn latencies(server: &Server, system: System) -> Vec<f64> {
    let (handler, running) = start(server, system).await;
    let mut latencies = Vec::new();
    for order in 0..TIMED_ORDERS {
        // The commits fall on all points of a polling interval.
        sleep(Duration::from_millis(order as u64 * 1_000 / TIMED_ORDERS as u64)).await;
        handler.place_order(order).await;
        let committed = Instant::now();
        await_mails(order + 1).await;
        let (_, sent) = MAILS.lock().unwrap()[order as usize];
        latencies.push(sent.saturating_duration_since(committed).as_secs_f64() * 1e3);
    }
    stop(running, TIMED_ORDERS).await;
    latencies
}

/// Prints a line in the format of `gristmill_benches::report`.
fn report(case: &str, metric: &str, unit: &str, mut values: Vec<f64>) {
    values.sort_by(f64::total_cmp);
    let count = values.len();
    let [median, least, greatest] = [count / 2, 0, count - 1].map(|index| values[index]);
    println!("RESULT\t{case}\t{metric}\t{unit}\t{median:.3}\t{least:.3}\t{greatest:.3}\t{count}");
}

fn setting(name: &str, default: i64) -> i64 {
    std::env::var(name).map_or(default, |value| value.parse().unwrap())
}

#[tokio::main]
async fn main() {
    let server = Server::start_with("handlers", "fsync=on max_connections=300").await.unwrap();
    let orders = setting("ORDERS", 10_000);
    for handlers in [1, CONNECTIONS as usize] {
        let mut rounds = Vec::new();
        for round in 0..setting("REPS", 3) as usize {
            let mut results = [[0.0; 2]; SYSTEMS.len()];
            for index in (0..SYSTEMS.len()).map(|position| (position + round) % SYSTEMS.len()) {
                results[index] = throughput(&server, SYSTEMS[index], handlers, orders).await;
            }
            rounds.push(results);
        }
        for (index, system) in SYSTEMS.iter().enumerate() {
            let case = format!("handlers x{handlers}: {}", system.name());
            for (measure, metric) in ["throughput of commits", "throughput of mails"].into_iter().enumerate() {
                let ratios = rounds.iter().map(|round| round[index][measure] / round[0][measure]).collect();
                report(&case, metric, "op/s", rounds.iter().map(|round| round[index][measure]).collect());
                report(&case, &format!("{metric} relative to River"), "times", ratios);
            }
        }
    }

    for system in SYSTEMS {
        report(&format!("handlers: {}", system.name()), "latency", "ms", latencies(&server, system).await);
    }
}
