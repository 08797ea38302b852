//! The impact of membership changes on callers: a rolling restart of five members, and the join of a sixth.
//!
//! Members and clients are processes with a cluster secret. 64 callers share 1,000 grains, some of which persist each
//! change, while the clients publish to a topic and set reminders. Rolling restarts use PostgreSQL where it is
//! installed, and then also send durable calls; everything else uses redb.
//!
//! The run fails if a grain had two activations at once, a call failed, an increment, a reminder or a durable call was
//! lost, a durable call or a message was duplicated, or a message arrived out of order. Latencies depend on the machine
//! and are only printed.
//!
//! `LOOP_MS` (300000) is how long members are replaced in each of two orders. `REPS` (10) is how often the sixth member
//! joins. `RATE` (4000) limits the total calls per second; 0 means no limit. `DRAIN_MS` (2000) is how long the slowest
//! grains take to deactivate. `WITNESS` (`stop-first`, or `start-first`) is the order whose members use the witness.
//! `WARM_UP_MS` (0) is the warm-up of the members whose version has one.
//!
//! `PROGRAMS` is a comma-separated list of builds of this program. Each has a client and replaces all members of the
//! previous build, until the first one is back. `.ci/update` uses this for a rolling upgrade from a released version,
//! and the rollback. Unless one build is 0.1.0, the clients also use idempotency keys, collections and indexes, and no
//! call may fail. Two bugs of 0.1.0 are counted separately: a call may get no reply while a member shuts down, if the
//! member or the client is old, and its topics move without sending the last receipts. Released versions compile this
//! program, too, so code that needs more than 0.1.0 belongs in [`version`].
//!
//! If all builds have struct grains, the clients also start jobs, which publish to a durable topic: see [`structs`].
//! Those that have [`atomic`] calls then make them. From 0.1.3 on, the run also checks write-behind, live topics,
//! singletons, recurring calls and movable grains: see [`live`]. From 0.1.4 on, it checks [`cron`] series. From
//! 0.1.5 on, both builds run job queues, children and pauses: see [`limits`]. Version 0.1.4 cannot run those, so a
//! separate case checks that a rollback to it keeps the jobs in [`queues`]. Another upgrades a cluster
//! [`without_database`].
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs)] // a benchmark reports by failing

mod alarm;
mod atomic;
mod client;
mod cron;
mod files;
mod limits;
mod live;
mod member;
mod node;
mod offer;
mod queues;
mod report;
mod structs;
mod version;
mod without_database;

use std::collections::VecDeque;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gristmill_benches::{OtherProcess, argument, run, say, setting, wanted};
use prost::Message;

use crate::client::GRAINS;
use crate::files::{CRON, DATABASE, KEYED, LIMITS, LIVE, NO_DATABASE, STRUCTS};
use crate::member::longest_drain;
use crate::node::now;
use crate::report::{Answer, Report, Unanswered, assert_checks, check, check_none, row};
use crate::version::{PROTOCOL, audit, database};

const MEMBERS: usize = 5;
const CALLERS: usize = 64;
/// The protocol of 0.1.0.
const OLD: u32 = 4;

/// Builds of this program.
fn programs() -> Vec<String> {
    let own = || std::env::current_exe().unwrap().to_str().unwrap().to_owned();
    std::env::var("PROGRAMS").unwrap_or_else(|_| own()).split(',').map(str::to_owned).collect()
}

fn protocol(program: &str) -> u32 {
    OtherProcess::start_build(program, "protocol").said.parse().unwrap()
}

fn supports(program: &str, load: &str) -> bool {
    OtherProcess::start_build(program, load).said.parse().unwrap()
}

/// The processes of a cluster, oldest first.
struct Members {
    directory: PathBuf,
    programs: Vec<String>,
    processes: VecDeque<OtherProcess>,
    /// The protocol of each member that [`start`](Self::start) has started.
    started: Vec<u32>,
    /// The time at which each of them exited.
    ended: Vec<u64>,
}

impl Members {
    const fn new(directory: PathBuf, programs: Vec<String>) -> Self {
        Self { directory, programs, processes: VecDeque::new(), started: Vec::new(), ended: Vec::new() }
    }

    /// Starts a member. Each program replaces all members of the previous one.
    fn start(&mut self, listen: &str) {
        let program = &self.programs[self.started.len() / MEMBERS % self.programs.len()];
        let protocol = protocol(program);
        let member = OtherProcess::start_build(program, &self.argument(&["member", listen]));
        assert_eq!(offer::offer(&member.said), (protocol, protocol > OLD), "the protocol of {program}, and TLS");
        self.processes.push_back(member);
        self.started.push(protocol);
    }

    fn end(&mut self, oldest: OtherProcess) {
        oldest.end();
        self.ended.push(now());
        if self.directory.join(LIVE).exists() {
            live::await_singletons(&self.directory);
            live::await_rooms(&self.directory);
        }
    }

    /// Returns the protocols of the client and of the member that exited closest to this failure, if one did within 2
    /// s.
    fn between(&self, call: &Unanswered) -> Option<(u32, u32)> {
        let nearest = self.ended.iter().map(|at| at.abs_diff(call.at)).zip(&self.started).min();
        nearest.filter(|(distance, _)| *distance < 2_000_000).map(|(_, member)| (call.protocol, *member))
    }

    /// Replaces all members with one of this build, which processes the pending durable calls, and checks them.
    fn audit(&mut self, case: &str, url: &str) {
        let last = OtherProcess::start(&self.argument(&["last member"]));
        std::thread::scope(|scope| {
            for member in self.processes.drain(..) {
                scope.spawn(|| member.end());
            }
        });
        let case = case.to_owned();
        let directory = self.directory.clone();
        let url = url.to_owned();
        let builds = self.programs.len();
        run(async move {
            // This waits until no call is stored, and so until all jobs have ended.
            audit(&case, &directory, &url, &last.said).await;
            if directory.join(STRUCTS).exists() {
                structs::audit(&case, &directory, &last.said, builds).await;
            }
            if directory.join(LIMITS).exists() {
                limits::audit(&case, &directory, &last.said, builds).await;
            }
        });
    }

    fn seed(&self) -> String {
        self.processes[0].said.clone()
    }

    /// Builds a command line: the folder, then `middle`, then the running members.
    fn argument(&self, middle: &[&str]) -> String {
        let seeds = self.processes.iter().map(|member| member.said.as_str());
        let directory = self.directory.to_str().unwrap();
        let argument: Vec<_> = [directory].into_iter().chain(middle.iter().copied()).chain(seeds).collect();
        argument.join("\n")
    }
}

/// Calls the grains of a new cluster while `change` replaces or adds members, and checks the invariants.
fn calls_during<T>(
    case: &str,
    callers: usize,
    url: Option<&str>,
    listen: impl Fn(usize) -> String,
    change: impl FnOnce(&mut Members) -> T,
) -> (Report, T) {
    let directory = std::env::temp_dir().join(format!("gristmill-deploy-{}", std::process::id()));
    std::fs::create_dir_all(directory.join("grains")).unwrap();
    std::fs::create_dir_all(directory.join(alarm::FOLDER)).unwrap();
    if let Some(url) = url {
        std::fs::write(directory.join(DATABASE), url).unwrap();
    }
    let programs = programs();
    let is_keyed = url.is_some() && programs.len() > 1 && programs.iter().all(|program| protocol(program) > OLD);
    if is_keyed {
        std::fs::write(directory.join(KEYED), "").unwrap();
    }
    for load in [STRUCTS, LIVE, CRON, LIMITS] {
        if is_keyed && programs.iter().all(|program| supports(program, load)) {
            std::fs::write(directory.join(load), "").unwrap();
        }
    }
    let mut members = Members::new(directory.clone(), programs.clone());
    (0..MEMBERS).for_each(|index| members.start(&listen(index)));
    let [clients, callers] = [programs.len(), callers].map(|number| number.to_string());
    let started = programs.iter().enumerate().map(|(client, program)| {
        OtherProcess::start_build(program, &members.argument(&["client", &client.to_string(), &clients, &callers]))
    });
    let started: Vec<_> = started.collect();
    if directory.join(CRON).exists() {
        run(cron::start(members.seed()));
    }
    let changed = change(&mut members);
    let mut report = Report::default();
    for (client, process) in started.into_iter().enumerate() {
        process.end();
        let written = std::fs::read(directory.join(format!("client-{client}"))).unwrap();
        report.add(Report::decode(&*written).unwrap());
    }
    let missed = alarm::missed(&directory);
    if directory.join(STRUCTS).exists() {
        audit_atomic(case, &report, &programs);
    }
    if directory.join(CRON).exists() {
        run(cron::audit(case.to_owned(), members.seed(), programs.len()));
    }
    if directory.join(LIVE).exists() {
        audit_live(case, &directory, &report, programs.len());
    }
    if let Some(url) = url {
        members.audit(case, url);
    }
    if directory.join(LIVE).exists() {
        live::audit_rooms(case, &directory);
    }
    let excused = [(OLD, OLD), (OLD, PROTOCOL), (PROTOCOL, OLD)];
    let is_excused = |call: &Unanswered| members.between(call).is_some_and(|pair| excused.contains(&pair));
    report.failed.extend(report.unanswered.extract_if(.., |call| !is_excused(call)).map(|call| call.what));
    for (client, member) in excused {
        let calls = report.unanswered.iter().filter(|call| members.between(call) == Some((client, member))).count();
        row(case, &format!("unanswered calls from protocol {client} to a closing member of {member}"), calls, "");
    }
    let old = members.started.iter().filter(|protocol| **protocol == OLD).count();
    row(case, "members that offered protocol 4, plain", old, "");
    row(case, &format!("members that offered protocol {PROTOCOL}, with TLS"), members.started.len() - old, "");
    drop(members);
    let overlaps = member::overlaps(&directory.join("grains"));
    std::fs::remove_dir_all(directory).unwrap();
    row(case, "calls", report.answered, "");
    check(case, "activations that overlapped", overlaps, 0);
    check_none(case, "failed calls", &report.failed);
    check(case, "lost increments", report.miscounted, 0);
    row(case, "messages published", report.published, "");
    row(case, "messages received", report.heard, report.published * programs.len() as u64);
    check(case, "messages received twice or out of order", report.disordered, 0);
    // An old member deactivates a topic without sending the pending receipts. A client does not know which member
    // hosted the topic, and has one publication in flight when a member joins or leaves.
    let may_be_unsure = 2 * old * programs.len();
    row(case, "publications without a receipt when their topic moved", report.unsure, may_be_unsure);
    row(case, "calls repeated with their idempotency key", report.repeated, "");
    row(case, "reminders", report.reminders, "");
    check(case, "missed reminders", missed, 0);
    report.unanswered.iter().take(10).for_each(|call| println!("with protocol 4: {}", call.what));
    assert_checks(case);
    assert!(!is_keyed || report.repeated > 0, "{case}: no call was repeated with its idempotency key");
    // Each member that shuts down can leave one call per caller unanswered.
    assert!(report.unanswered.len() <= CALLERS.max(report.answered as usize / 1_000), "{case}: too many got no answer");
    assert!(report.unsure <= may_be_unsure as u64, "{case}: publications got no receipt");
    (report, changed)
}

/// Checks the load of [`atomic`].
fn audit_atomic(case: &str, report: &Report, programs: &[String]) {
    row(case, "atomic calls that committed", report.atomic_commits, "");
    check(case, "pairs with a lost, repeated or partial atomic call", report.wrong_pairs, 0);
    if programs.iter().all(|program| supports(program, "atomic")) {
        check(case, "atomic calls that an old member rejected", report.atomic_rejections, 0);
        check_none(case, "atomic calls that failed", &report.atomic_failures);
    } else {
        check(case, "an old member has rejected an atomic call", report.atomic_rejections > 0, true);
        row(case, "atomic calls that failed", report.atomic_failures.len(), "");
        for failure in report.atomic_failures.iter().take(10) {
            println!("{failure}");
        }
    }
}

/// Checks the load of [`live`].
fn audit_live(case: &str, directory: &Path, report: &Report, builds: usize) {
    row(case, "write-behind changes, each with a live message", report.written_behind, "");
    row(case, "runs of series", report.series_runs, "");
    check_none(case, "lost, duplicated or reordered changes, live messages and runs", &report.violations);
    assert!(report.written_behind > 0, "{case}: no change was written behind");
    live::audit_singletons(case, directory, builds);
}

fn quantile(times: &mut [f64], part: f64) -> f64 {
    times.sort_by(f64::total_cmp);
    times[((times.len() as f64 * part) as usize).min(times.len() - 1)]
}

/// One of ten. Its port is below those that the system assigns, so that no other connection takes it during a restart.
fn fixed_address(index: usize) -> String {
    format!("127.0.0.1:{}", 10_000 + (std::process::id() as usize % 2_000) * 10 + index)
}

/// Replaces the members one after the other, without a pause.
fn rolling_restart(case: &str, stop_first: bool) {
    let database = run(database());
    let url = database.as_ref().map(|(_, url)| url.as_str());
    let until = now() + setting("LOOP_MS", 300_000) * 1_000;
    let listen = |index| if stop_first { fixed_address(index) } else { "127.0.0.1:0".to_owned() };
    let (report, replaced) = calls_during(case, CALLERS, url, listen, move |members| {
        let mut replaced = 0;
        let programs = members.programs.len();
        let least = if programs > 1 { MEMBERS * programs } else { 0 };
        while now() < until || replaced < least {
            let old = members.processes.pop_front().unwrap();
            if stop_first {
                let address = old.said.clone();
                members.end(old);
                members.start(&address);
            } else {
                members.start("127.0.0.1:0");
                members.end(old);
            }
            replaced += 1;
        }
        replaced
    });
    row(case, "members replaced", replaced, "");
    let mut beyond: Vec<_> = report.answers.iter().map(|answer| answer.beyond_drain).collect();
    row(
        case,
        "p99.9 of calls, without the drain of their grain",
        format_args!("{:.1} ms", quantile(&mut beyond, 0.999)),
        "",
    );
    row(case, "maximum", format_args!("{:.0} ms", report.longest), "1000 ms");
}

/// Compares the calls in the second before a sixth member joins with those in the second after.
fn join(case: &str) {
    const SECOND: Duration = Duration::from_secs(1);
    // Each grain has its own caller, so that draining grains do not delay calls to others.
    let (mut report, joined) = calls_during(
        case,
        GRAINS,
        None,
        |_| "127.0.0.1:0".to_owned(),
        |members| {
            let join = |_| {
                std::thread::sleep(longest_drain() + 2 * SECOND);
                let at = now();
                let newcomer = members.argument(&["member", "127.0.0.1:0"]);
                members.processes.push_back(OtherProcess::start_behind(&newcomer));
                std::thread::sleep(longest_drain() + SECOND);
                members.processes.pop_back().unwrap().end();
                at..now()
            };
            (0..setting("REPS", 10)).map(join).collect::<Vec<_>>()
        },
    );
    report.answers.sort_by_key(|answer| (answer.grain, answer.at));
    let second = SECOND.as_micros() as u64;
    let mut ratios = [vec![], vec![]];
    let mut waits = vec![];
    for Range { start, end } in joined {
        let mut before = vec![];
        let mut after = vec![];
        for answers in report.answers.chunk_by(|one, next| one.grain == next.grain) {
            let near: Vec<_> = answers.iter().filter(|answer| (start - second..end).contains(&answer.at)).collect();
            match near.iter().find(|answer| answer.activation != near[0].activation) {
                Some(first_of_next) => waits.push(first_of_next.beyond_drain),
                None => {
                    before.extend(near.iter().filter(|answer| answer.at < start).map(|answer| answer.took));
                    let is_after = |answer: &&&Answer| (start..start + second).contains(&answer.at);
                    after.extend(near.iter().filter(is_after).map(|answer| answer.took));
                }
            }
        }
        for (ratios, part) in ratios.iter_mut().zip([0.5, 0.99]) {
            ratios.push(quantile(&mut after, part) / quantile(&mut before, part));
        }
    }
    let [p50, p99] = ratios.map(|mut ratios| quantile(&mut ratios, 0.5));
    row(case, "p50 of calls to grains that stay, after / before", format_args!("{p50:.2}"), "");
    row(case, "p99 of calls to grains that stay, after / before", format_args!("{p99:.2}"), "1.2");
    row(case, "grains that moved", waits.len(), "");
    row(case, "their median wait, without the drain", format_args!("{:.1} ms", quantile(&mut waits, 0.5)), "");
    row(case, "maximum", format_args!("{:.0} ms", quantile(&mut waits, 1.0)), "100 ms");
}

fn main() {
    if let Some(argument) = argument() {
        return run(async move {
            let words: Vec<_> = argument.split('\n').collect();
            let number = |word: &str| word.parse().unwrap();
            match words[..] {
                [directory, "member", listen, ref seeds @ ..] if Path::new(directory).join(NO_DATABASE).exists() => {
                    without_database::run_member(directory.as_ref(), listen, seeds).await
                }
                [directory, "room client", ref seeds @ ..] => {
                    without_database::run_client(directory.as_ref(), seeds).await
                }
                [directory, "member", listen, ref seeds @ ..] => {
                    member::run(directory.as_ref(), listen, true, seeds).await
                }
                [directory, "last member", ref seeds @ ..] => {
                    member::run(directory.as_ref(), "127.0.0.1:0", false, seeds).await
                }
                ["protocol"] => say(PROTOCOL),
                [STRUCTS] => say(structs::IS_SUPPORTED),
                ["atomic"] => say(atomic::IS_SUPPORTED),
                [CRON] => say(cron::IS_SUPPORTED),
                [LIMITS] => say(limits::IS_SUPPORTED),
                [LIVE] => say(live::IS_SUPPORTED),
                ["queues"] => say(queues::IS_SUPPORTED),
                ["queues", stage, url] => queues::run_stage(stage, url).await,
                [directory, "client", client, clients, callers, ref seeds @ ..] => {
                    client::run(directory.as_ref(), number(client), number(clients), number(callers), seeds).await;
                }
                _ => unreachable!(),
            }
        });
    }
    println!("| case | metric | result | target |\n| --- | --- | --- | --- |");
    for (case, stop_first) in [("rolling restart, start first", false), ("rolling restart, stop first", true)] {
        if wanted(case) {
            rolling_restart(case, stop_first);
        }
    }
    let case = "rolling back with queued jobs";
    if let [old, new] = &programs()[..]
        && wanted(case)
        && supports(old, "queues")
        && !supports(old, LIMITS)
    {
        queues::check_rollback(case, old, new);
    }
    let case = "rolling back with jobs from SQL";
    if let [old, _] = &programs()[..]
        && wanted(case)
        && supports(old, "queues")
    {
        queues::check_jobs_from_sql(case, old);
    }
    let case = "rolling upgrade without a database";
    if let [old, _] = &programs()[..]
        && wanted(case)
        && supports(old, LIVE)
    {
        without_database::check_upgrade(case, programs());
    }
    if wanted("join") {
        join("join");
    }
}
