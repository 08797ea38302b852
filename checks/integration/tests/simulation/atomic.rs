//! Atomic calls on the transaction state machines, under random faults.

use std::collections::BTreeSet;

use gristmill_testkit::simulation::transactions::atomic::{Defect, Planted, Report, run};

#[test]
fn random_histories_violate_no_rule() {
    let reports: Vec<_> = (0..300).map(|seed| run(seed, None, false)).collect();
    for (seed, report) in reports.iter().enumerate() {
        assert_eq!(report.violation, None, "seed {seed}");
    }
    let is_rich =
        |it: &Report| [it.calls, it.refusals, it.duplicates, it.fences, it.late_commits].iter().all(|n| *n > 3);
    assert!(reports.iter().any(is_rich));
}

#[test]
fn same_seed_gives_same_history() {
    assert_eq!(run(11, None, true), run(11, None, true));
    assert_ne!(run(11, None, true).log, run(12, None, true).log);
}

#[test]
#[ignore = "drill"]
fn every_planted_defect_is_found() {
    for Planted { defect, invariant, .. } in Defect::PLANTED {
        let violates = |seed: &u64| run(*seed, Some(*defect), false).violation.is_some_and(|it| it.rule == *invariant);
        let seed = (0..5_000).find(violates);
        println!("{defect:?} violates {invariant} with seed {seed:?}");
        assert!(seed.is_some(), "{defect:?} violates {invariant} in no history");
    }
}

#[test]
fn every_rule_and_invariant_has_a_defect() {
    let protocol = include_str!("../../../../core/src/transaction/atomic.rs");
    let rules = protocol.lines().filter_map(|line| line.strip_prefix("//! ")?.split_once(". ")?.0.parse().ok());
    assert_eq!(rules.collect::<BTreeSet<u8>>(), Defect::PLANTED.iter().map(|it| it.rule).collect());

    let simulator = include_str!("../../../../simulator/src/transactions/atomic.rs");
    let invariants = simulator.lines().filter_map(|line| line.strip_prefix("//! | ")?.split(' ').next()).skip(2);
    assert_eq!(invariants.collect::<BTreeSet<_>>(), Defect::PLANTED.iter().map(|it| it.invariant).collect());
}
