//! Measures the *baseline*, which is the latency of a commit that waits in no queue of the backend.
//!
//! It is the lowest latency of the last two periods. Under a lasting overload, even that would include a queue, and the
//! target and the queue would then raise each other. So the queues that cause the load *drain* at the start of each
//! period: their permits return, and one of them commits alone. The periods follow the wall clock, so that all members
//! drain together if their clocks agree within about 100 ms. BBR measures the round-trip time like this (Cardwell et
//! al., ACM Queue 14.5, 2016).
//!
//! Healthy calls cannot wait for two periods. So a higher baseline is *suspected* at once if the latency
//! [jumps](Latency), or [rises without more throughput](MeanLatency). That opens the window. A stall, a large batch or
//! a loss of capacity can look the same. The suspicion therefore ends if calls exceed the capacity anyway. It also ends
//! if the load has risen, because this member could then take the whole backend from the others. If no queue needs a
//! full drain, a short one tests a high estimate that the mean latency exceeds by half. Healthy calls can afford that.
//!
//! Background work follows no suspicion. Its own large batches would cause the next jump, and raise its target again.

use core::time::Duration;

use super::demand::MeanLatency;
use super::estimate::Latency;
use super::work::{Micros, TARGET_MICROS, micros};
use crate::time::Timestamp;

const PERIOD: Micros = 4_000_000;

/// A drain continues for this long after its permits have returned, because those of other members may not have yet. A
/// commit that confirms the baseline ends it sooner. A member that waited longer would lose its share to the others.
const DRAIN_MARGIN: Micros = 250_000;

/// A drain waits for its permits for this long, plus the baseline.
const MAX_QUEUEING: Micros = 1_000_000;

/// The recent latency falls by this fraction with each faster commit.
const RECENT_DIVISOR: Micros = 16;

#[derive(Debug, Default)]
pub(super) struct Baseline {
    latency: Latency,
    mean: MeanLatency,
    /// The baseline that these two suggest.
    pub(super) suspected: Micros,
    /// About the highest latency among the last commits.
    recent: Micros,
    /// When the last of them began.
    last_began: Micros,
    /// The lowest latencies of the current period, and of the last one that had a commit.
    current: Option<Micros>,
    previous: Option<Micros>,
    /// The lower of the two, or 0 before the first commit.
    pub(super) measured: Micros,
    end_of_period: Micros,
    /// The time of the latest input.
    now: Micros,
    /// Until this time, calls exceed the capacity.
    calls_exceed_until: Micros,
    drain: Drain,
}

#[derive(Debug, Default)]
struct Drain {
    began: Micros,
    /// Its end. Work that is stuck must not prolong it.
    until: Micros,
    /// The permits that the draining queues hold, except those that were granted before this time.
    permits: u32,
    stuck_before: Micros,
    /// The permits have returned or are stuck, and a commit has begun alone.
    has_emptied: bool,
}

impl Baseline {
    /// Makes the current period end at a multiple of [`PERIOD`] on the wall clock. It does nothing near such a time,
    /// where a small correction could skip or repeat a drain.
    pub(super) fn align(&mut self, wall_clock: Duration) {
        let elapsed = micros(Timestamp::new(wall_clock)) % PERIOD;
        if (PERIOD / 16..PERIOD - PERIOD / 16).contains(&elapsed) {
            self.end_of_period = self.now + PERIOD - elapsed;
        }
    }

    /// The highest of the estimates.
    pub(super) fn highest(&self) -> Micros {
        self.measured.max(self.latency.lowest).max(self.mean.lowest)
    }

    /// The mean latency of the last commits, including their queueing.
    pub(super) const fn mean_latency(&self) -> Micros {
        self.mean.last
    }

    /// The rows of the calls that wait for a permit, as of the last tick.
    pub(super) const fn waiting_rows(&self) -> f32 {
        self.mean.waiting_rows
    }

    pub(super) const fn set_waiting_rows(&mut self, rows: f32) {
        self.mean.set_waiting_rows(rows);
    }

    /// The longest recent pause in successful commits, if it has ended after this time.
    pub(super) const fn pause_since(&self, time: Micros) -> Micros {
        self.latency.pause_since(time)
    }

    /// Whether a stall has ended after this time. A stall is a pause in successful commits of over twice the target.
    pub(super) fn has_stalled_since(&self, time: Micros) -> bool {
        self.pause_since(time) > 2 * TARGET_MICROS.max(2 * self.measured)
    }

    #[inline]
    pub(super) const fn calls_exceed_capacity(&self) -> bool {
        self.now < self.calls_exceed_until
    }

    /// Notes that calls exceed the capacity. That is assumed to last through the next drain.
    pub(super) const fn note_excess(&mut self) {
        self.calls_exceed_until = self.now + PERIOD * 5 / 4;
        self.latency.lowest = 0;
        self.mean.note_excess();
        self.suspected = 0;
    }

    /// Whether work that began at this time takes far longer than a later commit has. It then waits for something else
    /// than the backend, such as a lock or the queries of a later part of an atomic call.
    #[inline]
    pub(super) fn has_overtaken(&self, since: Micros) -> bool {
        since < self.last_began && self.now > since + TARGET_MICROS.max(2 * self.recent)
    }

    /// Whether recent commits take three times the baseline. A target that follows the baseline causes less. The last
    /// drain counts at once, although the measured baseline follows it only after another period.
    pub(super) fn is_mostly_queueing(&self) -> bool {
        self.recent >= 3 * self.highest().max(self.current.unwrap_or_default())
    }

    /// Whether slow work that began at this time may have waited in the backend's queue. An atomic call waits there
    /// several times, so other commits overtake it. That proves nothing unless the recent commits and those of the last
    /// interval are fast.
    pub(super) fn may_have_queued(&self, since: Micros) -> bool {
        !self.has_overtaken(since) || self.recent.max(self.mean.last) >= TARGET_MICROS / 2
    }

    /// `rows` are those of calls. Background work has no demand, because it takes what is left.
    #[inline]
    pub(super) fn record(&mut self, now: Micros, latency: Micros, rows: u16) {
        if self.has_overtaken(now - latency) {
            return;
        }
        // A long drain can interrupt the rounds of a flood for a whole period.
        let is_past_excess = self.calls_exceed_until == 0 || now - latency >= self.calls_exceed_until + PERIOD;
        self.latency.record(now, latency, is_past_excess);
        self.last_began = now - latency;
        if (self.drain.began..self.drain.until).contains(&self.last_began) {
            self.mean.record_in_drain(now, latency);
            if self.previous.is_some_and(|baseline| latency <= baseline * 5 / 4) {
                self.drain.has_emptied = true;
                self.drain.until = self.drain.until.min(now);
            }
        } else {
            self.mean.record(now, latency, rows, self.measured);
        }
        if !is_past_excess {
            self.mean.note_excess();
        }
        if self.mean.has_load_risen() {
            self.latency.lowest = 0;
        }
        // The mean gets a margin, because it lags behind a latency that is still growing.
        self.suspected = self.latency.lowest.max(self.mean.lowest * 3 / 2);
        self.recent = latency.max(self.recent - self.recent / RECENT_DIVISOR);
        if self.current.is_none_or(|lowest| latency < lowest) {
            self.current = Some(latency);
            self.measured = self.previous.map_or(latency, |previous| previous.min(latency));
        }
    }

    /// Returns whether the period has ended.
    #[inline]
    pub(super) const fn advance(&mut self, now: Micros) -> bool {
        self.now = now;
        now >= self.end_of_period
    }

    pub(super) fn begin_period(&mut self, has_backlog: bool) {
        self.end_of_period += (self.now - self.end_of_period + 1).next_multiple_of(PERIOD);
        // With a backlog and without a drain, all commits may have waited.
        let is_reliable = !has_backlog || self.drain.has_emptied && self.now - self.drain.began < PERIOD * 3 / 2;
        let kept = self.previous.filter(|_| !is_reliable || self.current.is_none());
        self.previous = self.current.take().into_iter().chain(kept).min();
        self.measured = self.previous.unwrap_or_default();
    }

    /// It ends before the next period, or the rounds of its queues would never continue.
    pub(super) fn begin_drain(&mut self, permits: u32) {
        self.begin_drain_for((3 * self.recent).min(PERIOD * 3 / 4), permits);
    }

    /// Whether it raises the target of calls, and commits wait in a queue as well.
    pub(super) fn is_doubtful(&self) -> bool {
        let baseline = self.highest();
        baseline > TARGET_MICROS / 2 && self.mean.last >= baseline * 3 / 2
    }

    /// Tests a doubtful baseline. If it consists of queueing, a commit after this pause halves it.
    pub(super) fn begin_short_drain(&mut self, permits: u32) {
        self.begin_drain_for(self.recent.saturating_sub(self.highest() / 2).min(PERIOD / 2), permits);
    }

    fn begin_drain_for(&mut self, time: Micros, permits: u32) {
        self.drain = Drain { began: self.now, until: self.now + time, permits, ..Drain::default() };
    }

    /// Whether the draining queues may have a permit, or `None` if the drain has ended.
    #[inline]
    pub(super) fn drain_has_room(&self, now: Micros) -> Option<bool> {
        (now < self.drain.until).then(|| self.drain.permits == 0 || self.is_drain_stuck())
    }

    #[inline]
    pub(super) fn add_to_drain(&mut self) {
        if !self.drain.has_emptied && self.drain_has_room(self.now) == Some(true) {
            let until = self.drain.until.min(self.now + DRAIN_MARGIN);
            self.drain = Drain { until, permits: 0, stuck_before: self.now, has_emptied: true, ..self.drain };
        }
        self.drain.permits += 1;
    }

    #[inline]
    pub(super) const fn remove_from_drain(&mut self, granted: Micros) {
        if granted >= self.drain.stuck_before {
            self.drain.permits = self.drain.permits.saturating_sub(1);
        }
    }

    /// Whether the permits from before the drain should have returned. They wait for a lock or for slow SQL then,
    /// and not in the queue of the backend.
    fn is_drain_stuck(&self) -> bool {
        !self.drain.has_emptied && self.now - self.drain.began > self.recent.min(MAX_QUEUEING + self.measured)
    }
}
