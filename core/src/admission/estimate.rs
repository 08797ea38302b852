//! Estimates the throughput of the backend, and the part of its latency that is not queueing.

use core::mem::replace;
use core::ops::Range;

use super::window::TARGET_MICROS;
use super::work::Micros;

/// The throughput is decayed at most this often.
const DECAY_INTERVAL: Micros = 5_000;

/// A pause is a jump if it exceeds an earlier one by this, and by a half. Less is common with batches of varying size.
const MIN_JUMP: Micros = 150_000;

/// An interval has at least this many commits.
const MIN_COMMITS: u64 = 8;

/// The throughput has fallen if it is this fraction of the demand. A lower one comes with a jump, or else the backend
/// has lost capacity.
const FALLEN: Range<f32> = 0.33..0.9;

/// The time constants of the demand, in microseconds.
const RISING_DEMAND: f32 = 700_000.0;
const FALLING_DEMAND: f32 = 5_000_000.0;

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

/// The lowest mean latency of commits since their throughput last fell below the demand.
///
/// Commits that grow slower gradually, or whose latency varies, cause no pause. They lower the throughput, which a
/// flood does not. But so does a backend that has lost capacity, so this is no baseline.
#[derive(Debug, Default)]
pub(super) struct MeanLatency {
    pub(super) lowest: Micros,
    /// That of the last interval.
    pub(super) last: Micros,
    interval: Interval,
    /// The rows per microsecond while commits were fast, so that permits did not limit them.
    demand: f32,
}

/// It begins and ends with a commit, so that it has whole batches.
#[derive(Debug, Default)]
struct Interval {
    began: Micros,
    commits: u64,
    rows: u64,
    total_latency: Micros,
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

    #[inline]
    fn rate_at(&self, now: Micros, period: Micros) -> f32 {
        let elapsed = now - self.decayed;
        if elapsed < DECAY_INTERVAL { self.rate } else { self.rate * libm::expf(-(elapsed as f32) / period as f32) }
    }
}

impl Latency {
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

impl MeanLatency {
    #[inline]
    pub(super) fn record(&mut self, now: Micros, latency: Micros, rows: u16) {
        self.interval.commits += 1;
        self.interval.rows += u64::from(rows);
        self.interval.total_latency += latency;
        if now - self.interval.began >= TARGET_MICROS && self.interval.commits >= MIN_COMMITS {
            self.end_interval(now);
        }
    }

    /// A drain lowers the throughput on purpose, so its interval does not count.
    pub(super) fn record_in_drain(&mut self, now: Micros, latency: Micros) {
        self.lowest = self.lowest.min(latency);
        self.interval = Interval { began: now, ..Interval::default() };
    }

    pub(super) const fn note_excess(&mut self) {
        self.lowest = 0;
        self.demand = 0.0;
    }

    #[cold]
    fn end_interval(&mut self, now: Micros) {
        let interval = replace(&mut self.interval, Interval { began: now, ..Interval::default() });
        let length = (now - interval.began) as f32;
        let throughput = interval.rows as f32 / length;
        self.last = interval.total_latency / interval.commits;
        self.lowest = if FALLEN.contains(&(throughput / self.demand)) { self.last } else { self.lowest.min(self.last) };
        if self.last < TARGET_MICROS / 2 {
            let time_constant = if throughput > self.demand { RISING_DEMAND } else { FALLING_DEMAND };
            self.demand = throughput + (self.demand - throughput) * libm::expf(-length / time_constant);
        }
    }
}
