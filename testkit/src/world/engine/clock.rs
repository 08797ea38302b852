//! The clocks of a member's host.

use std::ops::Range;
use std::time::Duration;

use crate::world::process::LocalTime;

/// A drifting clock gains or loses one part in this many. The witness tolerates one in ten.
const DRIFT_RATIO: u32 = 20;

#[derive(Debug, Default)]
pub(super) struct Clock {
    /// The periods in which the monotonic clock has drifted. They do not overlap.
    drifts: Vec<(Direction, Range<Duration>)>,
    skew: Option<Skew>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Direction {
    Ahead,
    Behind,
}

#[derive(Debug)]
struct Skew {
    direction: Direction,
    offset: Duration,
    until: Duration,
}

impl Clock {
    pub(super) fn drift(&mut self, direction: Direction, period: Range<Duration>) {
        if let Some((_, previous)) = self.drifts.last_mut() {
            previous.end = previous.end.min(period.start);
        }
        self.drifts.push((direction, period));
    }

    pub(super) const fn skew(&mut self, direction: Direction, offset: Duration, until: Duration) {
        self.skew = Some(Skew { direction, offset, until });
    }

    pub(super) fn read(&self, true_time: LocalTime) -> LocalTime {
        let now = true_time.monotonic;
        let mut time = true_time;
        for (direction, period) in &self.drifts {
            let drift = now.min(period.end).saturating_sub(period.start) / DRIFT_RATIO;
            time.monotonic = direction.shift(time.monotonic, Duration::from_millis(drift.as_millis() as u64));
        }
        if let Some(skew) = &self.skew
            && now < skew.until
        {
            time.wall = skew.direction.shift(time.wall, skew.offset);
        }
        time
    }
}

impl Direction {
    fn shift(self, time: Duration, by: Duration) -> Duration {
        match self {
            Self::Ahead => time + by,
            Self::Behind => time.saturating_sub(by),
        }
    }
}
