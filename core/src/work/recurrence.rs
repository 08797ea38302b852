//! When the runs of a recurring call are due.
//!
//! All times of a series are computed from its anchor, so that neither a late run nor a short month moves later ones.
//! A run is sent only after the previous one has ended, so the backlog of a series is a time, and never a queue.
//!
//! The time of the next run is stored, so an update of the time zone database affects only later ones. If the update
//! moves the local time of that run, a rule with several times of day may repeat or skip the runs within the
//! difference, once.

mod rule;
#[cfg(test)]
mod tests;

use core::time::Duration;

pub use self::rule::{RecurrenceError, Rule, TimeOfDay, Unit};
use crate::wall_time;

/// The time of a run that is beyond the calendar. It is in the year 9987.
pub const NEVER: u64 = 253_000_000_000_000;

/// The least time between the runs of a rule with one time of day. Without it, a member with other time zone data could
/// place the run that was just sent an hour later, and send it again.
const MIN_CALENDAR_GAP: Duration = Duration::from_secs(12 * 60 * 60);

/// The bounds of the delay after which a series checks again whether its previous run has ended.
const MIN_CHECK_DELAY: Duration = Duration::from_millis(100);
const MAX_CHECK_DELAY: Duration = Duration::from_secs(60);

/// Returns the first time of a valid calendar rule that is not before `earliest`, which is not before `anchor`.
pub type Calendar = fn(rule: &Rule, anchor: u64, earliest: u64) -> Result<u64, RecurrenceError>;

/// The times of a series, and how far it has come.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Timetable {
    #[prost(message, required, tag = "1")]
    pub(crate) rule: Rule,
    /// The start of the rule, or else the time at which the series was scheduled.
    #[prost(uint64, tag = "2")]
    anchor: u64,
    /// The nominal time of the first run that has not been sent.
    #[prost(uint64, tag = "3")]
    next: u64,
}

impl Timetable {
    /// Begins with the first time of the rule after `now`.
    ///
    /// # Errors
    /// The rule is invalid.
    pub fn new(rule: Rule, now: u64, calendar: Calendar) -> Result<Self, RecurrenceError> {
        let mut timetable = Self { anchor: rule.start.unwrap_or(now), rule: rule.into_stored(), next: 0 };
        timetable.next = timetable.time_after(now, calendar)?;
        Ok(timetable)
    }

    /// The nominal time of the next run.
    #[must_use]
    pub const fn next(&self) -> u64 {
        self.next
    }

    /// Takes the position of the series that this one replaces, if their rules have the same times.
    pub(crate) fn continue_from(&mut self, replaced: &Self) {
        if self.rule.has_times_of(&replaced.rule) {
            self.anchor = replaced.anchor;
            self.next = replaced.next;
        }
    }

    /// Skips a run that is too close to the last one of the replaced rule, which was `due`.
    pub(crate) fn follow_run(&mut self, due: u64, calendar: Calendar) -> Result<(), RecurrenceError> {
        self.next = self.next.max(self.run_after(due, calendar)?);
        Ok(())
    }

    /// Returns the nominal time of the run to send now, and moves past it.
    pub(crate) fn take_run(&mut self, now: u64, calendar: Calendar) -> Result<u64, RecurrenceError> {
        let due = if self.rule.catches_up { self.next } else { self.last_due(now.min(NEVER - 1), calendar)? };
        self.next = self.run_after(due, calendar)?;
        Ok(due)
    }

    /// When to check again whether the previous run, which was sent at `sent`, has ended.
    pub(crate) fn next_check(&self, sent: u64, now: u64) -> u64 {
        let waited = wall_time::between(self.next.max(sent), now);
        self.next.max(wall_time::after(now, (waited / 4).clamp(MIN_CHECK_DELAY, MAX_CHECK_DELAY)))
    }

    /// The last of the runs that are due, or the next one if an operator has run it early.
    fn last_due(&self, now: u64, calendar: Calendar) -> Result<u64, RecurrenceError> {
        if self.rule.is_interval() {
            return Ok(self.time_after(now.saturating_sub(self.rule.count), calendar)?.max(self.next));
        }
        let mut due = self.run_after(self.next, calendar)?;
        if due > now {
            return Ok(self.next);
        }
        // A binary search, because a rule may have missed a run in each minute. None is between `latest` and `now`.
        let mut latest = now;
        while due < latest {
            let middle = due.midpoint(latest);
            match self.time_after(middle, calendar)? {
                following if following <= now => due = following,
                _ => latest = middle,
            }
        }
        Ok(due)
    }

    fn run_after(&self, due: u64, calendar: Calendar) -> Result<u64, RecurrenceError> {
        let gap = if self.rule.unwrapped().has_one_time_of_day() { MIN_CALENDAR_GAP } else { Duration::ZERO };
        self.time_after(wall_time::after(due, gap), calendar)
    }

    fn time_after(&self, time: u64, calendar: Calendar) -> Result<u64, RecurrenceError> {
        let rule = self.rule.unwrapped();
        // A stored rule may be damaged, or come from a later version.
        rule.validate()?;
        let earliest = time.saturating_add(1).max(self.anchor);
        let found = if rule.is_interval() {
            let periods = (earliest - self.anchor).div_ceil(rule.count);
            self.anchor.saturating_add(periods.saturating_mul(rule.count))
        } else {
            calendar(&rule, self.anchor, earliest)?
        };
        Ok(found.min(NEVER))
    }
}
