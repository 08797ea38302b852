//! The exploration of `simulate --scenario atomic`. Here it shares the optimized build of the other workloads.

#[path = "../../../../testkit/src/bin/simulate"]
mod simulate {
    pub(crate) mod atomic;
}

use std::env;

use gristmill_testkit::internal::{Violation, seeds_or};

use self::simulate::atomic::run;

/// With `GRISTMILL_RULE`, it checks only that rule, and stops at its first violation.
#[test]
#[ignore = "long"]
fn atomic_workload_passes_many_seeds() {
    let only_rule = env::var("GRISTMILL_RULE").ok().filter(|name| !name.is_empty());
    let mut failures = Vec::new();
    for seed in seeds_or(200) {
        for Violation { rule, message } in run(seed).violations {
            // `.ci/defects` parses this line.
            eprintln!("seed {seed}: {rule}: {message}");
            match &only_rule {
                Some(only) => assert_ne!(*only, rule),
                None => failures.push((seed, rule)),
            }
        }
    }
    assert_eq!(failures, []);
}

#[test]
fn seed_of_the_atomic_workload_passes_and_repeats() {
    let report = run(0);
    assert_eq!(report.violations, []);
    assert!(report.calls > 0 && report.faults > 0);
    assert_eq!(report.run.trace(), run(0).run.trace());
}
