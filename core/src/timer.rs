//! When the typed timer of a struct grain ticks. This module is shared by the crates of Gristmill and is not a stable
//! API.
//!
//! Ticks are due at whole periods after the start, so they do not drift. A late tick replaces all that it has missed.
//!
//! A change that starts or stops a timer takes effect when it is confirmed, but later turns begin before that. The
//! timer is therefore suspended from the request until the change is confirmed or undone.

mod lag;

use core::time::Duration;

pub use self::lag::{Lag, LagDetector};
use crate::time::Timestamp;

/// The resolution of Tokio's timers.
const MIN_PERIOD: Duration = Duration::from_millis(1);

/// Thirty years: a later time may overflow the clock.
const MAX_PERIOD: Duration = Duration::from_secs(30 * 365 * 24 * 60 * 60);

/// The times of one timer. It is stopped at first.
#[derive(Debug, Default)]
pub struct Schedule {
    /// `None` while the timer is stopped.
    due: Option<Timestamp>,
    period: Duration,
    /// The number of starts and stops whose change is neither confirmed nor undone.
    suspensions: usize,
    /// The time until which the driver sleeps.
    alarm: Option<Timestamp>,
}

/// What the driver of a timer does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Queue a tick, and wait for its end.
    Tick,
    /// Wait for this time, or until [`Schedule::resume`] returns `true`.
    SleepUntil(Timestamp),
    /// Wait until [`Schedule::resume`] returns `true`.
    Wait,
    /// Remove the timer.
    End,
}

impl Schedule {
    /// Lets no tick begin until the matching [`resume`](Self::resume).
    pub const fn suspend(&mut self) {
        self.suspensions += 1;
    }

    /// Returns whether the driver has to be woken. It need not if the tick was only postponed.
    #[must_use]
    pub fn resume(&mut self) -> bool {
        self.suspensions -= 1;
        self.alarm.zip(self.due).is_none_or(|(alarm, due)| due < alarm)
    }

    /// Starts or restarts the timer. Its first tick is due after one period.
    pub fn start(&mut self, now: Timestamp, period: Duration) {
        self.period = period.clamp(MIN_PERIOD, MAX_PERIOD);
        self.due = Some(now + self.period);
    }

    /// Continues a timer from another member, whose next tick is due after `remaining`.
    pub fn restore(&mut self, now: Timestamp, period: Duration, remaining: Duration) {
        self.start(now, period);
        self.due = Some(now + remaining.min(self.period));
    }

    /// The time between two ticks.
    #[must_use]
    pub const fn period(&self) -> Duration {
        self.period
    }

    /// The time until the next tick, which is zero if that is overdue. `None` if the timer is stopped.
    #[must_use]
    pub fn remaining(&self, now: Timestamp) -> Option<Duration> {
        Some(self.due?.max(now).since(now))
    }

    /// Stops the timer.
    pub const fn stop(&mut self) {
        self.due = None;
    }

    /// Returns the driver's next step.
    pub fn poll(&mut self, now: Timestamp) -> Step {
        self.alarm = self.due.filter(|due| now < *due);
        match self.due {
            Some(due) if now < due => Step::SleepUntil(due),
            _ if self.suspensions > 0 => Step::Wait,
            Some(_) => Step::Tick,
            None => Step::End,
        }
    }

    /// The number of other ticks that a tick replaces if it begins now.
    #[must_use]
    pub fn missed_ticks(&self, now: Timestamp) -> u64 {
        let Some(due) = self.due.filter(|due| *due < now) else { return 0 };
        (now.since(due).as_nanos() / self.period.as_nanos()) as u64
    }

    /// Returns whether a tick that has waited in the mailbox may still run. If so, the next one is scheduled.
    pub fn begin_tick(&mut self, now: Timestamp) -> bool {
        let Some(due) = self.due.filter(|due| *due <= now && self.suspensions == 0) else { return false };
        let into_period = Duration::from_nanos_u128(now.since(due).as_nanos() % self.period.as_nanos());
        self.due = Some(now + (self.period - into_period));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_millis(100);

    fn at(milliseconds: u64) -> Timestamp {
        Timestamp::from_millis(milliseconds)
    }

    fn started(period: Duration) -> Schedule {
        let mut schedule = Schedule::default();
        schedule.start(at(0), period);
        schedule
    }

    #[test]
    fn late_tick_replaces_the_missed_ones_and_keeps_the_phase() {
        let mut schedule = started(PERIOD);
        assert_eq!(schedule.poll(at(100)), Step::Tick);
        assert_eq!([50, 199, 200, 330].map(|now| schedule.missed_ticks(at(now))), [0, 0, 1, 2]);
        assert!(schedule.begin_tick(at(330)));
        assert_eq!(schedule.poll(at(330)), Step::SleepUntil(at(400)));
    }

    #[test]
    fn tick_waits_for_a_change_that_is_then_undone() {
        let mut schedule = started(PERIOD);
        schedule.suspend();
        assert!(!schedule.begin_tick(at(100)));
        assert_eq!(schedule.poll(at(100)), Step::Wait);
        assert!(schedule.resume());
        assert_eq!(schedule.poll(at(120)), Step::Tick);
    }

    #[test]
    fn restart_wakes_the_driver_only_for_an_earlier_tick() {
        for (period, wakes) in [(PERIOD, false), (PERIOD / 10, true)] {
            let mut schedule = started(PERIOD);
            schedule.poll(at(0));
            schedule.suspend();
            schedule.start(at(50), period);
            assert_eq!(schedule.resume(), wakes);
        }
    }

    #[test]
    fn restored_timer_continues_with_its_remaining_time() {
        assert_eq!(Schedule::default().remaining(at(0)), None);
        for (now, step) in [(70, Step::SleepUntil(at(1_030))), (250, Step::Tick)] {
            let mut moved = Schedule::default();
            moved.restore(at(1_000), PERIOD, started(PERIOD).remaining(at(now)).unwrap());
            assert_eq!(moved.poll(at(1_000)), step);
        }
    }

    #[test]
    fn extreme_periods_are_clamped() {
        assert_eq!(started(Duration::ZERO).poll(at(0)), Step::SleepUntil(at(1)));
        assert_eq!(started(Duration::MAX).poll(at(0)), Step::SleepUntil(at(0) + MAX_PERIOD));
    }
}
