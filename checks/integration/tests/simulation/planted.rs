//! Each rule detects a defect that was injected for it.

use std::collections::BTreeSet;
use std::thread;

use gristmill_testkit::simulation::Bug;

fn planted() -> impl Iterator<Item = (Bug, &'static str, u64)> {
    Bug::PLANTED.iter().chain(Bug::PLANTED_WITH_STORAGE).copied()
}

#[test]
#[ignore = "drill"]
fn every_planted_defect_is_found() {
    // The recorded seed is tried first, but a code change may have altered its history.
    let search = |(bug, rule, known): (Bug, &'static str, u64)| {
        let found = [known].into_iter().chain(0..1000).find(|seed| bug.is_found(rule, *seed));
        println!("{bug:?} violates {rule} with seed {known}, now {found:?}");
        found.is_some()
    };
    let found: Vec<_> = thread::scope(|scope| {
        let searches: Vec<_> = planted().map(|planted| scope.spawn(move || search(planted))).collect();
        searches.into_iter().map(|search| search.join().unwrap()).collect()
    });
    assert!(!found.contains(&false), "a defect is not detected in any history");
}

#[test]
fn every_rule_has_a_defect() {
    let rules: BTreeSet<_> = planted().map(|(_, rule, _)| rule).collect();
    assert_eq!(
        rules,
        [
            "M1", "M2", "M4", "M5", "M6", "M8", "P2", "P3", "G1", "G2", "G3", "G4", "G5", "A1", "A2", "A3", "A4", "S1",
            "S2", "S3"
        ]
        .into()
    );
}
