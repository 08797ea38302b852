//! The rule of a recurring call, as it is stored.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

/// Scheduled calls are up to a second late, so a series could not keep a shorter interval.
const MIN_INTERVAL: u64 = 1_000;

const WEEKDAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];

/// An interval or a calendar rule. A field that changes the times needs a new [`Unit`], which older members reject.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Rule {
    /// The unit of the period.
    #[prost(enumeration = "Unit", tag = "1")]
    pub unit: i32,
    /// The length of the period.
    #[prost(uint64, tag = "2")]
    pub count: u64,
    /// The IANA name of the time zone; empty for an interval.
    #[prost(string, tag = "3")]
    pub zone: String,
    /// Days of the week or the month, from 1, in ascending order. Empty for the day of the anchor.
    #[prost(uint32, repeated, tag = "4")]
    pub days: Vec<u32>,
    /// `None` for the local time of the anchor.
    #[prost(message, optional, tag = "5")]
    pub time: Option<TimeOfDay>,
    /// The anchor, if the user has chosen it.
    #[prost(uint64, optional, tag = "6")]
    pub start: Option<u64>,
    /// All missed runs are sent, instead of only the last.
    #[prost(bool, tag = "7")]
    pub catches_up: bool,
}

/// The unit of a rule's period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Unit {
    /// Elapsed time: the rule is an interval.
    Milliseconds = 0,
    /// Local days.
    Days = 1,
    /// Weeks that begin on Monday.
    Weeks = 2,
    /// Calendar months.
    Months = 3,
}

/// A local time.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct TimeOfDay {
    /// From 0 to 23.
    #[prost(uint32, tag = "1")]
    pub hour: u32,
    /// From 0 to 59.
    #[prost(uint32, tag = "2")]
    pub minute: u32,
}

/// The rule of a recurring call is invalid. Nothing was scheduled, and a retry with the same program does not help.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecurrenceError {
    /// The interval is less than a second, or the number of days, weeks or months is zero.
    #[error("the period of a recurring call must be at least one second, day, week or month")]
    PeriodTooShort,
    /// The time zone database has no zone of this name.
    #[error("`{0}` is not a known IANA time zone, such as `Europe/Berlin` or `UTC`")]
    UnknownZone(String),
    /// No day was given, a day is out of range, or the period is not one of weeks or months.
    #[error("`on` takes one or more days from 1 to 7 in a weekly rule, or from 1 to 31 in a monthly rule")]
    InvalidDays,
    /// The time of day is out of range, or the rule is an interval.
    #[error("`at` takes a time from 00:00 to 23:59, in a daily, weekly or monthly rule")]
    InvalidTime,
    /// Another member has stored a rule that this one cannot evaluate.
    #[error("this member cannot evaluate the rule: it lacks the feature `calendar`, or is an older version")]
    Unsupported,
}

impl Rule {
    pub(super) const fn is_interval(&self) -> bool {
        self.unit == Unit::Milliseconds as i32
    }

    pub(super) fn has_times_of(&self, other: &Self) -> bool {
        *self == Self { catches_up: self.catches_up, ..other.clone() }
    }

    /// Checks everything but the zone.
    pub(super) fn validate(&self) -> Result<(), RecurrenceError> {
        let last_day = match Unit::try_from(self.unit).map_err(|_| RecurrenceError::Unsupported)? {
            Unit::Milliseconds | Unit::Days => 0,
            Unit::Weeks => 7,
            Unit::Months => 31,
        };
        let min_count = if self.is_interval() { MIN_INTERVAL } else { 1 };
        if self.count < min_count {
            return Err(RecurrenceError::PeriodTooShort);
        }
        if !self.days.iter().all(|day| (1..=last_day).contains(day)) {
            return Err(RecurrenceError::InvalidDays);
        }
        if self.time.is_some_and(|time| self.is_interval() || time.hour > 23 || time.minute > 59) {
            return Err(RecurrenceError::InvalidTime);
        }
        Ok(())
    }

    fn day_name(&self, day: u32) -> String {
        let weekday = WEEKDAYS.get(day.wrapping_sub(1) as usize).filter(|_| self.unit() == Unit::Weeks);
        weekday.map_or_else(|| alloc::format!("day {day}"), ToString::to_string)
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unit = match Unit::try_from(self.unit) {
            Ok(Unit::Milliseconds) => return write!(f, "every {:?}", Duration::from_millis(self.count)),
            Ok(Unit::Days) => "day",
            Ok(Unit::Weeks) => "week",
            Ok(Unit::Months) => "month",
            Err(_) => return f.write_str("by a rule of a later version"),
        };
        match self.count {
            1 => write!(f, "every {unit}")?,
            count => write!(f, "every {count} {unit}s")?,
        }
        if !self.days.is_empty() {
            let days: Vec<_> = self.days.iter().map(|day| self.day_name(*day)).collect();
            write!(f, " on {}", days.join(", "))?;
        }
        if let Some(TimeOfDay { hour, minute }) = self.time {
            write!(f, " at {hour:02}:{minute:02}")?;
        }
        write!(f, " in {}", self.zone)
    }
}
