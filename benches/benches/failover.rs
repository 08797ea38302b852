//! Failover with and without the database as witness, as a Markdown table. Members and PostgreSQL run in network
//! namespaces, which needs root, with the default timing and under the load of the tests in `testkit/tests/witness`.
//!
//! After a crash, the time runs from the fault until every grain answers a read through one surviving member. For an
//! outage and a rolling restart, it is the longest time between two probes that every grain answered. A fault hits the
//! oldest members, unless its name says otherwise. Without a witness, all hosts are seeds.
//!
//! `REPS` (5) is the number of rounds, each with a new cluster. `ONLY` selects rows by comma-separated substrings.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs)] // it reports by failing

#[path = "../../testkit/tests/witness/harness.rs"]
#[allow(dead_code, reason = "the tests use more of it")]
mod harness;

use std::ops::Range;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use gristmill_benches::{repetitions, wanted};

use crate::harness::database::Database;
use crate::harness::deployment::{Deployment, Discovery, agree, settle};
use crate::harness::folder::Folder;
use crate::harness::grains::GRAINS;
use crate::harness::history::Operation;
use crate::harness::lab::Lab;
use crate::harness::program::{DEADLINE, run_if_node};
use crate::harness::replica::{Replica, until};

/// A probe that is sent to a vanished host delays the next one by this much.
const PROBE_DEADLINE: Duration = Duration::from_millis(100);
/// The pause between two probes for gaps, and thus the smallest gap.
const PROBE_INTERVAL: Duration = Duration::from_millis(20);
const OUTAGE: Duration = Duration::from_secs(5);

/// The name of each row, the number of members, and the fault.
const CASES: [(&str, usize, Fault); 13] = [
    ("the older of two hosts vanishes", 2, Fault::Vanish(0..1)),
    ("the younger of two hosts vanishes", 2, Fault::Vanish(1..2)),
    ("one of three hosts vanishes", 3, Fault::Vanish(0..1)),
    ("one of five hosts vanishes", 5, Fault::Vanish(0..1)),
    ("three of five hosts vanish", 5, Fault::Vanish(0..3)),
    ("one of two processes is killed", 2, Fault::Kill),
    ("one of three processes is killed", 3, Fault::Kill),
    ("the only process is killed and restarted", 1, Fault::KillAndRestart),
    ("longest gap: the database shuts down, two members", 2, Fault::DatabaseStops),
    ("longest gap: the database is unreachable, two members", 2, Fault::DatabaseVanishes),
    ("longest gap: rolling restart of one member", 1, Fault::RollingRestart),
    ("longest gap: rolling restart of two members", 2, Fault::RollingRestart),
    ("longest gap: rolling restart of five members", 5, Fault::RollingRestart),
];

enum Fault {
    /// The hosts of these members, counted from the oldest.
    Vanish(Range<usize>),
    Kill,
    KillAndRestart,
    DatabaseStops,
    DatabaseVanishes,
    RollingRestart,
}

fn main() {
    run_if_node();
    println!("| seconds: min / median / max of {} rounds | with a witness | without |", repetitions());
    println!("| --- | --- | --- |");
    for (name, size, fault) in CASES.iter().filter(|(name, ..)| wanted(name)) {
        // A lone member is replaced by one on a second host.
        let [with, without] = [Discovery::Witness, Discovery::Seeds(*size.max(&2))]
            .map(|discovery| summary((0..repetitions()).map(|_| round(*size, fault, discovery)).collect()));
        println!("| {name} | {with} | {without} |");
    }
}

/// Returns `None` if the surviving member stopped.
fn round(size: usize, fault: &Fault, discovery: Discovery) -> Option<Duration> {
    let (spare_host, client_host, database_host) = (size + 1, size + 2, size + 3);
    let lab = Lab::set_up(database_host).expect("this benchmark needs network namespaces");
    let mut database = Database::start(&lab, database_host).expect("this benchmark needs PostgreSQL");
    let deployment = Deployment::new(&lab, &[&database], discovery);
    let mut members: Vec<_> = (1..=size).map(|host| deployment.member(host)).collect();
    let all: Vec<_> = members.iter().collect();
    agree(&all);
    settle(&all);
    all.iter().for_each(|member| member.serves());
    // Otherwise the fault would hit the same phase of the periodic probes in each round.
    thread::sleep(Duration::from_millis(rand::random_range(0..1_000)));

    let began = Instant::now();
    match fault {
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

fn recovery(fault: Instant, survivor: &Replica) -> Option<Duration> {
    until("the cluster recovers or stops", || {
        survivor.has_stopped() || survivor.sweep(Operation::Read, PROBE_DEADLINE) == GRAINS
    });
    (!survivor.has_stopped()).then(|| fault.elapsed())
}

/// Probes all grains while `fault` runs, and until they have answered once more.
fn longest_gap(caller: &Replica, operation: Operation, fault: impl FnOnce()) -> Option<Duration> {
    caller.serves();
    let (running, ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        let probes = scope.spawn(move || {
            let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
            loop {
                let is_last = ended.recv_timeout(PROBE_INTERVAL) == Err(RecvTimeoutError::Disconnected);
                until("all grains answer", || caller.has_stopped() || caller.sweep(operation, DEADLINE) == GRAINS);
                (last, longest) = (Instant::now(), longest.max(last.elapsed()));
                if is_last {
                    return (!caller.has_stopped()).then_some(longest);
                }
            }
        });
        fault();
        drop(running);
        probes.join().unwrap()
    })
}

fn summary(rounds: Vec<Option<Duration>>) -> String {
    let mut seconds: Vec<_> = rounds.iter().flatten().map(Duration::as_secs_f64).collect();
    seconds.sort_by(f64::total_cmp);
    let (Some(min), Some(max)) = (seconds.first(), seconds.last()) else { return "the survivors stop".to_owned() };
    let times = format!("{min:.2} / {:.2} / {max:.2}", seconds[seconds.len() / 2]);
    match rounds.len() - seconds.len() {
        0 => times,
        stopped => format!("{times}; the survivors stop in {stopped} rounds"),
    }
}
