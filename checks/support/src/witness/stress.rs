//! Trouble that an application causes in its own process: slow statements, a busy runtime and blocking code.
//!
//! Threads sleep where an application would compute. That occupies the runtime just the same, and leaves the processors
//! to the other hosts of the lab.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use gristmill::durable::Job;
use gristmill::storage::Sql;
use gristmill::{CallError, ClusterContext, Kind, Turn};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::time::{interval, sleep};

pub(crate) const SCHEMA: &str = "CREATE TABLE orders (name TEXT); CREATE TABLE reports (name TEXT)";

const BUSY_TASKS: usize = 100;
const BUSY_SLICE: Duration = Duration::from_millis(8);

/// The number of grains that run statements for one node.
const CLERKS: usize = 300;

/// The steps of this process that are about to block.
static BLOCKING_STEPS: AtomicUsize = AtomicUsize::new(0);

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Clerk {}

#[gristmill::grain]
impl Clerk {
    pub(crate) fn run_statement(&mut self, turn: &Turn<Self>, statement: String) {
        turn.execute(Sql::new(statement).bind(turn.name()));
    }

    pub(crate) async fn run_query(&mut self, turn: &Turn<Self>, query: String) -> Result<(), CallError> {
        turn.query(Sql::new(query)).await?;
        Ok(())
    }

    pub(crate) fn start_rendering(&mut self, turn: &Turn<Self>, process: u32, seconds: u64) {
        turn.send(turn.me().render(process, seconds));
    }

    /// Blocks only in the given process, once there is a step for each of its worker threads.
    async fn render(job: &Job<Self>, process: u32, seconds: u64) {
        let step = |_| async move {
            if process == std::process::id() {
                block_together(Duration::from_secs(seconds)).await;
            }
            Ok(())
        };
        job.step("pages", step).await;
        println!("* rendered");
    }
}

pub(crate) fn kind() -> Kind {
    Kind::of::<Clerk>()
}

/// Runs 30 statements and 30 queries per second, of half a second each.
pub(crate) fn run_slow_sql(context: &ClusterContext) {
    const SLOW: &str = "INSERT INTO reports SELECT $1::text FROM pg_sleep(0.5)";
    const SLOW_QUERY: &str = "SELECT 1 FROM pg_sleep(0.5)";
    call_clerks(context, "writer", 30, |clerk| async move { drop(clerk.run_statement(SLOW.into()).await) });
    call_clerks(context, "reader", 30, |clerk| async move { drop(clerk.run_query(SLOW_QUERY.into()).await) });
}

/// Imports a batch of orders. Meanwhile it inserts 25 orders per second, and counts them as often.
pub(crate) fn insert_orders(context: &ClusterContext, import_deadline: Duration) {
    const INSERT: &str = "INSERT INTO orders VALUES ($1)";
    const COUNT: &str = "SELECT count(*) FROM orders";
    for number in 0..CLERKS {
        let clerk = ClerkClient::new(context, format!("importer-{number}-{}", context.address()));
        tokio::spawn(async move { drop(clerk.run_statement(INSERT.into()).deadline(import_deadline).await) });
    }
    call_clerks(context, "auditor", 25, |clerk| async move { drop(clerk.run_query(COUNT.into()).await) });
    call_clerks(context, "seller", 25, |clerk| async move {
        if clerk.run_statement(INSERT.into()).await.is_err() {
            println!("* an insert failed");
        }
    });
}

/// Fills the runtime with tasks that yield too rarely.
pub(crate) fn keep_busy() {
    for _ in 0..BUSY_TASKS {
        tokio::spawn(async {
            loop {
                thread::sleep(BUSY_SLICE);
                tokio::task::yield_now().await;
            }
        });
    }
}

/// Starts jobs whose steps block all worker threads of this member.
pub(crate) fn block_workers(context: &ClusterContext, seconds: u64) {
    let is_local = |name: &String| context.owner(("clerk", name.as_str())).unwrap().id == context.id();
    for name in (0..).map(|number| format!("renderer-{number}")).filter(is_local).take(workers()) {
        let clerk = ClerkClient::new(context, name);
        tokio::spawn(async move { drop(clerk.start_rendering(std::process::id(), seconds).await) });
    }
}

async fn block_together(duration: Duration) {
    BLOCKING_STEPS.fetch_add(1, Ordering::SeqCst);
    while BLOCKING_STEPS.load(Ordering::SeqCst) < workers() {
        sleep(Duration::from_millis(10)).await;
    }
    thread::sleep(duration);
}

fn workers() -> usize {
    Handle::current().metrics().num_workers()
}

fn call_clerks<F>(context: &ClusterContext, role: &'static str, per_second: u32, call: fn(ClerkClient) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let context = context.clone();
    tokio::spawn(async move {
        let mut ticks = interval(Duration::from_secs(1) / per_second);
        for number in (0..CLERKS).cycle() {
            ticks.tick().await;
            tokio::spawn(call(ClerkClient::new(&context, format!("{role}-{number}-{}", context.address()))));
        }
    });
}
