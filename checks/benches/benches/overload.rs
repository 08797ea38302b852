//! The goodput of an overloaded grain: calls per second that are answered before their deadline, relative to the
//! grain's throughput with only a few callers.
//!
//! A turn sleeps, as if it waited for a database. Calls arrive in an open loop at 2, 4 and 10 times the grain's
//! capacity, from the grain's own node and from a client over loopback.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs)] // a benchmark reports by failing

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use gristmill::{Call, ClusterActor, ClusterConfig, Grain, GrainContext, GrainError, GrainRef, Kind, Reply};
use gristmill_benches::{report, run, wanted};

/// The timeout of every call.
const DEADLINE: Duration = Duration::from_secs(1);
/// The time until the queue length is stable.
const WARM_UP: Duration = Duration::from_secs(1);
const MEASURED: Duration = Duration::from_secs(1);

/// Spends on each message the number of milliseconds in the grain's name.
struct Slow;

impl Grain for Slow {
    async fn receive(&mut self, _: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        let turn = context.identity().identity.parse().map_err(GrainError::internal)?;
        tokio::time::sleep(Duration::from_millis(turn)).await;
        Reply::empty()
    }
}

/// Returns the replies per second with four callers, each with one call in flight.
async fn capacity(grain: &GrainRef) -> f64 {
    let answered = Arc::new(AtomicU64::new(0));
    let callers: Vec<_> = (0..4)
        .map(|_| {
            let grain = grain.clone();
            let answered = Arc::clone(&answered);
            tokio::spawn(async move {
                loop {
                    grain.request::<_, ()>(()).await.unwrap();
                    answered.fetch_add(1, Ordering::Relaxed);
                }
            })
        })
        .collect();
    let rate = rate(&answered).await;
    callers.iter().for_each(tokio::task::JoinHandle::abort);
    rate
}

async fn rate(answered: &AtomicU64) -> f64 {
    let before = answered.load(Ordering::Relaxed);
    let began = Instant::now();
    tokio::time::sleep(MEASURED).await;
    (answered.load(Ordering::Relaxed) - before) as f64 / began.elapsed().as_secs_f64()
}

/// Returns the replies per second at an offered load of `offered` calls per second.
async fn goodput(grain: &GrainRef, offered: f64) -> f64 {
    let answered = Arc::new(AtomicU64::new(0));
    let caller = tokio::spawn({
        let grain = grain.clone();
        let answered = Arc::clone(&answered);
        async move {
            let began = Instant::now();
            let mut sent = 0.0;
            loop {
                while sent < began.elapsed().as_secs_f64() * offered {
                    sent += 1.0;
                    let grain = grain.clone();
                    let answered = Arc::clone(&answered);
                    tokio::spawn(async move {
                        if grain.request::<_, ()>(()).await.is_ok() {
                            answered.fetch_add(1, Ordering::Relaxed);
                        }
                    });
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
    });
    tokio::time::sleep(WARM_UP).await;
    let rate = rate(&answered).await;
    caller.abort();
    // Let the last calls complete.
    tokio::time::sleep(DEADLINE).await;
    rate
}

fn main() {
    run(async {
        let kind = Kind::new("slow", || Slow);
        let member = ClusterConfig::builder("bench").kind(kind).build().unwrap();
        let (_member, here) = ClusterActor::start_member(member).await.unwrap();
        let client = ClusterConfig::builder("bench").seeds([here.address().as_str()]).build().unwrap();
        let (_client, elsewhere) = ClusterActor::start_client(client).await.unwrap();
        for (origin, context) in [("same node", here), ("client", elsewhere)] {
            for turn in [1, 10, 50] {
                let case = |load: u32| format!("{origin}, turns of {turn} ms, load x{load} ");
                let loads: Vec<_> = [2, 4, 10].into_iter().filter(|load| wanted(&case(*load))).collect();
                if loads.is_empty() {
                    continue;
                }
                let grain = context.grain(("slow", turn.to_string())).deadline(DEADLINE);
                let capacity = capacity(&grain).await;
                for load in loads {
                    let share = goodput(&grain, capacity * f64::from(load)).await / capacity * 100.0;
                    report(case(load).trim_end(), "goodput", "%", vec![share]);
                }
            }
        }
    });
}
