//! The statements that two idle members send to PostgreSQL.
//!
//! Each sends fewer than 10 in a second: 5 for the witness and the storage ownership (2 without a witness), 1.1 each
//! for due calls and due reminders, 1.8 for warnings and silent sessions, and 0.4 for maintenance. To list them, run
//! `cargo test --workspace --test data idle -- --include-ignored --nocapture`.

use std::time::{Duration, Instant};

use deadpool_postgres::tokio_postgres::Client;
use gristmill::{Cluster, ClusterActor, ClusterConfig, Kind, PostgresStorage};
use gristmill_support::postgres::Server;
use gristmill_support::wait::eventually;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

const MEMBERS: usize = 2;

/// The shortest time between the starts of two rounds of a member's sweepers. The longest is one second.
const MIN_ROUND_INTERVAL: Duration = Duration::from_millis(750);

/// In one round of each member, the sweepers make 32 scans in all. Those usually take one statement per member, but a
/// slow machine splits them into several batches.
const MAX_STATEMENTS_PER_ROUND: f64 = 12.0;

#[derive(Default, Clone, Serialize, Deserialize)]
struct Counter {
    value: u64,
}

#[gristmill::grain]
impl Counter {
    fn add(&mut self) {
        self.value += 1;
    }
}

#[derive(Clone, Copy)]
enum Discovery {
    Witness,
    Seeds,
}

struct IdleCluster {
    _members: Vec<Cluster>,
    admin: Client,
    _server: Server,
}

impl IdleCluster {
    async fn start(discovery: Discovery) -> Option<Self> {
        let server = Server::start_with("idle", "fsync=off shared_preload_libraries=pg_stat_statements").await?;
        let admin = server.session("postgres").await;
        admin.batch_execute("CREATE EXTENSION pg_stat_statements").await.unwrap();
        let mut members = Vec::new();
        let mut seeds = Vec::new();
        for _ in 0..MEMBERS {
            let storage = PostgresStorage::connect(&server.url("postgres")).await.unwrap();
            let config = ClusterConfig::builder("idle").storage(storage).kind(Kind::of::<Counter>());
            let config = match discovery {
                Discovery::Witness => config.witness(),
                Discovery::Seeds => config.seeds(seeds.clone()),
            };
            let (member, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
            CounterClient::new(&context, "counter").add().await.unwrap();
            seeds.push(context.address().to_string());
            members.push(member);
        }
        Some(Self { _members: members, admin, _server: server })
    }

    /// The executions of the statements that match a regular expression, since the last reset.
    async fn count(&self, pattern: &str) -> f64 {
        let sum = "SELECT COALESCE(sum(calls), 0)::float8 FROM pg_stat_statements
            WHERE query ~ $1 AND query !~ 'pg_stat_statements'";
        self.admin.query_one(sum, &[&pattern]).await.unwrap().get(0)
    }

    /// Returns a time before the reset.
    async fn reset(&self) -> Instant {
        let before = Instant::now();
        self.admin.batch_execute("SELECT pg_stat_statements_reset()").await.unwrap();
        before
    }

    async fn print_statements(&self, since: Instant) {
        let all = r"SELECT calls::float8, left(regexp_replace(query, '/\*.*?\*/|\s+', ' ', 'g'), 100)
            FROM pg_stat_statements WHERE query !~ 'pg_stat_statements' ORDER BY 1 DESC";
        for row in self.admin.query(all, &[]).await.unwrap() {
            println!("{:5.2}/s {}", row.get::<_, f64>(0) / since.elapsed().as_secs_f64(), row.get::<_, &str>(1));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scans_of_a_round_are_batched() {
    let Some(cluster) = IdleCluster::start(Discovery::Witness).await else { return };
    let since = cluster.reset().await;
    // Long enough for three complete rounds, which would exceed the bound without batching.
    sleep(Duration::from_secs(3)).await;
    eventually("the slots are swept", async || cluster.count("gristmill_scan_1").await >= 8.0).await;
    let statements = cluster.count("gristmill_scan_1").await;
    // One round may be in flight at the reset, and the next may begin right after it.
    let rounds = 2.0 + since.elapsed().div_duration_f64(MIN_ROUND_INTERVAL).floor();
    assert!(statements <= MAX_STATEMENTS_PER_ROUND * rounds, "{statements} statements in at most {rounds} rounds");
}

async fn assert_at_most_20_statements_a_second(discovery: Discovery) {
    let Some(cluster) = IdleCluster::start(discovery).await else { return };
    cluster.reset().await;
    eventually("the start is over", async || cluster.count("gristmill_take_reminders_1").await >= 8.0).await;
    let since = cluster.reset().await;
    // It spans several of the checks that a member makes every 5 s.
    sleep(Duration::from_secs(29)).await;
    let rate = cluster.count("").await / since.elapsed().as_secs_f64();
    cluster.print_statements(since).await;
    println!("{rate:5.2}/s in all");
    assert!(rate <= 20.0, "{rate} statements a second");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "drill"]
async fn two_members_with_the_witness_send_20_a_second() {
    assert_at_most_20_statements_a_second(Discovery::Witness).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn two_members_with_seeds_send_20_a_second() {
    assert_at_most_20_statements_a_second(Discovery::Seeds).await;
}
