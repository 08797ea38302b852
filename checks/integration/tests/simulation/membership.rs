//! Specific combinations of faults, with outcomes that random histories do not assert.

use gristmill_core::Timestamp;
use gristmill_core::membership::{Downing, Phase};
use gristmill_testkit::simulation::{Schedule, Simulation, SimulationConfig};

/// A cluster with two seed nodes, in which `hosts` members run from the start.
fn cluster(hosts: usize, spare: usize, schedule: &str) -> Simulation {
    let mut config = SimulationConfig { spare, seeds: 2, ..SimulationConfig::new(hosts, 7) };
    config.membership.downing = Downing::KeepMajority;
    let mut simulation = Simulation::new(config);
    simulation.schedule(&schedule.parse::<Schedule>().unwrap());
    simulation
}

fn run_until(simulation: &mut Simulation, seconds: u64) {
    simulation.run_until(Timestamp::from_millis(1000 * seconds)).unwrap();
}

/// Runs until membership converges, for at most two minutes, and returns the number of members.
fn agreed(simulation: &mut Simulation) -> usize {
    let limit = simulation.now() + std::time::Duration::from_secs(120);
    assert!(simulation.run_until_agreed(limit).unwrap().is_some(), "{:?}", simulation.agreed());
    simulation.running().count()
}

/// The hosts of the members that are up.
fn serving(simulation: &Simulation) -> Vec<usize> {
    simulation.running().filter(|(_, machine)| machine.phase() == Phase::Up).map(|(host, _)| host.0).collect()
}

/// The number of processes that have stopped or were declared dead.
fn lost(simulation: &Simulation) -> usize {
    simulation.history().lives.iter().filter(|life| life.ended.is_some() || life.dead.is_some()).count()
}

#[test]
fn islands_merge_when_they_meet() {
    let starts = "@1ms restart n0\n@1ms restart n1\n@1ms restart n2\n@1ms restart n3";
    let mut simulation = cluster(0, 4, &format!("@0ms partition n0,n2 for 30000ms\n{starts}"));
    run_until(&mut simulation, 30);
    assert!(simulation.running().all(|(_, machine)| machine.phase() == Phase::Up && machine.active().len() == 2));
    assert_eq!((agreed(&mut simulation), lost(&simulation)), (4, 0));
}

#[test]
fn new_cluster_survives_a_stalled_member() {
    for (seed, stalled) in (0..12).flat_map(|seed| [(seed, 0), (seed, 1), (seed, 2)]) {
        let mut config = SimulationConfig { spare: 3, ..SimulationConfig::new(0, seed) };
        config.membership.downing = Downing::KeepMajority;
        let mut simulation = Simulation::new(config);
        let starts = "@1ms restart n0\n@1ms restart n1\n@1ms restart n2";
        simulation.schedule(&format!("{starts}\n@6000ms stall n{stalled} for 30000ms").parse::<Schedule>().unwrap());
        run_until(&mut simulation, 35);
        let healthy = serving(&simulation).into_iter().filter(|host| *host != stalled).count();
        assert_eq!((healthy, lost(&simulation)), (2, 1), "seed {seed}, n{stalled} is stalled");
    }
}

#[test]
fn second_seed_forms_a_cluster_alone() {
    let mut simulation = cluster(0, 3, "@1ms restart n1\n@1ms restart n2\n@20000ms restart n0");
    run_until(&mut simulation, 19);
    assert_eq!(serving(&simulation), [1, 2]);
    run_until(&mut simulation, 21);
    assert_eq!((agreed(&mut simulation), lost(&simulation)), (3, 0));
}

// Orleans #7160
#[test]
fn killed_cluster_forms_again_on_its_addresses() {
    let all = |at: u32, what: &str| (0..4).map(|host| format!("@{at}ms {what} n{host}\n")).collect::<String>();
    let mut simulation = cluster(4, 0, &(all(3000, "kill") + &all(5000, "restart")));
    run_until(&mut simulation, 6);
    assert_eq!((agreed(&mut simulation), simulation.history().lives.len()), (4, 8));
}

// proves MG-3.2: a restart on the same address joins at once
#[test]
fn restart_replaces_the_old_process_at_once() {
    let mut simulation = cluster(3, 0, "@3000ms crash n2\n@3100ms restart n2");
    simulation.run_until(Timestamp::from_millis(3120)).unwrap();
    assert_eq!(serving(&simulation), [0, 1, 2]);
    run_until(&mut simulation, 4);
    assert_eq!((simulation.agreed(), lost(&simulation)), (Ok(()), 1));
}

#[test]
fn at_most_one_of_three_partitions_survives() {
    for (one, other, winners) in [("n0,n1", "n8,n9", 2..8), ("n0,n1,n2", "n7,n8,n9", 0..0)] {
        let cuts = format!("@3000ms partition {one} for 20000ms\n@3000ms partition {other} for 20000ms");
        let mut simulation = cluster(10, 0, &cuts);
        run_until(&mut simulation, 22);
        assert_eq!(serving(&simulation), winners.collect::<Vec<_>>());
        run_until(&mut simulation, 24);
        assert_eq!(agreed(&mut simulation), 10);
    }
}

#[test]
fn indirectly_reachable_member_is_not_fenced() {
    let cut = |host| format!("@3000ms cut n0,n{host} for 60000ms\n@3000ms cut n{host},n0 for 60000ms\n");
    let mut simulation = cluster(5, 0, &(1..4).map(cut).collect::<String>());
    run_until(&mut simulation, 63);
    assert_eq!((serving(&simulation).len(), lost(&simulation)), (5, 0));
}

#[test]
fn short_partition_evicts_no_member() {
    let mut simulation = cluster(5, 0, "@3000ms partition n0,n1 for 3000ms");
    run_until(&mut simulation, 30);
    assert_eq!((agreed(&mut simulation), lost(&simulation)), (5, 0));
}

#[test]
fn a_member_whose_death_is_forgotten_stops() {
    // The others keep contacting a lost seed node, but not the last member.
    for (stalled, stall) in [(0, 70), (0, 300), (2, 30), (2, 70), (2, 100), (2, 300)] {
        let mut simulation = cluster(3, 0, &format!("@3000ms stall n{stalled} for {stall}000ms"));
        run_until(&mut simulation, 3 + stall + 5);
        let lives = &simulation.history().lives;
        let ended: Vec<_> = (0..3).filter(|process| lives[*process].ended.is_some()).collect();
        assert_eq!(ended, [stalled], "after {stall} s");
    }
}

#[test]
fn a_forgotten_member_stops_when_all_others_were_replaced() {
    let starts = "@10000ms restart n2\n@10000ms restart n3";
    for replaced in ["kill n1", "restart n1", "leave n1", "crash n1"] {
        for stall in [70, 100, 300] {
            let stalls = format!("@3000ms stall n0 for {stall}000ms");
            let mut simulation = cluster(2, 2, &format!("{stalls}\n{starts}\n@30000ms {replaced}"));
            run_until(&mut simulation, 3 + stall + 10);
            let stalled = &simulation.history().lives[0];
            assert!(stalled.ended.is_some(), "{replaced}, after {stall} s");
        }
    }
}

#[test]
fn members_that_stall_together_survive() {
    let stalls: String = (0..3).map(|host| format!("@3000ms stall n{host} for 300000ms\n")).collect();
    let mut simulation = cluster(3, 0, &stalls);
    run_until(&mut simulation, 320);
    assert_eq!((agreed(&mut simulation), lost(&simulation)), (3, 0));
}
