//! The times of calendar rules.

use std::time::{Duration, SystemTime};

use gristmill::durable::{Recurrence, RecurrenceError};
use jiff::Timestamp;

use crate::harness::DAY;

const BERLIN: &str = "Europe/Berlin";

pub(super) fn time(text: &str) -> SystemTime {
    text.parse::<Timestamp>().unwrap().into()
}

/// Checks the first runs of a series that is scheduled at `start`.
#[track_caller]
fn assert_runs(rule: Recurrence, start: &str, runs: &[&str]) {
    let mut last = time(start);
    let rule = rule.starting(last);
    for run in runs {
        last = rule.next_after(last).unwrap();
        assert_eq!(Timestamp::try_from(last).unwrap(), run.parse().unwrap());
    }
}

#[test]
fn short_month_does_not_move_later_runs() {
    let runs = ["2025-02-28T00:30+01", "2025-03-31T00:30+02", "2025-04-30T00:30+02"];
    assert_runs(Recurrence::months(1, BERLIN), "2025-01-31T00:30+01", &runs);
    assert_runs(Recurrence::months(24, "UTC"), "2024-02-29T08:00Z", &["2026-02-28T08:00Z", "2028-02-29T08:00Z"]);
}

#[test]
fn days_beyond_the_end_of_a_month_run_once() {
    let runs = ["2025-02-28T08:00Z", "2025-03-01T08:00Z", "2025-03-30T08:00Z", "2025-03-31T08:00Z"];
    assert_runs(Recurrence::months(1, "UTC").on([31, 1, 30]), "2025-02-10T08:00Z", &runs);
}

#[test]
fn weekdays_keep_their_local_time() {
    let runs = ["2025-03-28T09:00+01", "2025-03-31T09:00+02", "2025-04-01T09:00+02"];
    assert_runs(Recurrence::weeks(1, BERLIN).on(1..=5).at(9, 0), "2025-03-28T08:59+01", &runs);
}

#[test]
fn periods_count_from_the_start() {
    let runs = ["2025-01-05T08:00Z", "2025-01-13T08:00Z", "2025-01-19T08:00Z", "2025-01-27T08:00Z"];
    assert_runs(Recurrence::weeks(2, "UTC").on([1, 7]), "2025-01-01T08:00Z", &runs);
    assert_runs(Recurrence::days(3, "UTC"), "2025-01-01T08:00Z", &["2025-01-04T08:00Z", "2025-01-07T08:00Z"]);
}

#[test]
fn skipped_local_time_moves_forward() {
    let runs = ["2025-03-30T03:30+02", "2025-03-31T02:30+02"];
    assert_runs(Recurrence::days(1, BERLIN).at(2, 30), "2025-03-29T12:00+01", &runs);
    // Samoa had no 30 December 2011.
    let runs = ["2011-12-31T09:00+14", "2012-01-01T09:00+14"];
    assert_runs(Recurrence::days(1, "Pacific/Apia"), "2011-12-29T09:00-10", &runs);
}

#[test]
fn repeated_local_time_runs_once() {
    let runs = ["2025-10-26T02:30+02", "2025-10-27T02:30+01"];
    assert_runs(Recurrence::days(1, BERLIN).at(2, 30), "2025-10-25T12:00+02", &runs);
}

#[test]
fn start_in_a_repeated_hour_is_the_first_run() {
    let start = time("2025-10-26T02:30+01");
    assert_eq!(Recurrence::months(1, BERLIN).starting(start).next_after(start - 90 * DAY), Ok(start));
}

#[test]
fn huge_period_is_never_due() {
    for rule in [Duration::MAX.into(), Recurrence::weeks(u32::MAX, BERLIN), Recurrence::months(u32::MAX, BERLIN)] {
        assert!(rule.next_after(time("2025-01-01T00:00Z")).unwrap() > time("3000-01-01T00:00Z"));
    }
}

#[test]
fn invalid_rules_have_typed_errors() {
    for (rule, error) in [
        (Recurrence::interval(Duration::from_millis(999)), RecurrenceError::PeriodTooShort),
        (Recurrence::months(0, BERLIN), RecurrenceError::PeriodTooShort),
        (Recurrence::days(1, "Berlin"), RecurrenceError::UnknownZone("Berlin".into())),
        (Recurrence::days(1, BERLIN).on([1]), RecurrenceError::InvalidDays),
        (Recurrence::weeks(1, BERLIN).on([]), RecurrenceError::InvalidDays),
        (Recurrence::weeks(1, BERLIN).on([8]), RecurrenceError::InvalidDays),
        (Recurrence::months(1, BERLIN).on([32]), RecurrenceError::InvalidDays),
        (Recurrence::days(1, BERLIN).at(24, 0), RecurrenceError::InvalidTime),
        (Recurrence::days(1, BERLIN).at(9, 60), RecurrenceError::InvalidTime),
        (Recurrence::interval(DAY).at(9, 0), RecurrenceError::InvalidTime),
    ] {
        assert_eq!(rule.next_after(SystemTime::UNIX_EPOCH), Err(error), "{rule:?}");
    }
}
