//! Simulates clusters, and reports broken rules and figures.
//!
//! It ends with 1 when a rule was broken or a target missed, with 2 when it was called wrongly.

mod figures;

use std::process::ExitCode;
use std::time::Duration;

use gristmill_core::membership::Downing;
use gristmill_testkit::simulation::scenario::percentile;
use gristmill_testkit::simulation::{Outcome, Schedule, Trial};

const USAGE: &str = "\
simulate --scenario chaos|splits|deploys|overlaps [--nodes N] [--seed N] [--trials N] [--downing off]
    Random schedules of faults for at most N nodes. splits: partitions, and no faults that excuse a split. deploys:
    grains, and members that come and go. overlaps: grains, and the faults of chaos.
simulate --schedule FILE --nodes N --seed N [--grains] [--downing off]
    Replays a schedule, and prints what each node learned.
simulate --scenario transactions [--seed N] [--trials N]
    Transactions and durable calls under random faults. With one trial it prints each input and effect.
simulate --scenario figures|NAME [--quick]
    Measures all figures, or one group, beside their targets. --quick: a tenth of the trials. Groups:";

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
        (None, "transactions") => Ok(transactions(&options)),
        (None, name) => figures::measure(name, options.quick),
    });
    match is_met {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(why) => {
            eprintln!("{why}\n\n{USAGE} {}", figures::GROUPS.map(|(name, _)| name).join(", "));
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
            _ => return Err(format!("unknown: {argument}")),
        }
    }
    Ok(options)
}

/// Runs random histories; prints each seed that breaks a rule, and the smallest schedule that does.
fn campaign(options: &Options, random: fn(u64, usize) -> Trial) -> bool {
    let (mut outcomes, mut broken) = (Vec::new(), 0);
    for seed in options.seed..options.seed + options.trials {
        let trial = Trial { downing: options.downing, ..random(seed, options.nodes) };
        let outcome = trial.run();
        if let Some(violation) = &outcome.violation {
            broken += 1;
            println!("failed: --scenario {} --nodes {} --seed {seed}: {violation}", options.scenario, options.nodes);
            // Others probably have the same cause.
            if broken <= 3 {
                let small = trial.shrink();
                println!("smallest schedule, for --nodes {} --seed {seed}:\n{}", small.hosts, small.schedule);
            }
        }
        outcomes.push(outcome);
    }
    println!("{}: {broken} of {} histories from seed {} broke a rule", options.scenario, options.trials, options.seed);
    let times = |of: fn(&Outcome) -> Duration| {
        let all: Vec<_> = outcomes.iter().map(of).collect();
        [0.5, 0.99, 1.0].map(|part| percentile(&all, part))
    };
    println!("members agree after the last fault, p50, p99, max: {:?}", times(|outcome| outcome.settled_after));
    if random(0, options.nodes).grains {
        let sum = |of: fn(&Outcome) -> u64| outcomes.iter().map(of).sum::<u64>();
        println!("each grain answers after that: {:?}", times(|outcome| outcome.answered_after));
        println!("longest time without an answer of a grain: {:?}", times(|outcome| outcome.grains.silence));
        println!(
            "{} activations, {} moves, {} waits for another member",
            sum(|outcome| outcome.grains.activations),
            sum(|outcome| outcome.grains.moves),
            sum(|outcome| outcome.grains.waits)
        );
        let overlaps: Vec<_> = outcomes.iter().flat_map(|outcome| outcome.grains.overlaps.clone()).collect();
        let lengths = [0.5, 0.99, 1.0].map(|part| percentile(&overlaps, part));
        println!("{} overlaps that a fault excuses: {lengths:?}", overlaps.len());
    } else {
        println!("values agree after that: {:?}", times(|outcome| outcome.shared_after));
        println!("P2 was checked in {}", outcomes.iter().filter(|outcome| outcome.armed > 0).count());
    }
    broken == 0
}

/// Runs random histories of the transaction machines, and prints each seed that breaks a rule.
fn transactions(options: &Options) -> bool {
    let (mut broken, mut totals) = (0, [0; 4]);
    for seed in options.seed..options.seed + options.trials {
        let report = gristmill_testkit::simulation::transactions::run(seed, None, options.trials == 1);
        report.log.iter().for_each(|line| println!("{line}"));
        if let Some(violation) = &report.violation {
            broken += 1;
            println!("failed: --scenario transactions --trials 1 --seed {seed}: {violation}");
        }
        let counts = [report.turns, report.calls, report.crashes, report.late_commits];
        totals.iter_mut().zip(counts).for_each(|(total, count)| *total += count);
    }
    let [turns, calls, crashes, late] = totals;
    println!("transactions: {broken} of {} histories from seed {} broke a rule", options.trials, options.seed);
    println!(
        "{turns} turns, {calls} durable calls, {crashes} crashes, {late} commits applied after they were given up"
    );
    broken == 0
}

fn replay(options: &Options, path: &str) -> Result<bool, String> {
    let text = std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
    let schedule = text.parse::<Schedule>()?;
    let (seed, hosts, downing, grains) = (options.seed, options.nodes, options.downing, options.grains);
    let trial = Trial { schedule, hosts, downing, grains, ..Trial::random(seed, hosts) };
    trial.log().iter().for_each(|line| println!("{line}"));
    Ok(trial.run().violation.is_none())
}
