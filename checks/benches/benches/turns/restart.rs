//! A rolling restart of members that have a million active stored grains, under a steady load from a client.
//!
//! Each grain is changed once, and stays active. Then each member is replaced as the guide says: a new one joins, and
//! the old one shuts down gracefully. A grain that has moved is activated by its next call, so at the end all are read.
//!
//! The run fails if a call has failed, a shutdown has reported an error, or a read or a stored sum is wrong.

mod client;
pub(crate) mod member;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use gristmill_benches::{OtherProcess, report, setting};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use self::client::{Calls, Client};
use crate::database::Database;
use crate::http::{Argument, Connection, Request};
use crate::load::loop_time;
use crate::role::{self, Role};
use gristmill_benches::process;

/// The values of all rounds, by metric and unit.
#[derive(Default)]
struct Results(BTreeMap<(String, &'static str), Vec<f64>>);

pub(crate) async fn run() {
    let grains = setting("GRAINS", 1_000_000).try_into().unwrap();
    let mut results = Results::default();
    let mut failures = Vec::new();
    for _ in 0..setting("REPS", 1) {
        if failures.is_empty() {
            failures = measure(grains, &mut results).await;
        }
    }
    for ((metric, unit), values) in results.0 {
        report("rolling restart", metric, unit, values);
    }
    assert!(failures.is_empty(), "{} calls have failed, the first with: {}", failures.len(), failures[0]);
}

/// Returns the errors of the calls that have failed.
async fn measure(grains: usize, results: &mut Results) -> Vec<String> {
    let database = Database::start().await;
    let mut members = Vec::new();
    for _ in 0..setting("MEMBERS", 3) {
        members.push(start_member(&database).await);
    }
    let client = Client::start(&database.url, grains).await;

    let empty = resident(&members);
    client.change_all().await;
    let active = activations(&members).await;
    assert!(active >= grains, "only {active} of {grains} grains are active");
    results.add("active grains", "grains", grains as f64);
    results.add("resident memory for each grain", "KB", (resident(&members) - empty) * 1e3 / grains as f64);
    eprintln!("{grains} grains are active");

    let (before, ()) = under_load(&client, sleep(loop_time())).await;
    let restart = async {
        let began = Instant::now();
        let members = replace(members, &database).await;
        results.add("duration", "s", began.elapsed().as_secs_f64());
        // The first calls to the grains of the last member belong to the restart.
        sleep(loop_time()).await;
        members
    };
    let (during, _members) = under_load(&client, restart).await;
    results.add_latencies("before", &before);
    results.add_latencies("during", &during);
    let failures = [before.failures, during.failures].concat();
    results.add("failed calls", "calls", failures.len() as f64);

    let began = Instant::now();
    client.read_all().await;
    results.add("reading all grains afterwards", "s", began.elapsed().as_secs_f64());
    client.check_stored(&database).await;
    client.stop().await;
    failures
}

/// Runs the load until `work` has ended.
async fn under_load<T>(client: &Client, work: impl Future<Output = T>) -> (Calls, T) {
    let has_ended = Cell::new(false);
    let work = async {
        let result = work.await;
        has_ended.set(true);
        result
    };
    tokio::join!(client.run(setting("RATE", 2_000).try_into().unwrap(), &has_ended), work)
}

async fn replace(old: Vec<OtherProcess>, database: &Database) -> Vec<OtherProcess> {
    let mut new = Vec::new();
    for member in old {
        let began = Instant::now();
        new.push(start_member(database).await);
        let joined = began.elapsed();
        spawn_blocking(|| member.end()).await.unwrap();
        eprintln!("a member has joined in {joined:.1?}, and another has left in {:.1?}", began.elapsed() - joined);
    }
    new
}

/// Does not block this thread, which generates the load.
async fn start_member(database: &Database) -> OtherProcess {
    let role = Role::Host { url: database.url.clone(), grace: Duration::from_secs(setting("GRACE_S", 60)) };
    let member = spawn_blocking(move || role.start()).await.unwrap();
    assert!(!member.said.is_empty(), "a member has not started");
    member
}

/// In megabytes.
fn resident(members: &[OtherProcess]) -> f64 {
    members.iter().map(|member| process::resident(member.id())).sum()
}

async fn activations(members: &[OtherProcess]) -> usize {
    let request = Request::new(0, "activations", Argument::Number(0));
    let mut sum = 0;
    for member in members {
        sum += Connection::open(role::port(member)).await.send(&request).await.unwrap();
    }
    sum.try_into().unwrap()
}

impl Results {
    fn add(&mut self, metric: impl Into<String>, unit: &'static str, value: f64) {
        self.0.entry((metric.into(), unit)).or_default().push(value);
    }

    fn add_latencies(&mut self, period: &str, calls: &Calls) {
        let mut latencies = calls.latencies.clone();
        latencies.sort_unstable();
        self.add(format!("calls {period}"), "calls", latencies.len() as f64);
        for (name, percent) in [("p50", 50), ("p99", 99), ("worst latency", 100)] {
            let latency = latencies[(latencies.len() - 1) * percent / 100];
            self.add(format!("{name} {period}"), "ms", latency.as_secs_f64() * 1e3);
        }
    }
}
