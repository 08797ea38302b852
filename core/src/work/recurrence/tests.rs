use alloc::string::ToString as _;
use alloc::vec;

use prost::Message as _;

use super::*;

const HOUR: u64 = 60 * 60 * 1_000;
const DAY: u64 = 24 * HOUR;

const NO_CALENDAR: Calendar = |_, _, _| Err(RecurrenceError::Unsupported);
const MIDNIGHT: Calendar = |_, _, earliest| Ok(earliest.next_multiple_of(DAY));

fn interval(count: u64) -> Rule {
    Rule { count, ..Rule::default() }
}

fn cron(expression: &str) -> Timetable {
    let rule = Rule { unit: Unit::Cron.into(), cron: expression.into(), zone: "UTC".into(), ..interval(1) };
    Timetable::new(rule, HOUR, MIDNIGHT).unwrap()
}

fn daily() -> Timetable {
    Timetable::new(Rule { unit: Unit::Days.into(), ..interval(1) }, HOUR, MIDNIGHT).unwrap()
}

#[test]
fn only_the_last_missed_run_is_taken() {
    let mut timetable = Timetable::new(interval(1_000), 500, NO_CALENDAR).unwrap();
    let runs = [1_700, 9_499, 12_500].map(|now| timetable.take_run(now, NO_CALENDAR).unwrap());
    assert_eq!(runs, [1_500, 8_500, 12_500]);
    assert_eq!(daily().take_run(5 * DAY + HOUR, MIDNIGHT), Ok(5 * DAY));
}

#[test]
fn early_run_is_not_taken_again() {
    let mut timetable = Timetable::new(interval(1_000), 500, NO_CALENDAR).unwrap();
    assert_eq!([600, 600].map(|now| timetable.take_run(now, NO_CALENDAR).unwrap()), [1_500, 2_500]);
}

#[test]
fn other_time_zone_data_does_not_repeat_a_day() {
    let an_hour_later: Calendar = |_, _, earliest| Ok((earliest - HOUR).next_multiple_of(DAY) + HOUR);
    for mut timetable in [daily(), cron("0 0 * * *"), cron("@daily")] {
        assert_eq!(timetable.take_run(DAY, an_hour_later), Ok(DAY));
        assert_eq!(timetable.next(), 2 * DAY + HOUR);
    }
}

#[test]
fn unsupported_rule_keeps_its_position() {
    let mut timetable = daily();
    assert_eq!(timetable.take_run(DAY, NO_CALENDAR), Err(RecurrenceError::Unsupported));
    timetable.rule.unit = 99;
    assert_eq!(timetable.take_run(DAY, MIDNIGHT), Err(RecurrenceError::Unsupported));
    assert_eq!(timetable.next(), DAY);
}

#[test]
fn checks_for_the_previous_run_back_off() {
    let delays = [0, 8_000, HOUR].map(|waited| daily().next_check(0, DAY + waited) - (DAY + waited));
    assert_eq!(delays, [100, 2_000, 60_000]);
    assert_eq!(daily().next_check(0, 2 * HOUR), DAY);
}

#[test]
fn rule_has_a_text_and_stable_bytes() {
    let rule = Rule {
        unit: Unit::Weeks.into(),
        count: 2,
        zone: "UTC".into(),
        days: vec![1, 7],
        times: vec![TimeOfDay { hour: 9, minute: 5 }],
        start: Some(3),
        catches_up: true,
        ..Rule::default()
    };
    assert_eq!(rule.to_string(), "every 2 weeks on Mon, Sun at 09:05 in UTC");
    assert_eq!(
        Timetable { rule, anchor: 3, next: 4 }.encode_to_vec(),
        b"\x0a\x17\x08\x02\x10\x02\x1a\x03UTC\x22\x02\x01\x07\x2a\x04\x08\x09\x10\x05\x30\x03\x38\x01\x10\x03\x18\x04"
    );
}

#[test]
fn wrapped_rule_has_a_text_and_stable_bytes() {
    let rule = cron("@daily").rule;
    assert_eq!(rule.to_string(), "by cron `@daily` in UTC");
    assert_eq!(rule.encode_to_vec(), b"\x08\x05\x22\x11\x08\x04\x10\x01\x1a\x03UTC\x42\x06@daily");

    let times = vec![TimeOfDay { hour: 9, minute: 0 }, TimeOfDay { hour: 17, minute: 30 }];
    let rule = Rule { unit: Unit::Days.into(), times, zone: "UTC".into(), ..interval(1) };
    assert_eq!(rule.into_stored().to_string(), "every day at 09:00, 17:30 in UTC");
}

#[test]
fn damaged_wrapper_sends_no_run() {
    let mut timetable = cron("@daily");
    timetable.rule.days.pop();
    assert_eq!(timetable.take_run(DAY, MIDNIGHT), Err(RecurrenceError::Unsupported));
}
