//! Calls and one-way messages to grains of another process over loopback, compared with bare cells behind a socket.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs)] // a benchmark reports by failing

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use gristmill::{ClusterActor, ClusterConfig, GrainError};
use gristmill_benches::bare::{self, Client};
use gristmill_benches::{
    Echo, IN_FLIGHT, OtherProcess, PAYLOAD, argument, closed_loop, compare_calls, repetitions, report, run, say, wanted,
};

const GRAINS: usize = 1_000;
/// Bytes of a large message, which just fits into a frame.
const LARGE: usize = (16 << 20) - 1_000;
const TELLS: u64 = 1_000_000;

static TOLD: AtomicU64 = AtomicU64::new(0);

#[gristmill::grain]
trait Remote {
    async fn echo(&mut self, echo: Echo) -> Result<Echo, GrainError>;

    #[call(one_way)]
    async fn tell(&mut self, echo: Echo);

    /// Returns the number of one-way messages that this process has received.
    async fn told(&mut self) -> Result<u64, GrainError>;
}

#[derive(Default)]
struct Echoes;

impl Remote for Echoes {
    async fn echo(&mut self, echo: Echo) -> Result<Echo, GrainError> {
        Ok(echo)
    }

    async fn tell(&mut self, _: Echo) {
        TOLD.fetch_add(1, Ordering::Relaxed);
    }

    async fn told(&mut self) -> Result<u64, GrainError> {
        Ok(TOLD.load(Ordering::Relaxed))
    }
}

async fn serve() {
    let kind = Echoes::kind(Echoes::default).mailbox(usize::MAX.try_into().unwrap());
    let config = ClusterConfig::builder("bench").kind(kind).build().unwrap();
    let (_cluster, context) = ClusterActor::start_member(config).await.unwrap();
    say(context.address());
    std::future::pending::<()>().await;
}

fn name(index: usize) -> String {
    format!("g{}", index % GRAINS)
}

/// Returns the messages per second of four producers. `told` returns the number received so far.
async fn flood<F, G>(tell: impl Fn(usize) -> F + Copy + Send + 'static, told: impl Fn() -> G) -> f64
where
    F: Future<Output = ()> + Send,
    G: Future<Output = u64>,
{
    let before = told().await;
    let began = Instant::now();
    let producers: Vec<_> = (0..4)
        .map(|producer| {
            tokio::spawn(async move {
                for index in (producer..TELLS as usize).step_by(4) {
                    tell(index).await;
                    if index % 512 < 4 {
                        tokio::task::yield_now().await;
                    }
                }
            })
        })
        .collect();
    for producer in producers {
        producer.await.unwrap();
    }
    while told().await - before < TELLS {
        tokio::task::yield_now().await;
    }
    TELLS as f64 / began.elapsed().as_secs_f64()
}

async fn compare() {
    let member = OtherProcess::start("serve");
    let cells = OtherProcess::start("bare");
    let config = ClusterConfig::builder("bench").seeds([member.said.as_str()]).build().unwrap();
    let (_cluster, context) = ClusterActor::start_member(config).await.unwrap();
    let grains: Vec<_> = (0..GRAINS).map(|index| RemoteClient::new(&context, name(index))).collect();
    let grains: &'static [RemoteClient] = grains.leak();
    let client: &'static Client = Box::leak(Box::new(Client::connect(&cells.said).await));

    let call_grain = |task: usize| {
        let mut turn = task * 31;
        move || {
            turn += 7;
            let grain = &grains[turn % GRAINS];
            async move {
                grain.echo(Echo::new()).await.unwrap();
            }
        }
    };
    let call_cell = |task: usize| {
        let mut turn = task * 31;
        move || {
            turn += 7;
            async move {
                assert_eq!(client.call(name(turn), Echo::new().payload).await.len(), PAYLOAD);
            }
        }
    };
    compare_calls(&IN_FLIGHT, ("remote grain", call_grain), ("bare cell", call_cell)).await;

    if wanted("first call") {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let call_new = |_| {
            let context = context.clone();
            move || {
                let grain = RemoteClient::new(&context, format!("new{}", NEXT.fetch_add(1, Ordering::Relaxed)));
                async move {
                    grain.echo(Echo::new()).await.unwrap();
                }
            }
        };
        for in_flight in IN_FLIGHT {
            let mut rates = Vec::new();
            for _ in 0..repetitions() {
                rates.push(closed_loop(in_flight, call_new).await.per_second);
            }
            report("remote grain", format!("first call x{in_flight}"), "op/s", rates);
        }
    }

    if wanted("beside large") {
        let mut alone = Vec::new();
        let mut beside = Vec::new();
        let mut transfers = Vec::new();
        let large = Echo { payload: vec![7; LARGE].into() };
        for _ in 0..repetitions() {
            alone.push(closed_loop(100, call_grain).await.p99);
            let done = Arc::new(AtomicU64::new(0));
            let large = large.clone();
            let began = Instant::now();
            let transfer = tokio::spawn({
                let done = Arc::clone(&done);
                async move {
                    loop {
                        grains[0].echo(large.clone()).await.unwrap();
                        done.fetch_add(1, Ordering::Relaxed);
                    }
                }
            });
            beside.push(closed_loop(100, call_grain).await.p99);
            transfers.push(done.load(Ordering::Relaxed) as f64 / began.elapsed().as_secs_f64());
            transfer.abort();
            let _ = transfer.await;
        }
        let ratios = beside.iter().zip(&alone).map(|(beside, alone)| beside / alone).collect();
        report("remote grain", "call x100 p99", "us", alone);
        report("remote grain", "call x100 p99 with concurrent large messages", "us", beside);
        report("remote grain", "call x100 p99 with concurrent large messages", "times", ratios);
        report("remote grain", "large message round trips", "1/s", transfers);
    }

    if wanted("one-way") {
        let mut rates = Vec::new();
        let mut others = Vec::new();
        for _ in 0..repetitions() {
            let tell = move |index: usize| async move { grains[index % GRAINS].tell(Echo::new()).await.unwrap() };
            rates.push(flood(tell, || async { grains[0].told().await.unwrap() }).await);
            let tell = move |index| client.tell(name(index), Echo::new().payload);
            let told = || async {
                let told = client.call(name(0), Bytes::new()).await;
                u64::from_be_bytes(told[..].try_into().unwrap())
            };
            others.push(flood(tell, told).await);
        }
        let ratios = rates.iter().zip(&others).map(|(rate, other)| rate / other).collect();
        report("remote grain", "one-way", "msg/s", rates);
        report("bare cell", "one-way", "msg/s", others);
        report("remote grain", "one-way relative to bare cell", "times", ratios);
    }
}

fn main() {
    match argument().as_deref() {
        Some("serve") => run(serve()),
        Some("bare") => run(bare::serve((0..GRAINS).map(name), say)),
        _ => run(compare()),
    }
}
