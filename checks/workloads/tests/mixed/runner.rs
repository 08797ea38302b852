//! Runs the workload with many seeds, and reports on all of them.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher as _};
use std::ops::Range;
use std::time::Duration;
use std::{env, fs};

use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Divergence, Event, Run, Search, replay_if_asked, search};

use crate::counts::Counts;
use crate::setup::{SETUPS, Setup};
use crate::workload;

/// With this many seeds, everything that is expected must occur.
const SEEDS_FOR_COVERAGE: usize = 400;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repetition {
    Once,
    /// The two runs of a seed must have equal traces.
    Twice,
}

#[derive(Default)]
struct Summary {
    seeds: usize,
    /// Of the first run of each seed.
    simulated: Duration,
    digest: DefaultHasher,
    counts: Counts,
    /// The seeds that violate each rule.
    failures: BTreeMap<String, Vec<u64>>,
}

/// Continues after a failing seed, unless `GRISTMILL_FAIL_FAST` is set.
pub(crate) fn run_seeds(seeds: Range<u64>, repetition: Repetition) {
    let only_rule = workload::only_rule();
    let counts = &Counts::default();
    let bodies = SETUPS.map(|setup| async move |world: &World| workload::run(world, setup, counts.clone()).await);
    let mut searches: Vec<_> = SETUPS.iter().zip(&bodies).map(|(setup, body)| search(setup.builder(), body)).collect();
    if replay_if_asked(&mut searches[Setup::index_of(replayed_seed().unwrap_or(0))]) {
        return;
    }

    let fails_fast = env::var_os("GRISTMILL_FAIL_FAST").is_some_and(|value| !value.is_empty());
    let cpu_at_start = cpu_time();
    let mut summary = Summary::default();
    for seed in seeds {
        let search = &mut searches[Setup::index_of(seed)];
        if search.runs == 0 {
            find_injection_points(search, seed);
        }

        counts.clear();
        let run = search.run_seed(seed);
        summary.add(&run, counts);
        if repetition == Repetition::Twice {
            summary.compare(seed, &run, &search.run_seed(seed));
        }
        summary.report_violation(seed, run, search);
        let is_found = only_rule.as_ref().is_some_and(|rule| summary.failures.contains_key(rule));
        if is_found || fails_fast && !summary.failures.is_empty() {
            break;
        }
    }

    summary.print();
    if let (Some(start), Some(end)) = (cpu_at_start, cpu_time()) {
        print_speed(&searches, end - start);
    }
    summary.assert_passed();
}

fn find_injection_points(search: &mut Search<'_>, seed: u64) {
    if let Err(failure) = search.check_without_faults() {
        print_violation(seed, &failure.run);
        panic!("{failure}\nThat value selects the first setup. For this one, use GRISTMILL_SEEDS={seed}..{}", seed + 1);
    }
    if let Some(divergence) = &search.divergence {
        panic!("{divergence}");
    }
}

impl Summary {
    fn add(&mut self, run: &Run, counts: &Counts) {
        self.seeds += 1;
        self.simulated += run.duration;
        self.digest.write_u64(run.trace());
        self.counts.add_all(counts);
        for entry in &run.history {
            if let Event::Fault(fault) = &entry.event {
                self.counts.add(fault_name(fault.action));
            }
        }
    }

    fn compare(&mut self, seed: u64, first: &Run, second: &Run) {
        if first.trace() == second.trace() {
            return;
        }
        match Divergence::between(first, second) {
            Some(divergence) => eprintln!("seed {seed}: {divergence}"),
            None => eprintln!("seed {seed}: two runs differ only in network traffic or in the library's own events"),
        }
        self.failures.entry("a seed determines its trace".into()).or_default().push(seed);
    }

    /// Shrinks only the first violation of each rule.
    fn report_violation(&mut self, seed: u64, run: Run, search: &mut Search<'_>) {
        let Some(violation) = &run.violation else { return };
        print_violation(seed, &run);

        let seeds = self.failures.entry(violation.rule.clone()).or_default();
        seeds.push(seed);
        if seeds.len() == 1
            && workload::only_rule().is_none()
            && let Err(failure) = search.check(run)
        {
            eprintln!("{:?}\n{failure}\n", SETUPS[Setup::index_of(seed)]);
        }
    }

    fn print(&self) {
        let Self { seeds, simulated, digest, counts, .. } = self;
        eprintln!("{counts}");
        eprintln!("{seeds} seeds, {} simulated seconds, digest {:016x}", simulated.as_secs(), digest.finish());
    }

    fn assert_passed(&self) {
        assert!(self.failures.is_empty(), "these rules are violated by these seeds: {:?}", self.failures);
        // The rules do much of the counting.
        if self.seeds >= SEEDS_FOR_COVERAGE && workload::only_rule().is_none() {
            let faults = Action::ALL
                .iter()
                .copied()
                .filter(|action| action.is_random() || action.adds_members())
                .chain([Action::LimitedDatabase])
                .map(fault_name);
            let expected = workload::expected_counts().map(String::from).chain(faults);
            let missing: Vec<_> = expected.filter(|name| !self.counts.contains(name)).collect();
            assert!(missing.is_empty(), "no seed has reached {missing:?}");
        }
    }
}

/// `.ci/defects` parses this line.
fn print_violation(seed: u64, run: &Run) {
    let Some(violation) = &run.violation else { return };
    let first_line = violation.message.lines().next().unwrap_or_default();
    eprintln!("seed {seed}: {}: {first_line} (GRISTMILL_REPLAY={})", violation.rule, run.plan);
}

/// Includes the runs without faults, and those of shrinking.
fn print_speed(searches: &[Search<'_>], cpu: Duration) {
    let runs: usize = searches.iter().map(|search| search.runs).sum();
    let simulated: Duration = searches.iter().map(|search| search.simulated).sum();
    let speed = simulated.div_duration_f64(cpu);
    eprintln!("{runs} runs, {:.1} CPU seconds, {speed:.0} simulated seconds per CPU second", cpu.as_secs_f64());
}

fn fault_name(action: Action) -> String {
    format!("fault: {action:?}")
}

fn replayed_seed() -> Option<u64> {
    env::var("GRISTMILL_REPLAY").ok()?.trim().split('/').next()?.parse().ok()
}

/// Of the whole process, including tests that run concurrently. `None` without Linux's `/proc`.
fn cpu_time() -> Option<Duration> {
    const TICK: Duration = Duration::from_millis(10);

    let status = fs::read_to_string("/proc/self/stat").ok()?;
    let (_, fields) = status.rsplit_once(')')?;
    let user_and_system = fields.split_whitespace().skip(11).take(2);
    user_and_system.map(|ticks| Some(TICK * ticks.parse().ok()?)).sum()
}
