//! The local dates and times of a cron expression. croner parses and matches the fields, and sees no time zone.

use std::iter::successors;

use croner::parser::CronParser;
use croner::{CronPattern, Weekday};
use gristmill_core::work::recurrence::RecurrenceError;
use jiff::civil::{Date, Time, date};

/// An expression may come from a user, and is stored. One that lists every value has less than half this length.
const MAX_BYTES: usize = 1_000;

/// croner's errors name neither the field nor a remedy.
const FIELDS: &str = "The fields are minute 0-59, hour 0-23, day 1-31, month 1-12 and weekday 0-7. A range must ascend: \
                      write `22-23,0-2` for `22-2`";

/// These 28 years have each date on each weekday.
const CYCLE_START: Date = date(2000, 1, 1);
const CYCLE_END: Date = date(2028, 1, 1);

/// An expression that has runs.
pub(super) struct Cron(CronPattern);

impl Cron {
    pub(super) fn parse(expression: &str) -> Result<Self, RecurrenceError> {
        if expression.len() > MAX_BYTES {
            return Err(RecurrenceError::InvalidCron(format!("it is longer than {MAX_BYTES} bytes")));
        }
        let needs_both_days = match Vec::from_iter(expression.split_whitespace()).as_slice() {
            [nickname] if nickname.starts_with('@') => false,
            // Unlike croner, Vixie cron also applies this rule to `*/2`.
            [_, _, day, _, weekday] => day.starts_with('*') || weekday.starts_with('*'),
            // The dialects with more fields disagree on their order, and on the number of Sunday.
            _ => {
                let problem = "it needs five fields: minute, hour, day of the month, month and day of the week";
                return Err(RecurrenceError::InvalidCron(problem.into()));
            }
        };
        // Kubernetes and others read `5/15` as `5-59/15`.
        let parsed = CronParser::builder().sloppy_ranges(true).dom_and_dow(needs_both_days).build().parse(expression);
        let cron = Self(parsed.map_err(|error| RecurrenceError::InvalidCron(format!("{error} {FIELDS}")))?.pattern);

        if cron.hours().next().is_none() || cron.minutes().next().is_none() {
            return Err(RecurrenceError::InvalidCron("it has no time of day".into()));
        }
        let has_date = all_dates(CYCLE_START).take_while(|date| *date < CYCLE_END).any(|date| cron.matches(date));
        if has_date { Ok(cron) } else { Err(RecurrenceError::NeverDue) }
    }

    /// The dates with runs, to the end of the calendar.
    pub(super) fn dates(&self, from: Date) -> impl Iterator<Item = Date> {
        all_dates(from).filter(|date| self.matches(*date))
    }

    pub(super) fn times(&self) -> Vec<Time> {
        let in_hour = |hour| self.minutes().filter_map(move |minute| Time::new(hour, minute, 0, 0).ok());
        self.hours().flat_map(in_hour).collect()
    }

    pub(super) fn has_every_hour(&self) -> bool {
        self.hours().count() == 24
    }

    fn hours(&self) -> impl Iterator<Item = i8> {
        (0..24).filter(|hour| matches!(self.0.hour_match(unsigned(*hour)), Ok(true)))
    }

    fn minutes(&self) -> impl Iterator<Item = i8> {
        (0..60).filter(|minute| matches!(self.0.minute_match(unsigned(*minute)), Ok(true)))
    }

    fn matches(&self, date: Date) -> bool {
        let month = unsigned(date.month());
        let weekday = Weekday::from_days_from_sunday(unsigned(date.weekday().to_sunday_zero_offset()));
        matches!(self.0.month_match(month), Ok(true))
            && matches!(self.0.day_match(date.year().into(), month, unsigned(date.day()), weekday), Ok(true))
    }
}

fn all_dates(from: Date) -> impl Iterator<Item = Date> {
    successors(Some(from), |date| date.tomorrow().ok())
}

fn unsigned(number: i8) -> u32 {
    number.unsigned_abs().into()
}
