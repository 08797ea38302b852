//! The documented syntax of cron expressions, and rules with several times of day.

use gristmill::durable::{Recurrence, RecurrenceError};

use super::grains::hour;

#[test]
fn cron_expressions_keep_their_meaning() {
    // The first run after Friday, 1 January, 00:00.
    for (expression, day, hours) in [
        ("@hourly", 1, 1),
        ("@daily", 2, 0),
        ("@weekly", 3, 0),
        ("@monthly", 32, 0),
        ("@yearly", 366, 0),
        ("0 5/6 * * ?", 1, 5),
        ("0 9-17,20 * JAN MON-THU", 4, 9),
        ("0 0 * * 0", 3, 0),
        ("0 0 * * 7", 3, 0),
        ("0 0 L * *", 31, 0),
        ("0 0 16W * *", 15, 0),
        ("0 0 * * FRI#2", 8, 0),
        ("0 0 * * 5L", 29, 0),
        ("0 0 8 * MON", 4, 0),
        ("0 0 */2 * MON", 11, 0),
    ] {
        let expected = hour((day - 1) * 24 + hours);
        assert_eq!(Recurrence::cron(expression, "UTC").next_after(hour(0)), Ok(expected), "{expression}");
    }
}

#[test]
fn invalid_cron_expressions_are_errors() {
    let next = |expression| Recurrence::cron(expression, "UTC").next_after(hour(0));
    assert!(matches!(next("60 * * * *"), Err(RecurrenceError::InvalidCron(_))));
    assert_eq!(next("0 0 30 2 *"), Err(RecurrenceError::NeverDue));
}

#[test]
fn and_at_adds_a_time_and_at_replaces_it() {
    let rule = Recurrence::days(1, "UTC").at(17, 0).and_at(9, 0);
    assert_eq!(rule.next_after(hour(0)), Ok(hour(9)));
    assert_eq!(rule.next_after(hour(9)), Ok(hour(17)));
    assert_eq!(rule.at(12, 0).next_after(hour(0)), Ok(hour(12)));
}
