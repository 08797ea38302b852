//! A metrics scrape of a member with `GRAINS` (1,000,000) grains of 40 kinds, and calls while one of five members is
//! drained and resumes hosting. That member makes half of these calls, and a client the other half.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, missing_docs)] // a benchmark reports by failing

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};
use gristmill::{ClusterActor, ClusterConfig, ClusterContext, Kind};
use gristmill_admin::Admin;
use gristmill_benches::{
    Number, NumberGrain, OtherProcess, argument, repetitions, report, run, say, setting, start_member, wanted,
};
use tokio::task::JoinSet;
use tokio::time::sleep;

const KINDS: u64 = 40;

static DONE: AtomicBool = AtomicBool::new(false);

fn kind(name: &str) -> Kind {
    Kind::new(name, NumberGrain::default).idle_after(None)
}

async fn scrape() {
    let kinds = (0..KINDS).map(|number| kind(&format!("kind{number}")));
    let config = kinds.fold(ClusterConfig::builder("bench"), |config, kind| config.kind(kind)).build().unwrap();
    let address = Admin::new(&config).serve("127.0.0.1:0").await.unwrap().address();
    let (grains, (_cluster, context)) =
        (setting("GRAINS", 1_000_000), ClusterActor::start_member(config).await.unwrap());
    let call =
        |value| context.request::<_, Number>((format!("kind{}", value % KINDS), format!("{value}")), Number { value });
    stream::iter(0..grains).map(call).buffer_unordered(100).map(Result::unwrap).count().await;
    let scrape = move |_| {
        let (begun, mut socket, mut text) = (Instant::now(), TcpStream::connect(address).unwrap(), String::new());
        socket.write_all(b"GET /metrics HTTP/1.0\r\nhost: localhost\r\n\r\n").unwrap();
        socket.read_to_string(&mut text).unwrap();
        assert!(text.contains(&format!("\ngristmill_activations {grains}")), "{text}");
        begun.elapsed().as_secs_f64() * 1e3
    };
    let times = tokio::task::spawn_blocking(move || (0..100).map(scrape).collect()).await.unwrap();
    report("scrape", format_args!("{grains} grains of {KINDS} kinds"), "ms", times);
}

async fn drain() {
    let (_cluster, member) = start_member(kind("number"), "127.0.0.1:0", &[]).await;
    let others: Vec<_> = (0..4).map(|_| OtherProcess::start(member.address().as_str())).collect();
    let config = ClusterConfig::builder("bench").seeds([&*others[0].said]).build().unwrap();
    let (_client, client) = ClusterActor::start_client(config).await.unwrap();
    let callers: JoinSet<_> =
        (0..100).map(|number| call([&member, &client][number % 2].clone(), number * 100)).collect();
    let (operator, mut id, mut times) = (client.operator("bench"), member.id(), Vec::new());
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
    let (mut calls, mut slowest) = (0, Duration::ZERO);
    while !DONE.load(Ordering::Relaxed) {
        let (begun, name) = (Instant::now(), ((first + calls) % 10_000).to_string());
        let _: Number = context.request(("number", name), Number { value: 1 }).await.unwrap();
        (calls, slowest) = (calls + 1, slowest.max(begun.elapsed()));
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
    if wanted("scrape") {
        run(scrape());
    }
}
