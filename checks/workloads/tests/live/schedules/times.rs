//! The times of cron expressions, and of rules with several times of day.

use std::time::{SystemTime, UNIX_EPOCH};

use gristmill::durable::{Recurrence, RecurrenceError};
use gristmill_support::log::{capture_log, take_log};
use jiff::Timestamp;

const BERLIN: &str = "Europe/Berlin";

fn time(text: &str) -> SystemTime {
    text.parse::<Timestamp>().unwrap().into()
}

/// Checks the runs that follow the first of the times, all of which begin with `prefix`.
#[track_caller]
fn assert_runs(rule: &Recurrence, prefix: &str, times: &[&str]) {
    let mut last = time(&format!("{prefix}{}", times[0]));
    for run in &times[1..] {
        last = rule.next_after(last).unwrap();
        assert_eq!(Timestamp::try_from(last).unwrap(), format!("{prefix}{run}").parse().unwrap(), "{rule:?}");
    }
}

#[test]
fn rule_runs_at_each_of_its_times() {
    let rule = Recurrence::weeks(1, "UTC").on([5, 1]).at(17, 0).and_at(9, 0).and_at(17, 0);
    assert_runs(&rule, "2025-01-", &["01T00:00Z", "03T09:00Z", "03T17:00Z", "06T09:00Z", "06T17:00Z"]);
    assert_eq!(rule, Recurrence::weeks(1, "UTC").on([1, 5]).and_at(9, 0).and_at(17, 0));

    let rule = Recurrence::months(1, "UTC").on([30, 31]).at(9, 0).and_at(17, 0);
    assert_runs(&rule, "2025-", &["02-01T00:00Z", "02-28T09:00Z", "02-28T17:00Z", "03-30T09:00Z"]);
}

/// Programs of version 0.1.3 may override a default in this way.
#[test]
fn second_time_or_day_replaces_the_first_and_warns_once() {
    capture_log();
    let friday = Recurrence::weeks(1, "UTC").on([5]).at(17, 0);
    assert_eq!(friday.clone().on([5]).at(17, 0), friday);
    assert_eq!(take_log(), "");

    for _ in 0..3 {
        assert_eq!(Recurrence::weeks(1, "UTC").on([1]).at(9, 0).on([5]).at(17, 0), friday);
    }
    let log = take_log();
    for part in ["on() replaces", "use and_at()"] {
        assert_eq!(log.lines().filter(|line| line.contains(part) && line.contains(file!())).count(), 1, "{log}");
    }
}

#[test]
fn days_are_those_of_vixie_cron() {
    // The year begins on a Wednesday.
    for (expression, days) in [
        ("0 0 * * 0", ["01-05", "01-12", "01-19"]),
        ("0 0 * * 7", ["01-05", "01-12", "01-19"]),
        (" @weekly\n", ["01-05", "01-12", "01-19"]),
        ("0 0 * * 1-5", ["01-02", "01-03", "01-06"]),
        ("0 0 * feb SAT-SUN", ["02-01", "02-02", "02-08"]),
        ("0 0 8 * MON", ["01-06", "01-08", "01-13"]),
        ("0 0 */2 * MON", ["01-13", "01-27", "02-03"]),
        ("0 0 31 * *", ["01-31", "03-31", "05-31"]),
        ("0 0 L * *", ["01-31", "02-28", "03-31"]),
        ("0 0 * * FRI#2", ["01-10", "02-14", "03-14"]),
        ("0 0 * * 5L", ["01-31", "02-28", "03-28"]),
        ("0 0 15W * *", ["01-15", "02-14", "03-14"]),
        ("0 0 1W * *", ["02-03", "03-03", "04-01"]),
        ("0 0 5/15 * *", ["01-05", "01-20", "02-05"]),
        ("0 0 5-25/15 * *", ["01-05", "01-20", "02-05"]),
        ("@monthly", ["02-01", "03-01", "04-01"]),
    ] {
        let [first, second, third] = days.map(|day| format!("{day}T00:00Z"));
        assert_runs(&Recurrence::cron(expression, "UTC"), "2025-", &["01-01T00:00Z", &first, &second, &third]);
    }
    assert_runs(&Recurrence::cron("0 0 29 2 *", "UTC"), "", &["2096-03-01T00:00Z", "2104-02-29T00:00Z"]);
    assert_runs(&Recurrence::cron("@yearly", "UTC"), "", &["2025-01-01T00:00Z", "2026-01-01T00:00Z"]);
}

#[test]
fn cron_does_not_run_before_its_start() {
    let rule = Recurrence::cron("*/15 9-17 * * *", BERLIN).starting(time("2025-01-05T17:45+01"));
    assert_runs(&rule, "2025-01-", &["01T00:00Z", "05T17:45+01", "06T09:00+01", "06T09:15+01"]);
}

#[test]
fn skipped_time_keeps_the_runs_in_order() {
    let rule = Recurrence::days(1, BERLIN).at(2, 30).and_at(3, 15);
    assert_runs(&rule, "2025-03-", &["30T00:00+01", "30T03:15+02", "30T03:30+02", "31T02:30+02"]);
    assert_runs(&rule.and_at(3, 0), "2025-03-30T", &["00:00+01", "03:00+02", "03:15+02", "03:30+02"]);
    let rule = Recurrence::cron("10,30 2 * * *", BERLIN);
    assert_runs(&rule, "2025-03-", &["30T00:00+01", "30T03:10+02", "30T03:30+02", "31T02:10+02"]);
    let rule = Recurrence::cron("*/30 * * * *", BERLIN);
    assert_runs(&rule, "2025-03-30T", &["01:30+01", "03:00+02", "03:30+02", "04:00+02"]);
}

#[test]
fn only_an_hourly_rule_runs_in_a_repeated_hour() {
    for rule in [Recurrence::cron("0,30 2 * * *", BERLIN), Recurrence::days(1, BERLIN).at(2, 0).and_at(2, 30)] {
        assert_runs(&rule, "2025-10-", &["26T00:00+02", "26T02:00+02", "26T02:30+02", "27T02:00+01"]);
    }
    let runs = ["01:30+02", "02:00+02", "02:30+02", "02:00+01", "02:30+01", "03:00+01"];
    assert_runs(&Recurrence::cron("*/30 * * * *", BERLIN), "2025-10-26T", &runs);
}

#[test]
fn malformed_expression_is_a_typed_error() {
    let long = format!("{}0 * * * *", "0,".repeat(500));
    let shapes = ["", "* * * *", "0 0 9 * * 1", "@reboot", "@often", "é * * * *", ", * * * *", &long];
    let values = ["60 * * * *", "0 24 * * *", "0 0 0 * *", "0 0 * 13 *", "0 0 * * 8", "*/0 * * * *", "0 22-2 * * *"];
    for expression in shapes.into_iter().chain(values) {
        let result = Recurrence::cron(expression, "UTC").next_after(UNIX_EPOCH);
        assert!(matches!(result, Err(RecurrenceError::InvalidCron(_))), "{expression}: {result:?}");
    }
    let error = Recurrence::cron("0 0 * * FRI-MON", "UTC").next_after(UNIX_EPOCH).unwrap_err();
    assert!(error.to_string().contains("A range must ascend"), "{error}");
}

#[test]
fn part_without_an_effect_is_a_typed_error() {
    for (rule, error) in [
        (Recurrence::cron("0 0 30 2 *", "UTC"), RecurrenceError::NeverDue),
        (Recurrence::cron("@daily", "Berlin"), RecurrenceError::UnknownZone("Berlin".into())),
        (Recurrence::cron("@daily", "UTC").at(9, 0), RecurrenceError::InvalidTime),
        (Recurrence::cron("@daily", "UTC").on([1]), RecurrenceError::InvalidDays),
        (Recurrence::days(1, "UTC").at(24, 0).and_at(9, 0), RecurrenceError::InvalidTime),
        (Recurrence::weeks(1, "UTC").on([0, 6]), RecurrenceError::InvalidDays),
    ] {
        assert_eq!(rule.next_after(UNIX_EPOCH), Err(error), "{rule:?}");
    }
}
