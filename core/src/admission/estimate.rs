//! Estimates the throughput of the backend, and the part of its latency that is not queueing.

use super::work::Micros;

/// The throughput is decayed at most this often.
const DECAY_INTERVAL: Micros = 5_000;

/// A pause is a jump if it exceeds an earlier one by this, and by a half. Less is common with batches of varying size.
const MIN_JUMP: Micros = 150_000;

/// The permits or rows that are returned in a microsecond, as an exponential moving average.
#[derive(Debug, Default)]
pub(super) struct Throughput {
    rate: f32,
    decayed: Micros,
}

/// The lowest latency since the backend has last become slower all at once.
///
/// A slow success alone says nothing, because a queue would cause the same. But a queue delivers its successes at a
/// steady pace, whereas a slower disk or standby causes a pause.
#[derive(Debug, Default)]
pub(super) struct Latency {
    pub(super) lowest: Micros,
    /// The longest of the recent pauses, and its end.
    pause: Micros,
    end_of_pause: Micros,
    last_success: Option<Micros>,
}

impl Throughput {
    /// What is returned in `period`. That is also the time constant of the average, so a longer period
    /// takes effect at once, and bridges the pause that has caused it.
    #[inline]
    pub(super) fn returned_in(&self, now: Micros, period: Micros) -> f32 {
        self.rate_at(now, period) * period as f32
    }

    #[inline]
    pub(super) fn record(&mut self, now: Micros, period: Micros, returned: f32) {
        if now - self.decayed >= DECAY_INTERVAL {
            self.rate = self.rate_at(now, period);
            self.decayed = now;
        }
        self.rate += returned / period as f32;
    }

    pub(super) const fn is_positive(&self) -> bool {
        self.rate > 0.0
    }

    /// Skips the time since the last record.
    pub(super) const fn hold(&mut self, now: Micros) {
        self.decayed = now;
    }

    #[inline]
    fn rate_at(&self, now: Micros, period: Micros) -> f32 {
        let elapsed = now - self.decayed;
        if elapsed < DECAY_INTERVAL { self.rate } else { self.rate * libm::expf(-(elapsed as f32) / period as f32) }
    }
}

impl Latency {
    /// The longest recent pause, if it has ended after this time.
    pub(super) const fn pause_since(&self, time: Micros) -> Micros {
        if self.end_of_pause > time { self.pause } else { 0 }
    }

    #[inline]
    pub(super) fn record(&mut self, now: Micros, latency: Micros, may_jump: bool) {
        let pause = latency.min(now - self.last_success.unwrap_or_default());
        // Only the work that began soon after a pause can be the result of a window that has grown meanwhile.
        let earlier = if now - latency <= self.end_of_pause + self.pause { self.pause } else { 0 };
        let has_jumped = self.last_success.is_none() || may_jump && pause > earlier * 3 / 2 + MIN_JUMP;
        self.lowest = latency.min(if has_jumped { self.lowest.max(pause) } else { self.lowest });
        if pause >= earlier {
            self.pause = pause;
            self.end_of_pause = now;
        }
        self.last_success = Some(now);
    }
}
