//! The local dates and times of a daily, weekly or monthly rule.

use std::iter::successors;

use gristmill_core::work::recurrence::{Rule, TimeOfDay, Unit};
use jiff::Span;
use jiff::civil::{Date, DateTime, Time};

/// A rule with its local anchor.
pub(super) struct Periods<'a> {
    pub(super) rule: &'a Rule,
    pub(super) anchor: DateTime,
}

impl Periods<'_> {
    /// The dates with runs, from the period of `from` to the end of the calendar.
    pub(super) fn dates(&self, from: Date) -> impl Iterator<Item = Date> {
        let count = i64::try_from(self.rule.count).unwrap_or(i64::MAX);
        let first = self.units_until(from) / count * count;
        let periods = successors(Some(first), move |units| units.checked_add(count));
        periods.flat_map(move |units| self.days().map(move |day| self.date(units, day))).map_while(|date| date)
    }

    pub(super) fn times(&self) -> Vec<Time> {
        let local = |time: &TimeOfDay| Time::new(time.hour.try_into().ok()?, time.minute.try_into().ok()?, 0, 0).ok();
        let default = self.rule.times.is_empty().then(|| self.anchor.time());
        self.rule.times.iter().filter_map(local).chain(default).collect()
    }

    /// The number of day, week or month boundaries between the anchor and a date.
    fn units_until(&self, date: Date) -> i64 {
        let anchor = self.anchor.date();
        let days = date.duration_since(anchor).as_hours() / 24;
        match self.rule.unit() {
            Unit::Weeks => (days + self.anchor_day() - 1) / 7,
            Unit::Months => i64::from(date.year() - anchor.year()) * 12 + i64::from(date.month() - anchor.month()),
            _ => days,
        }
    }

    /// The days of a week or a month that have a run.
    fn days(&self) -> impl Iterator<Item = i64> {
        let default = self.rule.days.is_empty().then(|| self.anchor_day());
        self.rule.days.iter().copied().map(i64::from).chain(default)
    }

    fn anchor_day(&self) -> i64 {
        match self.rule.unit() {
            Unit::Weeks => self.anchor.weekday().to_monday_one_offset().into(),
            _ => self.anchor.day().into(),
        }
    }

    /// The date of a day in the day, week or month that is `units` after that of the anchor.
    fn date(&self, units: i64, day: i64) -> Option<Date> {
        let anchor = self.anchor.date();
        match self.rule.unit() {
            Unit::Weeks => add_days(add_days(anchor, units.checked_mul(7)?)?, day - self.anchor_day()),
            Unit::Months => {
                let first = anchor.first_of_month().checked_add(Span::new().try_months(units).ok()?).ok()?;
                add_days(first, day.min(first.days_in_month().into()) - 1)
            }
            _ => add_days(anchor, units),
        }
    }
}

fn add_days(date: Date, days: i64) -> Option<Date> {
    date.checked_add(Span::new().try_days(days).ok()?).ok()
}
