//! One member on each of several databases, and how the work divides among the servers of Citus.
//!
//! `DATABASES` has entries of the form `NAME=URL`, separated by spaces. Each URL names a superuser, and a single
//! PostgreSQL or a Citus coordinator on this machine. The benchmark works in a schema of its own.

use std::collections::BTreeMap;

use gristmill_benches::{alternating, repetitions, report, setting};
use gristmill_support::target::Target;

use crate::database::{Database, Observer};
use crate::load::{Pace, Workload, loop_time};
use crate::system::{Service, System};

const WORKLOADS: [(&str, Workload); 2] = [("increment", Workload::Increment), ("transfer", Workload::Transfer)];

/// The size of Gristmill's tables on a server, with their indexes. Citus hides shards from other applications.
const STORED_BYTES: &str = "SELECT sum(pg_total_relation_size(oid)) FROM pg_class
    WHERE relkind = 'r' AND relname LIKE 'gristmill%' AND relnamespace = current_schema()::regnamespace";

/// The values of all rounds, by case, metric and unit.
type Results = BTreeMap<(String, String, &'static str), Vec<f64>>;

pub(crate) async fn run() {
    let databases = std::env::var("DATABASES").expect("set DATABASES to entries of the form NAME=URL");
    let databases = Vec::from_iter(databases.split_whitespace().map(|entry| entry.split_once('=').unwrap()));
    let mut results = Results::new();
    for round in 0..repetitions() {
        for (name, url) in alternating(round, databases.len()).map(|index| databases[index]) {
            let target = Target::at(url).await;
            measure(name, &target, &mut results).await;
            target.remove().await;
        }
    }
    for ((case, metric, unit), values) in results {
        report(case, metric, unit, values);
    }
}

async fn measure(name: &str, target: &Target, results: &mut Results) {
    let system = System::start(Database::given(target).await, Service::members(1)).await;
    let mut workers = Vec::new();
    for worker in if target.is_distributed { target.workers().await } else { Vec::new() } {
        let session = worker.session().await;
        session.batch_execute("SET citus.show_shards_for_app_name_prefixes = '*'").await.unwrap();
        workers.push(Observer::new(session).await);
    }
    let servers = || [&system.database.server].into_iter().chain(&workers);
    let label = |number: usize| if number == 0 { "coordinator".into() } else { format!("worker {number}") };
    let usage = async || {
        let mut all = Vec::new();
        for server in servers() {
            all.push((server.cpu(), server.wal_bytes().await as f64));
        }
        all
    };
    let mut add = |case: &str, metric: String, unit, value| {
        results.entry((format!("{case}: {name}"), metric, unit)).or_default().push(value);
    };
    for (case, workload) in WORKLOADS {
        let mut connections = system.load.connect(setting("CALLERS", 100).try_into().unwrap()).await;
        system.load.run(&mut connections, workload, Pace::Closed(loop_time() / 4)).await;
        system.drain().await;
        let before = usage().await;
        let mut period = system.begin().await;
        system.load.run(&mut connections, workload, Pace::Closed(loop_time())).await;
        system.drain().await;
        let measurement = system.lap(&mut period).await;
        let after = usage().await;
        system.check().await;
        eprintln!("{case}: {name}: {:.0} op/s", measurement.per_second);
        add(case, "throughput".into(), "op/s", measurement.per_second);
        add(case, "p50".into(), "ms", measurement.p50);
        let operations = measurement.per_second * measurement.seconds;
        for (number, (before, after)) in before.into_iter().zip(after).enumerate() {
            add(case, format!("CPU of {}", label(number)), "us/op", (after.0 - before.0) / operations);
            add(case, format!("WAL of {}", label(number)), "B/op", (after.1 - before.1) / operations);
        }
    }
    let mut sizes = Vec::new();
    for server in servers() {
        sizes.push(server.number(STORED_BYTES).await as f64);
    }
    for (number, size) in sizes.iter().enumerate() {
        add("stored bytes", format!("share of {}", label(number)), "%", 100.0 * size / sizes.iter().sum::<f64>());
    }
}
