//! Position reports of 10,000 vehicles: written behind, in a memory grain, and as one `UPDATE` each.
//!
//! The `UPDATE` is a prepared statement that goes straight to PostgreSQL, without a service in between.

use std::time::{Duration, Instant};

use deadpool_postgres::tokio_postgres::{Client, Statement};
use futures_util::future::join_all;
use gristmill::{ClusterContext, Kind};
use gristmill_benches::{closed_loop, repetitions, report};
use gristmill_support::postgres::Server;
use serde::{Deserialize, Serialize};

use crate::callers;

const VEHICLES: usize = 10_000;

/// Each connection pipelines the statements of several callers.
const CONNECTIONS: usize = 16;

/// The default of `Kind::write_behind_delay`.
const DELAY: Duration = Duration::from_secs(5);

const IN_FLIGHT: [usize; 2] = [100, 1_000];

#[derive(Default, Clone, Serialize, Deserialize)]
struct Track {
    x: f64,
    y: f64,
    reports: u64,
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct StoredVehicle(Track);

#[gristmill::grain(name_type = usize)]
impl StoredVehicle {
    #[call(write_behind)]
    fn report(&mut self, x: f64, y: f64) {
        self.0 = Track { x, y, reports: self.0.reports + 1 };
    }
}

#[derive(Default, Clone)]
struct MemoryVehicle(Track);

#[gristmill::grain(memory, name_type = usize)]
impl MemoryVehicle {
    fn report(&mut self, x: f64, y: f64) {
        self.0 = Track { x, y, reports: self.0.reports + 1 };
    }
}

struct Connection {
    client: Client,
    update: Statement,
}

impl Connection {
    async fn open(server: &Server) -> Self {
        let client = server.session("bench").await;
        let update = "UPDATE vehicles SET x = $2, y = $3, reports = reports + 1 WHERE id = $1";
        Self { update: client.prepare(update).await.unwrap(), client }
    }

    async fn report(&self, vehicle: usize) {
        let vehicle = i32::try_from(vehicle).unwrap();
        assert_eq!(self.client.execute(&self.update, &[&vehicle, &24.94, &60.17]).await.unwrap(), 1);
    }
}

pub(crate) fn kinds() -> [Kind; 2] {
    [Kind::of::<StoredVehicle>(), Kind::of::<MemoryVehicle>()]
}

pub(crate) async fn compare(context: &ClusterContext, server: &Server) {
    let table = format!(
        "CREATE TABLE vehicles (id INT PRIMARY KEY, x FLOAT8, y FLOAT8, reports BIGINT) WITH (fillfactor = 50);
        INSERT INTO vehicles SELECT generate_series(0, {VEHICLES} - 1), 0, 0, 0;
        ANALYZE vehicles"
    );
    server.session("bench").await.batch_execute(&table).await.unwrap();
    let connections: &[_] = join_all((0..CONNECTIONS).map(|_| Connection::open(server))).await.leak();

    let stored = |name| StoredVehicleClient::new(context, name);
    let stored = callers(VEHICLES, stored, async |it| it.report(24.94, 60.17).await.unwrap());
    let memory = |name| MemoryVehicleClient::new(context, name);
    let memory = callers(VEHICLES, memory, async |it| it.report(24.94, 60.17).await.unwrap());
    let updates = callers(VEHICLES, |name| name, move |name| connections[name % CONNECTIONS].report(*name));

    for in_flight in IN_FLIGHT {
        let mut rounds = Vec::new();
        for _ in 0..repetitions() {
            rounds.push(Round {
                memory: steady_throughput(in_flight, &memory).await,
                write_behind: steady_throughput(in_flight, &stored).await,
                update: steady_throughput(in_flight, &updates).await,
            });
        }
        let row = |metric, unit, value: fn(&Round) -> f64| {
            report("write-behind", format_args!("x{in_flight} {metric}"), unit, rounds.iter().map(value).collect());
        };
        row("throughput", "op/s", |round| round.write_behind);
        row("throughput of a memory grain", "op/s", |round| round.memory);
        row("throughput of UPDATE", "op/s", |round| round.update);
        row("relative to a memory grain", "times", |round| round.write_behind / round.memory);
        row("relative to UPDATE", "times", |round| round.write_behind / round.update);
    }
}

/// Reports per second.
struct Round {
    memory: f64,
    write_behind: f64,
    update: f64,
}

/// Runs for two delays, and counts the second. That includes the flushes of this case, and none of the previous one.
async fn steady_throughput<C, F>(in_flight: usize, caller: impl Fn(usize) -> C) -> f64
where
    C: FnMut() -> F + Send + 'static,
    F: Future<Output = ()> + Send,
{
    let mut samples = Vec::new();
    for _ in 0..2 {
        samples.clear();
        let began = Instant::now();
        while began.elapsed() < DELAY {
            samples.push(closed_loop(in_flight, &caller).await.per_second);
        }
    }
    samples.iter().sum::<f64>() / samples.len() as f64
}
