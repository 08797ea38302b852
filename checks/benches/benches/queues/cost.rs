//! What a job of one step costs, from its enqueueing to its end.
//!
//! Each system runs in a process of its own, on an empty database. It gets `SHAPE TENANTS JOBS URL` as one argument,
//! prints a line when it is ready, and does all the work once its input has ended.

use std::env;
use std::io::Read as _;
use std::path::PathBuf;
use std::time::Instant;

use deadpool_postgres::tokio_postgres::Client;
use gristmill::storage::PostgresStorage;
use gristmill::{ClusterActor, ClusterConfig, Kind};
use gristmill_benches::{OtherProcess, alternating, process, repetitions, report, say, setting, wanted};
use gristmill_support::postgres::Server;
use gristmill_support::wait::Wait;

use crate::grains::{BATCH, Mailer, MailerClient};
use crate::work::{self, Mail};
use crate::{TIMEOUT, await_empty};

/// With the shape, the number of tenants, and the part of `DRAINED` that it runs. `ONLY` is split at commas, so no name
/// has one.
const CASES: [(&str, &str, u64, u64); 4] = [
    ("cost with 10 tenants", "limited", 10, 1),
    ("cost with 1000 tenants", "limited", 1_000, 1),
    ("cost under one rate with 10 tenants", "paced", 10, 10),
    ("cost under one rate with 1000 tenants", "paced", 1_000, 10),
];

/// A paced step takes so long that the rate and the concurrency take turns at being the limit.
const PACED_MILLISECONDS: u64 = 38;

struct System {
    name: &'static str,
    program: PathBuf,
    shape: &'static str,
}

/// For each job. The times are in microseconds.
struct Cost {
    database_cpu: f64,
    rows: f64,
    own_cpu: f64,
    time: f64,
}

pub(crate) async fn measure(server: &Server) {
    for (case, shape, tenants, divisor) in CASES.into_iter().filter(|(case, ..)| wanted(case)) {
        let jobs = setting("DRAINED", 20_000) / divisor;
        let systems = systems(shape);
        let mut costs = Vec::from_iter(systems.iter().map(|_| Vec::new()));
        for round in 0..repetitions() {
            for index in alternating(round, systems.len()) {
                costs[index].push(cost(server, &systems[index], tenants, jobs).await);
            }
        }

        for (System { name, .. }, of_system) in systems.iter().zip(&costs) {
            let values = |value: fn(&Cost) -> f64| Vec::from_iter(of_system.iter().map(value));
            let case = format!("{case}: {name}");
            report(&case, "database CPU", "us", values(|cost| cost.database_cpu));
            report(&case, "rows written", "rows", values(|cost| cost.rows));
            report(&case, "own CPU", "us", values(|cost| cost.own_cpu));
            report(&case, "throughput", "jobs/s", values(|cost| 1e6 / cost.time));
        }
        for (System { name, .. }, other) in systems.iter().zip(&costs).skip(1) {
            let ratios = costs[0].iter().zip(other).map(|(own, other)| other.time / own.time).collect();
            report(format_args!("{case}: Gristmill"), format_args!("throughput relative to {name}"), "times", ratios);
        }
    }
}

/// This program comes first. River has no rate.
fn systems(shape: &'static str) -> Vec<System> {
    let river = |name, shape| Some(System { name, program: env::var_os("RIVER")?.into(), shape });
    let mut systems = vec![System { name: "Gristmill", program: env::current_exe().unwrap(), shape }];
    if shape == "limited" {
        systems.extend(river("River with a queue for each tenant", shape));
        systems.extend(river("River with one queue", "unlimited"));
    }
    systems
}

async fn cost(server: &Server, system: &System, tenants: u64, jobs: u64) -> Cost {
    let url = server.create("cost", "").await + "?sslmode=disable";
    let session = server.session("cost").await;
    let observer = number(&session, "pg_backend_pid()").await.try_into().unwrap();
    let postmaster = process::parent(observer);
    let own_cpu = process::cpu_of_ended_children();
    let worker = OtherProcess::start_build(&system.program, &format!("{} {tenants} {jobs} {url}", system.shape));
    session.batch_execute("CHECKPOINT").await.unwrap();

    let database_cpu = process::cpu_with_children(postmaster, observer);
    let began = Instant::now();
    tokio::task::block_in_place(|| worker.end());
    let time = began.elapsed().as_secs_f64() * 1e6;
    // A connection reports its rows when it closes.
    let others = "SELECT count(*) - 1 FROM pg_stat_activity WHERE datname = 'cost'";
    Wait::up_to(TIMEOUT).becomes(async || number(&session, others).await, 0).await;
    let database_cpu = process::cpu_with_children(postmaster, observer) - database_cpu;
    let own_cpu = process::cpu_of_ended_children() - own_cpu;
    let rows = number(&session, "SELECT sum(n_tup_ins + n_tup_upd + n_tup_del) FROM pg_stat_user_tables").await as f64;

    drop(session);
    server.session("postgres").await.batch_execute("DROP DATABASE cost WITH (FORCE)").await.unwrap();
    let jobs = jobs as f64;
    Cost { database_cpu: database_cpu / jobs, rows: rows / jobs, own_cpu: own_cpu / jobs, time: time / jobs }
}

async fn number(session: &Client, query: &str) -> i64 {
    session.query_one(&format!("SELECT ({query})::BIGINT"), &[]).await.unwrap().get(0)
}

/// The process of Gristmill.
pub(crate) async fn work(argument: String) {
    let [shape, tenants, jobs, url] = argument.split(' ').collect::<Vec<_>>()[..] else { panic!("{argument}") };
    let tenants: u32 = tenants.parse().unwrap();
    let jobs: u32 = jobs.parse().unwrap();
    let storage = PostgresStorage::connect(url).await.unwrap();
    let config = ClusterConfig::builder("bench").storage(storage).request_timeout(TIMEOUT).kind(Kind::of::<Mailer>());
    let (_member, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    let mailer = MailerClient::new(&context, "cost");
    mailer.set_paused(true).await.unwrap();
    mailer.set_paced(shape == "paced").await.unwrap();
    say("ready");
    tokio::task::block_in_place(|| std::io::stdin().read_to_end(&mut Vec::new())).unwrap();

    let milliseconds = if shape == "paced" { PACED_MILLISECONDS } else { 0 };
    let mails = Vec::from_iter((0..jobs).map(|job| Mail { tenant: job % tenants, milliseconds }));
    for batch in mails.chunks(BATCH as usize) {
        mailer.enqueue_each(batch.to_vec()).await.unwrap();
    }
    mailer.set_paused(false).await.unwrap();
    await_empty(&mailer).await;
    work::check(jobs.into());
}
