use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The lower bound of the congestion window, in parts.
const MIN_WINDOW: usize = 2;

/// The upper bound, which covers the largest frame. No network path needs more.
const MAX_WINDOW: usize = 256;

/// The queueing delay that is always tolerated before the window shrinks. Small frames are delayed by about as much.
const TARGET_DELAY: Duration = Duration::from_millis(1);

/// Delay-based congestion control for the parts of large frames. Parts in flight fill the socket buffers and the
/// network, and small frames queue behind them. The window is therefore just large enough to keep the connection busy:
/// it grows by one for each part whose round-trip time is close to the minimum, and shrinks by one otherwise.
///
/// Source: Brakmo and Peterson, "TCP Vegas" (IEEE JSAC 13.8, 1995).
pub(super) struct Pacer {
    /// The send time of each unacknowledged part.
    in_flight: VecDeque<Instant>,
    limit: usize,
    /// The minimum round-trip time. It is reset at the lower bound, because the path may have become slower.
    min_rtt: Duration,
    /// The time of the last acknowledgement.
    last_ack: Option<Instant>,
}

impl Default for Pacer {
    fn default() -> Self {
        Self { in_flight: VecDeque::new(), limit: MIN_WINDOW, min_rtt: Duration::MAX, last_ack: None }
    }
}

impl Pacer {
    pub(super) fn has_room(&self) -> bool {
        self.in_flight.len() < self.limit
    }

    /// Returns the time since which the parts in flight have made no progress.
    pub(super) fn waits_since(&self) -> Option<Instant> {
        self.in_flight.front().map(|sent| self.last_ack.map_or(*sent, |last_ack| last_ack.max(*sent)))
    }

    pub(super) fn sent(&mut self, now: Instant) {
        self.in_flight.push_back(now);
    }

    /// Handles the acknowledgement of the next `parts` parts.
    pub(super) fn acknowledged(&mut self, parts: usize, now: Instant) {
        for sent in self.in_flight.drain(..parts.min(self.in_flight.len())) {
            let took = now.saturating_duration_since(sent);
            self.min_rtt = if self.limit == MIN_WINDOW { took } else { self.min_rtt.min(took) };
            let queueing_delay = took - self.min_rtt;
            if queueing_delay <= TARGET_DELAY.max(self.min_rtt / 8) {
                self.limit = MAX_WINDOW.min(self.limit + 1);
            } else {
                self.limit = MIN_WINDOW.max(self.limit - 1);
            }
            self.last_ack = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends parts over a path with the given `latency` that carries one part per `interval`. Returns the round-trip
    /// time of the last part.
    fn send(pacer: &mut Pacer, latency: Duration, interval: Duration) -> Duration {
        let mut now = pacer.last_ack.unwrap_or_else(Instant::now);
        let mut free = now;
        let mut took = Duration::ZERO;
        let mut arrivals: VecDeque<_> = pacer.in_flight.iter().map(|sent| (*sent, now + latency)).collect();
        for _ in 0..5_000 {
            while pacer.has_room() {
                pacer.sent(now);
                free = free.max(now) + interval;
                arrivals.push_back((now, free + latency));
            }
            let (sent, arrival) = arrivals.pop_front().unwrap();
            now = arrival;
            took = arrival - sent;
            pacer.acknowledged(1, now);
        }
        took
    }

    #[test]
    fn pacing_keeps_the_path_busy_without_queueing() {
        let [gigabit, far, farther, slow] = [(100, 520), (50_000, 520), (80_000, 520), (100, 52_000)]
            .map(|(latency, interval)| (Duration::from_micros(latency), Duration::from_micros(interval)));
        for paths in [&[gigabit][..], &[far, farther, gigabit, far], &[slow, gigabit]] {
            let mut pacer = Pacer::default();
            for (latency, interval) in paths.iter().copied() {
                let took = send(&mut pacer, latency, interval);
                let parts = pacer.in_flight.len() as u128;
                let busy = latency.as_micros() / interval.as_micros();
                assert!(parts >= busy / 2, "{parts} parts use less than half of a path of {latency:?}");
                let most = latency + 3 * interval + 2 * TARGET_DELAY.max(latency / 8);
                assert!(took <= most, "a part took {took:?} on a path of {latency:?}");
            }
        }
    }
}
