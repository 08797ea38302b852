//! The rule of a recurring call: [`Recurrence`].

use std::collections::BTreeSet;
use std::panic::Location;
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

#[cfg(feature = "calendar")]
use gristmill_core::work::recurrence::Unit;
use gristmill_core::work::recurrence::{RecurrenceError, Rule, TimeOfDay, Timetable};
use gristmill_messages::logging;

use crate::runtime::clock::{CALENDAR, milliseconds};
use crate::runtime::sync::lock;

/// When a [recurring call](crate::Turn::every) runs: at an interval, or by a calendar rule in a time zone.
///
/// The calendar rules `days`, `weeks`, `months` and `cron` need the Cargo feature `calendar`, which compiles the IANA
/// time zone database into the program. The first three take the day and the local time from their
/// [start](Self::starting), unless [`on`](Self::on) and [`at`](Self::at) set them. A local time that daylight saving
/// time skips is moved forward by the length of the gap. One that occurs twice runs the first time.
///
/// An invalid rule fails the turn that schedules it. [`next_after`](Self::next_after) checks it in advance.
#[doc(alias("periodic", "schedule"))]
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "a rule does nothing until it is passed to `turn.every`"]
pub struct Recurrence(Rule);

impl Recurrence {
    /// Runs at a fixed interval of at least a second, in whole milliseconds. A `Duration` converts to this.
    pub fn interval(period: Duration) -> Self {
        Self(Rule { count: milliseconds(period), ..Rule::default() })
    }

    /// Runs every `count` days, in an IANA time zone such as `Europe/Berlin` or `UTC`.
    #[cfg(feature = "calendar")]
    pub fn days(count: u32, zone: &str) -> Self {
        Self::calendar(Unit::Days, count, zone)
    }

    /// Runs every `count` weeks, in an IANA time zone. A week begins on Monday.
    #[cfg(feature = "calendar")]
    pub fn weeks(count: u32, zone: &str) -> Self {
        Self::calendar(Unit::Weeks, count, zone)
    }

    /// Runs every `count` months, in an IANA time zone. In a month that lacks the day, it runs on the last day.
    #[cfg(feature = "calendar")]
    pub fn months(count: u32, zone: &str) -> Self {
        Self::calendar(Unit::Months, count, zone)
    }

    /// Runs at the times of a cron expression such as `*/15 9-17 * * MON-FRI`, in an IANA time zone.
    ///
    /// The five fields are those of Vixie cron: minute, hour, day of the month, month and day of the week. Sunday is 0
    /// or 7. If neither day field begins with `*`, a day needs to match only one of them. An expression that matches
    /// every hour also runs in an hour that daylight saving time repeats.
    ///
    /// Unlike cron, the series makes up all missed runs, unless [`catch_up`](Self::catch_up) is `false`.
    #[cfg(feature = "calendar")]
    #[doc(alias = "crontab")]
    pub fn cron(expression: &str, zone: &str) -> Self {
        // Other spacing must not make it another rule, which would restart the series.
        let cron = Vec::from_iter(expression.split_whitespace()).join(" ");
        Self(Rule { cron, ..Self::calendar(Unit::Cron, 1, zone).0 })
    }

    /// Sets the days of a weekly rule, from 1 (Monday) to 7, or of a monthly rule, from 1 to 31. If this replaces other
    /// days, it logs a warning.
    #[track_caller]
    pub fn on(self, days: impl IntoIterator<Item = u8>) -> Self {
        let days: BTreeSet<_> = days.into_iter().map(u32::from).collect();
        if self.0.days.iter().any(|earlier| !days.contains(earlier)) {
            warn_once("on() replaces the earlier days of a recurring call: pass all days in one call");
        }
        // An empty list would mean the day of the start, so it becomes an invalid one.
        let days = if days.is_empty() { vec![0] } else { Vec::from_iter(days) };
        Self(Rule { days, ..self.0 })
    }

    /// Sets the local time of a daily, weekly or monthly rule. If this replaces another time, it logs a warning. Use
    /// [`and_at`](Self::and_at) for several times of day.
    #[track_caller]
    pub fn at(self, hour: u8, minute: u8) -> Self {
        let time = TimeOfDay { hour: hour.into(), minute: minute.into() };
        if self.0.times.iter().any(|earlier| *earlier != time) {
            warn_once("at() replaces the earlier time of a recurring call: use and_at() to run at both");
        }
        Self(Rule { times: vec![time], ..self.0 })
    }

    /// Adds a local time to those of [`at`](Self::at). With `.at(9, 0).and_at(17, 0)`, a rule runs twice on each of its
    /// days. Without an earlier time, this is the same as `at`.
    pub fn and_at(mut self, hour: u8, minute: u8) -> Self {
        let time = TimeOfDay { hour: hour.into(), minute: minute.into() };
        if let Err(position) = self.0.times.binary_search(&time) {
            self.0.times.insert(position, time);
        }
        self
    }

    /// Sets the time from which the periods count, and before which nothing runs. The default is the time at which the
    /// series is first scheduled. Times that are not in the future then do not run. A rule has one start, so this
    /// replaces an earlier one.
    pub fn starting(self, start: SystemTime) -> Self {
        Self(Rule { start: Some(epoch_milliseconds(start)), ..self.0 })
    }

    /// Sets whether all missed runs happen, one after another, or only the last of them. A run is missed during an
    /// outage, or while the previous one has not ended. The default is `true` for a calendar rule, and `false` for an
    /// interval.
    pub fn catch_up(self, catches_up: bool) -> Self {
        Self(Rule { catches_up, ..self.0 })
    }

    /// Returns when the first run is due if the series is scheduled at `time`.
    ///
    /// # Errors
    /// The rule is invalid.
    pub fn next_after(&self, time: SystemTime) -> Result<SystemTime, RecurrenceError> {
        let timetable = self.timetable(epoch_milliseconds(time))?;
        Ok(SystemTime::UNIX_EPOCH + Duration::from_millis(timetable.next()))
    }

    pub(super) fn timetable(&self, now: u64) -> Result<Timetable, RecurrenceError> {
        Timetable::new(self.0.clone(), now, CALENDAR)
    }

    #[cfg(feature = "calendar")]
    fn calendar(unit: Unit, count: u32, zone: &str) -> Self {
        Self(Rule { unit: unit.into(), count: count.into(), zone: zone.into(), catches_up: true, ..Rule::default() })
    }
}

impl From<Duration> for Recurrence {
    fn from(period: Duration) -> Self {
        Self::interval(period)
    }
}

/// Warns once for each call site, because a program may build the same rule in every turn.
#[track_caller]
fn warn_once(problem: &str) {
    static WARNED: Mutex<BTreeSet<&Location<'_>>> = Mutex::new(BTreeSet::new());
    let location = Location::caller();
    let is_new = lock(&WARNED).insert(location);
    if is_new {
        logging::warn!(%location, "{problem}");
    }
}

fn epoch_milliseconds(time: SystemTime) -> u64 {
    milliseconds(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}
