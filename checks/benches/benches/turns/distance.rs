//! Keyed increments on one member, relative to plain SQL, with a database that is milliseconds away.
//!
//! A distance is the median round trip of an empty statement through a [proxy](gristmill_support::proxy::with_latency).
//! The proxy's delay is calibrated once for each distance, and both systems get the same. The proxy shares the CPU with
//! them, and the system that sends more statements pays more for it, so its CPU time is reported.
//!
//! As in the [`comparison`](crate::comparison), a ratio is that of one round, against the pool with the best median.

use std::time::Duration;

use gristmill_benches::{alternating, repetitions, report, setting};

use crate::database::Database;
use crate::load::{Pace, Workload, loop_time};
use crate::system::{Measurement, Service, System, report_rounds};
use gristmill_benches::baseline::{Baseline, Better};

/// A connection is busy for a whole round trip, so the larger pool is nearly all that the server allows by default.
const SYSTEMS: [(&str, Service); 3] = [
    ("plain SQL, 40 connections", Service::Plain { connections: 40 }),
    ("one member", Service::members(1)),
    ("plain SQL, 90 connections", Service::Plain { connections: 90 }),
];
/// Indexes into [`SYSTEMS`].
const BASELINES: [usize; 2] = [0, 2];
const MEMBER: usize = 1;

struct Case {
    name: &'static str,
    callers: usize,
    pace: Pace,
    /// For each system.
    rounds: [Vec<Measurement>; SYSTEMS.len()],
}

pub(crate) async fn run() {
    for milliseconds in crate::list("DISTANCES_MS", &[1, 5]) {
        compare(Duration::from_millis(milliseconds.try_into().unwrap())).await;
    }
}

async fn compare(distance: Duration) {
    let delay = calibrate(distance).await;
    let away = format!("{} ms away", distance.as_millis());
    let rate = setting("RATE", 1_000).try_into().unwrap();
    let mut cases = [
        Case::new("one caller", 1, Pace::Closed(loop_time())),
        Case::new("100 callers", 100, Pace::Closed(loop_time())),
        // Twice as long, because only one operation in a hundred lies beyond the p99.
        Case::new("fixed rate", 100, Pace::Open(rate, loop_time() * 2)),
    ];
    let mut round_trips: [Vec<f64>; SYSTEMS.len()] = Default::default();
    for round in 0..repetitions() {
        for index in alternating(round, SYSTEMS.len()) {
            let (name, service) = SYSTEMS[index];
            let database = Database::start().await.behind_proxy(delay);
            round_trips[index].push(database.round_trip().await.as_secs_f64() * 1e3);
            let system = System::start(database, service).await;
            for case in &mut cases {
                let measurement = system.measure(Workload::Increment, case.callers, case.pace).await;
                eprintln!("round {}: {away}, {}: {name}: {:.0} op/s", round + 1, case.name, measurement.per_second);
                case.rounds[index].push(measurement);
            }
        }
    }
    for ((name, _), round_trips) in SYSTEMS.iter().zip(round_trips) {
        report(format_args!("{away}: {name}"), "round trip", "ms", round_trips);
    }
    for case in &cases {
        case.report(&away);
    }
}

/// Returns the delay that gives this round trip. Loopback, the proxy and its timer add about 0.2 ms of their own.
async fn calibrate(distance: Duration) -> Duration {
    let mut database = Database::start().await;
    let mut delay = distance;
    for _ in 0..3 {
        database = database.behind_proxy(delay);
        delay = (delay + distance).saturating_sub(database.round_trip().await);
    }
    delay
}

impl Case {
    fn new(name: &'static str, callers: usize, pace: Pace) -> Self {
        Self { name, callers, pace, rounds: Default::default() }
    }

    fn report(&self, away: &str) {
        let case = |system: usize| format!("{away}, {}: {}", self.name, SYSTEMS[system].0);
        for (system, rounds) in self.rounds.iter().enumerate() {
            report_rounds(&case(system), rounds);
            report(case(system), "proxy CPU", "us/op", rounds.iter().map(|round| round.proxy_cpu).collect());
        }
        if let Pace::Open(..) = self.pace {
            report(case(MEMBER), "p99 relative to plain SQL", "times", self.ratios(|round| round.p99, Better::Lower));
        } else {
            let ratios = self.ratios(|round| round.per_second, Better::Higher);
            report(case(MEMBER), "throughput relative to plain SQL", "times", ratios);
        }
    }

    fn ratios(&self, value: fn(&Measurement) -> f64, better: Better) -> Vec<f64> {
        let values = |system: usize| Vec::from_iter(self.rounds[system].iter().map(value));
        Baseline::best(BASELINES.map(values), better).ratios(&values(MEMBER))
    }
}
