//! Detects a timer that cannot keep up with its period.
//!
//! A missed tick begins an observation. The timer lags if it misses a quarter of its ticks during that time. The
//! longest gap is left out, so a single stall, slow call or move is never a lag, however long it takes.

use core::time::Duration;

use crate::time::Timestamp;

/// An observation ends with the first tick after this time.
const OBSERVATION: Duration = Duration::from_secs(15);

/// Observes one timer.
#[derive(Debug, Default)]
pub struct LagDetector(Option<Observation>);

/// The result of an observation in which a timer has lagged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lag {
    /// The number of ticks that ran.
    pub run: u64,
    /// The number that should have run.
    pub due: u64,
}

#[derive(Debug)]
struct Observation {
    since: Timestamp,
    run: u64,
    missed: u64,
    longest_gap: u64,
}

impl LagDetector {
    /// Records a tick that begins now, and replaces `missed` others.
    pub fn tick(&mut self, now: Timestamp, missed: u64) -> Option<Lag> {
        if missed == 0 && self.0.is_none() {
            return None;
        }
        let observation = self.0.get_or_insert(Observation { since: now, run: 0, missed: 0, longest_gap: 0 });
        observation.run += 1;
        observation.missed += missed;
        observation.longest_gap = observation.longest_gap.max(missed);

        let Observation { run, missed, longest_gap, .. } = self.0.take_if(|it| now.since(it.since) >= OBSERVATION)?;
        (3 * (missed - longest_gap) >= run).then_some(Lag { run, due: run + missed })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first lag in 1,000 ticks. `gap` gives the number that are missed before each.
    fn first_lag(period_ms: u64, gap: impl Fn(u64) -> u64) -> Option<Lag> {
        let mut detector = LagDetector::default();
        let mut now = 0;
        (0..1_000).map(gap).find_map(|missed| {
            now += (missed + 1) * period_ms;
            detector.tick(Timestamp::from_millis(now), missed)
        })
    }

    #[test]
    fn third_of_the_ticks_is_a_lag_at_any_period() {
        assert_eq!(first_lag(50, |_| 2), Some(Lag { run: 101, due: 303 }));
        assert_eq!(first_lag(60_000, |_| 2), Some(Lag { run: 2, due: 6 }));
    }

    #[test]
    fn missing_a_fifth_is_no_lag_but_a_third_is() {
        assert_eq!(first_lag(50, |tick| u64::from(tick % 4 == 0)), None);
        assert!(first_lag(50, |tick| tick % 2).is_some());
    }

    #[test]
    fn one_stall_is_no_lag_but_repeated_ones_are() {
        assert_eq!(first_lag(50, |tick| if tick == 50 { 10_000 } else { u64::from(tick == 0) }), None);
        assert!(first_lag(50, |tick| if tick % 100 == 0 { 200 } else { 0 }).is_some());
    }

    #[test]
    fn short_overload_is_no_lag() {
        assert_eq!(first_lag(50, |tick| if tick < 30 { 2 } else { 0 }), None);
    }
}
