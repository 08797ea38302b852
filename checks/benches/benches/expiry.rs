//! Grains that expire through their own scheduled deletion, on PostgreSQL with `fsync`.
//!
//! `CALLERS` (100) create `GRAINS` (a million) messages, each of which schedules its deletion after 30 days. Once they
//! are inactive, the clock jumps, so that all are due at once. In both phases, other grains get `RATE` (200) calls a
//! second, each with a commit.
//!
//! It fails unless the messages expire at half the rate of their creation, 99 % of the other calls succeed in the
//! meantime, and nothing of the messages is left.
#![allow(clippy::unwrap_used, missing_docs)] // a benchmark reports by failing

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use gristmill::generated::jump_clock;
use gristmill::storage::PostgresStorage;
use gristmill::{ClusterActor, ClusterConfig, ClusterContext, Kind, Turn};
use gristmill_benches::{report, resident, run, setting};
use gristmill_support::postgres::Server;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep, timeout};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const RETENTION_DAYS: u32 = 30;
const ACCOUNTS: u64 = 100;

/// Short, so that both phases include the deactivations, and few grains are in memory.
const IDLE_TIME: Duration = Duration::from_secs(1);

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// The turns of messages in the current phase.
static TURNS: AtomicU64 = AtomicU64::new(0);

#[gristmill::value]
#[derive(Default, Clone)]
struct Message {
    text: String,
}

#[gristmill::grain]
impl Message {
    fn post(&mut self, turn: &Turn<Self>, text: String) {
        self.text = text;
        turn.after(DAY * RETENTION_DAYS).send(turn.me().expire());
        TURNS.fetch_add(1, Relaxed);
    }

    fn expire(&mut self, turn: &Turn<Self>) {
        turn.delete_grain();
        TURNS.fetch_add(1, Relaxed);
    }
}

#[gristmill::value]
#[derive(Default, Clone)]
struct Account {
    cents: u64,
}

#[gristmill::grain]
impl Account {
    fn deposit(&mut self) {
        self.cents += 1;
    }
}

struct Phase {
    grains_per_second: f64,
    /// The percentage of the other calls that have succeeded.
    success: f64,
}

async fn create(context: &ClusterContext, grains: u64) {
    let count = setting("CALLERS", 100);
    let mut callers = JoinSet::new();
    for first in 0..count {
        let context = context.clone();
        callers.spawn(async move {
            for number in (first..grains).step_by(count.try_into().unwrap()) {
                let message = MessageClient::new(&context, number.to_string());
                while let Err(error) = message.post("x".repeat(100)).await {
                    eprintln!("retrying the creation of message {number}: {error}");
                    sleep(POLL_INTERVAL).await;
                }
            }
        });
    }
    callers.join_all().await;
}

async fn expire(server: &Server, grains: u64) {
    const LEFT: &str = "SELECT FROM gristmill_state WHERE kind = 'message'
        UNION ALL SELECT FROM gristmill_rows LIMIT 1";
    let session = server.session("bench").await;
    jump_clock(DAY * (RETENTION_DAYS + 1));
    while TURNS.load(Relaxed) < grains || !session.query(LEFT, &[]).await.unwrap().is_empty() {
        sleep(POLL_INTERVAL).await;
    }
}

/// Runs a phase concurrently with the other calls, and reports both.
async fn measure_phase(name: &str, context: &ClusterContext, grains: u64, work: impl Future<Output = ()>) -> Phase {
    TURNS.store(0, Relaxed);
    let began = Instant::now();
    let mut calls = JoinSet::new();
    tokio::select! {
        biased;
        () = work => {}
        () = call_accounts(context, &mut calls) => {}
        () = print_progress(name, grains) => {}
    }
    let grains_per_second = grains as f64 / began.elapsed().as_secs_f64();

    let sent = calls.len();
    let mut latencies: Vec<_> = calls.join_all().await.into_iter().flatten().collect();
    latencies.sort_unstable();
    let success = 100.0 * latencies.len() as f64 / sent as f64;
    report(name, "throughput", "grains/s", vec![grains_per_second]);
    report(name, "other calls that succeed", "%", vec![success]);
    if let Some(latency) = latencies.get(latencies.len() * 99 / 100) {
        report(name, "p99 of other calls", "ms", vec![latency.as_secs_f64() * 1e3]);
    }
    Phase { grains_per_second, success }
}

/// Starts calls at a fixed rate. Each returns its latency if it succeeds.
async fn call_accounts(context: &ClusterContext, calls: &mut JoinSet<Option<Duration>>) {
    let mut ticks = interval(Duration::from_secs(1).div_f64(setting("RATE", 200) as f64));
    for number in (0..ACCOUNTS).cycle() {
        let due = ticks.tick().await;
        let account = AccountClient::new(context, number.to_string());
        calls.spawn(async move { account.deposit().await.ok().map(|()| due.elapsed()) });
    }
}

async fn print_progress(name: &str, grains: u64) {
    let mut before = 0;
    loop {
        sleep(PROGRESS_INTERVAL).await;
        let done = TURNS.load(Relaxed);
        let rate = (done - before) / PROGRESS_INTERVAL.as_secs();
        eprintln!("{name}: {done} of {grains}, {rate} a second, {:.0} MB resident", resident() / 1e6);
        before = done;
    }
}

async fn measure() {
    let grains = setting("GRAINS", 1_000_000);
    // Reading the clock is slower after the first jump, which must not favour the creation.
    jump_clock(Duration::ZERO);
    let server = Server::start_with("expiry", "fsync=on shared_buffers=512MB").await.unwrap();
    let url = server.create("bench", "").await + "?sslmode=disable";
    let config = ClusterConfig::builder("bench")
        .storage(PostgresStorage::connect(&url).await.unwrap())
        .kind(Kind::of::<Message>().idle_after(IDLE_TIME))
        .kind(Kind::of::<Account>());
    let (_member, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();

    let creation = measure_phase("creation", &context, grains, create(&context, grains)).await;
    while context.metrics().unwrap().activations > ACCOUNTS {
        sleep(POLL_INTERVAL).await;
    }
    let expiry = measure_phase("expiry", &context, grains, expire(&server, grains)).await;

    let ratio = expiry.grains_per_second / creation.grains_per_second;
    report("expiry", "throughput relative to the creation", "times", vec![ratio]);
    assert!(ratio >= 0.5, "the grains expire at less than half the rate of their creation");
    assert!(expiry.success >= 99.0, "more than 1 % of the other calls have failed");
}

fn main() {
    run(async { timeout(TIMEOUT, measure()).await.unwrap() });
}
