//! `admin`: a metrics scrape and the first page of the lists, on a member with `GRAINS` (1,000,000) active grains of 40
//! kinds with 10 methods each. Its PostgreSQL has as many stored grains and as many waiting calls, for a kind that no
//! member hosts, and 140 dead letters.
//!
//! `drain`: calls while one of five members is drained and resumes hosting. That member makes half of these calls, and
//! a client the other half.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, missing_docs)] // a benchmark reports by failing

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, UNIX_EPOCH};

use futures_util::{StreamExt as _, stream};
use gristmill::storage::{Commit, GrainStorage as _, PostgresStorage, RowChange};
use gristmill::{
    Call, ClusterActor, ClusterConfig, ClusterContext, ClusterIdentity, Grain, GrainContext, GrainError, Kind, Reply,
};
use gristmill_admin::Admin;
use gristmill_benches::{
    Number, NumberGrain, OtherProcess, argument, repetitions, report, run, say, setting, start_member, wanted,
};
use gristmill_core::transaction::StoredCall;
use gristmill_core::transaction::keys::Table;
use gristmill_support::postgres;
use prost::Message as _;
use tokio::task::JoinSet;
use tokio::time::sleep;

const KINDS: u64 = 40;

static DONE: AtomicBool = AtomicBool::new(false);

fn kind(name: &str) -> Kind {
    Kind::new(name, NumberGrain::default).idle_after(None)
}

struct AnyMethod;

impl Grain for AnyMethod {
    async fn receive(&mut self, _: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        Reply::empty()
    }
}

async fn fill(storage: &PostgresStorage, grains: u64) {
    let sent = UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    let call = |number: u64| {
        let grain = ClusterIdentity::new("payment", number.to_string());
        let call = StoredCall::new(&grain, "capture", r#"{"cents":4810}"#.into(), number.into());
        (grain, StoredCall { sent, sender: Some(("order", number.to_string()).into()), ..call })
    };
    for first in (0..grains).step_by(5_000) {
        let calls = (first..grains.min(first + 5_000)).map(call);
        let rows =
            calls.map(|(grain, call)| (Table::Inbox.key(&grain, &[]), RowChange::Append(call.encode_to_vec().into())));
        storage.commit(&Commit::new(None, rows.collect())).await.unwrap();
    }
    let dead_letters = (0..140).map(call).map(|(grain, call)| {
        let call = StoredCall { refused: sent, refusal: "no exchange rate".into(), ..call };
        (Table::DeadLetters.key(&grain, &[&call.id]), RowChange::Set(call.encode_to_vec().into()))
    });
    storage.commit(&Commit::new(None, dead_letters.collect())).await.unwrap();
    let states = format!("SELECT 'payment', n::text, n, 1, '{{}}' FROM generate_series(1, {grains}) n");
    let insert = format!("INSERT INTO gristmill_state (kind, identity, version, schema, data) {states}; ANALYZE");
    storage.execute_batch(&insert).await.unwrap();
}

/// Returns the response, and the time that it took in milliseconds.
fn get(address: SocketAddr, path: &str) -> (String, f64) {
    let begun = Instant::now();
    let mut socket = TcpStream::connect(address).unwrap();
    let mut text = String::new();
    socket.write_all(format!("GET {path} HTTP/1.0\r\nhost: localhost\r\n\r\n").as_bytes()).unwrap();
    socket.read_to_string(&mut text).unwrap();
    (text, begun.elapsed().as_secs_f64() * 1e3)
}

async fn admin() {
    let Some(server) = postgres::Server::start("operating").await else { return };
    let storage = PostgresStorage::connect(&(server.create("operating", "").await + "?sslmode=disable")).await.unwrap();
    let grains = setting("GRAINS", 1_000_000);
    fill(&storage, grains).await;
    let kinds = (0..KINDS).map(|number| Kind::new(format!("kind{number}"), || AnyMethod).idle_after(None));
    let config = ClusterConfig::builder("bench").storage(storage);
    let config = kinds.fold(config, |config, kind| config.kind(kind)).build().unwrap();
    let address = Admin::new(&config).data_access("localhost").serve("127.0.0.1:0").await.unwrap().address();
    let started = Instant::now();
    let (_cluster, context) = ClusterActor::start_member(config).await.unwrap();
    let name = move || {
        while !get(address, "/api/cluster").0.contains("payment has 140 dead letters") {
            std::thread::sleep(Duration::from_secs(1));
        }
        report("/api/cluster", "until it names the dead letters", "s", vec![started.elapsed().as_secs_f64()]);
    };
    tokio::task::spawn_blocking(name).await.unwrap();
    let call = async |number: u64| {
        let grain = context.grain((format!("kind{}", number % KINDS), number.to_string()));
        grain.request_encoded(format!("method{}", number / KINDS % 10), Default::default()).await.unwrap()
    };
    stream::iter(0..grains).map(call).buffer_unordered(100).count().await;
    let measure = move || {
        for (path, expected, times) in [
            ("/metrics", &*format!("\ngristmill_activations {grains}"), 1),
            ("/api/calls", r#""status":"refused""#, 50),
            ("/api/calls?status=waiting", r#""status":"waiting""#, 50),
            ("/api/calls?status=waiting&kind=payment", r#""status":"waiting""#, 50),
            ("/api/calls?status=failing", r#""calls":[]"#, 1),
            ("/api/grains/payment", r#""names":["1","#, 1),
        ] {
            let request = |_| {
                std::thread::sleep(Duration::from_millis(50));
                let (text, time) = get(address, path);
                assert_eq!(text.matches(expected).count(), times, "{text}");
                time
            };
            report(path, format_args!("{grains} grains and waiting calls"), "ms", (0..100).map(request).collect());
        }
    };
    tokio::task::spawn_blocking(measure).await.unwrap();
}

async fn drain() {
    let (_cluster, member) = start_member(kind("number"), "127.0.0.1:0", &[]).await;
    let others: Vec<_> = (0..4).map(|_| OtherProcess::start(member.address().as_str())).collect();
    let config = ClusterConfig::builder("bench").seeds([&*others[0].said]).build().unwrap();
    let (_client, client) = ClusterActor::start_client(config).await.unwrap();
    let callers: JoinSet<_> =
        (0..100).map(|number| call([&member, &client][number % 2].clone(), number * 100)).collect();
    let operator = client.operator("bench");
    let mut id = member.id();
    let mut times = Vec::new();
    for _ in 0..repetitions() {
        sleep(Duration::from_secs(2)).await;
        let begun = Instant::now();
        id = operator.drain(id).await.unwrap().id;
        times.push(begun.elapsed().as_secs_f64());
        sleep(Duration::from_secs(1)).await;
        id = operator.host(id).await.unwrap().id;
    }
    sleep(Duration::from_secs(1)).await;
    DONE.store(true, Ordering::Relaxed);
    let (calls, slowest): (Vec<_>, _) = callers.join_all().await.into_iter().unzip();
    report("drain", "until the member is back", "s", times);
    report("drain", "calls, all successful", "calls", vec![calls.iter().sum()]);
    report("drain", "slowest call of each caller", "ms", slowest);
}

/// Calls 10,000 grains round-robin. Returns the number of calls, and the maximum latency in milliseconds.
async fn call(context: ClusterContext, first: usize) -> (f64, f64) {
    let mut calls = 0;
    let mut slowest = Duration::ZERO;
    while !DONE.load(Ordering::Relaxed) {
        let begun = Instant::now();
        let name = ((first + calls) % 10_000).to_string();
        let _: Number = context.request(("number", name), Number { value: 1 }).await.unwrap();
        calls += 1;
        slowest = slowest.max(begun.elapsed());
    }
    (calls as f64, slowest.as_secs_f64() * 1e3)
}

fn main() {
    if let Some(seed) = argument() {
        return run(async move {
            let (_cluster, context) = start_member(kind("number"), "127.0.0.1:0", &[&seed]).await;
            say(context.address());
            std::future::pending().await
        });
    }
    if wanted("drain") {
        run(drain());
    }
    if wanted("admin") {
        run(admin());
    }
}
