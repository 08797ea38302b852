//! Fixed scenarios with one member, most of which were seen on PostgreSQL, and seeds that have found a defect.

use std::ops::Range;
use std::time::Duration;

use crate::form::{Flood, Form, Lazy};
use crate::journal::Call;
use crate::run::run;
use crate::runner::{assert_passes, run_seeds};
use crate::scenario::{
    Arrivals, CHEAP_READS, Callers, Delay, Fault, FaultKind, NEVER, RECOVERY, SECOND, Scenario, Speed, Traffic,
};

const START: Duration = Duration::from_secs(3);

fn scenario(rows_per_second: u32, healthy: Traffic, faults: Vec<Fault>, length: Duration) -> Scenario {
    let speed =
        Speed { rows_per_second, latency: Duration::from_millis(2), has_batches: true, reads_per_row: CHEAP_READS };
    Scenario { healthy: vec![healthy], faults, length, ..Scenario::new(1, Callers::Member, speed) }
}

fn fault(kind: FaultKind, length: Duration) -> Fault {
    Fault { kind, period: START..START + length }
}

#[test]
fn shedding_ends_with_a_stall() {
    let bursts = Traffic { timeout: 2 * SECOND, ..Traffic::new(Form::Keyed, Arrivals::Bursts(SECOND), 80.0) };
    let traffic = Traffic::new(Form::Flood(Flood::Query), Arrivals::Even, 1.0);
    let queries = Fault { kind: FaultKind::SlowQueries { time: SECOND * 6 / 10, traffic }, period: SECOND..NEVER };
    let faults = vec![queries, fault(FaultKind::Stall, SECOND * 5 / 2)];
    assert_passes(&scenario(5_000, bursts, faults, RECOVERY + 9 * SECOND));
}

#[test]
fn slow_commits_cause_no_shedding() {
    let changes = Traffic::new(Form::Plain, Arrivals::Even, 150.0);
    let faults = vec![fault(FaultKind::SlowCommits(Delay::constant(SECOND)), 8 * SECOND)];
    assert_passes(&scenario(5_000, changes, faults, 14 * SECOND));
}

#[test]
fn commits_that_grow_slower_and_vary_cause_no_shedding() {
    let changes = Traffic::new(Form::Plain, Arrivals::Even, 150.0);
    let delay = Delay { mean: SECOND * 8 / 10, ramp: 2 * SECOND, jitter: 0.5 };
    assert_passes(&scenario(5_000, changes, vec![fault(FaultKind::SlowCommits(delay), 8 * SECOND)], 12 * SECOND));
}

#[test]
#[ignore = "long"]
fn bursts_during_slow_commits_cause_no_shedding() {
    let slow = FaultKind::SlowCommits(Delay::constant(SECOND * 7 / 10));
    let faults = vec![Fault { kind: slow, period: 10 * SECOND..18 * SECOND }];
    let mut scenario = scenario(1_000, Traffic::new(Form::Keyed, Arrivals::Even, 25.0), faults, 16 * SECOND);
    scenario.healthy.push(Traffic::new(Form::Plain, Arrivals::Bursts(5 * SECOND), 100.0));
    for seed in 0..8 {
        assert_eq!(run(&scenario, seed).violation.map(|it| it.message), None, "seed {seed}");
    }
}

#[test]
fn locked_table_delays_only_its_readers() {
    let hits = Traffic::new(Form::Hit(Lazy::MemoryChange), Arrivals::Even, 50.0);
    let misses = Traffic::new(Form::Miss(Lazy::MemoryChange), Arrivals::Even, 10.0);
    assert_passes(&scenario(5_000, hits, vec![fault(FaultKind::LockedTable(misses), 10 * SECOND)], 14 * SECOND));
}

#[test]
fn import_uses_what_calls_leave() {
    let changes = Traffic::new(Form::Keyed, Arrivals::Random, 30.0);
    let import = FaultKind::Import { items: 400, has_jobs: true };
    assert_passes(&scenario(200, changes, vec![fault(import, SECOND)], 30 * SECOND));
}

#[test]
fn erasure_of_grains_with_a_hook_completes() {
    let changes = Traffic::new(Form::Plain, Arrivals::Even, 10.0);
    assert_passes(&scenario(200, changes, vec![fault(FaultKind::Erasure { grains: 200 }, 8 * SECOND)], 12 * SECOND));
}

/// The connections can serve seven of these calls in a second. A retry of a shed one would take a connection, but have
/// too little time left to succeed.
#[test]
fn atomic_calls_with_slow_queries_keep_their_goodput() {
    const MEASURED: Range<Duration> = Duration::from_secs(9)..Duration::from_secs(17);

    let changes = Traffic::new(Form::Plain, Arrivals::Even, 5.0);
    let traffic = Traffic::new(Form::Flood(Flood::AtomicAudit), Arrivals::Random, 21.0);
    let queries = Fault { kind: FaultKind::SlowQueries { time: SECOND * 57 / 100, traffic }, period: SECOND..NEVER };
    let outcome = assert_passes(&scenario(300, changes, vec![queries], MEASURED.end + traffic.timeout));

    let flood = || outcome.calls.iter().filter(|call| call.stream == 1);
    let has_succeeded = |call: &&Call| call.answer.is_some() && call.error().is_none();
    let successes = flood().filter(|call| MEASURED.contains(&call.sent)).filter(has_succeeded).count();
    println!("{successes} of 56 possible calls succeed");
    assert!(successes >= 45);
    let mut errors = flood().filter_map(Call::error);
    assert_eq!(errors.find(|error| error.to_string().contains("too many queries")), None);
}

#[test]
#[ignore = "long"]
fn burst_of_slow_commits_is_no_overload() {
    run_seeds(811_119..811_120);
}

#[test]
#[ignore = "long"]
fn commits_slower_than_the_timeout_are_no_overload() {
    run_seeds(831_414..831_415);
}

#[test]
#[ignore = "long"]
fn member_with_a_small_share_serves_healthy_calls() {
    run_seeds(832_071..832_072);
}

#[test]
#[ignore = "long"]
fn flood_of_slow_queries_stays_shed() {
    run_seeds(802_103..802_104);
}

#[test]
#[ignore = "long"]
fn flood_of_atomic_calls_ends_a_suspicion() {
    run_seeds(851_012..851_013);
}

#[test]
#[ignore = "long"]
fn slow_commits_beside_locked_rows_cause_no_shedding() {
    run_seeds(872_860..872_861);
}

#[test]
#[ignore = "long"]
fn stall_in_a_flood_sheds_no_other_method() {
    run_seeds(880_217..880_218);
}

#[test]
#[ignore = "long"]
fn gradually_slower_commits_at_a_low_rate_are_no_overload() {
    run_seeds(932_947..932_948);
}

#[test]
#[ignore = "long"]
fn member_with_a_small_share_recognizes_a_flood() {
    run_seeds(922_423..922_424);
}

#[test]
#[ignore = "long"]
fn calls_that_wait_for_slow_commits_do_not_end_a_suspicion() {
    run_seeds(973_053..973_054);
}

#[test]
#[ignore = "long"]
fn burst_of_another_method_does_not_end_a_suspicion() {
    run_seeds(2_004_827..2_004_828);
}

#[test]
#[ignore = "long"]
fn burst_gets_permits_while_a_flood_fills_the_window() {
    run_seeds(979_862..979_863);
}

#[test]
#[ignore = "long"]
fn atomic_calls_with_slow_queries_shed_no_other_method() {
    run_seeds(970_966..970_967);
}
