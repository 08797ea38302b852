//! The instructions and allocations of the services for one request, including those of HTTP.
//!
//! The services run under callgrind, which makes them some fifty times slower. A member's batches are therefore larger
//! than usual, which favours it, and its periodic work counts more. PostgreSQL's own work is not counted.

use gristmill_benches::callgrind::{self, Profile};
use gristmill_benches::{report, setting};

use crate::database::Database;
use crate::load::{Pace, Workload};
use crate::system::{Service, System};

const PLAIN: Service = Service::Plain { connections: 10 };

/// With their numbers of callers.
const CASES: [(&str, Service, Workload, usize); 7] = [
    ("keyed increment from 100 callers: plain SQL", PLAIN, Workload::Increment, 100),
    ("keyed increment from 100 callers: one member", Service::members(1), Workload::Increment, 100),
    ("keyed increment from one caller: one member", Service::members(1), Workload::Increment, 1),
    ("keyed increment from 100 callers: three members", Service::members(3), Workload::Increment, 100),
    ("transfer from 100 callers: one member", Service::members(1), Workload::Transfer, 100),
    ("first calls from 100 callers: one member", Service::members(1), Workload::First, 100),
    ("first calls from 100 callers: three members", Service::members(3), Workload::First, 100),
];

pub(crate) async fn run() {
    if !callgrind::is_installed() {
        return println!("skipped: valgrind is not installed");
    }
    let calls: u32 = setting("CALLS", 5_000).try_into().unwrap();
    let selected = std::env::var("CASE").unwrap_or_default();
    for (case, service, workload, callers) in CASES.into_iter().filter(|(case, ..)| case.contains(&selected)) {
        let database = Database::start().await;
        let system = match workload {
            Workload::First => System::start_inactive(database, service).await,
            _ => System::start(database, service).await,
        };
        let mut connections = system.load.connect(callers).await;
        system.load.run(&mut connections, workload, Pace::Count(calls / 2)).await;
        system.drain().await;

        system.processes().for_each(callgrind::start);
        system.load.run(&mut connections, workload, Pace::Count(calls)).await;
        system.drain().await;
        let profiles: Vec<_> = system.processes().map(callgrind::finish).collect();
        system.check().await;

        let per_call = |of: fn(&Profile) -> f64| vec![profiles.iter().map(of).sum::<f64>() / f64::from(calls)];
        report(case, "instructions", "per call", per_call(Profile::instructions));
        report(case, "allocations", "per call", per_call(Profile::allocations));
    }
}
