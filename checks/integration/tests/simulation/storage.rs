//! Members with a storage backend: stale activations are discarded, and others are kept.

use gristmill_core::Timestamp;
use gristmill_core::membership::{Config, Downing};
use gristmill_testkit::simulation::{Bug, End, Simulation, SimulationConfig, Trial};

/// In this seed, the members keep memory.
const KEEPS_MEMORY: u64 = 2;

/// Runs a schedule for eight seconds. Returns the simulation, or the rule that was violated.
fn run(hosts: usize, downing: Downing, faults: &str, bug: Option<Bug>, seed: u64) -> Result<Simulation, &'static str> {
    run_schedule(hosts, downing, &format!("@0ms storage\n{faults}"), bug, seed)
}

/// Like [`run`], with the storage backend as the witness.
fn run_with_witness(hosts: usize, faults: &str, seed: u64) -> Simulation {
    run_schedule(hosts, Downing::KeepMajority, &format!("@0ms storage 1\n{faults}"), None, seed).unwrap()
}

fn run_schedule(
    hosts: usize,
    downing: Downing,
    schedule: &str,
    bug: Option<Bug>,
    seed: u64,
) -> Result<Simulation, &'static str> {
    let membership = Config { downing, ..Config::test() };
    let config = SimulationConfig { spare: 2, membership, grains: true, bug, ..SimulationConfig::new(hosts, seed) };
    let mut simulation = Simulation::new(config);
    simulation.schedule(&schedule.parse().unwrap());
    simulation.run_until(Timestamp::from_millis(8000)).map_err(|violation| violation.rule)?;
    Ok(simulation)
}

fn has_fenced(simulation: &Simulation) -> bool {
    simulation.history().lives.iter().any(|life| life.ended.is_some_and(|(_, end)| end == End::Fenced))
}

#[test]
fn takeover_during_a_stall_discards_activations() {
    let faults = "@1000ms stall n0 for 2000ms\n@1300ms restart n1";
    for seed in 0..8 {
        assert!(run(2, Downing::KeepMajority, faults, None, seed).unwrap().discards() > 0, "seed {seed}");
    }
    // The member wakes up and cannot read the record.
    let faults = format!("{faults}\n@2900ms outage n0 for 2000ms");
    let broken = |bug, seed| run(2, Downing::KeepMajority, &faults, bug, seed).err();
    assert_eq!((0..8).find_map(|seed| broken(None, seed)), None);
    assert_eq!((0..40).find_map(|seed| broken(Some(Bug::TrustsUnreadRecord), seed)), Some("S1"));
}

#[test]
fn outage_stall_or_restart_alone_discards_nothing() {
    let restarts = "@1000ms leave n0\n@2000ms restart n0\n@3000ms leave n1\n@4000ms restart n1";
    for (hosts, faults) in [(2, "@1000ms outage for 5000ms"), (1, "@1000ms stall n0 for 5000ms"), (5, restarts)] {
        assert_eq!(run(hosts, Downing::KeepMajority, faults, None, 0).unwrap().discards(), 0, "{faults}");
    }
}

#[test]
fn concurrent_joins_are_no_merge() {
    for seed in 0..10 {
        let simulation = run(3, Downing::KeepMajority, "@1000ms restart n3\n@1000ms restart n4", None, seed).unwrap();
        assert_eq!(simulation.discards(), 0, "seed {seed}");
    }
}

#[test]
fn lasting_partition_discards_only_when_it_ends() {
    for seed in 0..4 {
        let mut simulation = run(6, Downing::Off, "@500ms partition n0,n1,n2 for 7500ms", None, seed).unwrap();
        assert_eq!(simulation.discards(), 0, "seed {seed}");
        // Each member discards at the merge: once, or up to three times if it hears of the other three separately. It
        // may discard once more when the conflicts have ceased.
        simulation.run_until(Timestamp::from_millis(12_000)).unwrap();
        assert!((6..=24).contains(&simulation.discards()), "seed {seed}: {} discards", simulation.discards());
    }
}

#[test]
fn stale_activations_are_discarded_after_any_takeover() {
    for (seed, downing) in
        (0..10).chain([22, 23, 51, 81]).flat_map(|seed| [(seed, Downing::KeepMajority), (seed, Downing::Off)])
    {
        assert_eq!(Trial { downing, ..Trial::takeovers(seed, 4) }.run().violation, None, "seed {seed}, {downing:?}");
    }
    assert_eq!(Trial::takeovers(394, 5).run().violation, None, "a turn that outlasts a long stall writes");
}

#[test]
fn witness_prevents_stale_replies_and_lost_memory() {
    let cases = [
        (62, "a member that keeps memory pauses for long"),
        (88, "a replaced member writes late"),
        (217, "only the report of a replaced member reveals its write"),
        (367, "a member leaves during a partition"),
        (585, "a challenge of the owners would discard memory"),
        (9_872, "a member is evicted while it starts"),
        (10_459, "an evicted member activates a grain that never runs"),
    ];
    for (seed, case) in cases {
        assert_eq!(Trial::witnessed(seed, 4).run().violation, None, "seed {seed}: {case}");
    }
}

#[test]
fn deploy_missed_in_a_stall_discards_nothing_with_witness() {
    let faults = "@1000ms stall n0 for 3000ms\n@2000ms restart n2\n@3000ms leave n1";
    for seed in 0..2 {
        assert_eq!(run_with_witness(2, faults, seed).discards(), 0, "seed {seed}");
    }
}

#[test]
fn paused_member_that_keeps_memory_awaits_the_witness() {
    let faults = "@1000ms outage for 5000ms\n@1100ms crash n1";
    assert!(has_fenced(&run_with_witness(2, faults, 0)));
    let simulation = run_with_witness(2, faults, KEEPS_MEMORY);
    assert!(!has_fenced(&simulation));
    assert_eq!(simulation.agreed(), Ok(()));
    assert_eq!(simulation.discards(), 0);
}

#[test]
fn replaced_member_that_keeps_memory_does_not_merge() {
    let faults = "@1000ms stall n0 for 3000ms\n@1300ms restart n1";
    let is_fenced = |seed| has_fenced(&run(1, Downing::KeepMajority, faults, None, seed).unwrap());
    assert_eq!([is_fenced(0), is_fenced(KEEPS_MEMORY)], [false, true]);
}

#[test]
fn last_of_three_outlives_only_separate_kills() {
    let is_fenced = |second: u64, seed| {
        let faults = format!("@1000ms kill n1\n@{second}ms kill n2");
        let simulation = run(3, Downing::KeepMajority, &faults, None, seed).unwrap();
        simulation.history().lives[0].ended.is_some_and(|(_, end)| end == End::Fenced)
    };
    let fenced = |second| (0..4).filter(|seed| is_fenced(second, *seed)).count();
    assert_eq!([fenced(1000), fenced(1020)], [4, 0]);
}
