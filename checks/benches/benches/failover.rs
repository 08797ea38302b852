//! Failover with and without the database as witness. Members and PostgreSQL run in network namespaces, which needs
//! root, with the default timing and under the load of the test `witness`.
//!
//! After a crash, the time runs from the fault until every grain answers a read through one surviving member. For an
//! outage and a rolling restart, it is the longest time between two probes that every grain answered. A fault hits the
//! oldest members, unless its name says otherwise. Without a witness, all hosts are seeds.
//!
//! Under stress, each member runs 60 statements of 0.5 s per second, has 100 tasks that yield every 8 ms on two worker
//! threads, and is 20 ms away from the database. Every answer is slow then, so the output also has the time until the
//! survivor has evicted the failed members, and that of a first read of all grains in a cluster without a fault.
//!
//! `REPS` (5) is the number of rounds, each with a new cluster. `ONLY` selects cases by comma-separated substrings.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs)] // it reports by failing

use std::ops::Range;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use gristmill_benches::{repetitions, report, wanted};
use gristmill_support::lab::Lab;
use gristmill_support::wait::eventually_blocking;
use gristmill_support::witness::database::Database;
use gristmill_support::witness::deployment::{Deployment, Discovery, agree, settle};
use gristmill_support::witness::grains::GRAINS;
use gristmill_support::witness::history::{Operation, Time, now};
use gristmill_support::witness::program::{DEADLINE, run_if_node};
use gristmill_support::witness::replica::Replica;

/// The pause between two probes for gaps, and thus the smallest gap.
const PROBE_INTERVAL: Duration = Duration::from_millis(20);
const OUTAGE: Duration = Duration::from_secs(5);

/// The name of each case, the number of members, and the fault.
const CASES: [(&str, usize, Fault); 15] = [
    ("no fault: the first read of all grains, two members", 2, Fault::None),
    ("the older of two hosts vanishes", 2, Fault::Vanish(0..1)),
    ("the younger of two hosts vanishes", 2, Fault::Vanish(1..2)),
    ("one of three hosts vanishes", 3, Fault::Vanish(0..1)),
    ("one of five hosts vanishes", 5, Fault::Vanish(0..1)),
    ("three of five hosts vanish", 5, Fault::Vanish(0..3)),
    ("one of two processes is killed", 2, Fault::Kill),
    ("one of three processes is killed", 3, Fault::Kill),
    ("the only process is killed and restarted", 1, Fault::KillAndRestart),
    ("longest gap: one of two members loses the database", 2, Fault::LosesDatabase),
    ("longest gap: the database shuts down, two members", 2, Fault::DatabaseStops),
    ("longest gap: the database is unreachable, two members", 2, Fault::DatabaseVanishes),
    ("longest gap: rolling restart of one member", 1, Fault::RollingRestart),
    ("longest gap: rolling restart of two members", 2, Fault::RollingRestart),
    ("longest gap: rolling restart of five members", 5, Fault::RollingRestart),
];

const SETUPS: [(&str, Setup); 3] =
    [("with a witness", Setup::Witness), ("under stress", Setup::WitnessUnderStress), ("with seeds", Setup::Seeds)];

enum Fault {
    None,
    /// The hosts of these members, counted from the oldest.
    Vanish(Range<usize>),
    Kill,
    KillAndRestart,
    /// The probes are writes.
    LosesDatabase,
    DatabaseStops,
    DatabaseVanishes,
    RollingRestart,
}

#[derive(Clone, Copy, PartialEq)]
enum Setup {
    Witness,
    WitnessUnderStress,
    Seeds,
}

/// The times of one round.
struct Times {
    answer: Duration,
    /// `None` if no member was evicted.
    eviction: Option<Duration>,
}

fn main() {
    run_if_node();
    for (case, size, fault) in CASES.iter().filter(|(case, ..)| wanted(case)) {
        for (name, setup) in SETUPS {
            // Only a member with a witness withdraws, so the gap would never end.
            if matches!((fault, setup), (Fault::LosesDatabase, Setup::Seeds)) {
                continue;
            }
            let rounds = Vec::from_iter((0..repetitions()).filter_map(|_| round(*size, fault, setup)));
            let stops = repetitions() - rounds.len() as u64;
            if stops > 0 {
                // The times of the other rounds would hide that.
                report(case, format_args!("{name}: the survivors stop"), "rounds", vec![stops as f64]);
                continue;
            }
            report_times(case, name, rounds.iter().map(|times| times.answer));
            report_times(case, &format!("{name}: eviction"), rounds.iter().filter_map(|times| times.eviction));
        }
    }
}

fn report_times(case: &str, metric: &str, times: impl Iterator<Item = Duration>) {
    let seconds = Vec::from_iter(times.map(|time| time.as_secs_f64()));
    if !seconds.is_empty() {
        report(case, metric, "s", seconds);
    }
}

/// Returns `None` if the surviving member stopped.
fn round(size: usize, fault: &Fault, setup: Setup) -> Option<Times> {
    let spare_host = size + 1;
    let client_host = size + 2;
    let database_host = size + 3;
    let lab = Lab::set_up(database_host).expect("this benchmark needs network namespaces");
    let mut database = Database::start(&lab, database_host).expect("this benchmark needs PostgreSQL");
    // A lone member is replaced by one on a second host.
    let discovery = if setup == Setup::Seeds { Discovery::Seeds(size.max(2)) } else { Discovery::Witness };
    let mut deployment = Deployment::new(&lab, &[&database], discovery);
    if setup == Setup::WitnessUnderStress {
        deployment.add_stress();
    }
    let mut members: Vec<_> = (1..=size).map(|host| deployment.member(host)).collect();
    let all: Vec<_> = members.iter().collect();
    agree(&all);
    settle(&all);
    all.iter().for_each(|member| member.serves());
    // Otherwise the fault would hit the same phase of the periodic probes in each round.
    thread::sleep(Duration::from_millis(rand::random_range(0..1_000)));

    let began = now();
    match fault {
        Fault::None => {
            all[0].ask("read-new").unwrap();
            Some(Times { answer: Duration::from_nanos(now() - began), eviction: None })
        }
        Fault::Vanish(victims) => {
            deployment.vanish(&all[victims.clone()]);
            recovery(began, all[victims.end % size])
        }
        Fault::Kill => {
            all[0].kill();
            recovery(began, all[1])
        }
        Fault::KillAndRestart => {
            all[0].kill();
            recovery(began, &deployment.member_with_retries(1))
        }
        Fault::LosesDatabase => longest_gap(all[1], Operation::Write, || {
            lab.filter(database_host, &[all[0].host], "drop").expect("this benchmark needs nft");
        }),
        Fault::DatabaseStops => longest_gap(all[0], Operation::Ping, || {
            database.stop();
            thread::sleep(OUTAGE);
            database.restart();
            all[0].serves();
        }),
        Fault::DatabaseVanishes => longest_gap(all[0], Operation::Ping, || {
            lab.unplug(database_host);
            thread::sleep(OUTAGE);
            lab.plug(database_host);
            all[0].serves();
        }),
        Fault::RollingRestart => longest_gap(&deployment.client(client_host), Operation::Read, || {
            for member in &mut members {
                deployment.replace(member, if size == 1 { spare_host } else { member.host });
            }
            agree(&members.iter().collect::<Vec<_>>());
        }),
    }
}

/// A probe that was sent to a failed member fails with its eviction, and is repeated.
fn recovery(fault: Time, survivor: &Replica) -> Option<Times> {
    eventually_blocking("the cluster recovers or stops", || {
        survivor.has_stopped() || survivor.sweep(Operation::Read, DEADLINE) == GRAINS
    });
    let since_fault = |time: Time| Duration::from_nanos(time - fault);
    let answer = since_fault(now());
    let death = survivor.logged("a member was declared dead").pop();
    let eviction = death.map(|line| since_fault(line.split(' ').next().unwrap().parse().unwrap()));
    (!survivor.has_stopped()).then_some(Times { answer, eviction })
}

/// Probes all grains while `fault` runs, and until they have answered once more.
fn longest_gap(caller: &Replica, operation: Operation, fault: impl FnOnce()) -> Option<Times> {
    caller.serves();
    let (running, ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        let probes = scope.spawn(move || {
            let mut last = Instant::now();
            let mut longest = Duration::ZERO;
            loop {
                let is_last = ended.recv_timeout(PROBE_INTERVAL) == Err(RecvTimeoutError::Disconnected);
                eventually_blocking("all grains answer", || {
                    caller.has_stopped() || caller.sweep(operation, DEADLINE) == GRAINS
                });
                longest = longest.max(last.elapsed());
                last = Instant::now();
                if is_last {
                    return (!caller.has_stopped()).then_some(Times { answer: longest, eviction: None });
                }
            }
        });
        fault();
        drop(running);
        probes.join().unwrap()
    })
}
