//! Simulates clusters, and reports invariant violations and measurements.
//!
//! The exit status is 1 if a rule was violated or a target missed, and 2 for a usage error.

#[cfg(all(feature = "serde", feature = "simulate", feature = "sqlite"))]
mod atomic;
mod measurements;

use std::process::ExitCode;
use std::time::Duration;

use gristmill_core::membership::Downing;
use gristmill_testkit::simulation::scenario::percentile;
use gristmill_testkit::simulation::witness::{Family, Plan};
use gristmill_testkit::simulation::{Outcome, Schedule, Trial};

const USAGE: &str = "\
simulate --scenario chaos|splits|deploys|overlaps|takeovers [--nodes N] [--seed N] [--trials N] [--downing off]
    Runs random fault schedules on at most N nodes. chaos: any faults. splits: partitions, and no faults that permit
    split brain. deploys: grains, with members joining and leaving. overlaps: grains, with the faults of chaos.
    takeovers: grains with a storage backend, which a second cluster may come to use.
simulate --scenario witnessed [--nodes N] [--seed N] [--trials N]
    Like takeovers, with the storage backend as the witness.
simulate --schedule FILE --nodes N --seed N [--grains] [--downing off]
    Replays a schedule, and prints what each node learned.
simulate --scenario transactions [--seed N] [--trials N]
    Runs transactions and durable calls under random faults. With one trial, prints each input and effect.
simulate --scenario atomic [--seed N] [--trials N]
    Runs atomic calls on real nodes under random faults. With one trial, prints the history. Without the features
    serde, simulate and sqlite, runs the scenario transactions instead.
simulate --scenario witness [--seed N] [--trials N]
    Runs members that use the witness under random faults, in each family of plans. Shrinks and prints a failing plan.
simulate --scenario figures|NAME [--quick]
    Runs all measurements, or one group, and compares them with their targets. --quick: a tenth of the trials.
    Groups:";

struct Options {
    scenario: String,
    nodes: usize,
    seed: u64,
    trials: u64,
    downing: Downing,
    schedule: Option<String>,
    quick: bool,
    grains: bool,
}

fn main() -> ExitCode {
    let is_met = parse(std::env::args().skip(1)).and_then(|options| match (&options.schedule, &*options.scenario) {
        (Some(path), _) => replay(&options, path),
        (None, "chaos") => Ok(campaign(&options, Trial::random)),
        (None, "splits") => Ok(campaign(&options, Trial::splits)),
        (None, "deploys") => Ok(campaign(&options, Trial::deploys)),
        (None, "overlaps") => Ok(campaign(&options, Trial::overlaps)),
        (None, "takeovers") => Ok(campaign(&options, Trial::takeovers)),
        (None, "witnessed") if options.downing == Downing::Off => Err("the witness excludes --downing off".into()),
        (None, "witnessed") => Ok(campaign(&options, Trial::witnessed)),
        (None, "transactions") => Ok(transactions(&options)),
        (None, "atomic") => Ok(atomic(&options)),
        (None, "witness") => Ok(witness(&options)),
        (None, name) => measurements::measure(name, options.quick),
    });
    match is_met {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(why) => {
            eprintln!("{why}\n\n{USAGE} {}", measurements::GROUPS.map(|(name, _)| name).join(", "));
            ExitCode::from(2)
        }
    }
}

fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Options, String> {
    let mut options = Options {
        scenario: String::new(),
        nodes: 12,
        seed: 0,
        trials: 1000,
        downing: Downing::KeepMajority,
        schedule: None,
        quick: false,
        grains: false,
    };
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().ok_or(format!("{argument} needs a value"));
        let number = |value: String| value.parse::<u64>().map_err(|error| format!("{value:?}: {error}"));
        match &*argument {
            "--scenario" => options.scenario = value()?,
            "--nodes" => options.nodes = number(value()?)? as usize,
            "--seed" => options.seed = number(value()?)?,
            "--trials" => options.trials = number(value()?)?,
            "--downing" if value()? == "off" => options.downing = Downing::Off,
            "--schedule" => options.schedule = Some(value()?),
            "--quick" => options.quick = true,
            "--grains" => options.grains = true,
            _ => return Err(format!("unknown argument: {argument}")),
        }
    }
    Ok(options)
}

/// Runs random trials. Prints each seed that violates a rule, and the smallest schedule that reproduces it.
fn campaign(options: &Options, random: fn(u64, usize) -> Trial) -> bool {
    let mut outcomes = Vec::new();
    let mut failures = 0;
    for seed in options.seed..options.seed + options.trials {
        let trial = Trial { downing: options.downing, ..random(seed, options.nodes) };
        let outcome = trial.run();
        if let Some(violation) = &outcome.violation {
            failures += 1;
            println!("failed: --scenario {} --nodes {} --seed {seed}: {violation}", options.scenario, options.nodes);
            // Further failures probably have the same cause.
            if failures <= 3 {
                let small = trial.shrink();
                println!("smallest schedule, for --nodes {} --seed {seed}:\n{}", small.hosts, small.schedule);
            }
        }
        outcomes.push(outcome);
    }
    println!(
        "{}: {failures} of {} histories from seed {} violated a rule",
        options.scenario, options.trials, options.seed
    );
    print_statistics(&outcomes, &random(0, options.nodes));
    failures == 0
}

/// `example` is a trial of the same scenario.
fn print_statistics(outcomes: &[Outcome], example: &Trial) {
    let times = |of: fn(&Outcome) -> Duration| {
        let all: Vec<_> = outcomes.iter().map(of).collect();
        [0.5, 0.99, 1.0].map(|part| percentile(&all, part))
    };
    println!("membership converges after the last fault, p50, p99, max: {:?}", times(|outcome| outcome.settled_after));

    if example.grains {
        let sum = |of: fn(&Outcome) -> u64| outcomes.iter().map(of).sum::<u64>();
        println!("every grain replies after that: {:?}", times(|outcome| outcome.answered_after));
        println!("longest time without a reply from a grain: {:?}", times(|outcome| outcome.grains.silence));
        println!(
            "{} activations, {} moves, {} waits for another member",
            sum(|outcome| outcome.grains.activations),
            sum(|outcome| outcome.grains.moves),
            sum(|outcome| outcome.grains.waits)
        );
        let overlaps: Vec<_> = outcomes.iter().flat_map(|outcome| outcome.grains.overlaps.clone()).collect();
        let lengths = [0.5, 0.99, 1.0].map(|part| percentile(&overlaps, part));
        println!("{} overlapping activations permitted by a fault: {lengths:?}", overlaps.len());
    } else {
        println!("values converge after that: {:?}", times(|outcome| outcome.shared_after));
        println!("P2 was checked in {} histories", outcomes.iter().filter(|outcome| outcome.armed > 0).count());
    }
}

/// Runs random plans of the witness, and prints the history of each one that violates a rule.
fn witness(options: &Options) -> bool {
    let mut failures = 0;
    for seed in options.seed..options.seed + options.trials {
        for plan in Family::ALL.map(|family| Plan::random(family, seed)) {
            if let Err(violation) = plan.run(None) {
                failures += 1;
                for line in plan.shrink(None).log(None) {
                    println!("{line}");
                }
                println!("failed: --scenario witness --trials 1 --seed {seed}: {:?}: {violation}", plan.family);
            }
        }
    }
    let plans = options.trials * Family::ALL.len() as u64;
    println!("witness: {failures} of {plans} plans from seed {} violated a rule", options.seed);
    failures == 0
}

/// Runs random histories of the transaction state machines, and prints each seed that violates a rule.
fn transactions(options: &Options) -> bool {
    let mut failures = 0;
    let mut turns = 0;
    let mut calls = 0;
    let mut crashes = 0;
    let mut late = 0;
    for seed in options.seed..options.seed + options.trials {
        let report = gristmill_testkit::simulation::transactions::run(seed, None, options.trials == 1);
        for line in &report.log {
            println!("{line}");
        }
        if let Some(violation) = &report.violation {
            failures += 1;
            println!("failed: --scenario transactions --trials 1 --seed {seed}: {violation}");
        }
        turns += report.turns;
        calls += report.calls;
        crashes += report.crashes;
        late += report.late_commits;
    }

    println!("transactions: {failures} of {} histories from seed {} violated a rule", options.trials, options.seed);
    println!(
        "{turns} turns, {calls} durable calls, {crashes} crashes, {late} commits applied after they were abandoned"
    );
    failures == 0
}

/// Like [`transactions`], for atomic calls on real nodes.
#[cfg(all(feature = "serde", feature = "simulate", feature = "sqlite"))]
fn atomic(options: &Options) -> bool {
    let mut failures = 0;
    let mut calls = 0;
    let mut faults = 0;
    for seed in options.seed..options.seed + options.trials {
        let report = atomic::run(seed);
        for entry in report.run.history.iter().filter(|entry| options.trials == 1 && entry.event.text().is_some()) {
            println!("{entry}");
        }
        for violation in &report.violations {
            println!("failed: --scenario atomic --trials 1 --seed {seed}: {}: {}", violation.rule, violation.message);
        }
        failures += usize::from(!report.violations.is_empty());
        calls += report.calls;
        faults += report.faults;
    }

    println!("atomic: {failures} of {} histories from seed {} violated a rule", options.trials, options.seed);
    println!("{calls} atomic calls stored, {faults} faults");
    failures == 0
}

/// These features cannot be defaults, because they affect the whole program of a user.
#[cfg(not(all(feature = "serde", feature = "simulate", feature = "sqlite")))]
fn atomic(options: &Options) -> bool {
    eprintln!("warning: atomic calls need `--features serde,simulate,sqlite`; running only transactions of one grain");
    transactions(options)
}

fn replay(options: &Options, path: &str) -> Result<bool, String> {
    let text = std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
    let schedule = text.parse::<Schedule>()?;
    let Options { seed, nodes: hosts, downing, grains, .. } = *options;
    let trial = Trial { schedule, hosts, downing, grains, ..Trial::random(seed, hosts) };

    for line in trial.log() {
        println!("{line}");
    }
    Ok(trial.run().violation.is_none())
}
