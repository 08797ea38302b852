//! The rule of a recurring call, as it is stored.

use alloc::borrow::Cow;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use prost::Message as _;

use crate::wall_time;

/// Scheduled calls are up to a second late, so a series could not keep a shorter interval.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

const WEEKDAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];

/// An interval or a calendar rule. A field that changes the times needs a new [`Unit`], which older members reject, and
/// must be stored within [`Unit::Wrapped`].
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
    /// In ascending order. Empty for the local time of the anchor.
    #[prost(message, repeated, tag = "5")]
    pub times: Vec<TimeOfDay>,
    /// The anchor, if the user has chosen it.
    #[prost(uint64, optional, tag = "6")]
    pub start: Option<u64>,
    /// All missed runs are sent, instead of only the last.
    #[prost(bool, tag = "7")]
    pub catches_up: bool,
    /// The expression of [`Unit::Cron`].
    #[prost(string, tag = "8")]
    pub cron: String,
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
    /// The rule is a cron expression.
    Cron = 4,
    /// [`Rule::days`] holds the bytes of the actual rule, which lacks only [`Rule::catches_up`].
    ///
    /// Version 0.1.3 sends no run for an unknown unit. But it rewrites a series that waits for its previous run, and
    /// then keeps only the fields that it knows, and one time of day.
    Wrapped = 5,
}

/// A local time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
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
    /// The time of day is out of range, or the rule is an interval or a cron expression.
    #[error("`at` takes a time from 00:00 to 23:59, in a daily, weekly or monthly rule")]
    InvalidTime,
    /// Another member has stored a rule that this one cannot evaluate.
    #[error("this member cannot evaluate the rule: it lacks the feature `calendar`, or is an older version")]
    Unsupported,
    /// The cron expression is malformed. The text says why.
    #[error("invalid cron expression: {0}")]
    InvalidCron(String),
    /// The cron expression matches no date, like `0 0 30 2 *`.
    #[error("the cron expression is never due, because none of its months has such a day")]
    NeverDue,
}

impl Rule {
    pub(super) const fn is_interval(&self) -> bool {
        self.unit == Unit::Milliseconds as i32
    }

    pub(crate) fn has_times_of(&self, other: &Self) -> bool {
        *self == Self { catches_up: self.catches_up, ..other.clone() }
    }

    /// The form in which the rule is stored.
    pub(super) fn into_stored(self) -> Self {
        if self.unit() != Unit::Cron && self.times.len() <= 1 {
            return self;
        }
        let catches_up = self.catches_up;
        let bytes = Self { catches_up: false, ..self }.encode_to_vec();
        let days = bytes.into_iter().map(u32::from).collect();
        Self { unit: Unit::Wrapped.into(), days, catches_up, ..Self::default() }
    }

    /// The rule that has the times of this stored one. A damaged wrapper stays as it is, and is invalid.
    pub(super) fn unwrapped(&self) -> Cow<'_, Self> {
        if self.unit() != Unit::Wrapped {
            return Cow::Borrowed(self);
        }
        let bytes: Option<Vec<u8>> = self.days.iter().map(|byte| u8::try_from(*byte).ok()).collect();
        bytes.and_then(|bytes| Self::decode(bytes.as_slice()).ok()).map_or(Cow::Borrowed(self), Cow::Owned)
    }

    pub(super) fn has_one_time_of_day(&self) -> bool {
        match self.unit() {
            Unit::Milliseconds | Unit::Wrapped => false,
            Unit::Days | Unit::Weeks | Unit::Months => self.times.len() <= 1,
            Unit::Cron if self.cron.starts_with('@') => !self.cron.eq_ignore_ascii_case("@hourly"),
            Unit::Cron => self.cron.split_whitespace().take(2).all(|field| field.parse::<u8>().is_ok()),
        }
    }

    /// Checks everything but the zone and the cron expression.
    pub(super) fn validate(&self) -> Result<(), RecurrenceError> {
        let last_day = match Unit::try_from(self.unit).map_err(|_| RecurrenceError::Unsupported)? {
            Unit::Milliseconds | Unit::Days | Unit::Cron => 0,
            Unit::Weeks => 7,
            Unit::Months => 31,
            Unit::Wrapped => return Err(RecurrenceError::Unsupported),
        };
        let min_count = if self.is_interval() { wall_time::millis(MIN_INTERVAL) } else { 1 };
        if self.count < min_count {
            return Err(RecurrenceError::PeriodTooShort);
        }
        if !self.days.iter().all(|day| (1..=last_day).contains(day)) {
            return Err(RecurrenceError::InvalidDays);
        }
        let takes_times = matches!(self.unit(), Unit::Days | Unit::Weeks | Unit::Months);
        if self.times.iter().any(|time| !takes_times || time.hour > 23 || time.minute > 59) {
            return Err(RecurrenceError::InvalidTime);
        }
        Ok(())
    }

    fn day_name(&self, day: u32) -> String {
        let weekday = WEEKDAYS.get(day.wrapping_sub(1) as usize).filter(|_| self.unit() == Unit::Weeks);
        weekday.map_or_else(|| alloc::format!("day {day}"), ToString::to_string)
    }

    fn describe(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unit = match Unit::try_from(self.unit) {
            Ok(Unit::Milliseconds) => return write!(f, "every {:?}", Duration::from_millis(self.count)),
            Ok(Unit::Days) => "day",
            Ok(Unit::Weeks) => "week",
            Ok(Unit::Months) => "month",
            Ok(Unit::Cron) => return write!(f, "by cron `{}` in {}", self.cron, self.zone),
            Ok(Unit::Wrapped) | Err(_) => return f.write_str("by a rule of a later version"),
        };
        match self.count {
            1 => write!(f, "every {unit}")?,
            count => write!(f, "every {count} {unit}s")?,
        }
        if !self.days.is_empty() {
            let days: Vec<_> = self.days.iter().map(|day| self.day_name(*day)).collect();
            write!(f, " on {}", days.join(", "))?;
        }
        for (index, TimeOfDay { hour, minute }) in self.times.iter().enumerate() {
            let separator = if index == 0 { " at" } else { "," };
            write!(f, "{separator} {hour:02}:{minute:02}")?;
        }
        write!(f, " in {}", self.zone)
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.unwrapped().describe(f)
    }
}
