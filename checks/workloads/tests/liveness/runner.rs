//! Runs many seeds, and shrinks the first violation of each rule.

use std::collections::BTreeMap;
use std::env;
use std::ops::Range;

use crate::generator::draw;
use crate::run::{Outcome, run};
use crate::scenario::Scenario;

/// Continues after a failing seed, unless `GRISTMILL_FAIL_FAST` or `GRISTMILL_RULE` is set.
pub(crate) fn run_seeds(seeds: Range<u64>) {
    let is_set = |name| env::var_os(name).is_some_and(|value| !value.is_empty());
    let mut failures = BTreeMap::<_, Vec<_>>::new();
    for seed in seeds.clone() {
        let scenario = draw(seed);
        let Some(violation) = run(&scenario, seed).violation else { continue };
        // `.ci/defects` parses this line.
        eprintln!("seed {seed}: {}: {}", violation.rule, violation.message.lines().next().unwrap_or_default());
        let seeds = failures.entry(violation.rule.clone()).or_default();
        seeds.push(seed);
        if is_set("GRISTMILL_RULE") {
            break;
        }
        if seeds.len() == 1 {
            let smallest = shrink(scenario, seed, &violation.rule);
            eprintln!("{}", describe(&smallest, &run(&smallest, seed)));
        }
        if is_set("GRISTMILL_FAIL_FAST") {
            break;
        }
    }
    assert!(failures.is_empty(), "these rules are violated by these seeds: {failures:?}");
    eprintln!("the seeds {seeds:?} pass");
}

#[track_caller]
pub(crate) fn assert_passes(scenario: &Scenario) -> Outcome {
    let outcome = run(scenario, 0);
    assert!(outcome.violation.is_none(), "{}", describe(scenario, &outcome));
    println!("{}", outcome.timeline);
    outcome
}

/// Removes faults and healthy traffic for as long as the same rule is violated.
fn shrink(mut scenario: Scenario, seed: u64, rule: &str) -> Scenario {
    let violates = |smaller: &Scenario| run(smaller, seed).violation.is_some_and(|it| it.rule == rule);
    while let Some(smaller) = scenario.smaller().into_iter().find(violates) {
        scenario = smaller;
    }
    scenario
}

fn describe(scenario: &Scenario, outcome: &Outcome) -> String {
    let Scenario { members, has_witness, warm_up, callers, speed, queues, healthy, faults, .. } = scenario;
    let violation = outcome.violation.iter().map(|it| format!("{}: {}", it.rule, it.message));
    let setup = format!(
        "{members} members, witness: {has_witness}, warm-up: {warm_up:?}, callers on a {callers:?}, {speed:?}, \
         {queues:?}"
    );
    let healthy = healthy.iter().map(|traffic| format!("{traffic:?}"));
    let faults = faults.iter().map(|fault| format!("{fault:?}"));
    let lines = violation.chain([setup]).chain(healthy).chain(faults).chain([outcome.timeline.clone()]);
    Vec::from_iter(lines).join("\n")
}
