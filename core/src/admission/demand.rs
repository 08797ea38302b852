//! Compares the throughput of slow commits with the *demand*, which is the throughput while they were fast. A burst
//! also counts as demand once it has been served.
//!
//! Commits that grow slower gradually, or whose latency varies, cause no [jump](super::estimate::Latency). But they
//! stay within the demand, whereas a flood exceeds it. A backend that has lost capacity stays within it too, so the
//! result is only a suspicion.
//!
//! A member's throughput in a flood is only its share of the backend, which can be less than its demand. So the calls
//! that wait for a permit count as load too. A flood adds to them steadily. A burst arrives at once, and counts only
//! when it is written.

use core::mem::replace;

use super::work::{Micros, TARGET_MICROS};

/// An interval has at least this many commits.
const MIN_COMMITS: u64 = 8;

/// A call counts with at most this many rows, so that one caller with large batches does not look like a flood.
pub(super) const MAX_ROWS: u16 = 4;

/// The mean latency rises if it exceeds that of the previous interval by a quarter, and by this.
const MIN_RISE: Micros = 10_000;

/// A throughput below this fraction of the lower demand comes with a jump, or else the backend has lost capacity.
const COLLAPSED: f32 = 0.25;

/// The load has risen if the throughput exceeds the demand by this factor.
const RISEN: f32 = 1.25;

const SECOND: f32 = 1_000_000.0;

/// A throughput is within the demand if it exceeds that by less than eight rows per second, and by less than half.
/// Random arrivals vary that much at a low rate. A larger margin lets more floods open the window.
const MARGIN: f32 = 8.0 / SECOND;

/// A burst is no rise of the load if it has at most the demand of a second, plus this many rows.
const BURST_ROWS: f32 = 32.0;

/// If no commit is in flight for longer than this, the earlier load has been served.
const MIN_IDLE: Micros = 250_000;

/// The time constants of the demand, in microseconds.
const SHORT_AVERAGE: f32 = 700_000.0;
const LONG_AVERAGE: f32 = 5_000_000.0;

/// The lowest mean latency of commits since they were last within the demand.
#[derive(Debug, Default)]
pub(super) struct MeanLatency {
    pub(super) lowest: Micros,
    /// The mean latency of the last interval.
    pub(super) last: Micros,
    interval: Interval,
    /// When the last commit ended.
    last_commit: Micros,
    /// Two estimates in rows per microsecond. The higher one follows a load that has just begun, but also each burst.
    higher_demand: f32,
    lower_demand: f32,
    /// The total weight of the samples in the lower one, from 0 to 1. It corrects for the start of that estimate at 0.
    weight: f32,
    /// The time since the demand was last updated, and the rows that were written in that time.
    slow_time: f32,
    written: f32,
    /// The rows of the calls that wait for a permit, and of those that waited when the demand was last updated.
    pub(super) waiting_rows: f32,
    earlier_waiting_rows: f32,
    /// Their largest rise between two ticks since then.
    largest_burst: f32,
}

/// A sample of commits. It begins and ends with one, so that it has whole batches.
#[derive(Debug, Default)]
struct Interval {
    began: Micros,
    commits: u64,
    rows: u64,
    total_latency: Micros,
    /// It includes a gap of more than [`MIN_IDLE`] without a commit in flight.
    has_idled: bool,
}

impl MeanLatency {
    #[inline]
    pub(super) fn record(&mut self, now: Micros, latency: Micros, rows: u16, baseline: Micros) {
        self.interval.has_idled |= now > replace(&mut self.last_commit, now) + MIN_IDLE + latency;
        self.interval.commits += 1;
        self.interval.rows += u64::from(rows.min(MAX_ROWS));
        self.interval.total_latency += latency;
        if now - self.interval.began >= TARGET_MICROS && self.interval.commits >= MIN_COMMITS {
            self.end_interval(now, baseline);
        }
    }

    pub(super) const fn set_waiting_rows(&mut self, rows: f32) {
        self.largest_burst = self.largest_burst.max(rows - self.waiting_rows);
        self.waiting_rows = rows;
    }

    /// A drain lowers the throughput on purpose, so its interval does not count.
    pub(super) fn record_in_drain(&mut self, now: Micros, latency: Micros) {
        self.lowest = self.lowest.min(latency);
        self.last_commit = now;
        self.interval = Interval { began: now, ..Interval::default() };
    }

    /// Whether far more than the demand has arrived since commits became slow. A burst that has been served does not
    /// count.
    pub(super) fn has_load_risen(&self) -> bool {
        let time = self.slow_time + (self.last_commit - self.interval.began) as f32;
        let written = self.written + self.interval.rows as f32;
        let expected = self.higher_demand * (RISEN * time + SECOND) + BURST_ROWS;
        let arrived = written + (self.waiting_rows - self.earlier_waiting_rows - self.largest_burst).max(0.0);
        arrived > expected && !self.interval.has_idled
    }

    /// Forgets the demand, so that the throughput of a flood cannot open the window.
    pub(super) const fn note_excess(&mut self) {
        self.lowest = 0;
        self.higher_demand = 0.0;
        self.lower_demand = 0.0;
        self.weight = 0.0;
    }

    #[cold]
    fn end_interval(&mut self, now: Micros, baseline: Micros) {
        let interval = replace(&mut self.interval, Interval { began: now, ..Interval::default() });
        let previous = replace(&mut self.last, interval.total_latency / interval.commits);
        self.written += interval.rows as f32;
        self.slow_time += (now - interval.began) as f32;
        let throughput = self.written / self.slow_time;
        let has_collapsed = throughput * self.weight < COLLAPSED * self.lower_demand;
        let is_within_demand = throughput < self.higher_demand + MARGIN.min(self.higher_demand / 2.0) && !has_collapsed;
        self.lowest = if is_within_demand { self.last } else { self.lowest.min(self.last) };
        // The first commits of a flood are still fast. But their latency rises, and their throughput is no demand.
        let is_rising = previous > 0 && self.last > previous * 5 / 4 + MIN_RISE;
        // A baseline that includes the queue of a flood must not make that flood the demand either.
        let is_low = self.last < TARGET_MICROS.min(TARGET_MICROS / 2 + 2 * baseline);
        let is_flooded = self.waiting_rows > 0.0 && self.has_load_risen();
        if is_low && !is_rising && !is_flooded || interval.has_idled {
            let average =
                |old: f32, period: f32| throughput + (old - throughput) * libm::expf(-self.slow_time / period);
            self.higher_demand =
                average(self.higher_demand, SHORT_AVERAGE).max(average(self.higher_demand, LONG_AVERAGE));
            self.lower_demand = average(self.lower_demand, LONG_AVERAGE);
            self.weight = 1.0 + (self.weight - 1.0) * libm::expf(-self.slow_time / LONG_AVERAGE);
            self.slow_time = 0.0;
            self.written = 0.0;
            self.earlier_waiting_rows = self.waiting_rows;
            self.largest_burst = 0.0;
        } else if self.has_load_risen() {
            self.lowest = 0;
        }
    }
}
