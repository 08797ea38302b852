//! The transaction state machines under random faults.

use std::collections::BTreeSet;

use gristmill_testkit::simulation::transactions::{Defect, run};

#[test]
fn random_histories_violate_no_rule() {
    let reports: Vec<_> = (0..200).map(|seed| run(seed, None, false)).collect();
    for (seed, report) in reports.iter().enumerate() {
        assert_eq!(report.violation, None, "seed {seed}");
    }
    assert!(reports.iter().any(|report| report.calls > 50 && report.crashes > 0 && report.late_commits > 0));
}

#[test]
fn same_seed_gives_same_history() {
    assert_eq!(run(11, None, true), run(11, None, true));
    assert_ne!(run(11, None, false).trace, run(12, None, false).trace);
}

/// A seed that has revealed a rare defect. It is tried first, but a code change may have altered its history.
fn recorded_seed(defect: Defect, rule: &str) -> Option<u64> {
    match (defect, rule) {
        (Defect::BlindCheck, "T5") => Some(1305),
        (Defect::NoRelease, "D1") => Some(181),
        (Defect::EarlyHorizon, "T2") => Some(811),
        _ => None,
    }
}

#[test]
#[ignore = "drill"]
fn every_planted_defect_is_found() {
    for (defect, rule) in Defect::PLANTED {
        let breaks_rule =
            |seed: &u64| run(*seed, Some(*defect), false).violation.is_some_and(|found| found.rule == *rule);
        let seed = recorded_seed(*defect, rule).into_iter().chain(0..1_000).find(breaks_rule);
        println!("{defect:?} violates {rule} with seed {seed:?}");
        assert!(seed.is_some(), "{defect:?} violates {rule} in no history");
    }
}

#[test]
fn every_rule_has_a_defect() {
    let module = include_str!("../../../../simulator/src/transactions.rs");
    let rules = module.lines().filter_map(|line| line.strip_prefix("//! | ")?.split(' ').next()).skip(2);
    assert_eq!(rules.collect::<BTreeSet<_>>(), Defect::PLANTED.iter().map(|(_, rule)| *rule).collect());
}
