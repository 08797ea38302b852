//! Estimates the round-trip time to the database, without the time that load adds to it.

use std::time::Duration;

use tokio::time::Instant;

/// How long the fastest response counts. After a failover, the database may be further away.
const WINDOW: Duration = Duration::from_secs(60);

/// The fastest responses of this window and the last one. Even a busy member sends some statements that are trivial.
#[derive(Default)]
pub(super) struct RoundTrip {
    window_end: Option<Instant>,
    current: Duration,
    previous: Option<Duration>,
}

impl RoundTrip {
    /// Records a response time, and returns the estimate.
    pub(super) fn record(&mut self, time: Duration, now: Instant) -> Duration {
        if self.window_end.is_none_or(|end| end <= now) {
            self.previous = self.window_end.map(|_| self.current);
            self.current = time;
            self.window_end = Some(now + WINDOW);
        }
        self.current = self.current.min(time);
        self.current.min(self.previous.unwrap_or(Duration::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn estimate_ignores_load_but_follows_a_move() {
        let start = Instant::now();
        let mut round_trip = RoundTrip::default();
        let mut record = |milliseconds, windows| {
            round_trip.record(Duration::from_millis(milliseconds), start + WINDOW * windows).as_millis()
        };
        assert_eq!([record(9, 0), record(1, 0), record(30, 0), record(30, 1)], [9, 1, 1, 1]);
        assert_eq!([record(5, 1), record(6, 2), record(7, 3)], [1, 5, 6]);
    }
}
