//! The exit status of `simulate`. `.ci/run simulation` runs the program that cargo builds for these tests.

use std::process::Command;

const SIMULATE: &str = env!("CARGO_BIN_EXE_simulate");

#[test]
fn a_run_without_violations_succeeds() {
    let output = Command::new(SIMULATE).args(["--scenario", "transactions", "--trials", "2"]).output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{output:?}");
}

#[test]
fn an_unknown_scenario_is_a_usage_error() {
    let output = Command::new(SIMULATE).args(["--scenario", "unknown"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2), "{output:?}");
}
