//! The number of permits, and their division between calls and background work.

use core::time::Duration;

use super::work::{Class, Deadline, Grant, Micros, WorkOutcome};

/// The latency at which the window stops growing. It is a tenth of the default timeout of a call, and well above the
/// latency of a database on another continent.
pub const TARGET: Duration = Duration::from_micros(TARGET_MICROS);
pub(super) const TARGET_MICROS: Micros = 500_000;

/// The target of background work is twice the latency without it, but at least this.
const MIN_BACKGROUND_TARGET: f32 = 50_000.0;

/// The permits of an idle member, and the part of them that background work may take.
pub(super) const FLOOR: u32 = 16;
const BACKGROUND_FLOOR: u32 = 8;

/// Work without a commit earns a whole permit if it has held its own for the target divided by this. Fast reads then
/// keep their own permits, but do not open the window for slow commits.
const READ_GAIN: f32 = 8.0;

/// The number of commits over which the baseline is averaged.
const BASELINE_SAMPLES: f32 = 8.0;

/// The window doubles with each round trip. A call whose timeout is shorter than this many cannot wait for that.
const RAMP_UP_ROUND_TRIPS: f32 = 40.0;

/// A call may have to wait, and to load its grain before it commits. So its target is this fraction of its timeout.
const TARGETS_PER_TIMEOUT: Micros = 4;

/// The estimate of a throughput is decayed at most this often.
const DECAY_INTERVAL: Micros = 5_000;

#[derive(Debug, Default)]
pub(super) struct Window {
    returned: Returned,
    calls: u32,
    activations: u32,
    background: u32,
    /// The mean latency of commits while little else is in flight, in microseconds. It is 0 before the first.
    baseline: f32,
}

/// The number of permits that were returned in the last [`TARGET`], as an exponential moving sum.
#[derive(Debug, Default)]
pub(super) struct Returned {
    pub(super) permits: f32,
    decayed: Micros,
}

impl Window {
    #[inline]
    pub(super) fn advance(&mut self, now: Micros) {
        self.returned.advance(now);
    }

    pub(super) fn size(&self) -> usize {
        FLOOR as usize + self.returned.permits as usize
    }

    #[inline]
    pub(super) fn has_room(&self, class: Class) -> bool {
        let is_within_share = || {
            // The additional permit makes the shares of several members converge.
            self.background < BACKGROUND_FLOOR.max(self.calls)
                || (self.background as f32) < 1.0 + self.returned.permits * self.scale(class)
        };
        let is_full = (self.calls + self.activations + self.background) as f32 >= FLOOR as f32 + self.returned.permits;
        !is_full && (class != Class::Background || is_within_share())
    }

    /// The target of a class, as a fraction of [`TARGET`].
    #[inline]
    pub(super) fn scale(&self, class: Class) -> f32 {
        match class {
            Class::Call | Class::Activation | Class::BackgroundActivation => 1.0,
            Class::Background => ((2.0 * self.baseline).max(MIN_BACKGROUND_TARGET) / TARGET_MICROS as f32).min(1.0),
        }
    }

    /// The number of permits that a class holds.
    #[inline]
    pub(super) const fn held_by(&mut self, class: Class) -> &mut u32 {
        match class {
            Class::Call => &mut self.calls,
            Class::Activation | Class::BackgroundActivation => &mut self.activations,
            Class::Background => &mut self.background,
        }
    }

    #[inline]
    pub(super) const fn is_baseline(&self) -> bool {
        self.background <= BACKGROUND_FLOOR && self.activations <= BACKGROUND_FLOOR
    }

    /// Whether a burst of such calls would time out while the window grows.
    pub(super) fn grows_too_slowly_for(&self, deadline: Deadline) -> bool {
        (deadline.timeout() as f32) < RAMP_UP_ROUND_TRIPS * self.baseline
    }

    /// Records the return of a permit. The result is the fraction of a permit that it has earned.
    #[inline]
    pub(super) fn record(&mut self, now: Micros, grant: Grant, class: Class, outcome: WorkOutcome) -> f32 {
        let latency = u32::try_from(grant.latency(now)).unwrap_or(u32::MAX) as f32;
        let target = grant.target as f32;
        // The second factor is for a backend that completes the whole window in one batch. Without it, the window
        // would grow at any latency.
        let mut earned = (target / TARGET_MICROS as f32 * (target / latency)).min(1.0);
        if outcome == WorkOutcome::Other || grant.is_read {
            earned *= (READ_GAIN * latency / (target * self.scale(class))).min(1.0);
        } else if grant.is_baseline || latency < self.baseline {
            let samples = if self.baseline > 0.0 { BASELINE_SAMPLES } else { 1.0 };
            self.baseline += (latency.min(target) - self.baseline) / samples;
        }
        self.returned.permits += earned;
        earned
    }
}

impl Returned {
    #[inline]
    pub(super) fn advance(&mut self, now: Micros) {
        if now - self.decayed >= DECAY_INTERVAL {
            self.permits *= libm::expf(-((now - self.decayed) as f32) / TARGET_MICROS as f32);
            self.decayed = now;
        }
    }
}

/// The target for the latency of work, in microseconds. A call with a short timeout needs a shorter one.
#[inline]
pub(super) fn target_of(deadline: Option<Deadline>) -> u32 {
    deadline.map_or(TARGET_MICROS, |deadline| (deadline.timeout() / TARGETS_PER_TIMEOUT).clamp(1, TARGET_MICROS)) as u32
}
