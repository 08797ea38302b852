//! A scale-out and a rolling restart with movable grains of 1 KB, compared with grains that a move resets.
//!
//! Three member processes without a database host `GRAINS` (100000) grains, and a client changes `RATE` (2000) of them
//! per second. A fourth member joins. Then each member is replaced: a new one joins, and the old one shuts down. After
//! each of the two phases, the client changes every grain and checks its whole state. `REPS` (1) repeats both runs.
//!
//! The run fails if a call or a shutdown fails, or a movable grain loses a change. Times are only printed.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs)] // a benchmark reports by failing

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};
use gristmill::{ClusterActor, ClusterConfig, ClusterConfigBuilder, ClusterContext, Kind, Shutdown};
use gristmill_benches::{OtherProcess, argument, report, run, say, setting};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::interval;

const MEMBERS: usize = 3;
const STATE_BYTES: usize = 1_024;
const MAX_IN_FLIGHT: usize = 256;
/// For calls and shutdowns. Generous, because a slow call on a busy machine is not a failure.
const TIMEOUT: Duration = Duration::from_secs(60);

const MOVABLE: &str = "movable";
const RESETTING: &str = "resetting";

#[derive(Default, Clone, Serialize, Deserialize)]
struct Note {
    text: String,
}

#[gristmill::grain(memory, movable, name_type = usize)]
impl Note {
    fn replace(&mut self, text: String) -> String {
        std::mem::replace(&mut self.text, text)
    }
}

#[derive(Default, Clone)]
struct ResettingNote {
    text: String,
}

#[gristmill::grain(memory, kind = "note", name_type = usize)]
impl ResettingNote {
    fn replace(&mut self, text: String) -> String {
        std::mem::replace(&mut self.text, text)
    }
}

/// The processes of a cluster, oldest first.
struct Members {
    form: &'static str,
    processes: VecDeque<OtherProcess>,
}

struct Client {
    context: ClusterContext,
    /// The number of acknowledged changes of each grain.
    changes: Vec<Mutex<u64>>,
    resets: AtomicU64,
}

/// In seconds.
struct Times {
    restart: f64,
    /// Of the calls during the restart.
    p99: f64,
    worst_latency: f64,
}

fn main() {
    match argument() {
        Some(argument) => run(serve(argument)),
        None => run(compare()),
    }
}

async fn compare() {
    let mut resetting = Vec::new();
    let mut movable = Vec::new();
    for _ in 0..setting("REPS", 1) {
        resetting.push(measure(RESETTING).await);
        movable.push(measure(MOVABLE).await);
    }
    for (form, rounds) in [(RESETTING, &resetting), (MOVABLE, &movable)] {
        report(form, "rolling restart", "s", rounds.iter().map(|times| times.restart).collect());
        report(form, "p99", "s", rounds.iter().map(|times| times.p99).collect());
        report(form, "worst latency", "s", rounds.iter().map(|times| times.worst_latency).collect());
    }
    let ratios = movable.iter().zip(&resetting).map(|(movable, resetting)| movable.restart / resetting.restart);
    report(MOVABLE, "rolling restart relative to resetting", "times", ratios.collect());
}

async fn measure(form: &'static str) -> Times {
    let mut members = Members { form, processes: VecDeque::new() };
    for _ in 0..MEMBERS {
        members.add().await;
    }
    let (node, context) = ClusterActor::start_client(config(members.addresses()).build().unwrap()).await.unwrap();
    let changes = (0..setting("GRAINS", 100_000)).map(|_| Mutex::default()).collect();
    let client = Client { context, changes, resets: AtomicU64::new(0) };
    client.change_all().await;

    client.under_load(members.add()).await;
    client.verify(form, "scale-out").await;

    let began = Instant::now();
    let mut latencies = client.under_load(members.replace_all()).await;
    let restart = began.elapsed().as_secs_f64();
    client.verify(form, "rolling restart").await;

    node.shutdown(Shutdown::immediate()).await.unwrap();
    latencies.sort_by(f64::total_cmp);
    Times { restart, p99: latencies[latencies.len() * 99 / 100], worst_latency: latencies[latencies.len() - 1] }
}

impl Members {
    fn addresses(&self) -> Vec<&str> {
        self.processes.iter().map(|member| member.said.as_str()).collect()
    }

    async fn add(&mut self) {
        let argument = format!("{} {}", self.form, self.addresses().join(" "));
        let member = spawn_blocking(move || OtherProcess::start(&argument)).await.unwrap();
        assert!(!member.said.is_empty(), "a member has not started");
        self.processes.push_back(member);
    }

    async fn replace_all(&mut self) {
        for _ in 0..self.processes.len() {
            self.add().await;
            let oldest = self.processes.pop_front().unwrap();
            spawn_blocking(|| oldest.end()).await.unwrap();
        }
    }
}

impl Client {
    /// Changes random grains until `work` has ended, and returns the latencies. At most one second's calls are in
    /// flight, so that a slow machine still finishes. A latency includes the wait for that limit.
    async fn under_load(&self, work: impl Future<Output = ()>) -> Vec<f64> {
        let rate = setting("RATE", 2_000);
        let mut ticks = interval(Duration::from_secs(1) / rate as u32);
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let ticks = stream::poll_fn(move |cx| ticks.poll_tick(cx).map(Some)).take_until(stopped);
        let calls = ticks.map(|due| async move {
            self.change(rand::random_range(0..self.changes.len())).await;
            due.elapsed().as_secs_f64()
        });
        let work = async {
            work.await;
            drop(stop);
        };
        tokio::join!(calls.buffer_unordered(rate as usize).collect(), work).0
    }

    /// The run with resetting grains shows that the phase moves grains, and that the client notices a loss.
    async fn verify(&self, form: &str, phase: &str) {
        self.change_all().await;
        let resets = self.resets.swap(0, Ordering::Relaxed);
        eprintln!("{form}: {resets} resets of {} grains in the {phase}", self.changes.len());
        assert_eq!(resets == 0, form == MOVABLE);
    }

    async fn change_all(&self) {
        stream::iter(0..self.changes.len()).for_each_concurrent(MAX_IN_FLIGHT, |grain| self.change(grain)).await;
    }

    async fn change(&self, grain: usize) {
        let mut changes = self.changes[grain].lock().await;
        let found = NoteClient::new(&self.context, grain).replace(text(grain, *changes + 1)).await.unwrap();
        if !found.is_empty() {
            assert_eq!(found, text(grain, *changes));
        } else if *changes > 0 {
            self.resets.fetch_add(1, Ordering::Relaxed);
        }
        *changes += 1;
    }
}

fn text(grain: usize, change: u64) -> String {
    let unit = format!("{grain:8}{change:8}");
    unit.repeat(STATE_BYTES / unit.len())
}

fn config(seeds: Vec<&str>) -> ClusterConfigBuilder {
    ClusterConfig::builder("moves").secret("known to all nodes of this benchmark").seeds(seeds).request_timeout(TIMEOUT)
}

/// Runs a member until its standard input closes. The argument is the form of its grains, followed by the seeds.
async fn serve(argument: String) {
    let mut words = argument.split_whitespace();
    let kind = if words.next() == Some(MOVABLE) { Kind::of::<Note>() } else { Kind::of::<ResettingNote>() };
    let config = config(words.collect()).kind(kind.idle_after(None)).listen("127.0.0.1:0");
    let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    say(context.address());
    spawn_blocking(|| std::io::stdin().read_line(&mut String::new())).await.unwrap().unwrap();
    cluster.shutdown(Shutdown::graceful(TIMEOUT)).await.unwrap();
    assert_eq!(context.metrics().unwrap().lost_moved_states, 0);
}
