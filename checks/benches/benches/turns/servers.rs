//! A cluster on each of several databases, and how the work divides among the servers of Citus.
//!
//! `DATABASES` has entries of the form `NAME=URL`, separated by spaces. Each URL names a superuser, and a single
//! PostgreSQL or a Citus coordinator on this machine. If a name ends with `direct`, the member also connects to the
//! workers. The benchmark works in a schema of its own.

mod flushes;

use std::collections::BTreeMap;
use std::time::Instant;

use gristmill_benches::{alternating, repetitions, report, setting};
use gristmill_support::target::Target;

use self::flushes::Flushes;
use crate::database::{Database, Observer};
use crate::load::{Pace, Workload, loop_time};
use crate::member::{Form, Settings};
use crate::node;
use crate::system::{Service, System};

/// Each with the divisor of its number of callers. An atomic call holds both its grains, so many would mostly wait for
/// each other.
const WORKLOADS: [(&str, Workload, usize); 3] = [
    ("increment", Workload::Increment, 1),
    ("durable transfer", Workload::Transfer, 1),
    ("atomic transfer", Workload::Atomic { is_hot: false }, 5),
];

const FLUSH: &str = "flush";

/// The size of Gristmill's tables on a server, with their indexes. Citus hides shards from other applications.
const STORED_BYTES: &str = "SELECT sum(pg_total_relation_size(oid)) FROM pg_class
    WHERE relkind = 'r' AND relname LIKE 'gristmill%' AND relnamespace = current_schema()::regnamespace";

/// The values of all rounds, by case, metric and unit.
#[derive(Default)]
struct Results(BTreeMap<(String, String, &'static str), Vec<f64>>);

/// The only server or the coordinator, and then the workers.
struct Servers(Vec<Observer>);

/// What a server has used since it started.
struct Usage {
    cpu: f64,
    wal_bytes: f64,
}

pub(crate) async fn run() {
    let databases = std::env::var("DATABASES").expect("set DATABASES to entries of the form NAME=URL");
    let databases = Vec::from_iter(databases.split_whitespace().map(|entry| entry.split_once('=').unwrap()));
    let mut results = Results::default();
    for round in 0..repetitions() {
        for (name, url) in alternating(round, databases.len()).map(|index| databases[index]) {
            let target = Target::at(url).await;
            measure(name, &target, &mut results).await;
            target.remove().await;
        }
    }
    for ((case, metric, unit), values) in results.0 {
        report(case, metric, unit, values);
    }
}

async fn measure(name: &str, target: &Target, results: &mut Results) {
    let is_direct = name.ends_with("direct");
    let callers: usize = setting("CALLERS", 100).try_into().unwrap();
    let is_wanted = |case: &str| std::env::var("CASE").map_or(true, |part| case.contains(&part));
    let members = setting("MEMBERS", 1).try_into().unwrap();
    let settings = Settings { members, form: Form::Struct, retention: None, is_direct };
    let system = System::start(Database::given(target).await, Service::Gristmill(settings)).await;
    let servers = Servers::of(target).await;

    for (case, workload, divisor) in WORKLOADS.into_iter().filter(|(case, ..)| is_wanted(case)) {
        let mut connections = system.load.connect(callers.div_ceil(divisor)).await;
        system.load.run(&mut connections, workload, Pace::Closed(loop_time() / 4)).await;
        system.drain().await;
        let before = servers.usage().await;
        let mut period = system.begin().await;
        system.load.run(&mut connections, workload, Pace::Closed(loop_time())).await;
        system.drain().await;
        let measurement = system.lap(&mut period).await;
        let after = servers.usage().await;
        system.check().await;

        let case = format!("{case}: {name}");
        results.add(&case, "p50", "ms", measurement.p50);
        results.add_load(&case, measurement.per_second * measurement.seconds, measurement.seconds, &before, &after);
    }

    if is_wanted(FLUSH) {
        let mut flushes = Flushes::new(node::storage(&target.url, is_direct).await, callers);
        flushes.run(loop_time() / 4).await;
        let before = servers.usage().await;
        let began = Instant::now();
        let count = flushes.run(loop_time()).await;
        let seconds = began.elapsed().as_secs_f64();
        results.add_load(&format!("{FLUSH}: {name}"), count as f64, seconds, &before, &servers.usage().await);
        flushes.check().await;
    }

    let sizes = servers.stored_bytes().await;
    for (number, size) in sizes.iter().enumerate() {
        let share = 100.0 * size / sizes.iter().sum::<f64>();
        results.add(&format!("stored bytes: {name}"), &format!("share of {}", label(number)), "%", share);
    }
}

impl Results {
    fn add(&mut self, case: &str, metric: &str, unit: &'static str, value: f64) {
        self.0.entry((case.into(), metric.into(), unit)).or_default().push(value);
    }

    fn add_load(&mut self, case: &str, operations: f64, seconds: f64, before: &[Usage], after: &[Usage]) {
        eprintln!("{case}: {:.0} op/s", operations / seconds);
        self.add(case, "throughput", "op/s", operations / seconds);
        for (number, (before, after)) in before.iter().zip(after).enumerate() {
            let server = label(number);
            self.add(case, &format!("CPU of {server}"), "us/op", (after.cpu - before.cpu) / operations);
            self.add(case, &format!("WAL of {server}"), "B/op", (after.wal_bytes - before.wal_bytes) / operations);
        }
    }
}

impl Servers {
    async fn of(target: &Target) -> Self {
        let mut servers = vec![Observer::new(target.session().await).await];
        for worker in if target.is_distributed { target.workers().await } else { Vec::new() } {
            let session = worker.session().await;
            session.batch_execute("SET citus.show_shards_for_app_name_prefixes = '*'").await.unwrap();
            servers.push(Observer::new(session).await);
        }
        Self(servers)
    }

    async fn usage(&self) -> Vec<Usage> {
        let mut all = Vec::new();
        for server in &self.0 {
            all.push(Usage { cpu: server.cpu(), wal_bytes: server.wal_bytes().await as f64 });
        }
        all
    }

    async fn stored_bytes(&self) -> Vec<f64> {
        let mut sizes = Vec::new();
        for server in &self.0 {
            sizes.push(server.number(STORED_BYTES).await as f64);
        }
        sizes
    }
}

fn label(number: usize) -> String {
    if number == 0 { "coordinator".into() } else { format!("worker {number}") }
}
