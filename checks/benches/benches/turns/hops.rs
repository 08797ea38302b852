//! The number of tasks that run one after another in a keyed call. On a busy runtime, each waits for its turn.
//!
//! A member, a client and the connections to PostgreSQL share one thread with a task that blocks it in rounds. Any
//! other task that is woken waits for the next round, and all I/O finishes within one. The rounds during a call are
//! therefore its dependent hops. Those on a member's control thread are not counted. A slow disk adds rounds, so read
//! the minimum.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::task::Poll;
use std::time::Duration;

use gristmill::{ClusterActor, ClusterContext, Kind};
use gristmill_benches::{repetitions, report};

use crate::database::Database;
use crate::node;

/// Longer than a commit.
const ROUND: Duration = Duration::from_millis(10);

#[gristmill::value]
#[derive(Default, Clone)]
struct Counter(u64);

#[gristmill::grain]
impl Counter {
    fn add(&mut self) {
        self.0 += 1;
    }
}

pub(crate) async fn run() {
    let database = Database::start().await;
    let url = database.url.clone();
    let measure_on_own_thread = move || {
        // The sockets are polled after each task.
        let runtime = tokio::runtime::Builder::new_current_thread().event_interval(1).enable_all().build().unwrap();
        runtime.block_on(async { tokio::spawn(measure(url)).await.unwrap() });
    };
    tokio::task::spawn_blocking(measure_on_own_thread).await.unwrap();
}

async fn measure(url: String) {
    let config = node::config(&url).await.kind(Kind::of::<Counter>());
    let (_member, local) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    let (_client, remote) = ClusterActor::start_client(node::config(&url).await.build().unwrap()).await.unwrap();
    for (place, context) in [("local", local), ("remote", remote)] {
        let mut first = Vec::new();
        let mut later = Vec::new();
        // The first repetition opens the connections.
        for repetition in 0..=repetitions() {
            let name = format!("{place} {repetition}");
            first.push(count_hops(&context, &name, "first").await);
            later.push(count_hops(&context, &name, "later").await);
        }
        report(format_args!("{place} keyed call that activates its grain"), "hops", "tasks", first.split_off(1));
        report(format_args!("{place} keyed call of an active grain"), "hops", "tasks", later.split_off(1));
    }
}

async fn count_hops(context: &ClusterContext, name: &str, key: &str) -> f64 {
    let rounds = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&rounds);
    let blocker = tokio::spawn(poll_fn(move |task| {
        std::thread::sleep(ROUND);
        counted.fetch_add(1, Relaxed);
        task.waker().wake_by_ref();
        Poll::<()>::Pending
    }));
    CounterClient::new(context, name).add().once(key).await.unwrap();
    blocker.abort();
    rounds.load(Relaxed).into()
}
