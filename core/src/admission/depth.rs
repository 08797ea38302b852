//! A second limit for the calls of one method, which matters at a high throughput.
//!
//! There, the window has room for thousands of calls. So many add no throughput unless the backend is distant, but they
//! compete for the CPU, and atomic calls wait for each other's grains.

use super::window::{Baseline, MIN_SHORT_TARGET, TARGET_MICROS};
use super::work::Micros;

/// So many calls may always be in flight, if the window has room.
const MIN_DEPTH: u32 = 256;

/// The baseline is the latency with at most this many in flight.
const BASELINE_DEPTH: u32 = MIN_DEPTH / 2;

/// More than [`MIN_DEPTH`] may be in flight while their latency is below this multiple of the baseline.
const TOLERANCE: f32 = 3.0;

#[derive(Debug, Default)]
pub(super) struct Depth {
    baseline: Baseline,
    /// For how long the latest suspended permit has counted. That time is not spent in the backend.
    pub(super) hold: Micros,
}

impl Depth {
    /// `returned` is the number of permits that the method has returned within the target of the window.
    #[inline]
    pub(super) fn has_room(&self, in_flight: u32, returned: f32) -> bool {
        in_flight < MIN_DEPTH || (in_flight as f32) < returned * self.target() / TARGET_MICROS as f32
    }

    /// Records a success. Returns whether this limit applies and has stopped growing.
    #[inline]
    pub(super) fn record(&mut self, latency: Micros, in_flight_at_begin: u32, in_flight: u32) -> bool {
        let latency = latency.min(TARGET_MICROS) as f32;
        // The first calls of a large batch begin at a low depth too.
        let depth = in_flight_at_begin.max(in_flight);
        self.baseline.record(latency, depth <= BASELINE_DEPTH || self.baseline.0 == 0.0);
        // Half as many calls take at least half as long. So the baseline follows a backend that has become distant.
        if depth <= MIN_DEPTH && latency / 2.0 > self.baseline.0 {
            self.baseline.record(latency / 2.0, true);
        }
        in_flight >= MIN_DEPTH && latency >= 0.8 * self.target()
    }

    fn target(&self) -> f32 {
        (TOLERANCE * self.baseline.0).max(MIN_SHORT_TARGET) + self.hold as f32
    }
}
