//! Checks the documented bounds with a few seeds each. `simulate --scenario figures` measures them with many.

use std::time::Duration;

use gristmill_core::membership::Downing;
use gristmill_testkit::simulation::scenario::{disturbed, some, spread};
use gristmill_testkit::simulation::{Bug, Kind, SimulationConfig, Trial};

fn known_within(nodes: usize, trials: u64, kind: Kind, limit: Duration) {
    let found = spread(&SimulationConfig::new(nodes, 1), trials, kind);
    assert_eq!((found.violation, found.incomplete, found.false_deaths), (None, 0, 0), "{kind:?} at {nodes} nodes");
    assert!(found.all.iter().all(|all| *all <= limit), "{kind:?} at {nodes} nodes: {:?}", found.all);
}

fn keep_majority(nodes: usize, seed: u64) -> SimulationConfig {
    let mut config = SimulationConfig::new(nodes, seed);
    config.membership.downing = Downing::KeepMajority;
    config
}

#[test]
fn killed_process_is_detected_within_a_second() {
    known_within(10, 10, Kind::Kill, Duration::from_secs(1));
    known_within(100, 3, Kind::Kill, Duration::from_secs(1));
}

#[test]
fn leave_propagates_within_a_second() {
    known_within(100, 3, Kind::Leave, Duration::from_secs(1));
}

#[test]
fn silent_crash_is_detected_in_time() {
    known_within(10, 10, Kind::Crash, Duration::from_secs(9));
    known_within(100, 2, Kind::Crash, Duration::from_secs(14));
}

#[test]
#[ignore = "long"]
fn stalled_members_evict_no_healthy_member() {
    let config = SimulationConfig::new(128, 1);
    let found = disturbed(&config, &some(&config, 8, Kind::Stall, Duration::from_secs(16)));
    assert!(found.violation.is_none() && found.healthy_killed == 0, "{found:?}");
    assert!(found.faulty_killed > 0 && found.healed_after.is_some(), "{found:?}");
}

#[test]
fn one_half_takes_over_after_the_other_is_fenced() {
    for seed in 1..=3 {
        let config = keep_majority(10, seed);
        let found = disturbed(&config, &some(&config, 5, Kind::Partition, Duration::from_secs(60)));
        assert!(found.violation.is_none() && [[5, 0], [0, 5]].contains(&found.serving), "{found:?}");
        assert!(found.fenced_after.is_some() && found.fenced_after < found.taken_over_after, "{found:?}");
        assert!(found.healed_after.is_some_and(|healed| healed <= Duration::from_secs(30)), "{found:?}");
    }
}

#[test]
#[ignore = "long"]
fn new_member_requests_each_confirmation_once() {
    let replace = |host| format!("@{}ms leave n{host}\n@{}ms restart n{host}\n", host * 1000, host * 1000 + 700);
    let schedule = (0..20).map(replace).collect::<String>().parse().unwrap();
    let outcome = Trial { hosts: 100, schedule, ..Trial::deploys(1, 1) }.run();
    assert_eq!(outcome.violation, None);
    let questions = outcome.grains.questions;
    assert!(
        (20 * 99..2 * 2 * 20 * 99).contains(&questions),
        "{questions} requests for 20 leaves, 20 joins and 99 other members"
    );
}

#[test]
fn deaf_member_fences_only_itself() {
    for seed in 1..=3 {
        let config = keep_majority(10, seed);
        let found = disturbed(&config, &some(&config, 1, Kind::Deaf, Duration::from_secs(60)));
        assert!(found.violation.is_none() && found.healthy_killed == 0, "{found:?}");
        assert!(found.serving == [0, 9] && found.fenced_after.is_some(), "{found:?}");
    }
}

#[test]
fn measurements_report_violations() {
    let config = SimulationConfig { bug: Some(Bug::ReportsTheDead), ..SimulationConfig::new(16, 1) };
    let found = disturbed(&config, &some(&config, 2, Kind::Stall, Duration::from_secs(16)));
    assert_eq!(found.violation.map(|violation| violation.rule), Some("M6"));
}
