//! The simulator.

use std::time::Duration;

use gristmill::Downing;
use gristmill_core::Timestamp;
use gristmill_core::membership::{Config, Membership};
use gristmill_testkit::simulation::scenario::{Disturbance, Spread, disturbed, percentile, some, spread};
use gristmill_testkit::simulation::{
    Bug, End, Fault, GrainCounts, History, Host, Kind, Life, Outcome, ProcessId, Schedule, Simulation,
    SimulationConfig, Trial, Violation,
};

use crate::is;

const SECOND: Duration = Duration::from_secs(1);

fn config() -> SimulationConfig {
    let config: SimulationConfig = SimulationConfig::new(5, 42);
    let literal = SimulationConfig {
        seed: 42_u64,
        hosts: 5_usize,
        spare: 0_usize,
        seeds: 3_usize,
        membership: Config::clone(&config.membership),
        strict: config.strict,
        gossip_until: Option::<Timestamp>::None,
        grains: false,
        bug: Option::<Bug>::None,
    };
    assert_eq!(format!("{literal:?}"), format!("{config:?}"));
    config
}

#[test]
fn a_crash_is_simulated() {
    let mut simulation: Simulation = Simulation::new(config());
    let schedule: Schedule = "@1000ms crash n3".parse().unwrap();
    let fault: Fault = Fault::new(Kind::Crash, [Host(3)], Duration::ZERO);
    assert_eq!(schedule, Schedule(vec![(Timestamp::from_millis(1000), fault.clone())]));
    assert_eq!(fault, Fault { kind: Kind::Crash, hosts: vec![Host(3)], amount: 0_u32, lasts: Duration::ZERO });
    let end: Timestamp = schedule.end();
    simulation.schedule(&schedule);
    let process: Option<ProcessId> = simulation.process_on(Host(3));
    is::<usize>(Host(3).0);
    let ran: Result<(), Violation> = simulation.run_until(end);
    ran.unwrap();
    let agreed: Result<Option<Timestamp>, Violation> = simulation.run_until_agreed(Timestamp::from_millis(60_000));
    assert!(agreed.unwrap().is_some() && simulation.now() > end);
    let still: Result<(), String> = simulation.agreed();
    assert_eq!(still, Ok(()));
    let running: Vec<(Host, &Membership)> = simulation.running().collect();
    assert_eq!(running.len(), 4);
    let History { lives, messages, bytes, refutations, halted } = simulation.history();
    let _: [&u64; 4] = [messages, bytes, refutations, halted];
    let life: &Life = &lives[process.unwrap().0];
    assert!(!life.is_false_death());
    let Life { joined, ended, dead, up_at, gone_at } = life.clone();
    is::<(bool, Option<Timestamp>, Vec<(ProcessId, Timestamp)>)>((joined, dead, up_at));
    assert_eq!((ended.map(|(_, how)| how), gone_at.len()), (Some(End::Killed), 4));
    match End::Killed {
        End::Killed | End::Left | End::Evicted | End::Fenced | End::NotJoined => {}
    }
}

#[test]
fn a_trial_always_has_the_same_outcome() {
    let makes: [fn(u64, usize) -> Trial; 4] = [Trial::random, Trial::splits, Trial::deploys, Trial::overlaps];
    assert!(makes.iter().all(|make| make(7, 4).seed == 7));
    let trial = Trial::random(1, 3);
    let Trial { seed, hosts, schedule, bug, downing, grains } = trial.clone();
    is::<(u64, usize, Schedule, Option<Bug>, Downing, bool)>((seed, hosts, schedule, bug, downing, grains));
    let outcome: Outcome = trial.run();
    assert_eq!(outcome, trial.run());
    let Outcome { violation, settled_after, shared_after, trace, armed, answered_after, grains } = outcome;
    is::<([Duration; 3], [u64; 2])>(([settled_after, shared_after, answered_after], [trace, armed]));
    let GrainCounts { activations, moves, waits, questions, handover_bytes, silence, overlaps } = grains;
    is::<([u64; 5], Duration)>(([activations, moves, waits, questions, handover_bytes], silence));
    is::<Vec<Duration>>(overlaps);
    assert_eq!(violation, None);
    let log: Vec<String> = trial.log();
    assert!(!log.is_empty());
}

#[test]
fn a_planted_defect_is_found() {
    let planted: &[(Bug, &'static str, u64)] = &Bug::PLANTED;
    let (bug, rule, seed) = planted[0];
    let found: bool = bug.is_found(rule, seed);
    assert!(found);
    let trial = Trial { bug: Some(Bug::NeverProbes), ..Trial::random(0, 3) };
    let smaller: Trial = trial.shrink();
    assert!(smaller.schedule.0.len() <= trial.schedule.0.len());
    let Violation { at, rule, what } = smaller.run().violation.unwrap();
    is::<(Timestamp, &'static str, String)>((at, rule, what));
}

#[test]
fn disturbances_are_measured() {
    let Spread { all, incomplete, false_deaths, violation } = spread(&config(), 1, Kind::Kill);
    is::<(usize, usize, Option<Violation>)>((incomplete, false_deaths, violation));
    let spread = Spread { all, ..Spread::default() };
    let (within, part): (Duration, Duration) = (spread.within(1.0), percentile(&spread.all, 1.0));
    assert_eq!(within, part);
    let schedule: Schedule = some(&config(), 1, Kind::Stall, SECOND);
    let measured: Disturbance = disturbed(&config(), &schedule);
    let Disturbance { healthy_killed, faulty_killed, healed_after, serving, fenced_after, taken_over_after, .. } =
        measured;
    let Disturbance { halted, refutations, bytes_per_second, violation, .. } = measured;
    is::<([Option<Duration>; 3], [usize; 2])>(([healed_after, fenced_after, taken_over_after], serving));
    is::<([u64; 2], f64)>(([halted, refutations], bytes_per_second));
    assert_eq!((healthy_killed, faulty_killed, violation), (0, 0, None));
}
