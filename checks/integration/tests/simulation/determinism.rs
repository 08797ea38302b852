//! The same seed gives the same history.

use gristmill_core::Timestamp;
use gristmill_testkit::simulation::{Schedule, Simulation, SimulationConfig, Trial};

#[test]
fn same_seed_gives_same_history() {
    let outcome = |seed| Trial::random(seed, 8).run();
    assert_eq!(outcome(11), outcome(11));
    assert_ne!(outcome(11).trace, outcome(12).trace);
}

#[test]
fn printed_schedule_gives_same_history() {
    let trial = Trial::random(5, 8);
    let printed: Schedule = trial.schedule.to_string().parse().unwrap();
    assert_eq!(trial.run(), Trial { schedule: printed, ..trial.clone() }.run());
}

#[test]
fn healthy_cluster_only_probes() {
    let mut simulation = Simulation::new(SimulationConfig::new(30, 1));
    simulation.run_until(Timestamp::from_millis(30_000)).unwrap();
    assert_eq!(simulation.agreed(), Ok(()));
    // Each node sends one probe and one acknowledgement per second.
    let history = simulation.history();
    assert!(history.refutations == 0 && (1700..=1860).contains(&history.messages), "{history:?}");
}
